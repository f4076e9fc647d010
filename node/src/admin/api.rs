//! The JSON bodies of purges and warm-ups, which the CLI shares with the API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When a purge is answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Wait {
    /// The node has taken it.
    Accepted,
    /// It survives a crash.
    Committed,
    /// Every node that is not dead has applied it.
    #[default]
    Applied,
    /// Every node has applied it, or has lost its lease and does not trust its cache for services whose freshness is
    /// strict.
    Fenced,
}

impl Wait {
    /// As in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Committed => "committed",
            Self::Applied => "applied",
            Self::Fenced => "fenced",
        }
    }
}

/// Body of `POST /v1/purge`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "Purge")]
pub struct PurgeBody {
    /// Absent: the service whose hosts match the URLs, else the only one, else `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// `https://host/path?query` or `host/path?query`.
    pub urls: Vec<String>,
    /// Tags the origin gave.
    pub tags: Vec<String>,
    /// Hosts, without port.
    pub hosts: Vec<String>,
    /// Beginnings of URLs: `host/path`.
    pub prefixes: Vec<String>,
    /// The whole service.
    pub all: bool,
    /// Stale rather than gone.
    pub soft: bool,
    /// When to answer.
    pub wait: Wait,
    /// When to answer at the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 60_000), extend("default" = 5_000))]
    pub timeout_ms: Option<u64>,
    /// The same purge with the same key is committed once, however often it is sent. With another service, mode or
    /// selectors it is another purge.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub idempotency_key: Option<String>,
}

/// Who has applied a purge, when, and who has not.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipt")]
pub struct PurgeReceipt {
    /// `region/epoch/index`; absent while it is only accepted.
    pub id: Option<String>,
    /// RFC 3339, UTC; absent while it is not committed, or not known.
    pub committed_at: Option<String>,
    /// Whether what was waited for has come, within the time.
    pub complete: bool,
    /// Whether no node can serve what was purged from a service whose freshness is strict.
    pub fenced: bool,
    /// The nodes that have it.
    pub applied: Vec<Applied>,
    /// The nodes that have not.
    pub missing: Vec<String>,
}

/// One line of a receipt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// The node's name.
    pub node: String,
    /// Since the purge was committed.
    pub after_ms: u64,
}

/// Answer of `GET /v1/purges`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Receipts")]
pub struct PurgesReport {
    /// The last purges that were sent to this node, the latest first.
    pub purges: Vec<PurgeReceipt>,
}

/// Body of `POST /v1/warm`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Warm")]
pub struct WarmBody {
    /// `https://host/path?query`; without a scheme, `http`.
    #[schemars(length(min = 1, max = super::node::WARM_URLS_MAX))]
    pub urls: Vec<String>,
}

/// What became of one URL.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Warmed")]
pub struct WarmResult {
    /// As it was asked for.
    pub url: String,
    /// The response's status; absent when there was none.
    pub status: Option<u16>,
    /// What the cache did, as in the access log.
    pub cache: String,
    /// The length of the body.
    pub body_bytes: u64,
    /// Why it failed.
    pub error: Option<String>,
}

impl WarmResult {
    /// Whether a whole response came that is no error.
    pub fn is_success(&self) -> bool {
        self.error.is_none() && self.status.is_some_and(|status| status < 400)
    }

    /// Whether a node already had the body.
    pub fn was_cached(&self) -> bool {
        self.cache_says(["hit", "fwd-status=304"])
    }

    /// Whether a node has the body now.
    pub fn is_stored(&self) -> bool {
        self.was_cached() || self.cache_says(["stored", "collapsed"])
    }

    fn cache_says(&self, words: [&str; 2]) -> bool {
        self.cache.split([';', ',']).any(|word| words.contains(&word.trim()))
    }
}
