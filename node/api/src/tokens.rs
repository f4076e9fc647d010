//! The tokens of the admin API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::services::ServiceSource;

/// What a token may allow.
pub const SCOPES: [&str; 5] = ["purge", "read", "upload", "edit", "admin"];

/// A token, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Token")]
pub struct TokenStatus {
    /// Its name, which is also its access key id.
    pub name: String,
    #[schemars(extend("items" = { "type": "string", "enum": SCOPES }))]
    pub scopes: Vec<String>,
    /// The services that it is limited to; all if absent.
    pub services: Option<Vec<String>>,
    pub source: ServiceSource,
    /// The time of issue (RFC 3339). A token of the file has none.
    pub created_at: Option<String>,
    /// Whether the token works with SigV4 and EdgeGrid at this node.
    pub can_sign: bool,
    /// The time from which it is refused (RFC 3339).
    pub expires_at: Option<String>,
    #[serde(default)]
    pub expired: bool,
}

/// The result of issuing or revoking a token.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TokenChange {
    /// The name is also the access key id.
    pub name: String,
    /// A new token. No other answer contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Whether a new token can sign. An editor's never can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub can_sign: Option<bool>,
    /// The time from which a new token is refused (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Warnings about a request that is valid but probably unintended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The log entry, as `region/epoch/index`. `/v1/purge/{id}` has its receipt.
    pub id: String,
    /// Whether every node that is neither dead nor lagging has applied it.
    pub complete: bool,
    /// The nodes that have not applied it.
    pub missing: Vec<String>,
}
