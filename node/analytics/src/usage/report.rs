//! The use of all services in one month, as the API returns it.

use starling_api::usage::{ServiceUsage, UsageState};

use super::accounts::Standing;

pub(super) fn usage_of(service: String, standing: &Standing) -> ServiceUsage {
    let state = if standing.is_over_limit() {
        UsageState::Refusing
    } else if standing.problems(&service).is_empty() {
        UsageState::Ok
    } else {
        UsageState::Warning
    };
    ServiceUsage {
        service,
        requests: standing.totals.requests,
        bytes: standing.totals.bytes,
        storage_peak_bytes: standing.totals.storage_peak_bytes,
        storage_bytes: standing.stored_bytes,
        shares: standing.shares,
        state,
    }
}
