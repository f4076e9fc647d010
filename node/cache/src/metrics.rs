//! The counters of fetches between nodes, of writes and of compression.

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
    pub struct WriteCounters {}

    /// URLs that [writes](purging.md#writes) through this node have invalidated, by whether some node may have stored them.
    counter starling_written_urls_total { stored(stored = "maybe"), unstored(stored = "no") }
    /// Batches of written URLs that were sent to other nodes: `answered` or `unanswered`.
    counter starling_write_notices_total { answered(result = "answered"), unanswered(result = "unanswered") }
    /// Purges that this node committed for writes: of `urls`, or of the whole `service` beyond its budget. One that
    /// `failed` is repeated.
    counter starling_write_purges_total {
        of_urls(result = "urls"), of_service(result = "service"), failed(result = "failed"),
    }
    /// Times that a service had more unlogged writes than this node can remember, and so revalidated its objects here.
    counter starling_write_overflows_total { overflows }
}

counters! {
    pub struct RecompressionCounters {}

    /// [Popular texts](compression.md) whose best form was `stored`, was `deferred` until further hits, or that are `unfit` for one.
    counter starling_recompressions_total {
        stored(result = "stored"), deferred(result = "deferred"), unfit(result = "unfit"),
    }
}

impl UpstreamCounters {
    pub fn to(&self, kind: UpstreamKind) -> &UpstreamRequests {
        &self.requests[kind as usize]
    }
}
