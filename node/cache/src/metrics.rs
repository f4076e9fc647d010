//! The counters of fetches between nodes and of compression.

use starling_base::metrics::counters;
use starling_outcomes::upstream_kind::UpstreamKind;

counters! {
    pub struct UpstreamCounters {
        requests: [UpstreamRequests; UpstreamKind::ALL.len()],
    }

    /// Upstream requests that replaced a failed one.
    counter starling_upstream_failovers_total { failovers }
    /// Bodies from other nodes that were buffered before delivery because they could not be resumed.
    counter starling_upstream_buffered_total { buffered }
    /// Responses of other nodes that were discarded because they predate a purge or a service change.
    counter starling_upstream_stale_responses_total { stale_responses }
}

counters! {
    pub struct UpstreamRequests {}

    /// Fetches sent to the `owner`, the `previous` owner, a `hedge`, the `shield` or the `origin`, or for a `copy`.
    /// Each counts as `asked`, and then as `answered` or `failed`.
    counter starling_upstream_requests_total {
        asked(result = "asked"), answered(result = "answered"), failed(result = "failed"),
    }
}

counters! {
    pub struct RecompressionCounters {}

    /// Attempts to [compress a popular text](compression.md) more strongly: `stored`, `deferred` until further
    /// hits, or given up because the text is `unfit`.
    counter starling_recompressions_total {
        stored(result = "stored"), deferred(result = "deferred"), unfit(result = "unfit"),
    }
}

impl UpstreamCounters {
    pub fn to(&self, kind: UpstreamKind) -> &UpstreamRequests {
        &self.requests[kind as usize]
    }
}
