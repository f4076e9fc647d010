//! Reads and sets the records of the catalog: keyed values that the regions' logs bring to every node.

mod follower;
pub mod released;
mod retries;

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    purge::{
        Catalog, Change, EntryId, Hlc, Purge, Record, ServiceChange, Writer,
        kinds::{self, Unit},
    },
};
use tokio::sync::watch;

pub use self::{follower::Follower, retries::Retries};
use crate::clock::Clock;

/// Commits a change, and returns when this node has applied it.
pub type Commit = Arc<dyn Fn(Change) -> BoxFuture<'static, Result<EntryId, CommitError>> + Send + Sync>;

/// Why a change is not known to be committed. The texts are messages for the operator.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommitError {
    /// It exceeds a limit, or [is stale](EditError::Stale). Nothing was written, and the same change would fail again.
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

/// Why a change that names the version from which it began is not known to be committed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EditError {
    /// The record is no longer at that version. Nothing was written, and the edit can begin again.
    #[error("{0}")]
    Stale(String),
    #[error(transparent)]
    Commit(CommitError),
}

/// A log sends its refusal to other nodes as a text, and only this conversion reads it.
impl From<CommitError> for EditError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Refused(why) if Catalog::is_stale(&why) => Self::Stale(why),
            other => Self::Commit(other),
        }
    }
}

impl From<EditError> for CommitError {
    fn from(error: EditError) -> Self {
        match error {
            EditError::Stale(why) => Self::Refused(why),
            EditError::Commit(error) => error,
        }
    }
}

/// A cheap handle to the records of all kinds.
#[derive(Clone)]
pub struct Records {
    catalog: watch::Receiver<Arc<Catalog>>,
    me: NodeId,
    clock: Clock,
    /// The time of the last change from this node, which may not be applied yet.
    last: Arc<Mutex<Hlc>>,
    /// The writers that have no change in progress, and none with an unknown outcome.
    writers: Arc<Mutex<BTreeSet<Writer>>>,
    followers: Arc<Mutex<Vec<Follower>>>,
    commit: Commit,
}

impl Records {
    /// The records of `catalog`, changed in the name of the node `me`.
    pub fn new(catalog: watch::Receiver<Arc<Catalog>>, me: NodeId, clock: Clock, commit: Commit) -> Self {
        Self {
            catalog,
            me,
            clock,
            last: Arc::default(),
            writers: Arc::default(),
            followers: Arc::default(),
            commit,
        }
    }

    /// The same records, changed through another function.
    #[doc(hidden)]
    pub fn with_commit(&self, commit: Commit) -> Self {
        Self { commit, ..self.clone() }
    }

