//! How the last fetch of each key from its source ended. Only operators read it.

use std::collections::HashMap;

use parking_lot::Mutex;
use starling_proto::{Key, UnixMs, cache::NoStoreReason, purge::Stamp};

/// The history has between one and two generations of this many keys.
const GENERATION_KEYS: usize = 7_000;

#[derive(Clone)]
pub enum FetchEnd {
    Stored(Stamp),
    /// The status, and why the response was not stored.
    NotStored(u16, NoStoreReason),
    /// The `detail` of the error.
    Failed(&'static str),
}

/// The current generation, and the one before.
#[derive(Default)]
pub struct FetchHistory(Mutex<[HashMap<Key, (UnixMs, FetchEnd)>; 2]>);

impl FetchHistory {
    pub fn note(&self, key: Key, now: UnixMs, end: FetchEnd) {
        let mut generations = self.0.lock();
        if generations[0].len() == GENERATION_KEYS {
            generations.swap(0, 1);
            generations[0].clear();
        }
        generations[0].insert(key, (now, end));
    }

    pub fn last(&self, key: &Key) -> Option<(UnixMs, FetchEnd)> {
        self.0.lock().iter().find_map(|generation| generation.get(key)).cloned()
    }
}
