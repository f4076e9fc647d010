//! The request and the receipt of a purge.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::purge::{Mode, Selector};

/// A validated purge: the service exists, and URLs are normalised like cache keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeRequest {
    pub service: String,
    /// The list is never empty.
    pub selectors: Vec<Selector>,
    pub mode: Mode,
    pub wait: Wait,
    pub timeout: Duration,
    /// The idempotency key. A region commits a key once.
    pub key: Option<u128>,
}

/// The state that a purge must reach before the node responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Wait {
    /// The node commits the purge in the background.
    Accepted,
    /// The purge survives any restart, and the loss of a minority of the region's voters.
    Committed,
    /// Every node that is neither dead nor lagging has applied the purge.
    #[default]
    Applied,
    /// Every node has applied the purge, or has lost its lease and revalidates services whose freshness is strict.
    Fenced,
}

impl Wait {
    /// The spelling in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Committed => "committed",
            Self::Applied => "applied",
            Self::Fenced => "fenced",
        }
    }
}

/// Lists the nodes that have applied a purge and those that have not.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipt")]
pub struct PurgeReceipt {
    /// The log entry as `region/epoch/index`. It is null until the purge is committed.
    #[schemars(extend("examples" = ["eu/0000019a3f5c2b10/42"]))]
    pub id: Option<String>,
    /// The time of the commit (RFC 3339, UTC), if this node knows it.
    #[schemars(extend("format" = "date-time"))]
    pub committed_at: Option<String>,
    /// The purge reached the requested state before the timeout.
    pub complete: bool,
    /// No node can serve the purged content for a service whose freshness is strict.
    pub fenced: bool,
    pub applied: Vec<Applied>,
    /// The names of the live nodes that have not acknowledged the purge.
    pub missing: Vec<String>,
    /// The names of the dead and the lagging nodes that have not acknowledged it. They apply it when they catch up.
    #[serde(default)]
    pub dead: Vec<String>,
    /// The other CDNs to which the purge is sent. They do not count for `complete`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cdns: Vec<Forwarded>,
}

/// A purge at another CDN.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Forwarded {
    /// The name of its `[[purge_forward]]`.
    pub name: String,
    pub state: ForwardState,
    /// Why it has failed, or is being retried.
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ForwardState {
    /// It is not sent yet, or is being retried.
    Pending,
    Accepted,
    /// The CDN has rejected it.
    Failed,
    /// The result is no longer kept.
    #[serde(other)]
    Unknown,
}

/// One node's acknowledgement of a purge.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// The node's name.
    pub node: String,
    /// The time since the commit.
    pub after_ms: u64,
}
