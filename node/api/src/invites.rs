//! Invites, with which machines join a mesh.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The remedy for a mesh with too few signers.
pub const SHARE_KEY: &str =
    "copy mesh/cluster.key into the data directory of another node, and restart that node";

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
    /// It admits every machine as a pure cache.
    // An earlier release refuses the member, so a client sends it only if it is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(!skip_serializing_if)]
    pub cache: bool,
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
    /// It admits every machine as a pure cache.
    #[serde(default)]
    #[schemars(!default)]
    pub cache: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct InviteList {
    pub invites: Vec<InviteStatus>,
}
