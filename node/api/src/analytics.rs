//! The traffic of the whole mesh, its top lists, and what browsers have measured.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::UnixMs;

use crate::mesh::Missing;

/// The traffic of a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Traffic")]
pub struct TrafficReport {
    /// The start of the first step, in Unix seconds.
    pub from: u64,
    /// The end of the last step.
    pub to: u64,
    /// The length of a step.
    pub step_s: u64,
    /// The time of the query. The step around it is not complete.
    pub now_ms: UnixMs,
    /// The sum of all steps.
    pub total: Figures,
    /// Every step, the oldest first.
    pub series: Vec<Point>,
    /// The totals by service, the busiest first.
    pub services: Vec<Group>,
    /// The totals by `region/pop`.
    pub pops: Vec<Group>,
    /// The totals by node.
    pub nodes: Vec<Group>,
    /// Which nodes are counted.
    pub coverage: Coverage,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TrafficPoint")]
pub struct Point {
    /// The start of the step, in Unix seconds.
    pub time: u64,
    #[serde(flatten)]
    pub figures: Figures,
}

/// The traffic of a service, PoP or node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TrafficGroup")]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Its traffic.
    #[serde(flatten)]
    pub figures: Figures,
}

/// Statistics for a set of requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Figures {
    /// Finished requests of clients.
    pub requests: u64,
    /// Body bytes sent to clients.
    pub bytes: u64,
    /// Requests that the cache of any node answered.
    pub hits: u64,
    /// `hits / requests`.
    pub hit_ratio: Option<f64>,
    /// Requests by class of status, `1xx` to `5xx`.
    pub status: BTreeMap<String, u64>,
    /// Requests by cache result at the node that the client asked.
    pub cache: BTreeMap<String, u64>,
    /// The time from the request's head to the response's end.
    pub latency_ms: Percentiles,
    /// The load on the origins.
    pub origin: OriginFigures,
    /// Those of `images`, `esi`, `html` and `dictionaries` that made responses.
    #[serde(default)]
    pub content: BTreeMap<String, ContentFigures>,
}

/// The effect of a feature that makes content.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ContentFigures {
    pub responses: u64,
    pub saved_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Percentiles {
    pub p50: Option<f64>,
    pub p95: Option<f64>,
    pub p99: Option<f64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OriginFigures {
    pub requests: u64,
    pub failures: u64,
    pub bytes: u64,
    pub mean_latency_ms: Option<f64>,
}

/// Which nodes an answer counts.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Coverage {
    /// The number of nodes that answered for themselves.
    pub answered: usize,
    /// The nodes that are counted from a replica.
    pub from_replicas: Vec<String>,
    /// The nodes that did not answer, and of which no replica was found.
    pub missing: Vec<Missing>,
}

/// The top lists of a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TopLists")]
pub struct TopReport {
    /// The start, in Unix seconds.
    pub from: u64,
    /// The end.
    pub to: u64,
    /// The most requested URLs.
    pub urls: Vec<TopUrl>,
    /// The URLs that no cache answered most often.
    pub misses: Vec<TopUrl>,
    /// The last responses with a 5xx, the latest first.
    pub errors: Vec<LastError>,
    /// The countries with the most requests, at nodes with `geo.files`.
    #[serde(default)]
    pub countries: Vec<TopPlace>,
    /// The same for autonomous systems.
    #[serde(default)]
    pub networks: Vec<TopPlace>,
    /// The most frequent reasons why no cache answered.
    #[serde(default)]
    pub miss_reasons: Vec<MissReason>,
    /// Which nodes are counted.
    pub coverage: Coverage,
}

/// A row of a top list.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopUrl {
    /// The service.
    pub service: String,
    /// Host and path.
    pub url: String,
    /// An estimate.
    pub requests: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopPlace {
    pub service: String,
    /// The code of a country, or the number of an autonomous system.
    pub place: String,
    /// An estimate.
    pub requests: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MissReason {
    pub service: String,
    /// The `detail` or `fwd` of `Cache-Status`.
    pub reason: String,
    /// An estimate.
    pub requests: u64,
    pub meaning: Option<String>,
    pub remedy: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LastError {
    pub at: String,
    pub node: String,
    pub service: String,
    pub url: String,
    pub status: u16,
    pub reason: String,
}

/// The origin counts as the source of a cookie that it has set within so many days.
pub const SET_COOKIE_DAYS: u64 = 30;

/// The top lists of a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopLists {
    #[serde(flatten)]
    pub report: TopReport,
    /// The cookies that kept the most requests from a hit.
    #[serde(default)]
    #[schemars(!default)]
    pub cookies: Vec<TopCookie>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopCookie {
    pub service: String,
    /// The first 64 bytes of its name.
    pub name: String,
    /// An estimate. A request counts for each of its cookies.
    pub requests: u64,
    /// Whether the origin has set it in the last 30 days; null if that is not known.
    pub set_by_origin: Option<bool>,
    pub remedy: String,
}

/// What visitors experienced in a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Timings")]
pub struct TimingsReport {
    /// The start, in Unix seconds.
    pub from: u64,
    /// The end.
    pub to: u64,
    /// By service, those with the most samples first.
    pub services: Vec<TimingGroup>,
    /// By the `region/pop` that received the beacon.
    pub pops: Vec<TimingGroup>,
    /// By country.
    pub countries: Vec<TimingGroup>,
    /// By network, such as `AS64500`.
    pub networks: Vec<TimingGroup>,
    /// Which nodes are counted.
    pub coverage: Coverage,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TimingGroup {
    pub name: String,
    /// By `ttfb`, `fcp`, `lcp`, `inp`, `cls`, or `cdn.` and the name of a CDN.
    pub metrics: BTreeMap<String, Timing>,
}

/// Percentiles in milliseconds; those of `cls` are in thousandths.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Timing {
    /// The values that browsers reported.
    pub samples: u64,
    pub p50: u32,
    pub p75: u32,
    pub p95: u32,
}
