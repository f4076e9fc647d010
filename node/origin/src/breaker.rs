//! One origin's circuit breaker. After consecutive failures it rejects requests for a while, then admits one probe.
//! [`Breaker`] is pure: `now` is an argument.
//!
//! ```text
//!            failures in a row                 time over, one request
//!  closed ─────────────────────▶ open ────────────────────────────────▶ half-open
//!    ▲                            ▲                                        │  │
//!    │                            └───────────────── it failed ────────────┘  │
//!    └──────────────────────────────────────── it succeeded ─────────────────┘
//! ```

use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Circuit {
    /// Requests pass.
    Closed {
        /// Failures since the last success.
        failures: u32,
    },
    /// Requests are refused until then.
    Open {
        /// When a probe is admitted.
        until: Instant,
    },
    /// A probe is running. Other requests are rejected.
    HalfOpen,
}

impl Circuit {
    /// The name used in status and metrics.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Closed { .. } => "closed",
            Self::Open { .. } => "open",
            Self::HalfOpen => "half-open",
        }
    }
}

/// How a request may pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Pass,
    /// This request decides whether the circuit closes. Report its result with [`Breaker::succeeded`],
    /// [`Breaker::failed`] or [`Breaker::abandoned`].
    Probe,
    Refused,
}

#[derive(Debug)]
pub(super) struct Breaker {
    circuit: Circuit,
    failures_max: u32,
    open_for: Duration,
}

impl Breaker {
    /// A closed circuit that opens after `failures_max` failures in a row, for `open_for`.
    pub(super) fn new(failures_max: u32, open_for: Duration) -> Self {
        Self { circuit: Circuit::Closed { failures: 0 }, failures_max: failures_max.max(1), open_for }
    }

    pub(super) fn circuit(&self) -> Circuit {
        self.circuit
    }

    /// Whether [`Breaker::admit`] would let a request pass.
    pub(super) fn would_admit(&self, now: Instant) -> bool {
        match self.circuit {
            Circuit::Closed { .. } => true,
            Circuit::Open { until } => now >= until,
            Circuit::HalfOpen => false,
        }
    }

    pub(super) fn admit(&mut self, now: Instant) -> Admission {
        match self.circuit {
            Circuit::Closed { .. } => Admission::Pass,
            Circuit::Open { until } if now >= until => {
                self.circuit = Circuit::HalfOpen;
                Admission::Probe
            }
            Circuit::Open { .. } | Circuit::HalfOpen => Admission::Refused,
        }
    }

    /// The origin answered. A request from before the circuit opened does not close it: only the probe does.
    pub(super) fn succeeded(&mut self, admission: Admission) {
        match self.circuit {
            Circuit::Closed { .. } => self.circuit = Circuit::Closed { failures: 0 },
            Circuit::HalfOpen if admission == Admission::Probe => {
                self.circuit = Circuit::Closed { failures: 0 };
            }
            Circuit::Open { .. } | Circuit::HalfOpen => {}
        }
    }

    /// The head of a response has come, and its body is yet to be judged. After a probe, one more failure opens the circuit again.
    pub(super) fn began(&mut self, admission: Admission) {
        if self.circuit == Circuit::HalfOpen && admission == Admission::Probe {
            self.circuit = Circuit::Closed { failures: self.failures_max - 1 };
        }
    }

    /// The origin could not be reached, was silent too long, or broke off.
    pub(super) fn failed(&mut self, admission: Admission, now: Instant) {
        match self.circuit {
            Circuit::Closed { failures } if failures + 1 < self.failures_max => {
                self.circuit = Circuit::Closed { failures: failures + 1 };
            }
            Circuit::Closed { .. } => self.circuit = Circuit::Open { until: now + self.open_for },
            Circuit::HalfOpen if admission == Admission::Probe => {
                self.circuit = Circuit::Open { until: now + self.open_for };
            }
            Circuit::Open { .. } | Circuit::HalfOpen => {}
        }
    }

    /// The client left before there was a result, so the next request may probe.
    pub(super) fn abandoned(&mut self, admission: Admission, now: Instant) {
        if admission == Admission::Probe && self.circuit == Circuit::HalfOpen {
            self.circuit = Circuit::Open { until: now };
        }
    }
}

/// The breaker as all threads use it. While its origin works, a request takes no lock and reads no clock for it.
pub(super) struct SharedBreaker {
    breaker: Mutex<Breaker>,
    /// It is written only under the lock.
    has_failures: AtomicBool,
}

