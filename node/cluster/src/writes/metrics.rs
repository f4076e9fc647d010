//! Metrics of writes.

use starling_base::metrics::counters;

counters! {
    pub struct WriteCounters {}

    /// URLs that [writes](purging.md#writes) through this node have invalidated, by whether some node may have stored them.
    counter starling_written_urls_total { stored(stored = "maybe"), unstored(stored = "no") }
    /// Batches of written URLs that were sent to other nodes: `answered` or `unanswered`.
    counter starling_write_notices_total { answered(result = "answered"), unanswered(result = "unanswered") }
    /// Purges that this node committed for writes: of `urls`, or of the whole `service` after
    /// [many writes](purging.md#many-writes). One that `failed` is repeated.
    counter starling_write_purges_total {
        of_urls(result = "urls"), of_service(result = "service"), failed(result = "failed"),
    }
    /// Times that [many writes](purging.md#many-writes) made this node revalidate all objects of a service.
    counter starling_write_overflows_total { overflows }
}
