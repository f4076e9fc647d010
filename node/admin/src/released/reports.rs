//! The released forms of the JSON bodies that have gained members since.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::{
    mesh::PeerStatus,
    status::{CacheStatus, MeshStatus, OriginStatus, RegionStatus, StoreStatus},
};
use starling_cluster::{purges::PurgeReceipt, roster::RegionReport};
use starling_edge::RuleReport;

use crate::admin::ServiceSource;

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
}

impl From<StatusReport> for starling_api::status::StatusReport {
    fn from(released: StatusReport) -> Self {
        let StatusReport {
            node,
            region,
            pop,
            version,
            commit,
            uptime_ms,
            ready,
            draining,
            versions,
            caught_up,
            fence_valid,
            fence_remaining_ms,
            cache,
            store,
            origins,
            mesh,
            problems,
            group,
        } = released;
        Self {
            node,
            region,
            pop,
            version,
            commit,
            uptime_ms,
            ready,
            draining,
            versions,
            caught_up,
            fence_valid,
            fence_remaining_ms,
            cache,
            store,
            origins,
            mesh,
            problems,
            group,
            ..Self::default()
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Peers")]
pub struct PeersReport {
    /// The name of the node that was asked.
    pub node: String,
    pub id: String,
    /// All known nodes, including this one. Its own PoP and region come first.
    pub peers: Vec<PeerStatus>,
}

impl From<PeersReport> for starling_api::mesh::PeersReport {
    fn from(released: PeersReport) -> Self {
        let PeersReport { node, id, peers } = released;
        Self { node, id, peers, caches: Vec::new(), paths: Vec::new(), next: None }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewInvite {
    /// The number of machines that it admits, from 1 to 100. The default is 1.
    pub uses: Option<usize>,
    /// It admits any number of machines.
    #[serde(default)]
    pub reusable: bool,
    /// Its lifetime. The default is an hour.
    pub lifetime_ms: Option<u64>,
    /// Machines connect to these `HOST:PORT`. The default is the mesh addresses of the nodes that hold the cluster key, and
    /// for a reusable invite those of other durable nodes.
    #[serde(default)]
    pub addresses: Vec<String>,
}

impl From<NewInvite> for starling_api::invites::NewInvite {
    fn from(released: NewInvite) -> Self {
        let NewInvite { uses, reusable, lifetime_ms, addresses } = released;
        Self { uses, reusable, lifetime_ms, addresses, cache: false }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Invite")]
pub struct InviteStatus {
    pub id: String,
    /// `open`, `used`, `expired` or `revoked`.
    pub state: String,
    /// The end of its life (RFC 3339), unless it has none.
    pub expires_at: Option<String>,
    /// The number of machines that it admits; any if absent.
    pub uses: Option<usize>,
    /// The names of the last 100 machines that it has admitted.
    pub used_by: Vec<String>,
    /// The token for `starling join`. Only the answer to the creation contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl From<InviteStatus> for starling_api::invites::InviteStatus {
    fn from(released: InviteStatus) -> Self {
        let InviteStatus { id, state, expires_at, uses, used_by, token } = released;
        Self { id, state, expires_at, uses, used_by, token, cache: false }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStatus {
    pub name: String,
    /// The list is empty if this node does not serve the service.
    pub hosts: Vec<String>,
    pub origins: Vec<String>,
    #[serde(default)]
    pub source: ServiceSource,
    /// The TOML of a service that was set at run time. Only a token that may edit the service sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// The TOML of a service of this node's file, without its secrets, for the same tokens. A list leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_definition: Option<String>,
    /// A service that was never changed at run time has none. A list leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The reason why this node does not serve the latest definition.
    pub problem: Option<String>,
}

impl From<ServiceStatus> for starling_api::services::ServiceStatus {
    fn from(released: ServiceStatus) -> Self {
        let ServiceStatus { name, hosts, origins, source, definition, file_definition, version, problem } =
            released;
        Self {
            name,
            hosts,
            origins,
            source,
            definition,
            file_definition,
            version,
            problem,
            etag: None,
            has_bucket: None,
            is_dashboard: false,
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RulesReport {
    /// The matches are those of all nodes that answered. `when` is empty unless the token may edit the service.
    pub rules: Vec<RuleReport>,
    /// The nodes that did not answer.
    pub missing: Vec<String>,
    /// The TOML of the rules for all services, if they were set at run time and the token may change them.
    pub definition: Option<String>,
}

impl From<RulesReport> for starling_api::rules::RulesReport {
    fn from(released: RulesReport) -> Self {
        let RulesReport { rules, missing, definition } = released;
        Self { rules, missing, definition, etag: None }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipts")]
pub struct PurgesReport {
    /// The last purges that were sent to this node, the latest first.
    pub purges: Vec<PurgeReceipt>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Regions {
    pub regions: Vec<RegionReport>,
}
