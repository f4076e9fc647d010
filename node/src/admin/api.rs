//! The JSON bodies of purges and warm-ups, which the CLI shares with the API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::purges::{PurgeReceipt, Wait};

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
