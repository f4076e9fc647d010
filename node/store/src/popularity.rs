//! Counts requests, for what is stored and for what is not. Each item has an entry of its own.
//!
//! An item is *promoted* when its second request follows the first closely. Time is measured in promoted bytes, so counts fade
//! only as fast as other content becomes popular, and a scan of any length leaves them alone. Items with a single request are
//! forgotten by a second clock, which runs on first requests.
//!
//! The constants balance misses against writes in the `replay` benchmark.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use quick_cache::DefaultHashBuilder;
use starling_proto::{Key, cache::encoding::Coding};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SHARDS: usize = 1 << 10;
/// An entry in a table that has just grown.
const ENTRY_BYTES: u64 = 20;
/// Added to the length of an item, so that empty ones move the clocks too.
const HEAD_BYTES: u64 = 512;

/// A clock ticks so often for as many bytes as the disks hold.
const TICKS_PER_CAPACITY: u128 = 16;
/// Nothing fades while all that was ever promoted fits on the disks with ease.
const GRACE_TICKS: u32 = 12;
const HALF_LIFE_TICKS: f32 = 12.0;
/// A single request is remembered for so many ticks of its clock.
const SINGLE_TICKS: u8 = 32;

/// Scores, in hundredths of a request.
const REQUEST: u16 = 100;
const SCORE_MAX: u16 = 15 * REQUEST;
const POPULAR: u16 = 185;
const FORGOTTEN: u16 = 25;
/// An item survives eviction with one of these scores, if it has been idle for fewer ticks than this.
const SURVIVORS: [(u16, u8); 2] = [(POPULAR, 2), (3 * REQUEST, 8)];

/// What is counted: a key with its small bodies, or a block of a long body. Its count outlasts purges and new versions.
#[derive(Clone, Copy, Debug)]
pub struct Item(pub u64);

pub struct Popularity {
    shards: Box<[Mutex<Shard>]>,
    shard_entries_max: usize,
    capacity: AtomicU64,
    /// The clocks, with 32 bits of fractions.
    promotions: AtomicU64,
    first_requests: AtomicU64,
}

#[derive(Default)]
struct Shard {
    entries: HashMap<u32, Entry, DefaultHashBuilder>,
    /// The ticks of both clocks that the entries have seen.
    ticks: (u32, u32),
}

#[derive(Default)]
struct Entry {
    score: u16,
    /// Ticks since its last request.
    idle: u8,
    state: State,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Single,
    Repeated,
    Promoted,
    /// No request promotes it.
    Exempt,
}

impl Item {
    pub(crate) fn head(key: &Key) -> Self {
        Self(u128::from_le_bytes(*key.as_bytes()) as u64)
    }

    pub(crate) fn block(key: &Key, coding: Coding, index: u64) -> Self {
        Self(xxh3_64_with_seed(key.as_bytes(), (index << 8) | coding as u64))
    }
}

