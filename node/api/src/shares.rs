//! A service's share of what all services can fill.
//!
//! Unless its grant has a number, a service may take a fixed fraction of the room that the other services leave. Room then
//! remains for the next one, however many services there are. Switches share their buffers in this way, as "dynamic thresholds".

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::purge::{Catalog, kinds::GRANT};

use crate::grant_format;

/// A share raises a warning when this much of it is used.
const WARN_PERCENT: u128 = 80;

/// The part of a grant that limits what a service stores and delivers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Shares {
    /// The limit on the served files, and on the code, assets and key-value data of functions, all together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_bytes_max: Option<u64>,
    /// The limit on each kind of the service's records: functions, WAF exclusions and tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record_bytes_max: Option<u64>,
    /// An alert fires when visitors have received this many bytes in a calendar month.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monthly_bytes_alert: Option<u64>,
    /// Visitors get 429 when they have received this many bytes in a calendar month.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monthly_bytes_max: Option<u64>,
    /// Visitors get 429 when they have sent this many requests in a calendar month.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monthly_requests_max: Option<u64>,
}

impl Shares {
    pub const KEYS: [&str; 5] = [
        "storage_bytes_max",
        "record_bytes_max",
        "monthly_bytes_alert",
        "monthly_bytes_max",
        "monthly_requests_max",
    ];

    /// Reads the shares from the grant of a service, which need not have one.
    pub fn of(catalog: &Catalog, service: &str) -> Self {
        #[derive(Deserialize)]
        struct Parts {
            shares: Shares,
        }

        let grant = catalog.value(GRANT.name, service).and_then(grant_format::decode);
        grant.map_or_else(Self::default, |Parts { shares }| shares)
    }
}

/// Whether so much of a share is used that an operator should know.
pub fn is_nearly_used(used: u64, share: u64) -> bool {
    u128::from(used) * 100 >= u128::from(share) * WARN_PERCENT
}
