//! The JSON of `/v1/status`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Answer of `GET /v1/status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Status")]
pub struct StatusReport {
    /// The node's name.
    pub node: String,
    /// Its region.
    pub region: String,
    /// Its PoP.
    pub pop: String,
    /// The program's version.
    pub version: String,
    /// Since the start.
    pub uptime_ms: u64,
    /// Whether `/readyz` says yes: started, listening and not draining. A disk that fails is among the `problems`:
    /// the node still serves.
    pub ready: bool,
    /// Whether it is being emptied of clients.
    pub draining: bool,
    /// How far each region's log is applied: region → `epoch/index`.
    pub versions: std::collections::BTreeMap<String, String>,
    /// Whether the node has caught up with the mesh since it came; until then it revalidates all that it has stored.
    pub caught_up: bool,
    /// Whether the node knows that it knows every purge; else it revalidates hits of services whose freshness is strict.
    pub fence_valid: bool,
    /// For how long it knows that without asking again; 0 while it does not.
    pub fence_remaining_ms: u64,
    /// Requests since the start.
    pub cache: CacheStatus,
    /// What is stored.
    pub store: StoreStatus,
    /// The origins of all services.
    pub origins: Vec<OriginStatus>,
    /// Its place in the mesh; absent when it stands alone.
    pub mesh: Option<MeshStatus>,
    /// What an operator should look at, for people.
    #[serde(default)]
    pub problems: Vec<String>,
    /// Its part in its region's group; absent when it stands alone.
    pub group: Option<RegionStatus>,
}

/// The group of a region, as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionStatus {
    /// `none` (not in the group), `learner`, `follower`, `candidate`, `leader`, or `failed`.
    pub role: String,
    /// The name of the leader, if one is known.
    pub leader: Option<String>,
    /// Raft's term.
    pub term: u64,
    /// The life of the region's log, as 16 hexadecimal digits.
    pub epoch: String,
    /// The names of the voters, which are the region's shields.
    pub voters: Vec<String>,
    /// The names of those that follow the log without a vote.
    pub learners: Vec<String>,
    /// The last entry that is known to be committed, as `epoch/index`.
    pub committed: Option<String>,
    /// What keeps the group from its work here, for people.
    pub problem: Option<String>,
}

/// A node's place in the mesh.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MeshStatus {
    /// The node's id.
    pub id: String,
    /// Where it listens for other nodes.
    pub address: String,
    /// Whether it lets in whoever reaches it, on this machine; else who shows a ticket of its cluster.
    pub open: bool,
    /// Nodes that are alive, itself included.
    pub alive: usize,
    /// Nodes that are suspected.
    pub suspect: usize,
    /// Nodes that are dead and not yet forgotten.
    pub dead: usize,
    /// Nodes that left and are not yet forgotten.
    pub left: usize,
    /// Nodes in the ring of its PoP.
    pub ring_nodes: usize,
}

/// Requests since the start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CacheStatus {
    /// All.
    pub requests: u64,
    /// Answered from the store.
    pub hits: u64,
    /// Of these, stale.
    pub stale: u64,
    /// Sent to an origin.
    pub misses: u64,
    /// Answered with a 5xx.
    pub errors: u64,
    /// Body bytes sent.
    pub sent_bytes: u64,
}

/// What is stored.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreStatus {
    /// Objects in memory.
    pub memory_objects: u64,
    /// Bytes in memory.
    pub memory_bytes: u64,
    /// The budget of memory.
    pub memory_bytes_max: u64,
    /// Objects on disk.
    pub disk_objects: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// The cap of the disk.
    pub disk_bytes_max: u64,
    /// Objects and slices that had to go.
    pub evictions: u64,
    /// Slices whose checksum was wrong.
    pub damaged_slices: u64,
    /// Selectors in the purge table.
    pub purge_selectors: u64,
}

/// One origin.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OriginStatus {
    /// Whose it is.
    pub service: String,
    /// Where it is.
    pub url: String,
    /// Whether it is asked.
    pub healthy: bool,
    /// Why not.
    pub reason: Option<String>,
    /// What its last check or request failed of; none once one was answered.
    pub problem: Option<String>,
    /// Requests under way.
    pub in_flight: u64,
}
