//! Tells which reads from disk the memory tier would have saved.
//!
//! Keeping any other slice would displace an entry for nothing, and take a cold allocation where a reused buffer will do.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The table has a slot for so many bytes of its window.
const BYTES_PER_SLOT: u64 = 2 << 10;

pub(super) struct RecentReads {
    /// Half of a slice's hash, and the clock at its last read. Slices that collide replace each other.
    slots: Box<[AtomicU64]>,
    /// All that was read so far.
    clock_kib: AtomicU64,
    window_kib: u64,
}

impl RecentReads {
    pub fn new(window_bytes: u64) -> Self {
        let slots = (window_bytes / BYTES_PER_SLOT).clamp(1 << 10, 1 << 20);
        Self {
            slots: (0..slots).map(|_| AtomicU64::new(0)).collect(),
            clock_kib: AtomicU64::new(0),
            window_kib: window_bytes >> 10,
        }
    }

    /// Notes a read. Returns whether all reads since the last one of this slice fit the window.
    pub fn repeats(&self, body: u64, start: u64, bytes: u64) -> bool {
        let hash = xxh3_64_with_seed(&start.to_le_bytes(), body);
        let now = self.clock_kib.fetch_add((bytes >> 10) + 1, Relaxed) as u32;
        let slot = &self.slots[(hash >> 32) as usize % self.slots.len()];
        let last = slot.swap((hash << 32) | u64::from(now), Relaxed);
        (last >> 32) as u32 == hash as u32 && u64::from(now.wrapping_sub(last as u32)) <= self.window_kib
    }
}
