//! Requests that fill the cache.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest that a request to warm URLs may take. One of them may be a film.
pub const WARM_TIMEOUT: Duration = Duration::from_secs(3600);

/// The client address of the requests that warm the cache, as the access log shows it.
pub const WARM_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

pub const WARM_URLS_MAX: usize = 1000;

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Warm")]
pub struct WarmBody {
    /// `https://host/path?query`. The default scheme is `http`.
    #[schemars(length(min = 1, max = WARM_URLS_MAX))]
    pub urls: Vec<String>,
}

/// The result for one URL.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Warmed")]
pub struct WarmResult {
    pub url: String,
    /// The response's status; absent when there was none.
    pub status: Option<u16>,
    /// The cache result, as the access log shows it.
    pub cache: String,
    pub body_bytes: u64,
    pub error: Option<String>,
}

impl WarmResult {
    /// Whether the response was complete and not an error.
    pub fn is_success(&self) -> bool {
        self.error.is_none() && self.status.is_some_and(|status| status < 400)
    }

    /// Whether a node already had the body.
    pub fn was_cached(&self) -> bool {
        self.cache_status_has(["hit", "fwd-status=304"])
    }

    /// Whether a node has the body now.
    pub fn is_stored(&self) -> bool {
        self.was_cached() || self.cache_status_has(["stored", "collapsed"])
    }

    fn cache_status_has(&self, words: [&str; 2]) -> bool {
        self.cache.split([';', ',']).any(|word| words.contains(&word.trim()))
    }
}
