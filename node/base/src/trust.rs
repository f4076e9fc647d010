//! Whether this node may trust its cache. Replication sets this, and every hit reads it.

use std::sync::{
    Arc,
    atomic::{
        AtomicBool, AtomicU64,
        Ordering::{Acquire, Relaxed, Release},
    },
};

/// A cheap handle to the trust of one node.
#[derive(Clone, Default)]
pub struct Trust(Arc<Inner>);

#[derive(Default)]
struct Inner {
    caught_up: AtomicBool,
    fenced_until_ms: AtomicU64,
}

impl Trust {
    /// A standalone node cannot miss a purge, so it always trusts its cache.
    pub fn alone() -> Self {
        let trust = Self::default();
        trust.set_caught_up(true);
        trust.fence(u64::MAX);
        trust
    }

    /// Whether the node has caught up with the mesh since it joined (P4).
    pub fn is_caught_up(&self) -> bool {
        self.0.caught_up.load(Relaxed)
    }

    pub fn set_caught_up(&self, caught_up: bool) {
        self.0.caught_up.store(caught_up, Relaxed);
    }

    /// Whether the node knows every region's head at `up_ms`, by [`crate::clock::Clock::up_ms`] (guarantee P5).
    pub fn is_fenced(&self, up_ms: u64) -> bool {
        up_ms < self.0.fenced_until_ms.load(Acquire)
    }

    /// Sets the fence's expiry. 0 ends it now.
    pub fn fence(&self, until_up_ms: u64) {
        self.0.fenced_until_ms.store(until_up_ms, Release);
    }
}
