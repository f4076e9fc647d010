//! One node's input to the alert rules.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use starling_proto::purge::Versions;

/// Origins, and certificates, that one node reports.
pub(super) const ITEMS_MAX: usize = 1_000;

/// Observes this node. Reports the origins that fail here, and the given ones.
pub type Observe = Box<dyn Fn(&BTreeSet<OriginId>) -> Observation + Send + Sync>;

/// A service's name and the URL of one of its origins.
pub type OriginId = (String, String);

/// The state of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Observation {
    /// Origins that fail here or elsewhere.
    pub origins: Vec<OriginState>,
    /// Counts since the node's start, by service.
    pub traffic: BTreeMap<String, Traffic>,
    /// Certificate validity warnings, by hosts.
    pub certificates: BTreeMap<String, String>,
    /// How far the node has applied each region's log.
    pub applied: Versions,
    /// The latest purge in each region's log that was sent to this node.
    pub purged: Versions,
    /// Problems of the mesh: the labels of the alert, and its summary.
    pub problems: Vec<(BTreeMap<String, String>, String)>,
}

/// One origin, as one node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct OriginState {
    pub id: OriginId,
    /// Its health check fails.
    pub is_unhealthy: bool,
    /// The age of its last failure, if its circuit is open.
    pub failed_ms_ago: Option<u64>,
    /// The age of its last response.
    pub answered_ms_ago: Option<u64>,
    /// The last error.
    pub problem: String,
}

/// Requests of one service.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// All requests of clients.
    pub requests: u64,
    /// Those that got a 5xx.
    pub errors: u64,
    /// Requests of clients that were looked up in the cache.
    pub lookups: u64,
    /// Client requests that bypassed the cache.
    pub passes: u64,
    /// Origin responses, for lookups and passes.
    pub fetches: u64,
}

impl OriginState {
    /// Whether this node has given up on the origin.
    pub fn is_failing(&self) -> bool {
        self.is_unhealthy || self.failed_ms_ago.is_some()
    }
}

impl Observation {
    /// Truncates the observation to fit into one call.
    pub(super) fn bounded(mut self) -> Self {
        self.origins.truncate(ITEMS_MAX);
        self.certificates = self.certificates.into_iter().take(ITEMS_MAX).collect();
        self
    }
}
