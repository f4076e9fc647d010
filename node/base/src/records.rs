//! Reads and sets the records of the catalog: keyed values that the regions' logs bring to every node.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    purge::{Catalog, Change, EntryId, Hlc, Purge, Record, ServiceChange},
};
use tokio::sync::watch;

use crate::clock::Clock;

/// Commits a change, and returns when this node has applied it.
pub type Commit = Arc<dyn Fn(Change) -> BoxFuture<'static, Result<EntryId, CommitError>> + Send + Sync>;

/// Why a change is not known to be committed. The texts are messages for the operator.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommitError {
    /// It exceeds a limit. Nothing was written, and a retry does not help.
    #[error("{0}")]
    Refused(String),
    /// No region has a quorum. Nothing was written.
    #[error("{0}")]
    NoQuorum(String),
    /// A disk failed. Nothing was acknowledged.
    #[error("{0}")]
    NotDurable(String),
    /// It may be committed now, later or never.
    #[error("{0}")]
    Unknown(String),
    /// The node is busy or stopping. Nothing was written.
    #[error("{0}")]
    Unavailable(String),
}

/// A cheap handle to the records of all kinds.
#[derive(Clone)]
pub struct Records {
    catalog: watch::Receiver<Arc<Catalog>>,
    me: NodeId,
    clock: Clock,
    /// The time of the last change from this node, which may not be applied yet.
    last: Arc<Mutex<Hlc>>,
    commit: Commit,
}

impl Records {
    /// The records of `catalog`, changed in the name of the node `me`.
    pub fn new(catalog: watch::Receiver<Arc<Catalog>>, me: NodeId, clock: Clock, commit: Commit) -> Self {
        Self { catalog, me, clock, last: Arc::default(), commit }
    }

    /// The catalog now. It is at least as new as any stamp that was taken before this call.
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.borrow())
    }

    /// The catalog whenever it changes.
    pub fn watch(&self) -> watch::Receiver<Arc<Catalog>> {
        self.catalog.clone()
    }

    /// Sets or deletes a record, with a purge in the same entry. It wins over everything that this node has applied, and is
    /// applied here when this returns.
    pub async fn set(
        &self,
        kind: &str,
        key: &str,
        value: Option<String>,
        purge: Option<Purge>,
    ) -> Result<EntryId, CommitError> {
        if kind.is_empty() || kind.contains('/') || key.is_empty() {
            return Err(CommitError::Refused(format!("{kind:?} and {key:?} do not name a record")));
        }
        let within = |what: &str, found: usize, limit: usize| match found <= limit {
            true => Ok(()),
            false => Err(CommitError::Refused(format!(
                "{kind} {key:?}: {found} {what} exceed the limit of {limit}"
            ))),
        };
        within("bytes", value.as_ref().map_or(0, String::len), Record::VALUE_BYTES_MAX)?;
        within("selectors", purge.as_ref().map_or(0, |purge| purge.selectors.len()), Purge::SELECTORS_MAX)?;
        let catalog = self.catalog();
        let at = {
            let mut last = self.last.lock();
            *last = catalog.latest().max(*last).next(self.me, self.clock.wall_ms());
            *last
        };
        let change = Change::Record(Record { kind: kind.to_owned(), key: key.to_owned(), at, value }, purge);
        within("bytes with its purge", change.text_bytes(), Change::TEXT_BYTES_MAX)?;
        catalog.admits(&change).map_err(CommitError::Refused)?;
        (self.commit)(change).await
    }

    /// Commits a service or record from a backup with its original time, unless the catalog has a later one. Returns
    /// whether it did.
    pub async fn restore(&self, saved: ServiceChange) -> Result<bool, CommitError> {
        if !self.catalog().lacks(&saved) {
            return Ok(false);
        }
        (self.commit)(saved.into()).await.map(|_| true)
    }

    /// Records that are applied at once and stored nowhere, for tests.
    pub fn in_memory() -> Self {
        use starling_proto::purge::{Entry, Region, Version};
        let (sender, catalog) = watch::channel(Arc::<Catalog>::default());
        let commit: Commit = Arc::new(move |change| {
            let entry =
                Entry { region: Region::new("eu"), version: Version::default(), at_ms: 0, key: 0, change };
            sender.send_if_modified(|catalog| Arc::make_mut(catalog).apply(&entry));
            Box::pin(async move { Ok(entry.id()) })
        });
        Self::new(catalog, NodeId::default(), Clock::start(), commit)
    }
}
