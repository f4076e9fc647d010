//! A node's announcements, its drains and its blackholes.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::traffic::{Advert, PopReport, Weights};

use crate::{bgp, rpki};

/// The node's announcements and their reasons.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Routes")]
pub struct RoutesReport {
    pub node: String,
    /// The name of the node that decided for the PoP.
    pub decider: String,
    pub decided_ago_ms: u64,
    /// One entry for each prefix, and then for each blackhole. A withdrawn prefix has no attributes.
    pub adverts: Vec<Advert>,
    /// Pending or refused actions, with reasons.
    pub notes: Vec<String>,
    pub drain_node: DrainStatus,
    pub drain_pop: DrainStatus,
    /// The PoPs that the decision considered. The node's own PoP comes first.
    pub pops: Vec<PopStatus>,
    /// The DNS weights, with their reasons.
    pub weights: Weights,
    /// The sessions with the PoP's routers.
    pub routers: Option<Vec<bgp::PeerState>>,
    /// The validity of the prefixes, with `[anycast.rpki]`.
    pub rpki: Option<rpki::Report>,
}

/// The node's client connections, and the packets that it passes on or drops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Flows")]
pub struct FlowsReport {
    /// The open connections of this process's clients. A drain waits for them.
    pub own_connections: u64,
    /// TCP connections of other nodes whose packets this node has lately passed on.
    pub moved_connections: u64,
    pub tcp: Passing,
    pub quic: Passing,
    /// The networks of `flows.drop_list` that the kernel drops.
    pub banned_networks: u64,
    /// The packets of those networks since the node's start.
    pub banned_packets: u64,
    /// What is missing for passing packets on, or for dropping them.
    pub problem: Option<String>,
}

/// The packets of one protocol's moved connections, since the node's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Passing {
    pub state: PassingState,
    /// The node has passed so many to other nodes.
    pub passed: u64,
    /// Other nodes have passed so many to this one.
    pub received: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PassingState {
    /// The node has no anycast prefixes or no mesh, or `flows.enabled` is false.
    #[default]
    Off,
    On,
    /// Moved connections break, because something is missing.
    Failed,
}

/// The health, capacity and load of a PoP.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PopStatus {
    /// `region/pop`.
    pub name: String,
    #[serde(flatten)]
    pub report: PopReport,
}

/// The scope of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Drain")]
pub struct DrainBody {
    /// The drain applies to the whole PoP, not only to this node.
    pub pop: bool,
    /// Proceed even if the neighbours lack capacity.
    pub force: bool,
}

/// The progress of a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Draining")]
pub struct DrainStatus {
    /// Whether traffic is being sent away.
    pub draining: bool,
    pub state: DrainState,
    /// The reasons for a delay.
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// No drain is requested.
    #[default]
    Off,
    /// The drain begins when the neighbours have spare capacity.
    Staged,
    /// Traffic is sent away.
    Draining,
    /// The routes are withdrawn.
    Drained,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Blackholes {
    pub blackholes: Vec<BlackholeStatus>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct BlackholeStatus {
    pub address: IpAddr,
    pub pop: Option<String>,
    /// Its end, in RFC 3339.
    pub until: String,
    /// The nodes that announce it.
    pub announced: Vec<String>,
    /// The nodes that announce its prefix without it, because of `prefixes_max` or an earlier release.
    pub lacking: Vec<String>,
}
