//! The counters of the requests of clients and peers.

use starling_base::metrics::{Counter, Histogram, counters};
use starling_outcomes::cache_result::{Outcome, Path};

counters! {
    /// The counters of the edge. Requests of other nodes count in `peers` only.
    pub struct Counters {
        pub peers: PeerCounters,
        pub(crate) requests: [[Counter; Path::ALL.len()]; Outcome::ALL.len()],
        pub(crate) body_bytes: [Counter; Outcome::ALL.len()],
        /// The index is the first digit of the status.
        pub statuses: [Counter; 10],
        pub(crate) latency: Histogram = Histogram::new(&[1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 60_000]),
    }

    /// Client requests in progress.
    gauge starling_requests_in_flight { in_flight }
    /// Client requests that were answered by the fetch of another request.
    counter starling_requests_collapsed_total { collapsed }
    /// Responses that did not reach the client completely.
    counter starling_responses_aborted_total { aborted }
}

counters! {
    pub struct PeerCounters {}

    /// Fetches that other nodes sent to this node: `hit`, `miss` or `refused`.
    counter starling_peer_fetches_total { hits(outcome = "hit"), misses(outcome = "miss"), refused(outcome = "refused") }
    /// Fetches of other nodes in progress.
    gauge starling_peer_fetches_in_flight { in_flight }
    /// Body bytes sent to other nodes.
    counter starling_peer_fetches_body_bytes_total { body_bytes }
}

impl Counters {
    /// Counts a finished request. `outcome` is an index into [`Outcome::ALL`].
    #[inline]
    pub(crate) fn count(
        &self,
        (outcome, path): (usize, Path),
        status: u16,
        took_ms: f64,
        body_bytes: u64,
        whole: bool,
    ) {
        self.requests[outcome][path as usize].increment();
        self.body_bytes[outcome].add(body_bytes);
        self.statuses[usize::from(status / 100).min(9)].increment();
        self.latency.observe_ms(took_ms);
        if !whole {
            self.aborted.increment();
        }
    }

    /// Finished client requests.
    pub fn requests(&self) -> u64 {
        self.requests_with(&Outcome::ALL)
    }

    pub fn requests_with(&self, outcomes: &[Outcome]) -> u64 {
        outcomes.iter().flat_map(|outcome| &self.requests[*outcome as usize]).map(Counter::get).sum()
    }

    /// Body bytes sent to clients.
    pub fn body_bytes(&self) -> u64 {
        self.body_bytes.iter().map(Counter::get).sum()
    }
}
