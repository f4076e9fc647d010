//! What is counted and written down about requests.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use http::StatusCode;
use starling_proto::Key;

use super::{
    cache_result::{CacheResult, Outcome},
    recorder::{self, Recorder},
    sampling::Sampler,
    service::Service,
    tally::Tally,
    types::{ClientHead, OnResponseEnd, PlainGet},
    upstream::Requester,
    ways::{PeerCounts, UpwardCounts},
};
use crate::access_log::Record;

/// Upper bounds of the latency histogram's buckets, in milliseconds.
pub const LATENCY_BOUNDS_MS: [u64; 14] =
    [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 60_000];

/// Counts requests, and writes them down.
pub struct RequestLog {
    tallies: Arc<Tallies>,
}

#[derive(Default)]
struct Tallies {
    /// It is held here so that a request needs one reference for both.
    recorder: Arc<Recorder>,
    in_flight: AtomicU64,
    outcomes: [OutcomeTally; Outcome::ALL.len()],
    /// By first digit of the status; 0 holds what is no status.
    statuses: [AtomicU64; 10],
    aborted: AtomicU64,
    collapsed: AtomicU64,
    latency: [AtomicU64; LATENCY_BOUNDS_MS.len() + 1],
    latency_sum_us: AtomicU64,
    sampler: Sampler,
    without_service: Arc<Tally>,
}

impl Tallies {
    fn count(&self, outcome: usize, status: u16, took_ms: f64, body_bytes: u64, whole: bool) {
        self.outcomes[outcome].requests.fetch_add(1, Relaxed);
        self.outcomes[outcome].body_bytes.fetch_add(body_bytes, Relaxed);
        self.statuses[usize::from(status / 100).min(9)].fetch_add(1, Relaxed);
        self.aborted.fetch_add(u64::from(!whole), Relaxed);
        let bucket = LATENCY_BOUNDS_MS.partition_point(|bound| (*bound as f64) < took_ms);
        self.latency[bucket].fetch_add(1, Relaxed);
        self.latency_sum_us.fetch_add((took_ms * 1_000.0) as u64, Relaxed);
    }
}

#[derive(Default)]
struct OutcomeTally {
    requests: AtomicU64,
    body_bytes: AtomicU64,
}

/// What has been counted since the start.
#[derive(Clone, Debug)]
pub struct Counters {
    /// Requests whose response is not over.
    pub in_flight: u64,
    /// Finished requests by outcome.
    pub outcomes: Vec<OutcomeCount>,
    /// Finished requests by first digit of their status.
    pub statuses: [u64; 10],
    /// Responses that the client did not take whole.
    pub aborted: u64,
    /// Requests that were answered from another's fill.
    pub collapsed: u64,
    /// Finished requests by the time from their head's arrival to their response's end: one bucket per
    /// bound of [`LATENCY_BOUNDS_MS`], and one for what took longer.
    pub latency: Vec<u64>,
    /// Sum of these times, in microseconds.
    pub latency_sum_us: u64,
    /// How the ways to other nodes and the origin went.
    pub upstream: UpwardCounts,
    /// What peers asked of this node; none of it is among the requests above.
    pub peers: PeerCounts,
}

impl Counters {
    /// Finished requests of clients.
    pub fn requests(&self) -> u64 {
        self.outcomes.iter().map(|count| count.requests).sum()
    }

    /// Bytes of bodies that they were sent.
    pub fn body_bytes(&self) -> u64 {
        self.outcomes.iter().map(|count| count.body_bytes).sum()
    }
}

/// Requests and bytes of one outcome.
#[derive(Clone, Copy, Debug)]
pub struct OutcomeCount {
    /// The outcome's word.
    pub outcome: &'static str,
    /// Finished requests.
    pub requests: u64,
    /// Body bytes handed to clients.
    pub body_bytes: u64,
}

/// A request that has been opened and waits for its verdict. Dropped without one, its client has left.
pub struct LogEntry(Option<Opened>);

struct Opened {
    tallies: Arc<Tallies>,
    arrived: Instant,
    seen: Option<Box<Record>>,
}

impl RequestLog {
    /// A journal that hands finished requests to `recorder`.
    pub fn new(recorder: Arc<Recorder>) -> Self {
        Self { tallies: Arc::new(Tallies { recorder, ..Tallies::default() }) }
    }

    /// Opens the entry of a request whose head has just arrived.
    pub fn open(&self, request: &ClientHead, requester: &Requester) -> LogEntry {
        self.begin(self.tallies.recorder.begin(request, requester))
    }

    /// The same of a plain request.
    pub fn open_plain(&self, request: &PlainGet<'_>) -> LogEntry {
        self.begin(self.tallies.recorder.begin_plain(request))
    }

    fn begin(&self, seen: Option<Box<Record>>) -> LogEntry {
        self.tallies.in_flight.fetch_add(1, Relaxed);
        LogEntry(Some(Opened { tallies: Arc::clone(&self.tallies), arrived: Instant::now(), seen }))
    }

