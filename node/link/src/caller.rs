//! What the cluster needs of the link, and what the link's [policy](super::policy) needs of its connections.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use starling_proto::{
    NodeId,
    pace::Pace,
    wire::{Call, Class, Reply},
};

use super::{AskError, AskErrorKind, Carrier, Greeting, Inner, Link, Network, Peer, Policy};

/// The methods of [`Link`] with the same names say what these do.
pub trait Caller: Send + Sync + 'static {
    fn call(&self, to: Peer, call: Call, timeout: Duration) -> BoxFuture<'_, Result<Reply, AskError>>;
    fn greet(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Greeting, AskError>>;
    fn revoke(&self, nodes: BTreeSet<NodeId>);
    /// Names the shields of this node's region, to which connections are opened before the first fetch.
    fn set_shields(&self, shields: Vec<NodeId>);
    /// What this node's timers depend on, towards a peer if one is named. The caller must not be borrowing the view.
    fn pace(&self, _peer: Option<NodeId>) -> Pace {
        Pace::default()
    }
}

impl Caller for Link {
    fn call(&self, to: Peer, call: Call, timeout: Duration) -> BoxFuture<'_, Result<Reply, AskError>> {
        Self::call(self, to, call, timeout)
    }

    fn greet(
        &self,
        address: SocketAddr,
        expected: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Greeting, AskError>> {
        Self::greet(self, address, expected)
    }

    fn revoke(&self, nodes: BTreeSet<NodeId>) {
        Self::revoke(self, nodes);
    }

    fn set_shields(&self, shields: Vec<NodeId>) {
        *self.0.shields.lock() = shields;
    }

    fn pace(&self, peer: Option<NodeId>) -> Pace {
        self.0.policy.pace(peer)
    }
}

impl Network for Arc<Inner> {
    fn policy(&self) -> &Policy {
        &self.policy
    }

    fn is_connected(&self, to: Peer, class: Class) -> bool {
        self.peers.get(to.id).is_some_and(|peer| match to.carrier {
            Carrier::Tcp => peer.pool_of(self.control_of(class).is_some()).len() > 0,
            Carrier::Quic => peer.quic.has_or_dials_one_for_calls(to.address),
        })
    }

    async fn exchange(
        &self,
        to: Peer,
        call: &Call,
        within: Duration,
    ) -> Result<(Reply, Duration), AskErrorKind> {
        self.send_call(to, call, within).await
    }

    async fn answer(&self, from: NodeId, call: Call) -> Reply {
        self.dispatch(from, call).await
    }

    fn is_revoked(&self, node: NodeId) -> bool {
        self.auth.is_revoked(node)
    }

    fn count_failure(&self, peer: NodeId, kind: &AskErrorKind) {
        self.peers.of(peer).count_failure(kind);
    }
}
