//! Peer addresses, settings and limits.

use std::{net::SocketAddr, time::Duration};

use starling_proto::{
    NodeId,
    members::{Addresses, View},
};

/// The target of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Peer {
    /// A connection to any other id fails.
    pub id: NodeId,
    pub address: SocketAddr,
    pub carrier: Carrier,
}

impl Peer {
    /// Reaches a node of any PoP over TCP. There is no fallback.
    pub fn over_tcp(view: &View, id: NodeId) -> Option<Self> {
        Some(Self { id, address: view.members.get(&id)?.profile.addresses.mesh, carrier: Carrier::Tcp })
    }

    /// Uses TCP inside the PoP and QUIC elsewhere. Returns `None` if the view lacks the node.
    pub fn of(view: &View, id: NodeId) -> Option<Self> {
        Some(Self::at(view, id, view.members.get(&id)?.profile.addresses))
    }

    /// The same with explicit addresses. An unknown node is assumed to be in this PoP.
    pub fn at(view: &View, id: NodeId, addresses: Addresses) -> Self {
        let claim = |id: &NodeId| Some(&view.members.get(id)?.profile.ticket.claim);
        let is_far =
            claim(&id).is_some_and(|there| claim(&view.me).is_some_and(|here| !here.shares_pop(there)));
        match is_far {
            true => Self { id, address: addresses.link_quic, carrier: Carrier::Quic },
            false => Self { id, address: addresses.mesh, carrier: Carrier::Tcp },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Carrier {
    /// Pooled TCP with TLS 1.3: inside a PoP.
    Tcp,
    /// QUIC: between PoPs. A link that [follows a view](crate::Link::follow) prefers TCP for fetches.
    Quic,
}

starling_proto::settings! {
    /// The keys of `[mesh]` that concern the data plane.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The node listens for other nodes on this address, on both TCP and UDP. Without it, the node runs alone.
        listen as "/node.mesh": SocketAddr = address().default("127.0.0.1:0").shown("").flag("mesh", "ADDR"),
        /// The node listens for nodes of other PoPs on this UDP address, and advertises the port. Port 0
        /// means the port of `node.mesh` plus 100, or a random port if that is taken or `node.mesh` is on
        /// loopback.
        listen_quic as "link_quic": SocketAddr =
            address().default("127.0.0.1:0").shown("`node.mesh`, with the port plus 100"),
        /// A connection to a peer, with its handshake, may take this long.
        connect_timeout as "connect_timeout_ms": Duration = duration().default("2s"),
        /// A peer must accept a request within this time.
        ack_timeout as "ack_timeout_ms": Duration = duration().default("1s"),
        /// A peer that works on a request may be silent for this long. While it waits for an origin, it keeps
        /// sending signs of life.
        silence_timeout as "silence_timeout_ms": Duration = duration().default("2s"),
        /// Peers may have this many connections to the node. Each fetch in progress takes one. Once half are
        /// in use, peers in other PoPs may have to send further fetches over QUIC.
        connections_max: usize = number(1..=1_000_000).default(8192),
        /// This many requests may be in flight to one peer, and as many from it. After its first 32 KiB, a
        /// download counts towards a separate limit, which is eight times as high.
        requests_max: usize = number(1..=1_000_000).default(1024),
        idle_timeout: Duration = internal(|| Duration::from_secs(60)),
    }
}

/// Internal limits, which tests tighten.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// A peer that exceeds this rate is disconnected. A node's CPUs saturate long before.
    pub(super) requests_per_s_max: u32,
    /// This many concurrent QUIC fetches per peer get a connection of their own.
    pub(super) wide_fetches_max: usize,
    /// A response is aborted if the requester reads nothing for this long.
    pub(super) stall_timeout: Duration,
    /// A peer and its counters are evicted after this long without contact.
    pub(super) forget_after: Duration,
    /// Peers remembered at most.
    pub(super) peers_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests_per_s_max: 100_000,
            wide_fetches_max: 128,
            stall_timeout: Duration::from_secs(60),
            forget_after: Duration::from_secs(600),
            peers_max: 20_000,
        }
    }
}

/// Why the link cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("cannot listen for peers on {address}: {source}")]
    Listen { address: SocketAddr, source: std::io::Error },
    /// The TLS configuration cannot be made from the node's key.
    #[error("no TLS configuration can be made from the node's key: {0}")]
    Tls(String),
}
