//! What the lookups of some keys know about the index, until a key changes.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use starling_proto::Key;

/// A stripe remembers this many absent keys in each set, which covers the misses in flight and the URLs that are never stored.
const ABSENT_MAX: usize = 16;
const SETS: usize = 32;

#[derive(Default)]
pub(super) struct Stripe {
    /// The running lookups, each with a flag that a change of its key sets.
    running: Vec<(Key, Weak<AtomicBool>)>,
    /// The latest keys that had no record. A miss looks for its key several times, and reads the index once.
    absent: [VecDeque<Key>; SETS],
}

impl Stripe {
    /// Registers a lookup; `None` if the key is known to have no record.
    pub fn watch(&mut self, key: Key) -> Option<Arc<AtomicBool>> {
        if self.is_absent(&key) {
            return None;
        }
        let has_changed = Arc::default();
        self.running.retain(|(_, flag)| flag.strong_count() > 0);
        self.running.push((key, Arc::downgrade(&has_changed)));
        Some(has_changed)
    }

    pub fn is_absent(&self, key: &Key) -> bool {
        self.absent[set_of(key)].contains(key)
    }

    pub fn set_absent(&mut self, key: Key) {
        let set = &mut self.absent[set_of(&key)];
        set.truncate(ABSENT_MAX - 1);
        set.push_front(key);
    }

    pub fn all_changed(&mut self) {
        self.absent.iter_mut().for_each(VecDeque::clear);
        self.running.iter().filter_map(|(_, flag)| flag.upgrade()).for_each(|flag| flag.store(true, Relaxed));
    }

    pub fn changed(&mut self, key: &Key) {
        self.absent[set_of(key)].retain(|absent| absent != key);
        let flags =
            self.running.iter().filter(|(watched, _)| watched == key).filter_map(|(_, flag)| flag.upgrade());
        flags.for_each(|flag| flag.store(true, Relaxed));
    }
}

fn set_of(key: &Key) -> usize {
    usize::from(key.as_bytes()[15]) % SETS
}