impl Popularity {
    pub fn new(memory_bytes_max: u64) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            shard_entries_max: ((memory_bytes_max / ENTRY_BYTES) as usize / SHARDS).max(8),
            capacity: AtomicU64::new(0),
            promotions: AtomicU64::new(0),
            first_requests: AtomicU64::new(0),
        }
    }

    /// Sets the size of all disks. Nothing is counted before.
    pub fn set_capacity(&self, bytes: u64) {
        self.capacity.store(bytes, Relaxed);
    }

    /// Counts a request. Returns whether it promotes the item, in which case the caller should [`advance`](Self::advance).
    pub fn count(&self, item: Item, bytes: u64) -> bool {
        let count = |entry: &mut Entry| {
            let before = entry.state;
            (entry.score, entry.idle) = ((entry.score + REQUEST).min(SCORE_MAX), 0);
            match entry.score {
                REQUEST => self.add(&self.first_requests, bytes),
                POPULAR.. if before != State::Exempt => entry.state = State::Promoted,
                _ if before == State::Single => entry.state = State::Repeated,
                _ => {}
            }
            before != State::Promoted && entry.state == State::Promoted
        };
        self.with(item, true, count).unwrap_or_default()
    }

    /// Lets all counts fade for a promoted item of this length.
    pub fn advance(&self, bytes: u64) {
        self.add(&self.promotions, bytes);
    }

    /// Keeps requests from promoting an item that belongs on another node's disk.
    pub(crate) fn exempt(&self, item: Item) {
        self.with(item, true, |entry| entry.state = State::Exempt);
    }

    /// Whether a full disk admits the item.
    pub fn is_popular(&self, item: Item) -> bool {
        self.with(item, false, |entry| entry.score >= POPULAR).unwrap_or_default()
    }

    /// Whether it is popular after one more request.
    pub(crate) fn is_nearly_popular(&self, item: Item) -> bool {
        self.with(item, false, |entry| entry.score + REQUEST >= POPULAR).unwrap_or_default()
    }

    /// Whether the item is worth writing again when its segment is evicted.
    pub fn survives(&self, item: Item) -> bool {
        let survives = |entry: &mut Entry| {
            SURVIVORS.iter().any(|(score, ticks)| entry.score >= *score && entry.idle < *ticks)
        };
        self.with(item, false, survives).unwrap_or_default()
    }

    /// Notes that the item has left the disk, so that it can be promoted again.
    pub fn evicted(&self, item: Item) {
        self.with(item, false, |entry| {
            if entry.state != State::Single {
                entry.state = State::Repeated;
            }
        });
    }

    /// The clock by which scores fade.
    pub(crate) fn fading_ticks(&self) -> u32 {
        ticks(&self.promotions).saturating_sub(GRACE_TICKS)
    }

    fn with<T>(&self, Item(hash): Item, creates: bool, act: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        if self.capacity.load(Relaxed) == 0 {
            return None;
        }
        let mut shard = self.shards[(hash >> 32) as usize % SHARDS].lock();
        let now = (self.fading_ticks(), ticks(&self.first_requests));
        if now != shard.ticks {
            let before = std::mem::replace(&mut shard.ticks, now);
            shard.age(now.0.wrapping_sub(before.0), now.1.wrapping_sub(before.1));
        }
        if let Some(entry) = shard.entries.get_mut(&(hash as u32)) {
            return Some(act(entry));
        }
        creates.then(|| act(shard.insert(hash as u32, self.shard_entries_max)))
    }

    fn add(&self, clock: &AtomicU64, bytes: u64) {
        let scaled = (u128::from(bytes + HEAD_BYTES) * TICKS_PER_CAPACITY) << 32;
        clock.fetch_add((scaled / u128::from(self.capacity.load(Relaxed).max(1))) as u64, Relaxed);
    }
}

fn ticks(clock: &AtomicU64) -> u32 {
    (clock.load(Relaxed) >> 32) as u32
}

impl Entry {
    fn is_single(&self) -> bool {
        self.state == State::Single || (self.state == State::Exempt && self.score <= REQUEST)
    }
}

impl Shard {
    #[cold]
    fn age(&mut self, promotions: u32, first_requests: u32) {
        let factor = (-(promotions as f32) / HALF_LIFE_TICKS).exp2();
        self.entries.retain(|_, entry| {
            let is_single = entry.is_single();
            let ticks = if is_single { first_requests } else { promotions };
            entry.idle = entry.idle.saturating_add(ticks.try_into().unwrap_or(u8::MAX));
            entry.score = (f32::from(entry.score) * factor).round() as u16;
            entry.score >= FORGOTTEN && !(is_single && entry.idle > SINGLE_TICKS)
        });
    }

    /// A full shard ages early. Single requests go first, while they take a quarter of it.
    fn insert(&mut self, hash: u32, entries_max: usize) -> &mut Entry {
        if self.entries.len() >= entries_max {
            while self.entries.len() > entries_max / 8 * 7 {
                match self.entries.values().filter(|entry| entry.is_single()).count() {
                    singles if singles >= entries_max / 4 => self.age(0, 4),
                    _ => self.age(4, 0),
                }
            }
        }
        self.entries.entry(hash).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(number: u64) -> Item {
        Item(xxh3_64_with_seed(&number.to_le_bytes(), 0))
    }

    #[test]
    fn a_scan_neither_fades_nor_fakes_a_count_and_takes_bounded_memory() {
        for capacity in [1 << 20, 1 << 40] {
            let popularity = Popularity::new(1 << 20);
            popularity.set_capacity(capacity);
            assert_eq!([0; 3].map(|_| popularity.count(item(0), 4_096)), [false, true, false]);
            assert!((1..300_000).all(|number| !popularity.count(item(number), 4_096)));
            for copy in (300_000..600_000).map(item) {
                popularity.exempt(copy);
                popularity.count(copy, 4_096);
            }
            assert!(popularity.survives(item(0)) && !popularity.count(item(1), 4_096));
            let entries: usize = popularity.shards.iter().map(|shard| shard.lock().entries.len()).sum();
            assert!(entries as u64 * ENTRY_BYTES <= 1 << 20);
        }
    }

    #[test]
    fn a_former_favourite_gives_way_to_new_ones() {
        let popularity = Popularity::new(1 << 20);
        popularity.set_capacity(1 << 30);
        assert_eq!((0..1_000).filter(|_| popularity.count(item(0), 0)).count(), 1);
        popularity.advance(3 << 29);
        assert!(!popularity.survives(item(0)));
        popularity.evicted(item(0));
        assert!(popularity.count(item(0), 0), "one request brings it back");
    }
}
