//! Where the object of a request is cached, or why it is not.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::mesh::Missing;

/// A request that is not sent.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// `https://host/path?query`.
    pub url: String,
    /// The default is GET.
    pub method: Option<String>,
    /// Each is `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
    /// The client's address. The default is 203.0.113.1.
    pub ip: Option<IpAddr>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WhyReport {
    /// The URL as it was read, with its scheme.
    pub url: String,
    pub service: Option<String>,
    /// The cache key, as `/v1/ring` takes it.
    pub key: Option<String>,
    /// Whether a node has a fresh response that it would serve to this request.
    pub cached: bool,
    #[serde(flatten)]
    pub finding: Finding,
    /// All variants of the key at all nodes.
    pub copies: Vec<CachedCopy>,
    /// The nodes that could not be asked.
    pub missing: Vec<Missing>,
}

/// A [`WhyReport`], which is released and cannot grow, with the rule that it offers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Why", description = "Where the object of a request is cached, or why it is not.")]
pub struct WhyReportWithRule {
    #[serde(flatten)]
    pub report: WhyReport,
    /// It is null unless a rule for this path is safe.
    pub rule: Option<OfferedRule>,
}

/// A result in plain words.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CacheFinding")]
pub struct Finding {
    /// A word for programs, such as `cached`, `purged` or `set-cookie`.
    pub reason: String,
    pub summary: String,
    /// What changes the result.
    pub remedy: Option<String>,
}

impl Finding {
    pub fn new(reason: &str, summary: impl Into<String>, remedy: Option<&str>) -> Self {
        Self { reason: reason.to_owned(), summary: summary.into(), remedy: remedy.map(str::to_owned) }
    }
}

/// A stored response at one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CachedCopy {
    pub node: String,
    /// `fresh`, or the reason why it is no plain hit, such as `stale` or `purged`.
    pub state: String,
    /// Whether the request selects this variant.
    pub selected: bool,
    pub in_memory: bool,
    pub on_disk: bool,
    pub status: u16,
    /// The bytes of the body that the node has.
    pub bytes: u64,
    /// The length of the whole body, if it is known.
    pub total_bytes: Option<u64>,
    pub age_ms: u64,
    /// The time until it is stale, which is negative after that.
    pub ttl_ms: i64,
    /// The header or setting that gave the lifetime.
    pub lifetime_from: String,
    /// The request headers that select it. Values that may be personal are hidden.
    pub variant: Vec<String>,
    /// The codings in which the node has also compressed it.
    pub codings: Vec<String>,
}

/// A rule that turns the request into a hit. It belongs behind the other rules of the service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OfferedRule {
    /// The rule as an item of `rules`.
    pub definition: RuleKeys,
    /// The rule as text to append to the file of the service.
    pub toml: String,
    /// What can go wrong with the rule, and with a wider one.
    pub risk: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OfferedRuleKeys")]
pub struct RuleKeys {
    pub when: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_ttl: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_no_cache: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypass_credentials: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_harmless_cookies: Option<bool>,
}
