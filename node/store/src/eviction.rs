//! Admission and eviction under a byte budget, for any kind of entry.
//!
//! The policy is `quick_cache`'s Clock-PRO, which is scan-resistant like S3-FIFO. Entries read once pass through a
//! small cold queue without displacing popular ones. The `miss_ratio` bench replays traces through it.

use std::{
    hash::Hash,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use quick_cache::{DefaultHashBuilder, Lifecycle, OptionsBuilder, Weighter, sync::Cache};
use starling_base::machine::Machine;

/// The share of the budget for entries that were used more than once.
const HOT_SHARE: f64 = 0.9;
/// The same beside disks. They have what is popular, but a full one takes no newcomer, whose second request often comes soon.
const HOT_SHARE_WITH_DISKS: f64 = 0.5;

/// The assumed weight of an entry. It sets how many evicted keys are remembered.
const ENTRY_BYTES_USUAL: u64 = 2 << 10;

/// A value that can be cached.
pub trait Cached: Clone {
    /// The memory it takes, in bytes. This must not change while it is cached.
    fn weight(&self) -> u64;

    /// Whether it must stay, because it is in use or can be found nowhere else.
    fn is_pinned(&self) -> bool {
        false
    }

    /// Tells the value that it is evicted or replaced, while its shard is locked.
    #[doc(hidden)]
    fn on_leave(&self) {}
}

/// A cache with a byte budget. Lookups are those of the inner cache; insertions go through [`put`](Self::put).
pub struct BoundedCache<K, V> {
    cache: Cache<K, V, Rules, DefaultHashBuilder, Rules>,
    evicted: Arc<AtomicU64>,
}

/// Tells the inner cache weights and pins, and counts evictions.
#[derive(Clone)]
pub struct Rules {
    evicted: Arc<AtomicU64>,
}

/// Entries that left the cache in one call. They are freed after the shard's lock is released.
pub struct Displaced<K, V> {
    /// The key that is being written: its former value is replaced, and that is no eviction.
    written: Option<K>,
    values: Vec<V>,
}

impl<K: Copy + Eq + Hash, V: Cached> BoundedCache<K, V> {
    /// An empty cache for entries that mostly weigh no more than `entry_bytes`.
    pub fn new(budget: u64, entry_bytes: u64) -> Self {
        Self::with_disks(budget, entry_bytes, false)
    }

    /// The same for a node that may have disks.
    #[doc(hidden)]
    pub fn with_disks(budget: u64, entry_bytes: u64, has_disks: bool) -> Self {
        // A shard that holds but a few entries would evict by chance.
        let shards = (budget / (16 * entry_bytes)).clamp(1, Machine::current().shards() as u64) as usize;
        let options = OptionsBuilder::new()
            .weight_capacity(budget)
            .estimated_items_capacity((budget / ENTRY_BYTES_USUAL).clamp(1 << 10, 1 << 22) as usize)
            .shards(1 << shards.ilog2())
            .hot_allocation(if has_disks { HOT_SHARE_WITH_DISKS } else { HOT_SHARE })
            .build()
            .expect("weight and items are given");
        let evicted = Arc::<AtomicU64>::default();
        let rules = Rules { evicted: Arc::clone(&evicted) };
        Self {
            cache: Cache::with_options(options, rules.clone(), DefaultHashBuilder::default(), rules),
            evicted,
        }
    }

    /// Inserts or replaces an entry. Replacing does not count as a use, because every fill writes its head twice.
    pub fn put(&self, key: K, value: V) {
        let mut displaced = Displaced { written: Some(key), values: Vec::new() };
        if let Err((key, value)) = self.cache.replace_with_lifecycle(key, value, true, &mut displaced) {
            self.cache.insert_with_lifecycle(key, value, &mut displaced);
        }
    }

    /// Whether a body of this length is cached when it first arrives. One that is longer than the shortest cold queue
    /// would push out every other newcomer, and then its own beginning.
    pub fn admits(&self, body_bytes: u64) -> bool {
        body_bytes as f64 <= self.cache.capacity() as f64 * (1.0 - HOT_SHARE)
    }

    /// How many entries were pushed out by others.
    pub fn evictions(&self) -> u64 {
        self.evicted.load(Relaxed)
    }
}

impl<K, V> Deref for BoundedCache<K, V> {
    type Target = Cache<K, V, Rules, DefaultHashBuilder, Rules>;

    fn deref(&self) -> &Self::Target {
        &self.cache
    }
}

impl<K, V> Default for Displaced<K, V> {
    fn default() -> Self {
        Self { written: None, values: Vec::new() }
    }
}

impl<K, V: Cached> Weighter<K, V> for Rules {
    fn weight(&self, _: &K, value: &V) -> u64 {
        value.weight()
    }
}

impl<K: Eq, V: Cached> Lifecycle<K, V> for Rules {
    type RequestState = Displaced<K, V>;

    fn is_pinned(&self, _: &K, value: &V) -> bool {
        value.is_pinned()
    }

    fn on_evict(&self, displaced: &mut Displaced<K, V>, key: K, value: V) {
        if displaced.written != Some(key) {
            self.evicted.fetch_add(1, Relaxed);
        }
        value.on_leave();
        displaced.values.push(value);
    }
}