    pub(super) fn sampler(&self) -> &Sampler {
        &self.tallies.sampler
    }

    pub(super) fn without_service(&self) -> &Arc<Tally> {
        &self.tallies.without_service
    }

    /// What has been counted since the start, beside what was counted elsewhere.
    pub fn counters(&self, upstream: UpwardCounts, peers: PeerCounts) -> Counters {
        let tallies = &self.tallies;
        Counters {
            in_flight: tallies.in_flight.load(Relaxed),
            outcomes: Outcome::ALL
                .iter()
                .zip(&tallies.outcomes)
                .map(|(outcome, tally)| OutcomeCount {
                    outcome: outcome.as_str(),
                    requests: tally.requests.load(Relaxed),
                    body_bytes: tally.body_bytes.load(Relaxed),
                })
                .collect(),
            statuses: std::array::from_fn(|digit| tallies.statuses[digit].load(Relaxed)),
            aborted: tallies.aborted.load(Relaxed),
            collapsed: tallies.collapsed.load(Relaxed),
            latency: tallies.latency.iter().map(|bucket| bucket.load(Relaxed)).collect(),
            latency_sum_us: tallies.latency_sum_us.load(Relaxed),
            upstream,
            peers,
        }
    }
}

impl LogEntry {
    /// Writes the verdict down; the account is closed by the front when the response is over.
    pub fn decided(
        mut self,
        status: StatusCode,
        result: &CacheResult,
        labels: Labels<'_>,
    ) -> Box<dyn OnResponseEnd> {
        let opened = self.0.take().expect("an entry is opened until it is decided, and decided once");
        Box::new(opened.decided(status, result, labels))
    }
}

impl Drop for LogEntry {
    fn drop(&mut self) {
        if let Some(opened) = self.0.take() {
            let mut result = CacheResult::new(Outcome::Answered);
            result.detail = Some("client-left");
            // What nginx logs for a client that closed before it was answered; it is never sent.
            let status = StatusCode::from_u16(499).expect("three digits are a status");
            opened.decided(status, &result, Labels::default()).close(false, 0);
        }
    }
}

impl Opened {
    fn decided(self, status: StatusCode, result: &CacheResult, labels: Labels<'_>) -> PendingEntry {
        let mut seen = self.seen;
        if let Some(record) = &mut seen {
            recorder::decided(record, self.arrived.elapsed(), status.as_u16(), result, labels);
        }
        self.tallies.sampler.observe(labels, status.as_u16(), result);
        let outcome = Outcome::ALL.iter().position(|outcome| *outcome == result.outcome);
        // What follows a 101 may last for hours, and is no request under way.
        let answered_ms = (status == StatusCode::SWITCHING_PROTOCOLS).then(|| {
            self.tallies.in_flight.fetch_sub(1, Relaxed);
            millis(self.arrived)
        });
        PendingEntry {
            answered_ms,
            tallies: self.tallies,
            arrived: self.arrived,
            outcome: outcome.expect("every outcome is in the list of all"),
            status: status.as_u16(),
            collapsed: result.collapsed,
            of_service: labels.service.map(|service| Arc::clone(&service.counted.tally)),
            seen,
        }
    }
}

/// Whose request it was, as far as that was found out.
#[derive(Clone, Copy, Default)]
pub struct Labels<'a> {
    /// The service.
    pub service: Option<&'a Service>,
    /// The object.
    pub key: Option<&'a Key>,
    /// Its host and target; empty without an object.
    pub url: &'a str,
}

struct PendingEntry {
    /// How long the answer took, where what followed it does not count.
    answered_ms: Option<f64>,
    tallies: Arc<Tallies>,
    arrived: Instant,
    outcome: usize,
    status: u16,
    collapsed: bool,
    of_service: Option<Arc<Tally>>,
    seen: Option<Box<Record>>,
}

impl OnResponseEnd for PendingEntry {
    fn close(&mut self, whole: bool, body_bytes: u64) {
        let took = self.arrived.elapsed();
        let took_ms = took.as_secs_f64() * 1_000.0;
        let tallies = &self.tallies;
        if self.answered_ms.is_none() {
            tallies.in_flight.fetch_sub(1, Relaxed);
        }
        let counted_ms = self.answered_ms.unwrap_or(took_ms);
        tallies.count(self.outcome, self.status, counted_ms, body_bytes, whole);
        tallies.collapsed.fetch_add(u64::from(self.collapsed), Relaxed);
        let of_service = self.of_service.as_ref().unwrap_or(&tallies.without_service);
        of_service.count(self.outcome, self.status, body_bytes, counted_ms);
        if let Some(record) = self.seen.take() {
            tallies.recorder.finish(record, took, body_bytes, whole);
        }
    }
}

fn millis(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1_000.0
}
