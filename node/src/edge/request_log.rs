//! What is counted and written down about requests.

use std::{sync::Arc, time::Instant};

use http::StatusCode;
use starling_proto::Key;

use super::{
    cache_result::{CacheResult, Outcome},
    metrics::Counters,
    recorder::{self, Recorder},
    sampling::Sampler,
    service::Service,
    service_counters::ServiceCounters,
    types::{ClientHead, OnResponseEnd, PlainGet},
    upstream::Requester,
};
use crate::access_log::Record;

/// Counts requests, and writes them down.
pub struct RequestLog {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// It is held here so that a request needs one reference for both.
    recorder: Arc<Recorder>,
    counters: Counters,
    sampler: Sampler,
    without_service: Arc<ServiceCounters>,
}

/// A request that has been opened and waits for its verdict. Dropped without one, its client has left.
pub struct LogEntry(Option<Opened>);

struct Opened {
    shared: Arc<Shared>,
    arrived: Instant,
    seen: Option<Box<Record>>,
}

impl RequestLog {
    /// A journal that hands finished requests to `recorder`.
    pub fn new(recorder: Arc<Recorder>) -> Self {
        Self { shared: Arc::new(Shared { recorder, ..Shared::default() }) }
    }

    /// Opens the entry of a request whose head has just arrived.
    pub fn open(&self, request: &ClientHead, requester: &Requester) -> LogEntry {
        self.begin(self.shared.recorder.begin(request, requester))
    }

    /// The same of a plain request.
    pub fn open_plain(&self, request: &PlainGet<'_>) -> LogEntry {
        self.begin(self.shared.recorder.begin_plain(request))
    }

    fn begin(&self, seen: Option<Box<Record>>) -> LogEntry {
        self.shared.counters.in_flight.increment();
        LogEntry(Some(Opened { shared: Arc::clone(&self.shared), arrived: Instant::now(), seen }))
    }

    pub(super) fn sampler(&self) -> &Sampler {
        &self.shared.sampler
    }

    pub(super) fn without_service(&self) -> &Arc<ServiceCounters> {
        &self.shared.without_service
    }

    pub fn counters(&self) -> &Counters {
        &self.shared.counters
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
        self.shared.sampler.observe(labels, status.as_u16(), result);
        // What follows a 101 may last for hours, and is no request under way.
        let answered_ms = (status == StatusCode::SWITCHING_PROTOCOLS).then(|| {
            self.shared.counters.in_flight.decrement();
            millis(self.arrived)
        });
        PendingEntry {
            answered_ms,
            shared: self.shared,
            arrived: self.arrived,
            outcome: result.outcome as usize,
            status: status.as_u16(),
            collapsed: result.collapsed,
            of_service: labels.service.map(|service| Arc::clone(&service.counted.counters)),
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
    shared: Arc<Shared>,
    arrived: Instant,
    outcome: usize,
    status: u16,
    collapsed: bool,
    of_service: Option<Arc<ServiceCounters>>,
    seen: Option<Box<Record>>,
}

impl OnResponseEnd for PendingEntry {
    fn close(&mut self, whole: bool, body_bytes: u64) {
        let took = self.arrived.elapsed();
        let took_ms = took.as_secs_f64() * 1_000.0;
        let shared = &self.shared;
        if self.answered_ms.is_none() {
            shared.counters.in_flight.decrement();
        }
        let counted_ms = self.answered_ms.unwrap_or(took_ms);
        shared.counters.count(self.outcome, self.status, counted_ms, body_bytes, whole);
        if self.collapsed {
            shared.counters.collapsed.increment();
        }
        let of_service = self.of_service.as_ref().unwrap_or(&shared.without_service);
        of_service.count(self.outcome, self.status, body_bytes, counted_ms);
        if let Some(record) = self.seen.take() {
            shared.recorder.finish(record, took, body_bytes, whole);
        }
    }
}

fn millis(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1_000.0
}
