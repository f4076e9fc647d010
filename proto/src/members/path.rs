//! The path from this node to another, and when to try again.

use crate::{Backoff, UnixMs};

/// Failures in a row after which a path is bad.
const FAILURES_MAX: u8 = 2;
/// A longer round trip takes effect within about so many answers.
const RISE_SAMPLES: u32 = 8;

/// How the last attempts to reach a node went. It says nothing about whether the node lives.
#[derive(Clone, Debug, Default)]
pub(super) struct Path {
    failures: u8,
    /// Requests go elsewhere until a direct attempt succeeds.
    pub(super) is_bad: bool,
    pub(super) rtt_us: Option<u32>,
}

impl Path {
    /// With 0, the time is unknown.
    pub(super) fn worked(&mut self, took_us: u32) {
        // An answer also takes the peer's work, so a quick one says more about the path than a slow one.
        let rtt_us = match self.rtt_us {
            _ if took_us == 0 => self.rtt_us,
            Some(known_us) if known_us < took_us => {
                Some(known_us + (took_us - known_us).div_ceil(RISE_SAMPLES))
            }
            _ => Some(took_us),
        };
        *self = Self { failures: 0, is_bad: false, rtt_us };
    }

    pub(super) fn failed(&mut self, for_certain: bool) {
        self.failures = self.failures.saturating_add(1);
        self.is_bad |= for_certain || self.failures >= FAILURES_MAX;
    }
}

/// Exponential backoff from `first_ms` up to `longest_ms`.
#[derive(Clone, Debug, Default)]
pub(super) struct Attempts {
    made: u32,
    next_ms: UnixMs,
}

impl Attempts {
    /// The number of the attempt that is to be made now, from 0; none while it is too early.
    pub(super) fn due(&mut self, now: UnixMs, first_ms: u64, longest_ms: u64) -> Option<u32> {
        if now < self.next_ms {
            return None;
        }
        let number = self.made;
        let wait_ms = Backoff::from_millis(first_ms, longest_ms.max(first_ms)).after_ms(number);
        (self.made, self.next_ms) = (number.saturating_add(1), now.saturating_add(wait_ms));
        Some(number)
    }

    pub(super) fn postpone(&mut self, by_ms: u64) {
        if self.made > 0 {
            self.next_ms = self.next_ms.saturating_add(by_ms);
        }
    }

    /// Resets the backoff, so that an attempt is due at once.
    pub(super) fn begin_again(&mut self) {
        *self = Self::default();
    }
}
