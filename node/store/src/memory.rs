//! The memory tier: heads and body slices under one byte budget.
//!
//! Small bodies live inside the entry of their head; slices of large ones are entries of their own. [`super::eviction`]
//! decides what stays.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use parking_lot::Mutex;
use starling_base::memory::{self, Lease, Use};
use starling_proto::Key;

use super::{
    eviction::{BoundedCache, Cached},
    object::Variants,
    packed::Packed,
    recent_reads::RecentReads,
    residence::Residence,
    settings::Settings,
};

/// Overhead per entry: its slot, its table entry and its share of the ghost entries.
const ENTRY_BYTES: u64 = 112;

/// The bytes of one slice. Readers, the memory tier and the disk writer share one allocation.
#[derive(Debug)]
pub(super) struct SliceBuf {
    bytes: Box<[u8]>,
    pub residence: Residence,
}

impl SliceBuf {
    pub fn new(bytes: Vec<u8>) -> Arc<Self> {
        Arc::new(Self { bytes: bytes.into_boxed_slice(), residence: Residence::default() })
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.bytes
    }

    /// The bytes, as a handle that keeps the slice alive.
    pub fn bytes(self: &Arc<Self>) -> Bytes {
        Bytes::from_owner(Shared(self.clone()))
    }
}

struct Shared(Arc<SliceBuf>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MemKey {
    Head(Key),
    /// Body id and start.
    Slice(u64, u64),
}

#[derive(Clone, Debug)]
enum Entry {
    Head(CachedHead),
    Slice(Arc<SliceBuf>),
}

/// The memory tier's value for a key.
#[derive(Clone, Debug)]
pub enum CachedHead {
    /// Variants that any request can use.
    Ready(Arc<Variants>),
    /// The only variant, in the form that serves only hits.
    Packed(Arc<Packed>),
}

impl CachedHead {
    pub(crate) fn residence(&self) -> &Residence {
        match self {
            Self::Ready(variants) => &variants.residence,
            Self::Packed(packed) => &packed.residence,
        }
    }

    pub(crate) fn weight(&self) -> u64 {
        match self {
            Self::Ready(variants) => variants.weight(),
            Self::Packed(packed) => packed.weight(),
        }
    }

    /// The service and the body id of the first variant.
    pub(crate) fn first(&self) -> Option<(&str, u64)> {
        match self {
            Self::Ready(variants) => variants.objects.first().map(|first| (&*first.service, first.body.id())),
            Self::Packed(packed) => Some((packed.service(), packed.body_id())),
        }
    }
}

impl Cached for Entry {
    fn weight(&self) -> u64 {
        ENTRY_BYTES
            + match self {
                Self::Head(held) => held.weight(),
                Self::Slice(slice) => slice.bytes.len() as u64 + 64,
            }
    }

    fn is_pinned(&self) -> bool {
        match self {
            Self::Head(CachedHead::Ready(variants)) => {
                variants.residence.is_pinned() || variants.objects.iter().any(|object| object.is_pinned())
            }
            Self::Head(CachedHead::Packed(packed)) => packed.residence.is_pinned(),
            Self::Slice(slice) => slice.residence.is_pinned(),
        }
    }

    fn on_leave(&self) {
        if let Self::Head(held) = self {
            held.residence().end();
        }
    }
}

/// What a retired tier keeps for the fills of its last readers.
const RETIRED_BYTES_MIN: u64 = 32 << 20;

pub(super) struct Memory {
    cache: BoundedCache<MemKey, Entry>,
    budget: Mutex<Lease>,
    /// Another process applies the purges now, so no head here can be trusted.
    is_retired: AtomicBool,
    reserved: Mutex<Reserved>,
    reads: RecentReads,
}

/// Bytes of the budget reserved for other uses.
#[derive(Default)]
struct Reserved {
    purges: u64,
    files: u64,
}

/// Lowers a size that would leave the node too little for its other work.
pub(super) fn within_budget(mut settings: Settings) -> Settings {
    let bytes_max = memory::budget().cache_bytes_max();
    if settings.memory_bytes_max > bytes_max {
        tracing::warn!(
            "`store.memory_bytes_max` exceeds the memory budget: the cache gets {} MiB",
            bytes_max >> 20
        );
        settings.memory_bytes_max = bytes_max;
    }
    settings
}

impl crate::Store {
    /// The size of the memory tier, which the memory budget may have lowered.
    #[doc(hidden)]
    pub fn memory_bytes_max(&self) -> u64 {
        self.0.tiers.settings.memory_bytes_max
    }
}

impl Memory {
    pub fn new(settings: &Settings, has_disks: bool) -> Self {
        let budget = settings.memory_bytes_max;
        Self {
            cache: BoundedCache::with_disks(budget, settings.slice_bytes.into(), has_disks),
            budget: Mutex::new(memory::budget().charge(Use::Cache, budget)),
            is_retired: AtomicBool::new(false),
            reserved: Mutex::default(),
            reads: RecentReads::new(budget / 2),
        }
    }

    /// See [`BoundedCache::admits`].
    pub fn admits(&self, body_bytes: u64) -> bool {
        self.cache.admits(body_bytes)
    }

    /// Notes a read from disk, and returns whether to keep its bytes. Once the tier has filled up, that takes two reads in short order.
    pub fn admits_read(&self, body: u64, start: u64, bytes: u64) -> bool {
        self.reads.repeats(body, start, bytes) || self.evictions() == 0
    }

    /// Counts as a use.
    pub fn head(&self, key: &Key) -> Option<CachedHead> {
        self.cache.get(&MemKey::Head(*key)).filter(|_| !self.is_retired()).and_then(Entry::into_head)
    }

    /// Does not count as a use.
    pub fn peek_head(&self, key: &Key) -> Option<CachedHead> {
        self.cache.peek(&MemKey::Head(*key)).filter(|_| !self.is_retired()).and_then(Entry::into_head)
    }

    /// One item for each entry, which is `None` for a slice. None counts as a use.
    pub fn heads(&self) -> impl Iterator<Item = Option<(Key, CachedHead)>> {
        self.cache.iter().map(|(key, entry)| match key {
            MemKey::Head(key) => Some((key, entry.into_head()?)),
            MemKey::Slice(..) => None,
        })
    }

    pub fn put_head(&self, key: Key, held: CachedHead) {
        self.cache.put(MemKey::Head(key), Entry::Head(held));
    }

    pub fn remove_head(&self, key: &Key) {
        self.cache.remove_if(&MemKey::Head(*key), |entry| {
            entry.on_leave();
            true
        });
    }

    pub fn put_slice(&self, body: u64, start: u64, slice: Arc<SliceBuf>) {
        self.cache.put(MemKey::Slice(body, start), Entry::Slice(slice));
    }

    pub fn remove_slice(&self, body: u64, start: u64) {
        self.cache.remove(&MemKey::Slice(body, start));
    }

    /// A slice; counts as a use.
    pub fn slice(&self, body: u64, start: u64) -> Option<Arc<SliceBuf>> {
        self.cache.get(&MemKey::Slice(body, start)).and_then(Entry::into_slice)
    }

    /// A slice; does not count as a use.
    pub fn peek_slice(&self, body: u64, start: u64) -> Option<Arc<SliceBuf>> {
        self.cache.peek(&MemKey::Slice(body, start)).and_then(Entry::into_slice)
    }

    /// Whether a slice is here; does not count as a use.
    pub fn has_slice(&self, body: u64, start: u64) -> bool {
        self.cache.contains_key(&MemKey::Slice(body, start))
    }

    /// Returns a slice, calling `load` on a miss. Concurrent callers share one load.
    pub async fn slice_or<E>(
        &self,
        body: u64,
        start: u64,
        load: impl Future<Output = Result<Arc<SliceBuf>, E>>,
    ) -> Result<Option<Arc<SliceBuf>>, E> {
        let load = async { load.await.map(Entry::Slice) };
        self.cache.get_or_insert_async(&MemKey::Slice(body, start), load).await.map(Entry::into_slice)
    }

    /// Lets every later lookup miss.
    pub fn retire(&self) {
        self.is_retired.store(true, Relaxed);
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Relaxed)
    }

    /// Frees all but the slices that are being read, and lowers the budget to what their readers need; blocks.
    pub fn shrink_to_readers(&self) {
        let mut needs_all = false;
        for (key, held) in Vec::from_iter(self.heads().flatten()) {
            self.remove_head(&key);
            let CachedHead::Ready(variants) = held else { continue };
            needs_all |= variants.objects.iter().any(|object| object.body.has_irreplaceable_fill());
            for body in variants.objects.iter().map(|object| &object.body).filter(|body| !body.has_readers())
            {
                body.slice_starts().into_iter().for_each(|start| self.remove_slice(body.id(), start));
            }
        }
        if needs_all {
            // Without the disk, only this tier keeps such a body for its slower readers.
            return;
        }
        self.reserve(|reserved| {
            let mut budget = self.budget.lock();
            // The slices lie unevenly in the cache's shards.
            let needed = 2 * self.bytes() + RETIRED_BYTES_MIN + reserved.purges + reserved.files;
            *budget = memory::budget().charge(Use::Cache, needed.min(budget.bytes()));
        });
    }

    /// Reserves part of the budget for the purge table.
    pub fn leave(&self, bytes: u64) {
        self.reserve(|reserved| reserved.purges = bytes);
    }

    /// Reserves part of the budget for [`super::hot_files`].
    pub fn leave_to_files(&self, bytes: u64) {
        self.reserve(|reserved| reserved.files = bytes);
    }

    /// Resizes the cache to the rest of the budget. Small changes are deferred.
    fn reserve(&self, change: impl FnOnce(&mut Reserved)) {
        let mut reserved = self.reserved.lock();
        change(&mut reserved);
        let budget = self.budget.lock().bytes();
        let rest = budget.saturating_sub(reserved.purges + reserved.files);
        if self.cache.capacity().abs_diff(rest) > budget / 100 {
            self.cache.set_capacity(rest);
        }
    }

    /// The heaviest entry that is sure to be admitted.
    pub fn entry_bytes_max(&self) -> u64 {
        self.cache.shard_capacity() / 2
    }

    pub fn bytes(&self) -> u64 {
        self.cache.weight()
    }

    pub fn entries(&self) -> u64 {
        self.cache.len() as u64
    }

    pub fn evictions(&self) -> u64 {
        self.cache.evictions()
    }
}

impl Entry {
    fn into_head(self) -> Option<CachedHead> {
        match self {
            Self::Head(held) => Some(held),
            Self::Slice(_) => None,
        }
    }

    fn into_slice(self) -> Option<Arc<SliceBuf>> {
        match self {
            Self::Slice(slice) => Some(slice),
            Self::Head(_) => None,
        }
    }
}
