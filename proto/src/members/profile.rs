//! The identity and state that a node advertises.

use core::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    Key, NodeId,
    purge::Versions,
    ticket::Ticket,
    traffic::{FailoverTarget, PopName, RouteStatus},
};

/// Ring weights are clamped to this range.
pub const WEIGHTS: core::ops::RangeInclusive<u16> = 1..=1_000;

/// Where a node is reached by other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// TCP: fetches, calls inside a PoP, and greetings. UDP of the same number: the swarm (libp2p over QUIC).
    pub mesh: SocketAddr,
    /// UDP: calls between PoPs, and their fetches if TCP fails (quinn).
    pub link_quic: SocketAddr,
}

/// A node's rarely changing attributes, with the ticket that proves its names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Its ticket: id, name, region, PoP, may-shield.
    pub ticket: Ticket,
    /// Grows with every start of the node (milliseconds since the Unix epoch at its start).
    pub incarnation: u64,
    pub addresses: Addresses,
    /// Its share of the ring beside its neighbours; 100 is usual, 1..=1000.
    pub weight: u16,
}

impl Profile {
    pub fn node(&self) -> NodeId {
        self.ticket.claim.node
    }

    pub fn name(&self) -> &str {
        &self.ticket.claim.name
    }

    pub(super) fn place(&self) -> PopName {
        PopName::of(&self.ticket.claim)
    }

    pub(super) fn stands_in(&self, place: &PopName) -> bool {
        self.ticket.claim.region == place.region && self.ticket.claim.pop == place.pop
    }
}

/// How busy a node is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Load {
    /// Of all its cores together, in thousandths.
    pub cpu_permille: u16,
    /// Client requests in flight.
    pub in_flight: u32,
    /// Peer requests in flight.
    pub peer_in_flight: u32,
    /// Client and peer requests in the last second.
    pub requests_per_s: u32,
    /// Body bytes sent in the last second.
    pub bytes_per_s: u64,
    /// How full the memory tier is, in thousandths.
    pub memory_permille: u16,
    /// How long a request waits before work on it begins, in microseconds.
    pub queue_us: u32,
}

/// A node's self-reported health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// It serves clients.
    pub ready: bool,
    /// It is being emptied of clients.
    pub draining: bool,
    /// Most services have an origin that passes active health checks.
    pub origins_ok: bool,
    /// Its disk takes writes.
    pub disk_ok: bool,
    /// It holds its fence: it knows that it misses no purge.
    pub fenced: bool,
}

/// A heartbeat, which a node sends within its PoP a few times a second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeState {
    pub profile: Profile,
    /// Grows with every heartbeat of one incarnation.
    pub seq: u64,
    pub load: Load,
    pub health: Health,
    /// How far it has applied each log.
    pub versions: Versions,
    /// Its most requested keys, hottest first, at most [`HOT_KEYS_MAX`].
    pub hot: Vec<Key>,
    pub routes: RouteStatus,
    /// The node is leaving and must be removed from the ring at once.
    pub leaving: bool,
}

/// Hot keys that one heartbeat may name.
pub const HOT_KEYS_MAX: usize = 32;

/// The content of this node's next heartbeat.
#[derive(Clone, Debug, Default)]
pub struct Own {
    pub load: Load,
    pub health: Health,
    /// How far it has applied each log.
    pub versions: Versions,
    /// Its most requested keys, hottest first, truncated to [`HOT_KEYS_MAX`].
    pub hot: Vec<Key>,
    pub routes: RouteStatus,
    /// The PoPs that take over shed clients. Advertised when this node is a speaker.
    pub failover_pops: Vec<FailoverTarget>,
}
