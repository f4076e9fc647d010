//! Released functions that the node does not use. Programs that call them keep working.

use std::sync::Arc;

use starling_base::{problem::Problem, records::CommitError, tokens::released::Tokens};
use starling_edge::{Edge, PurgeObserver, ServicesError};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, EntryId, Hlc, ServiceChange, kinds::SERVICE},
    settings::released::{each, shared},
};
use starling_service::released::{ServiceSettings, Services};
use starling_store::Store;
use tokio::sync::watch;

use crate::{
    audit::Audit,
    invites::{Invites, Limit},
    lists::{Feed, Lists},
    services::{self, Editor, FileServices, Reconciler, Setter, limits},
};

/// Parses a definition. The error is a message for the operator.
pub type Parse = Box<dyn Fn(&str, &str) -> Result<ServiceSettings, String> + Send>;

/// Returns the initial services and their reconciler.
pub fn begin(
    file: Vec<ServiceSettings>,
    parse: Parse,
    catalog: watch::Receiver<Arc<Catalog>>,
) -> Result<(Services, Reconciler), ServicesError> {
    let parse = Box::new(move |name: &str, text: &str| parse(name, text).map(Into::into));
    let (services, reconciler) = services::begin(each(file), parse, catalog)?;
    Ok((services.into(), reconciler))
}

impl Editor {
    /// The service as this node's file defines it, even if it is overridden.
    pub fn of_file(&self, name: &str) -> Option<Arc<ServiceSettings>> {
        self.file_settings(name).map(shared)
    }
}

impl FileServices {
    /// Replaces the file's services. They are served as soon as they are built.
    pub fn replace(&self, services: Vec<ServiceSettings>) {
        self.reload(each(services));
    }
}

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
