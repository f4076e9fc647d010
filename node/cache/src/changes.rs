//! The URLs of large files that changed during a download at this node.
//!
//! Peers may still have the beginning of the former version, so readers compare the age of a response with this table.

use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};

use quick_cache::sync::Cache;
use starling_proto::UnixMs;
use xxhash_rust::xxh3::xxh3_64;

const URLS_MAX: usize = 65_536;

pub struct Changes {
    /// By a hash, whose collisions only cause misses.
    urls: Cache<u64, UnixMs>,
    /// What was fetched after this needs no lookup.
    latest_ms: AtomicU64,
}

impl Default for Changes {
    fn default() -> Self {
        Self { urls: Cache::new(URLS_MAX), latest_ms: AtomicU64::new(0) }
    }
}

impl Changes {
    pub fn note(&self, url: &str, now: UnixMs) {
        self.urls.insert(xxh3_64(url.as_bytes()), now);
        self.latest_ms.fetch_max(now, Release);
    }

    /// Whether a request to the origin at `asked_ms` may have preceded a change.
    #[inline]
    pub fn outdate(&self, url: &str, asked_ms: UnixMs) -> bool {
        asked_ms <= self.latest_ms.load(Acquire)
            && self.urls.get(&xxh3_64(url.as_bytes())).is_some_and(|changed_ms| asked_ms <= changed_ms)
    }
}
