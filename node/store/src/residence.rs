//! What the memory tier and the cores' handles tell each other about an entry.

use std::sync::atomic::{
    AtomicBool, AtomicU32,
    Ordering::{AcqRel, Acquire, Relaxed, Release},
};

/// The stay of one entry in the memory tier. Hits only read it.
#[derive(Debug, Default)]
pub(super) struct Residence {
    has_ended: AtomicBool,
    pins: AtomicU32,
}

impl Residence {
    /// The tier calls this under its lock, so no handle serves an entry that a lookup has found gone.
    pub fn end(&self) {
        self.has_ended.store(true, Release);
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Acquire)
    }

    /// Prevents eviction, but neither replacement nor removal. Returns whether this is the first pin.
    pub fn pin(&self) -> bool {
        self.pins.fetch_add(1, AcqRel) == 0
    }

    /// Returns whether this was the last pin.
    pub fn unpin(&self) -> bool {
        self.pins.fetch_sub(1, AcqRel) == 1
    }

    pub fn is_pinned(&self) -> bool {
        self.pins.load(Relaxed) > 0
    }
}
