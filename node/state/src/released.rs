//! Released functions that the node does not use. Programs that call them keep working.

use starling_base::{problem::Problem, records::CommitError, tokens::released::Tokens};
use starling_edge::{Edge, PurgeObserver};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, EntryId, Hlc, ServiceChange, kinds::SERVICE},
};
use starling_store::Store;

use crate::{
    audit::Audit,
    invites::{Invites, Limit},
    lists::{Feed, Lists},
    services::{Setter, limits},
};

/// Builds a change whose timestamp is after `known`, whatever the clock shows.
pub fn service_change(
    known: Hlc,
    me: NodeId,
    now: UnixMs,
    name: String,
    definition: Option<String>,
) -> ServiceChange {
    ServiceChange { name, at: known.next(me, now), definition }
}

/// Lines for `problems` in the status.
pub fn warnings(store: &Store) -> Vec<String> {
    Problem::lines(limits::diagnosis(store))
}

impl Setter {
    /// Sets or deletes a service, and returns the entry's id. It waits briefly for the local edge, so that the next
    /// request sees the change.
    pub async fn set(&self, name: String, definition: Option<String>) -> Result<EntryId, CommitError> {
        let id = self.records.set(SERVICE.name, &name, definition, None).await?;
        Ok(self.settle(&name, id).await)
    }

    /// Sets or deletes a service if it is still as in `basis`.
    pub async fn replace(
        &self,
        basis: &Catalog,
        name: &str,
        definition: Option<String>,
    ) -> Result<EntryId, CommitError> {
        Ok(self.compare_and_set(basis, name, definition).await?)
    }
}

impl Audit {
    /// Records the purges of the `PURGE` method.
    pub fn purge_observer(&self, tokens: Tokens) -> PurgeObserver {
        self.observe_purges(tokens.into())
    }
}

impl Invites {
    /// Returns the new invite's id, its secret and its log entry.
    pub async fn create(
        &self,
        limit: Option<Limit>,
        expires_ms: UnixMs,
        now: UnixMs,
    ) -> Result<(String, [u8; 16], EntryId), CommitError> {
        self.create_for(false, limit, expires_ms, now).await
    }
}

impl Lists {
    pub fn edge(&self) -> &Edge {
        &self.0.edge
    }

    /// Fetches the URLs, and has the mesh follow them if that works.
    pub async fn follow(&self, name: &str, feed: &Feed) -> Result<Option<EntryId>, CommitError> {
        self.follow_with_notes(name, feed).await.map(|(id, _)| Some(id))
    }
}
