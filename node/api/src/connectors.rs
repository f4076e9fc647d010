//! Connectors, and the processes that run for them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::mesh::Missing;

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Connector")]
pub struct ConnectorStatus {
    pub name: String,
    pub services: Vec<String>,
    /// The time of its creation (RFC 3339).
    pub created_at: String,
    /// `connected`, `away`, or `waiting` if no running node has seen it.
    pub state: String,
    /// Why it is away, or why it has refused a node's last connection.
    pub cause: Option<String>,
    /// The processes that run with its token.
    pub instances: Vec<ConnectorInstance>,
    /// The token for `starling connect`. Only the answer to the creation contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ConnectorInstance {
    /// The address from which it connects.
    pub address: String,
    /// The server to which it leads.
    pub to: String,
    pub version: String,
    /// The nodes to which it is connected.
    pub nodes: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ConnectorList {
    pub connectors: Vec<ConnectorStatus>,
    /// The nodes that have not answered.
    pub missing: Vec<Missing>,
}
