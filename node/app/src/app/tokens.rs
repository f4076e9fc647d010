//! Connects tokens to the identity of the node and to the edge.

use std::sync::Arc;

use starling_base::{
    identity::Identity,
    secret::ClusterSecret,
    tokens::{Author, Tokens},
};
use starling_edge::PurgeGuard;
use starling_proto::ticket::Admission;

use crate::config::Config;

/// The operator's cluster secret, or else one that needs none. A mesh with tickets has no such default.
pub fn cluster_secret(config: &Config, identity: &Identity) -> Option<ClusterSecret> {
    config.front.secret.clone().or_else(|| match &config.mesh {
        None => lone_secret(&identity.keypair),
        // Any process on this machine may join an open mesh, so it has nothing that only its members know.
        Some(mesh) => mesh.is_open().then(|| ClusterSecret::derive(b"open mesh")),
    })
}

pub fn lone_secret(key: &libp2p_identity::Keypair) -> Option<ClusterSecret> {
    key.derive_secret(b"catalog").map(|key| ClusterSecret::derive(&key))
}

/// The key for passes, limits and purged URLs in a mesh without a cluster secret. Clients never see the key that admits its nodes.
pub fn secret_of_members(identity: &Identity) -> ClusterSecret {
    ClusterSecret::derive(match &identity.admission {
        Admission::Cluster(key) => key.as_bytes(),
        Admission::Open => identity.id.as_bytes(),
    })
}

/// Without tokens, client listeners refuse `PURGE`. Even a loopback client may be a proxy for a stranger.
pub fn purge_guard(tokens: Tokens) -> PurgeGuard {
    Arc::new(move |headers, service| {
        let Some(token) = tokens.authorise_purge(headers, service) else { return false };
        Author::current().name(&tokens, &token);
        true
    })
}
