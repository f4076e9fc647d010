//! The status of one node.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::problem::Problem;

use crate::{
    doctor::{Finding, Severity},
    regions::Order,
};

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Status")]
pub struct StatusReport {
    pub node: String,
    pub region: String,
    pub pop: String,
    /// The release that the node runs.
    pub version: String,
    /// The commit from which it was built, or `unknown`. Earlier releases have none.
    pub commit: Option<String>,
    pub uptime_ms: u64,
    /// Whether `/readyz` succeeds. A node with a failing disk stays ready and reports it in `problems`.
    pub ready: bool,
    pub draining: bool,
    /// The applied position of each region's log, as `epoch/index`.
    pub versions: std::collections::BTreeMap<String, String>,
    /// Whether the node has caught up with the mesh. Until then it revalidates every hit.
    pub caught_up: bool,
    /// Whether the node can confirm that it has every purge. If not, it revalidates hits of strict services.
    pub fence_valid: bool,
    /// The time until the first of its leases expires, or 0 without leases.
    pub fence_remaining_ms: u64,
    /// Client requests since the node started.
    pub cache: CacheStatus,
    pub store: StoreStatus,
    pub origins: Vec<OriginStatus>,
    /// A standalone node has none.
    pub mesh: Option<MeshStatus>,
    /// The faults that need an operator, such as a failing disk or an invalid service.
    #[serde(default)]
    pub problems: Vec<String>,
    /// The region's Raft group as this node sees it. A standalone node has none.
    pub group: Option<RegionStatus>,
    /// The learners that shield the region beside its voters, because of its load.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added_shields: Vec<String>,
    /// The region that orders changes. A standalone node has none, and neither have earlier releases.
    pub order: Option<Order>,
    /// The same faults as `problems`, for programs. Earlier releases have none.
    #[serde(default)]
    pub diagnosis: Vec<ProblemReport>,
    /// The disks of the cache. A token for some services sees none.
    #[serde(default)]
    pub disks: Vec<DiskStatus>,
    /// Earlier releases have none.
    pub memory: Option<MemoryStatus>,
    /// The paths to the live peers with which the node has been in contact lately. Those that fall back come first, and
    /// then the busiest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionStatus {
    /// The role is `none` if the node is not a member.
    #[schemars(extend("enum" = ["none", "learner", "follower", "candidate", "leader", "failed"]))]
    pub role: String,
    pub leader: Option<String>,
    pub term: u64,
    /// The epoch of the region's log, as 16 hexadecimal digits.
    #[schemars(pattern("^[0-9a-f]{16}$"))]
    pub epoch: String,
    /// The names of the voters, which are the region's shields.
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    /// The last entry known to be committed, as `epoch/index`.
    pub committed: Option<String>,
    /// The fault that keeps the group from working on this node.
    pub problem: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MeshStatus {
    pub id: String,
    /// The address that other nodes connect to.
    pub address: String,
    /// Whether nodes on this machine can join without a ticket.
    pub open: bool,
    /// The number of live nodes, this one included.
    pub alive: usize,
    pub suspect: usize,
    pub dead: usize,
    pub left: usize,
    /// The number of nodes in the PoP's hash ring.
    pub ring_nodes: usize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CacheStatus {
    pub requests: u64,
    pub hits: u64,
    /// The hits that were stale.
    pub stale: u64,
    /// Requests that went upstream, including revalidations and passes.
    pub misses: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// Body bytes only.
    pub sent_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreStatus {
    pub memory_objects: u64,
    pub memory_bytes: u64,
    pub memory_bytes_max: u64,
    pub disk_objects: u64,
    pub disk_bytes: u64,
    pub disk_bytes_max: u64,
    /// Entries evicted from memory plus slices evicted from disk.
    pub evictions: u64,
    /// Slices that failed their checksum.
    pub damaged_slices: u64,
    pub purge_selectors: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OriginStatus {
    pub service: String,
    pub url: String,
    pub healthy: bool,
    /// `no such connector`, `connector away`, `name`, `credentials`, `health check`, `circuit open` or `circuit half-open`.
    pub reason: Option<String>,
    /// The last error of a health check or a request. A success clears it.
    pub problem: Option<String>,
    pub in_flight: u64,
}

/// The path from a node to one of its peers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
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

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemoryStatus {
    /// The memory of the machine or the cgroup.
    pub limit_bytes: u64,
    /// What the cache and all work share.
    pub budget_bytes: u64,
    /// What each use holds of the budget. The `cache` holds its full size from the start.
    pub leased_bytes: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub struct ProblemReport {
    /// A stable name such as `NodeDown`, which is also that of its alert. Later releases may add others.
    pub code: String,
    pub severity: Severity,
    /// One plain sentence.
    #[serde(default)]
    pub summary: String,
    /// The whole message, which may quote a raw error.
    pub text: String,
    pub remedy: String,
    /// What it is about, such as `{"node": "lon-1"}`.
    pub subject: BTreeMap<String, String>,
    /// The check of `starling doctor` that lists it.
    pub check: String,
}

impl From<Problem> for ProblemReport {
    fn from(problem: Problem) -> Self {
        let Finding { severity, problem: summary, remedy, check, .. } = Finding::from(&problem);
        let subject = problem.labels();
        Self { code: problem.code.to_owned(), severity, summary, text: problem.text, remedy, subject, check }
    }
}

/// One disk of a node's cache.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[non_exhaustive]
pub struct DiskStatus {
    pub path: String,
    /// `ok`, `opening`, `closing`, `missing`, `failed`, `stalled` or `full`.
    pub state: String,
    pub cause: Option<String>,
    /// An estimate.
    pub objects: u64,
    pub bytes: u64,
    pub bytes_max: u64,
    /// The body bytes written in the last 24 hours, or since the node's start.
    pub written_bytes_day: u64,
    /// The mean time of an operation in the last minute, if there was one.
    pub read_latency_us: Option<u64>,
    pub write_latency_us: Option<u64>,
}
