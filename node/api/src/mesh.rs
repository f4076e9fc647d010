//! The nodes of the mesh, and the ring of a PoP.

use std::{collections::BTreeMap, net::SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::members::{Health, Load, Status};

use crate::status::PathStatus;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MissingNode")]
pub struct Missing {
    pub node: String,
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Peers")]
pub struct PeersReport {
    /// The name of the node that was asked.
    pub node: String,
    pub id: String,
    /// All known nodes, including this one. Its own PoP and region come first.
    pub peers: Vec<PeerStatus>,
    /// The ids of the pure caches. All other nodes are durable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caches: Vec<String>,
    /// The paths to the live peers with which the node has been in contact lately. Those that fall back come first, and
    /// then the busiest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathStatus>,
    /// The `after` of the next page. It is absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A node as another sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Peer")]
pub struct PeerStatus {
    pub node: String,
    pub id: String,
    pub region: String,
    pub pop: String,
    pub status: PeerState,
    /// Whether requests go elsewhere now.
    pub passed_over: bool,
    /// Whether it is the node that was asked.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// The address for other nodes. A standalone node has none.
    pub address: Option<SocketAddr>,
    /// The address for nodes of other PoPs.
    pub link_quic: Option<SocketAddr>,
    /// The time since the last direct or relayed message from the node, or since this node began to miss it.
    pub heard_ms_ago: u64,
    /// The latest round-trip time over the link.
    pub rtt_us: Option<u32>,
    /// The node's relative share of its ring.
    pub weight: u16,
    /// Whether it is in the ring of the PoP of the node that was asked.
    pub in_ring: bool,
    /// The load is known only inside a PoP.
    pub load: Option<Load>,
    /// The node's own health report, which is known only inside a PoP.
    pub health: Option<Health>,
    /// The applied position in each region's log, as `epoch/index`.
    pub versions: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PeerState {
    /// The node was heard from recently.
    Alive,
    /// The node is silent or unreachable. Requests skip it, but it stays in the ring.
    Suspect,
    /// The node is out of the ring.
    Dead,
    /// The node left gracefully.
    Left,
}

impl PeerState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

impl From<Status> for PeerState {
    fn from(status: Status) -> Self {
        match status {
            Status::Alive => Self::Alive,
            Status::Suspect => Self::Suspect,
            Status::Dead => Self::Dead,
            Status::Left => Self::Left,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Ring")]
pub struct RingReport {
    /// The name of the node that was asked.
    pub node: String,
    pub pop: String,
    pub nodes: Vec<RingNode>,
    /// Whether the ring changed recently, so that new owners still fill from the previous ones.
    pub previous: bool,
    /// The key that was asked about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The node that owns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The owner and its replicas, in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Vec<String>>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RingNode {
    pub node: String,
    pub id: String,
    pub weight: u16,
    /// The share of all keys that it owns, in thousandths.
    pub share_permille: u16,
}