impl SharedBreaker {
    pub(super) fn new(failures_max: u32, open_for: Duration) -> Self {
        Self {
            breaker: Mutex::new(Breaker::new(failures_max, open_for)),
            has_failures: AtomicBool::new(false),
        }
    }

    pub(super) fn circuit(&self) -> Circuit {
        self.breaker.lock().circuit()
    }

    pub(super) fn would_admit(&self) -> bool {
        !self.has_failures.load(Relaxed) || self.breaker.lock().would_admit(Instant::now())
    }

    pub(super) fn admit(&self) -> Admission {
        if !self.has_failures.load(Relaxed) {
            return Admission::Pass;
        }
        self.change(|breaker| breaker.admit(Instant::now()))
    }

    pub(super) fn succeeded(&self, admission: Admission) {
        if self.has_failures.load(Relaxed) {
            self.change(|breaker| breaker.succeeded(admission));
        }
    }

    pub(super) fn began(&self, admission: Admission) {
        if self.has_failures.load(Relaxed) {
            self.change(|breaker| breaker.began(admission));
        }
    }

    pub(super) fn failed(&self, admission: Admission) {
        self.change(|breaker| breaker.failed(admission, Instant::now()));
    }

    pub(super) fn abandoned(&self, admission: Admission) {
        self.change(|breaker| breaker.abandoned(admission, Instant::now()));
    }

    fn change<T>(&self, change: impl FnOnce(&mut Breaker) -> T) -> T {
        let mut breaker = self.breaker.lock();
        let result = change(&mut breaker);
        self.has_failures.store(breaker.circuit != Circuit::Closed { failures: 0 }, Relaxed);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: Duration = Duration::from_secs(2);

    fn opened(now: Instant) -> Breaker {
        let mut breaker = Breaker::new(2, OPEN);
        breaker.failed(Admission::Pass, now);
        breaker.failed(Admission::Pass, now);
        breaker
    }

    #[test]
    fn only_failures_in_a_row_open_the_circuit() {
        let now = Instant::now();
        let mut breaker = Breaker::new(2, OPEN);
        breaker.failed(Admission::Pass, now);
        breaker.succeeded(Admission::Pass);
        breaker.failed(Admission::Pass, now);
        assert_eq!(breaker.admit(now), Admission::Pass);
        breaker.failed(Admission::Pass, now);
        assert_eq!(breaker.admit(now), Admission::Refused);
    }

    #[test]
    fn an_open_circuit_lets_exactly_one_request_probe() {
        let now = Instant::now();
        let mut breaker = opened(now);
        assert!(!breaker.would_admit(now + OPEN - Duration::from_millis(1)));
        assert_eq!(breaker.admit(now + OPEN), Admission::Probe);
        assert_eq!(breaker.admit(now + OPEN), Admission::Refused);
        breaker.succeeded(Admission::Probe);
        assert_eq!(breaker.admit(now + OPEN), Admission::Pass);
    }

    #[test]
    fn a_failed_probe_opens_the_circuit_again() {
        let now = Instant::now();
        let mut breaker = opened(now);
        assert_eq!(breaker.admit(now + OPEN), Admission::Probe);
        breaker.failed(Admission::Probe, now + OPEN);
        assert_eq!(breaker.admit(now + OPEN), Admission::Refused);
        assert_eq!(breaker.admit(now + OPEN * 2), Admission::Probe);
    }

    #[test]
    fn an_abandoned_probe_leaves_its_place_to_the_next() {
        let now = Instant::now();
        let mut breaker = opened(now);
        assert_eq!(breaker.admit(now + OPEN), Admission::Probe);
        breaker.abandoned(Admission::Probe, now + OPEN);
        assert_eq!(breaker.admit(now + OPEN), Admission::Probe);
    }

    #[test]
    fn a_straggler_neither_closes_nor_prolongs_an_open_circuit() {
        let now = Instant::now();
        let mut breaker = opened(now);
        breaker.succeeded(Admission::Pass);
        breaker.failed(Admission::Pass, now + OPEN);
        assert_eq!(breaker.admit(now + OPEN), Admission::Probe);
        breaker.succeeded(Admission::Pass);
        assert_eq!(breaker.circuit(), Circuit::HalfOpen);
    }
}
