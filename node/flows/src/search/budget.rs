//! Limits the bytes of searches that find nobody.
//!
//! Anybody can send packets of no connection, and each search asks many nodes. A question must therefore be paid from two
//! accounts: one that fills with time, and one that fills with the bytes of the stray packets. A search that finds its owner
//! gets its bytes back, so a change of routes is not limited.

use std::time::Instant;

/// Questions may exceed the stray packets by this much, so that a few packets can find their owner in a large mesh.
pub(super) const RESERVE_BYTES: f64 = 128.0 * 1024.0;
/// The reserve grows back by this many bytes a second.
pub(super) const RESERVE_RATE: f64 = 32.0 * 1024.0;

pub(super) struct Budget {
    /// Bytes a second. It is also the most that `allowed_bytes` holds.
    rate: f64,
    allowed_bytes: f64,
    earned_bytes: f64,
    filled: Instant,
}

impl Budget {
    pub fn new(rate: u64, now: Instant) -> Self {
        Self { rate: rate as f64, allowed_bytes: rate as f64, earned_bytes: RESERVE_BYTES, filled: now }
    }

    pub fn fill(&mut self, now: Instant) {
        let seconds = (now - self.filled).as_secs_f64();
        self.filled = now;
        self.add(seconds * self.rate, seconds * RESERVE_RATE);
    }

    pub fn note_stray(&mut self, bytes: usize) {
        self.add(0.0, bytes as f64);
    }

    pub fn refund(&mut self, bytes: usize) {
        self.add(bytes as f64, bytes as f64);
    }

    /// Returns whether the bytes were there.
    pub fn take(&mut self, bytes: usize) -> bool {
        let bytes = bytes as f64;
        if self.allowed_bytes.min(self.earned_bytes) < bytes {
            return false;
        }
        self.add(-bytes, -bytes);
        true
    }

    fn add(&mut self, allowed_bytes: f64, earned_bytes: f64) {
        self.allowed_bytes = self.rate.min(self.allowed_bytes + allowed_bytes);
        self.earned_bytes = RESERVE_BYTES.min(self.earned_bytes + earned_bytes);
    }
}
