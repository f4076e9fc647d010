//! What the cluster needs of the link. A simulation puts its own network behind it.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use futures_util::future::BoxFuture;
use starling_proto::{
    NodeId,
    wire::{Call, Reply},
};

use super::{AskError, Greeting, Link, Peer};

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
    /// Whether this node is so short of CPU that its timers fire late.
    fn is_starved(&self) -> bool {
        false
    }
    /// Whether it is [starved](Self::is_starved) among so many peers that work for each of them would keep it so.
    fn is_starved_in_large_mesh(&self) -> bool {
        false
    }
    /// Whether the link refuses such a call as `Full` on purpose for a while, once its peer keeps failing.
    fn spaces_out(&self, _to: Peer, _call: &Call) -> bool {
        false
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

    fn is_starved(&self) -> bool {
        self.0.starvation.is_starved()
    }

    fn is_starved_in_large_mesh(&self) -> bool {
        self.0.is_starved_in_large_mesh()
    }

    fn spaces_out(&self, to: Peer, call: &Call) -> bool {
        self.0.spaces_out(to, call)
    }
}