    /// The catalog now. It is at least as new as any stamp that was taken before this call.
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.borrow())
    }

    /// The catalog whenever it changes.
    pub fn watch(&self) -> watch::Receiver<Arc<Catalog>> {
        self.catalog.clone()
    }

    /// Makes a follower count for [`Self::is_followed`].
    pub fn register(&self, follower: &Follower) {
        self.followers.lock().push(follower.clone());
    }

    /// Whether the reader of every kind has put the catalog into effect.
    pub fn is_followed(&self) -> bool {
        let (catalog, followers) = (self.catalog(), self.followers.lock());
        let has_follower = |reader| followers.iter().any(|follower| follower.reader == reader);
        kinds::ALL.iter().filter_map(|kind| kind.reader).all(has_follower)
            && followers.iter().all(|follower| follower.is_at(&catalog))
    }

    /// Sets or deletes a record whatever its value is, with a purge in the same entry. It is applied here when this returns.
    /// A value that depends on the former one needs [`Self::edit`].
    pub async fn set(
        &self,
        kind: &str,
        key: &str,
        value: Option<String>,
        purge: Option<Purge>,
    ) -> Result<EntryId, CommitError> {
        if kinds::of(kind).unit == Unit::Latest {
            let record = Record { kind: kind.to_owned(), key: key.to_owned(), at: self.now(), value };
            return self.submit(Change::Record(record, purge)).await;
        }
        let mut retries = Retries::start();
        loop {
            match self.write(&self.catalog(), kind, key, value.clone(), purge.clone()).await {
                Ok(id) => return Ok(id),
                Err(error) => retries.after(error).await?,
            }
        }
    }

    /// Writes the value that `edit` makes from the catalog, and begins again if the record changes meanwhile.
    pub async fn edit<E: From<CommitError>>(
        &self,
        kind: &str,
        key: &str,
        mut edit: impl FnMut(&Catalog) -> Result<Option<String>, E>,
    ) -> Result<EntryId, E> {
        let mut retries = Retries::start();
        loop {
            let basis = self.catalog();
            let value = edit(&basis)?;
            match self.compare_and_set(&basis, kind, key, value).await {
                Ok(id) => return Ok(id),
                Err(error) => retries.after(error).await.map_err(CommitError::from)?,
            }
        }
    }

    /// Sets or deletes a service or record if it is still as in `basis`.
    #[doc(hidden)]
    pub async fn compare_and_set(
        &self,
        basis: &Catalog,
        kind: &str,
        key: &str,
        value: Option<String>,
    ) -> Result<EntryId, EditError> {
        self.write(basis, kind, key, value, None).await
    }

    /// Merges a service or record from a backup by its original time. Returns whether that changed anything.
    pub async fn restore(&self, saved: ServiceChange) -> Result<bool, CommitError> {
        let mut retries = Retries::start();
        'merge: loop {
            let changes = self.catalog().restoring(&saved);
            let is_new = !changes.is_empty();
            for change in changes {
                if let Err(error) = (self.commit)(change).await {
                    retries.after(error.into()).await?;
                    continue 'merge;
                }
            }
            return Ok(is_new);
        }
    }

    /// Commits a change that has its time already.
    pub async fn submit(&self, change: Change) -> Result<EntryId, CommitError> {
        let catalog = self.catalog();
        if let Change::Record(Record { kind, key, value, .. }, purge) = &change {
            if kind.is_empty() || kind.contains('/') || key.is_empty() {
                return Err(CommitError::Refused(format!("{kind:?} and {key:?} do not name a record")));
            }
            // A merge may have made the value longer than a write could.
            let bytes_max = Record::VALUE_BYTES_MAX.max(catalog.value(kind, key).map_or(0, str::len));
            for (what, found, limit) in [
                ("bytes", value.as_ref().map_or(0, String::len), bytes_max),
                ("selectors", purge.as_ref().map_or(0, |purge| purge.selectors.len()), Purge::SELECTORS_MAX),
                ("bytes with its purge", change.text_bytes(), Change::TEXT_BYTES_MAX),
            ] {
                if found > limit {
                    let why = format!("{kind} {key:?}: {found} {what} exceed the limit of {limit}");
                    return Err(CommitError::Refused(why));
                }
            }
        }
        catalog.admits(&change).map_err(CommitError::Refused)?;
        (self.commit)(change).await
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

    async fn write(
        &self,
        basis: &Catalog,
        kind: &str,
        key: &str,
        value: Option<String>,
        purge: Option<Purge>,
    ) -> Result<EntryId, EditError> {
        let idle = self.writers.lock().pop_first();
        let writer =
            idle.filter(|writer| !basis.has_lost(*writer)).unwrap_or_else(|| Writer::new(rand::random()));
        // This comes second, so that the change knows all that its writer has done.
        let outcome = if self.catalog().version(kind, key) == basis.version(kind, key) {
            match basis.edit(kind, key, value, writer, self.now()) {
                Change::Record(record, _) => self.submit(Change::Record(record, purge)).await,
                service => self.submit(service).await,
            }
        } else {
            Err(CommitError::Refused(Catalog::stale(kind, key)))
        };
        if !matches!(outcome, Err(CommitError::Unknown(_) | CommitError::NotDurable(_))) {
            self.writers.lock().insert(writer);
        }
        Ok(outcome?)
    }

    /// A time after all that this node has applied or proposed.
    fn now(&self) -> Hlc {
        let mut last = self.last.lock();
        *last = self.catalog().latest().max(*last).next(self.me, self.clock.wall_ms());
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_edit_is_stale_whether_this_node_or_the_log_finds_it_outdated() {
        let records = Records::in_memory();
        let basis = records.catalog();
        let set = async |records: &Records| {
            records.compare_and_set(&basis, kinds::TOKEN.name, "a", Some("a".to_owned())).await
        };
        set(&records).await.unwrap();
        assert!(matches!(set(&records).await, Err(EditError::Stale(_))));

        let refusing = |why: &'static str| {
            let commit: Commit =
                Arc::new(move |_| Box::pin(async move { Err(CommitError::Refused(why.to_owned())) }));
            Records::new(watch::channel(Arc::clone(&basis)).1, NodeId::default(), Clock::start(), commit)
        };
        assert!(matches!(
            set(&refusing("the token a was changed meanwhile")).await,
            Err(EditError::Stale(_))
        ));
        assert!(matches!(set(&refusing("the catalog is full")).await, Err(EditError::Commit(_))));
    }

    /// A node was once ready before it had built its block lists.
    #[tokio::test]
    async fn the_catalog_is_followed_only_when_the_reader_of_every_kind_has_caught_up() {
        let records = Records::in_memory();
        assert!(!records.is_followed(), "no reader has started");
        let followers: Vec<_> = kinds::ALL.iter().filter_map(|kind| kind.reader).map(Follower::new).collect();
        followers.iter().for_each(|follower| records.register(follower));
        for kind in kinds::ALL {
            records.set(kind.name, "a", Some("a".to_owned()), None).await.unwrap();
            assert_eq!(records.is_followed(), kind.reader.is_none(), "{}", kind.name);
            followers.iter().for_each(|follower| follower.settle(records.catalog()));
            assert!(records.is_followed());
        }
    }
}
