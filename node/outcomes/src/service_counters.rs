//! Per-service counters.
//!
//! There may be ten thousand services, and each counter is a time series on every node. So only the first
//! [`SERVICES_MAX`] get their own counters, and later ones share one set. That set stays monotonic when a service is
//! removed.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
};

use starling_base::{metrics::Counter, per_core::PerCoreArc};
use starling_origin::{Usage, UsageMeter};

use crate::{
    cache_result::Outcome,
    latency,
    savings::{Feature, Saved, Savings},
};

/// How many services are counted each by itself.
pub const SERVICES_MAX: usize = 1_000;
/// The label of the shared counters. It is not a valid service name.
pub const OTHERS: &str = "(other)";

/// Status classes by first digit. Class 0 counts invalid statuses.
const CLASSES: usize = 6;

/// Counters of one service, or of several.
#[derive(Debug, Default)]
pub struct ServiceCounters {
    /// Finished requests by outcome, then by class of status: one addition serves both.
    requests: [[Counter; CLASSES]; Outcome::ALL.len()],
    body_bytes: Counter,
    /// The load on its origins since the analytics took it.
    pub origin: UsageMeter,
    pub strain: Strain,
    pub savings: Savings,
    /// It is allocated at the first request, so that an idle service costs little.
    unreported: OnceLock<Box<Unreported>>,
}

/// Whether an origin has lately been slow or overloaded.
#[derive(Debug, Default)]
pub struct Strain {
    /// A moving average of the share of bad misses, in 256ths.
    pub share: AtomicU32,
    pub until_ms: AtomicU64,
}

/// The data that analytics has not collected yet.
#[derive(Debug)]
struct Unreported {
    latency: [Counter; latency::BUCKETS],
    upstream_hits: Counter,
    /// The tally's own counters only grow. These are their values when they were last taken.
    requests_taken: [[AtomicU64; CLASSES]; Outcome::ALL.len()],
    body_bytes_taken: AtomicU64,
    /// Responses and saved bytes.
    content_taken: [[AtomicU64; 2]; Feature::ALL.len()],
}

/// The increase between two readings.
#[derive(Debug, Default, PartialEq)]
pub struct Increase {
    /// Outcome, class of status, and requests.
    pub requests: Vec<(&'static str, u8, u64)>,
    /// Latency bucket, and requests.
    pub latency: Vec<(u8, u64)>,
    /// Body bytes handed to clients.
    pub body_bytes: u64,
    /// Requests that missed here and hit at another node.
    pub upstream_hits: u64,
    /// The load on the origins.
    pub origin: Usage,
    /// A feature that makes content, its responses, and the bytes that it saved.
    pub content: Vec<(&'static str, u64, u64)>,
}

impl ServiceCounters {
    /// Counts a finished request. `outcome` is an index into [`Outcome::ALL`].
    pub fn count(&self, outcome: usize, status: u16, body_bytes: u64, took_ms: f64) {
        let class = usize::from(status / 100);
        self.requests[outcome][if class < CLASSES { class } else { 0 }].increment();
        self.body_bytes.add(body_bytes);
        self.unreported().latency[latency::bucket((took_ms * 1_000.0) as u64)].increment();
    }

    pub fn count_upstream_hit(&self) {
        self.unreported().upstream_hits.increment();
    }

    /// The increase since the last call, if any. Calls must not overlap.
    pub fn take_increase(&self) -> Option<Increase> {
        let mut increase =
            Increase { origin: std::mem::take(&mut *self.origin.lock()), ..Increase::default() };
        if let Some(unreported) = self.unreported.get() {
            let growth = |now: u64, taken: &AtomicU64| now - taken.swap(now, Relaxed);
            for (place, outcome) in Outcome::ALL.iter().enumerate() {
                for class in 0..CLASSES {
                    let more =
                        growth(self.requests[place][class].get(), &unreported.requests_taken[place][class]);
                    increase.requests.extend((more > 0).then_some((outcome.as_str(), class as u8, more)));
                }
            }
            let used = (0..).zip(&unreported.latency).filter(|(_, count)| count.get() > 0);
            increase.latency = used.map(|(bucket, count)| (bucket, take(count))).collect();
            increase.body_bytes = growth(self.body_bytes.get(), &unreported.body_bytes_taken);
            increase.upstream_hits = take(&unreported.upstream_hits);
            for saved in self.content() {
                let [responses, bytes] = &unreported.content_taken[saved.feature as usize];
                let more =
                    (saved.feature.as_str(), growth(saved.responses, responses), growth(saved.bytes, bytes));
                increase.content.extend((more.1 + more.2 > 0).then_some(more));
            }
        }
        (increase != Increase::default()).then_some(increase)
    }

    fn unreported(&self) -> &Unreported {
        self.unreported.get_or_init(|| {
            Box::new(Unreported {
                latency: std::array::from_fn(|_| Counter::default()),
                upstream_hits: Counter::default(),
                requests_taken: Default::default(),
                body_bytes_taken: AtomicU64::default(),
                content_taken: Default::default(),
            })
        })
    }

    /// Finished requests by outcome.
    pub fn outcomes(&self) -> [(&'static str, u64); Outcome::ALL.len()] {
        std::array::from_fn(|outcome| {
            let of_outcome = &self.requests[outcome];
            (Outcome::ALL[outcome].as_str(), of_outcome.iter().map(|count| count.get()).sum())
        })
    }

    /// Finished requests whose status begins with this digit, from 1 to 5.
    pub fn class(&self, digit: usize) -> u64 {
        self.requests.iter().map(|of_outcome| of_outcome[digit].get()).sum()
    }

    /// What images, ESI, HTML rewriting and dictionaries have made and saved.
    pub fn content(&self) -> impl Iterator<Item = Saved> {
        self.savings.totals()
    }

    /// Body bytes handed to clients.
    pub fn body_bytes(&self) -> u64 {
        self.body_bytes.get()
    }
}

fn take(counter: &Counter) -> u64 {
    let count = counter.get();
    counter.sub(count);
    count
}

/// Where a service is counted.
#[derive(Clone, Default)]
pub struct CounterSlot {
    pub counters: Arc<PerCoreArc<ServiceCounters>>,
    /// Whether other services share these counters.
    pub is_shared: bool,
    /// Whether the service has reached a monthly limit. Requests only read it, so it lies apart from the counters.
    pub is_over_limit: Arc<AtomicBool>,
}

impl CounterSlot {
    /// Whether visitors are refused for the rest of the month.
    #[inline]
    pub fn is_refusing(&self) -> bool {
        self.is_over_limit.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_for_its_outcome_and_for_its_class() {
        let counters = ServiceCounters::default();
        let place = |outcome| Outcome::ALL.iter().position(|one| *one == outcome).unwrap();
        counters.count(place(Outcome::Hit), 200, 10, 1.0);
        counters.count(place(Outcome::Hit), 404, 5, 1.0);
        counters.count(place(Outcome::Answered), 999, 0, 1.0);
        let increase = counters.take_increase().unwrap();
        assert_eq!(increase.requests, [("hit", 2, 1), ("hit", 4, 1), ("answered", 0, 1)]);
        assert_eq!(counters.take_increase(), None);
        let outcomes = counters.outcomes();
        assert_eq!((outcomes[0], outcomes[6]), (("hit", 2), ("answered", 1)));
        assert_eq!([1, 2, 3, 4, 5].map(|digit| counters.class(digit)), [0, 1, 0, 1, 0]);
        assert_eq!(counters.body_bytes(), 15);
    }
}
