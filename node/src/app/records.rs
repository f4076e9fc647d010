//! Connects the records of the catalog, and the tokens among them, to the region's log.

use std::sync::Arc;

use starling_proto::NodeId;

use super::purges::Purges;
use crate::{
    admin::CommandError,
    clock::Clock,
    config::MeshSettings,
    edge::PurgeGuard,
    identity::Identity,
    records::{Commit, RecordError, Records},
    secret::ClusterSecret,
    store::Store,
    tokens::{Scope, Tokens, bearer},
};

/// Records that are committed like any other change.
pub fn open(store: &Store, purges: Purges, me: NodeId, clock: Clock) -> Records {
    let commit: Commit = Arc::new(move |change| {
        let purges = purges.clone();
        Box::pin(async move {
            purges.change(change).await.map_err(|error| match error {
                CommandError::Failed(why) => RecordError::Refused(why),
                CommandError::NoQuorum(why) => RecordError::NoQuorum(why),
                CommandError::NotDurable(why) => RecordError::NotDurable(why),
                CommandError::Unknown(why) => RecordError::Unknown(why),
                CommandError::Unavailable(why) => RecordError::Unavailable(why),
            })
        })
    });
    Records::new(store.catalog(), me, clock, commit)
}

/// The key for secrets in the catalog where the operator gave no cluster secret. A mesh with tickets has none.
pub fn default_secret(identity: &Identity, mesh: Option<&MeshSettings>) -> Option<ClusterSecret> {
    match mesh {
        None => identity.keypair.derive_secret(b"catalog").map(|key| ClusterSecret::derive(&key)),
        // Any process on this machine may join an open mesh, so it has nothing that only its members know.
        Some(mesh) => mesh.is_open().then(|| ClusterSecret::derive(b"open mesh")),
    }
}

/// Without tokens nobody may use `PURGE` on the client's listener: who comes from loopback may be a proxy
/// that passes on a stranger's request.
pub fn purge_guard(tokens: Tokens) -> PurgeGuard {
    Arc::new(move |headers, service| {
        let presented = headers.get("fastly-key").map(|key| key.as_bytes()).or_else(|| bearer(headers));
        tokens.authorise_presented(presented, Scope::Purge).is_ok_and(|token| token.covers(service))
    })
}
