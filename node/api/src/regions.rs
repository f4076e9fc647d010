//! The regions, and the one that orders changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Regions")]
pub struct RegionList {
    pub regions: Vec<RegionReport>,
    /// A standalone node has none, and neither have earlier releases.
    pub order: Option<Order>,
}

/// The result of a recovery.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Recovery {
    /// The region before it. Changes after `applied`, which only absent voters had, are missing until one of them returns.
    pub before: Option<RegionReport>,
}

/// A region as one node sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Region")]
pub struct RegionReport {
    pub region: String,
    pub state: RegionState,
    /// The number of nodes that the mesh expects there.
    pub nodes: usize,
    pub alive: usize,
    /// The names of its voters.
    pub voters: Vec<String>,
    /// The position of its log on this node, as `epoch/index`.
    pub applied: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RegionState {
    /// This node has a lease on the region's log.
    Available,
    /// It has none, and is thus unfenced.
    Unavailable,
    /// The region has no nodes any more. Its purges stay in effect.
    Retired,
}

/// Which region orders the changes of services and other records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Order {
    /// The region to which this node sends changes now. It is null while the node has no lease.
    pub region: Option<String>,
    /// The operator's choice. Without one, the first region by name orders.
    pub chosen: Option<String>,
    /// The regions that commit too slowly. They order only if no other can.
    pub slow: Vec<String>,
}
