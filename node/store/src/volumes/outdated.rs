//! The records that a volume still has, although they were removed or replaced.
//!
//! Lookups skip them until the volume's writer has deleted them. That takes a moment, or as long as the disk is away. Purges
//! are not listed here, since every object is checked against the purge table.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use parking_lot::Mutex;
use starling_base::per_core::Sharded;
use starling_proto::Key;

/// Beyond this many entries, which take about 9 MB, all records of the volume count as outdated.
const ENTRIES_MAX: usize = 250_000;

/// Stands for every body of a key.
pub(crate) const ALL_BODIES: u64 = u64::MAX;

#[derive(Default)]
pub(crate) struct Outdated {
    entries: Sharded<Mutex<BTreeSet<(Key, u64)>>>,
    count: AtomicUsize,
    is_all: AtomicBool,
    /// Deletions that a failing disk may still lose.
    unsynced: Mutex<Vec<(Key, u64)>>,
}

/// The outdated bodies of one key.
pub(crate) struct Bodies(pub(super) Vec<u64>);

impl Bodies {
    pub fn contains(&self, body: u64) -> bool {
        self.0.iter().any(|outdated| [body, ALL_BODIES].contains(outdated))
    }
}

impl Outdated {
    pub fn add(&self, key: Key, body: u64) {
        let mut entries = self.entries.of(&key).lock();
        if !self.is_all() && entries.insert((key, body)) && self.count.fetch_add(1, SeqCst) >= ENTRIES_MAX {
            drop(entries);
            self.add_all();
        }
    }

    pub(super) fn add_all(&self) {
        for shard in self.entries.iter() {
            let mut entries = shard.lock();
            self.is_all.store(true, SeqCst);
            self.count.fetch_sub(std::mem::take(&mut *entries).len(), SeqCst);
        }
    }

    /// Call this before reading the records, since an entry goes once its record has.
    pub fn of(&self, key: &Key) -> Bodies {
        let entries = self.entries.of(key).lock();
        let bodies = entries.range((*key, 0)..=(*key, ALL_BODIES)).map(|(_, body)| *body);
        Bodies(bodies.chain(self.is_all().then_some(ALL_BODIES)).collect())
    }

    pub(super) fn is_all(&self) -> bool {
        self.is_all.load(SeqCst)
    }

    pub fn is_empty(&self) -> bool {
        self.count.load(SeqCst) == 0 && !self.is_all()
    }

    /// Whether there is room for entries that correctness does not need.
    pub fn has_room(&self) -> bool {
        self.count.load(SeqCst) < ENTRIES_MAX / 4
    }

    pub(super) fn list(&self, count: usize) -> Vec<(Key, u64)> {
        let mut list = Vec::new();
        for shard in self.entries.iter() {
            let room = count - list.len();
            list.extend(shard.lock().iter().take(room));
        }
        list
    }

    pub(super) fn remove(&self, key: Key, body: u64) {
        if self.entries.of(&key).lock().remove(&(key, body)) {
            self.count.fetch_sub(1, SeqCst);
        }
    }

    /// All records were deleted, durably.
    pub(super) fn remove_all(&self) {
        self.is_all.store(false, SeqCst);
    }

    pub(super) fn deleted(&self, key: Key, body: u64) {
        let mut unsynced = self.unsynced.lock();
        if unsynced.len() < ENTRIES_MAX {
            unsynced.push((key, body));
        } else {
            self.add_all();
        }
    }

    /// Calls `sync` if records were deleted since it last succeeded.
    pub(super) fn sync<E>(&self, sync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let count = self.unsynced.lock().len();
        if count > 0 {
            sync()?;
            let mut unsynced = self.unsynced.lock();
            *unsynced = unsynced.split_off(count);
        }
        Ok(())
    }

    /// The disk may have lost the deletions since the last [`sync`](Self::sync), so they are made again.
    pub(super) fn repeat_unsynced(&self) {
        self.unsynced.lock().iter().for_each(|(key, body)| self.add(*key, *body));
    }
}
