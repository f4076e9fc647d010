//! How the visitors of a service are shared among several CDNs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Steering")]
pub struct SteeringReport {
    /// The services that have several CDNs.
    pub services: Vec<ServiceReport>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SteeredService")]
pub struct ServiceReport {
    pub service: String,
    /// The names that DNS steers.
    pub names: Vec<String>,
    /// Why each unhealthy CDN is so.
    pub problems: BTreeMap<String, String>,
    /// The world, and the countries and networks that have enough measurements of their own.
    pub scopes: Vec<ScopeReport>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SteeredVisitors")]
pub struct ScopeReport {
    /// `world`, a country such as `DE`, or a network such as `AS64500`.
    pub visitors: String,
    /// In the order of preference.
    pub shares: Vec<Share>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CdnShare")]
pub struct Share {
    /// The name of the CDN.
    pub cdn: String,
    /// The thousandths of the visitors that it gets.
    pub permille: u32,
    /// Why it gets them.
    pub role: Role,
    /// The 75th percentile of its times for these visitors, if there are enough.
    pub p75_ms: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "CdnRole")]
pub enum Role {
    /// It is the cheapest of the fast CDNs that have room.
    Preferred,
    /// It gets its weight, or what its commitment has paid for.
    Committed,
    /// It is this mesh, which has no capacity for more.
    Full,
    /// Another CDN is as fast and not dearer.
    Standby,
    /// Another CDN is clearly faster.
    Slow,
    /// It fails its health checks.
    Down,
}
