//! The recent requests of one URL.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kept requests for one URL.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UrlFigures {
    /// The host and the path, without the query.
    pub url: String,
    /// It is empty if no service has the host.
    pub service: String,
    pub requests: u64,
    /// Responses with 5xx.
    pub server_errors: u64,
    /// Responses with 4xx.
    pub client_errors: u64,
    /// The mean time until the response head.
    pub mean_ms: f64,
    /// The longest time until the response head.
    pub max_ms: f64,
}
