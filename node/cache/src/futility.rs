//! Thins out optional requests to a peer's cache while none of them finds anything.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// One request in this many is still sent, and the first that finds its object ends the thinning.
const PROBE_EVERY: u64 = 16;

/// The thinning begins after `STREAK` futile requests in a row.
#[derive(Default)]
pub struct Futility<const STREAK: u64> {
    futile: AtomicU64,
    turn: AtomicU64,
}

impl<const STREAK: u64> Futility<STREAK> {
    pub fn allows_request(&self) -> bool {
        self.futile.load(Relaxed) < STREAK || self.turn.fetch_add(1, Relaxed) % PROBE_EVERY == PROBE_EVERY - 1
    }

    pub fn note(&self, is_found: bool) {
        if is_found {
            self.futile.store(0, Relaxed);
        } else {
            self.futile.fetch_add(1, Relaxed);
        }
    }
}
