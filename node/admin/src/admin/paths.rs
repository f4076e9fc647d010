//! The round trip, loss and rate of the paths to other nodes.

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::NodeId;

use super::AdminState;

/// The path from a node to one of its peers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Path")]
#[non_exhaustive]
pub struct PathStatus {
    /// The peer's name.
    pub node: String,
    pub id: String,
    pub rtt_us: Option<u32>,
    /// The share of the packets to the peer that were lost, over about a minute.
    pub loss_ratio: f64,
    /// The rate from the peer, over a few seconds.
    pub in_bytes_per_s: u64,
    /// The rate to the peer.
    pub out_bytes_per_s: u64,
    /// Whether fetches from the peer take QUIC because TCP fails.
    pub fallback: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "{T}")]
pub(super) struct WithPaths<T> {
    #[serde(flatten)]
    pub report: T,
    /// The paths to the live peers with which the node has been in contact lately. Those that fall back come first, and
    /// then the busiest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathStatus>,
}

impl AdminState {
    pub(super) fn paths(&self) -> Vec<PathStatus> {
        let view = (self.view)();
        let status = |id: &NodeId| {
            let member = view.members.get(id).filter(|member| member.status.is_in_ring())?;
            let path = self.analytics.as_ref()?.peers().link()?.path(*id)?;
            Some(PathStatus {
                node: view.name_of(id),
                id: id.to_string(),
                rtt_us: path.rtt.and_then(|rtt| rtt.as_micros().try_into().ok()).or(member.rtt_us),
                loss_ratio: path.loss,
                in_bytes_per_s: path.in_bytes_per_s,
                out_bytes_per_s: path.out_bytes_per_s,
                fallback: path.is_fallback,
            })
        };
        let mut paths: Vec<_> = view.members.keys().filter_map(status).collect();
        paths.sort_by_key(|path| Reverse((path.fallback, path.in_bytes_per_s + path.out_bytes_per_s)));
        paths
    }
}
