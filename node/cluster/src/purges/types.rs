//! The request of a purge.

use std::time::Duration;

use starling_api::purge::Wait;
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
