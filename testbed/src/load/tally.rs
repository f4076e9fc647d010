//! The counters and histograms of a load run. They use constant memory.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde::Serialize;

use super::tiers::Tier;

/// From a microsecond to ten minutes, to three digits.
const MICROS_MAX: u64 = 600_000_000;
const DIGITS: u8 = 3;

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    Connect,
    Timeout,
    /// The connection broke before the answer was whole.
    Broken,
    Status4xx,
    Status5xx,
    Damaged,
    /// The request was not sent, because too many were in flight.
    Overload,
    /// The request was in flight when the run ended.
    Unfinished,
}

impl Failure {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Timeout => "timeout",
            Self::Broken => "broken",
            Self::Status4xx => "4xx",
            Self::Status5xx => "5xx",
            Self::Damaged => "damaged",
            Self::Overload => "overload",
            Self::Unfinished => "unfinished",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Ended {
    pub node: usize,
    /// The number of nodes tried before this one.
    pub moves: u32,
    pub how: How,
}

#[derive(Clone, Debug)]
pub enum How {
    Answered { tier: Tier, bytes: u64, head_after: Duration, whole_after: Duration },
    Failed { failure: Failure, what: String },
}

pub struct Tally {
    /// The counts after the warm-up.
    inner: Mutex<Counts>,
    /// The counts since the last progress line.
    recent: Mutex<IntervalCounts>,
}

#[derive(Clone)]
pub struct Counts {
    /// Requests that were left out, because they were due during the warm-up.
    pub warm: u64,
    pub due: u64,
    pub last_due: Duration,
    pub last_answer: Option<Instant>,
    /// Requests that were tried at more than one node.
    pub moved: u64,
    pub moves: u64,
    pub failures: BTreeMap<Failure, u64>,
    pub first_failures: BTreeMap<Failure, String>,
    pub tiers: Vec<TierCounts>,
    pub nodes: Vec<NodeCounts>,
    /// The time from due to the first byte of successful responses.
    pub head: Histogram<u64>,
    /// The time from due to their last byte.
    pub whole: Histogram<u64>,
    /// The generator's own send delay.
    pub late: Histogram<u64>,
}

#[derive(Clone)]
pub struct TierCounts {
    pub requests: u64,
    pub bytes: u64,
    pub whole: Histogram<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct NodeCounts {
    pub requests: u64,
    pub failures: u64,
    /// Requests that arrived after another node had failed.
    pub moved_here: u64,
}

/// The counts for one progress line.
#[derive(Clone)]
pub struct IntervalCounts {
    pub due: u64,
    pub answered: u64,
    pub hits: u64,
    pub failed: u64,
    pub whole: Histogram<u64>,
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, MICROS_MAX, DIGITS).expect("these bounds are valid")
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

impl Tally {
    pub fn new(nodes: usize) -> Self {
        let tier = || TierCounts { requests: 0, bytes: 0, whole: histogram() };
        let counts = Counts {
            warm: 0,
            due: 0,
            last_due: Duration::ZERO,
            last_answer: None,
            moved: 0,
            moves: 0,
            failures: BTreeMap::new(),
            first_failures: BTreeMap::new(),
            tiers: Tier::ALL.iter().map(|_| tier()).collect(),
            nodes: vec![NodeCounts::default(); nodes],
            head: histogram(),
            whole: histogram(),
            late: histogram(),
        };
        Self { inner: Mutex::new(counts), recent: Mutex::new(IntervalCounts::new()) }
    }

    pub fn due(&self, at: Duration, is_warm: bool) {
        self.recent.lock().due += 1;
        let mut counts = self.inner.lock();
        if is_warm {
            counts.warm += 1;
        } else {
            counts.due += 1;
            counts.last_due = counts.last_due.max(at);
        }
    }

    /// Records a request's send delay.
    pub fn sent(&self, late: Duration, is_warm: bool) {
        if !is_warm {
            self.inner.lock().late.saturating_record(micros(late).max(1));
        }
    }

    /// Counts requests that were skipped or abandoned through no fault of a node.
    pub fn left_out(&self, failure: Failure, number: u64, is_warm: bool) {
        self.recent.lock().failed += number;
        if !is_warm && number > 0 {
            *self.inner.lock().failures.entry(failure).or_default() += number;
        }
    }

    pub fn ended(&self, ended: Ended, is_warm: bool) {
        self.recent.lock().ended(&ended.how);
        if !is_warm {
            self.inner.lock().ended(ended);
        }
    }

    pub fn counts(&self) -> Counts {
        self.inner.lock().clone()
    }

    /// Takes the counts since the last call.
    pub fn recent(&self) -> IntervalCounts {
        std::mem::replace(&mut *self.recent.lock(), IntervalCounts::new())
    }
}

impl Counts {
    fn ended(&mut self, ended: Ended) {
        self.moved += u64::from(ended.moves > 0);
        self.moves += u64::from(ended.moves);
        let node = &mut self.nodes[ended.node];
        node.requests += 1;
        node.moved_here += u64::from(ended.moves > 0);
        match ended.how {
            How::Answered { tier, bytes, head_after, whole_after } => {
                let whole_us = micros(whole_after).max(1);
                self.head.saturating_record(micros(head_after).max(1));
                self.whole.saturating_record(whole_us);
                let tier = &mut self.tiers[tier as usize];
                tier.requests += 1;
                tier.bytes += bytes;
                tier.whole.saturating_record(whole_us);
                self.last_answer = Some(Instant::now());
            }
            How::Failed { failure, what } => {
                node.failures += 1;
                *self.failures.entry(failure).or_default() += 1;
                self.first_failures.entry(failure).or_insert(what);
            }
        }
    }

    /// Good answers, and the bytes of their bodies.
    pub fn answered(&self) -> (u64, u64) {
        self.tiers.iter().fold((0, 0), |sum, tier| (sum.0 + tier.requests, sum.1 + tier.bytes))
    }

    /// Requests without a good answer.
    pub fn failed(&self) -> u64 {
        self.failures.values().sum()
    }
}

impl IntervalCounts {
    fn new() -> Self {
        Self { due: 0, answered: 0, hits: 0, failed: 0, whole: histogram() }
    }

    fn ended(&mut self, how: &How) {
        match how {
            How::Answered { tier, whole_after, .. } => {
                self.answered += 1;
                self.hits += u64::from(tier.is_hit());
                self.whole.saturating_record(micros(*whole_after).max(1));
            }
            How::Failed { .. } => self.failed += 1,
        }
    }
}
