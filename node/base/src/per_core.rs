//! Values that exist once for each core. A cache line that all cores write to limits a node to the speed of a few.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash},
    ops::Deref,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use quick_cache::DefaultHashBuilder;
use starling_proto::Key;

use crate::machine::{Machine, cores};

/// A cache key is a cryptographic hash already, so a cheap hasher with a random seed is enough for it.
pub type KeyMap<V> = HashMap<Key, V, DefaultHashBuilder>;

/// Threads take slots in turn. There are spare ones, since not only the runtime's workers do.
static SLOTS: LazyLock<usize> = LazyLock::new(|| (2 * cores()).next_power_of_two());
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT: usize = THREADS.fetch_add(1, Relaxed) % *SLOTS;
}

/// A small number that this thread shares with few others.
#[inline]
pub fn slot() -> usize {
    SLOT.with(|slot| *slot)
}

/// Has a cache line to itself.
#[derive(Debug)]
#[repr(align(64))]
struct Padded<T>(T);

/// A value for each slot. Threads rarely share one.
#[derive(Debug)]
pub struct PerCore<T>(Box<[Padded<T>]>);

impl<T> PerCore<T> {
    pub fn new(mut make: impl FnMut() -> T) -> Self {
        Self((0..*SLOTS).map(|_| Padded(make())).collect())
    }

    /// The value of this thread.
    #[inline]
    pub fn local(&self) -> &T {
        &self.0[slot()].0
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
    }
}

/// A table in parts, each of which has its own lock. A key always leads to the same part.
pub struct Sharded<T> {
    shards: Box<[Padded<T>]>,
    hasher: DefaultHashBuilder,
}

impl<T: Default> Default for Sharded<T> {
    fn default() -> Self {
        let shards = (0..Machine::current().shards().max(64)).map(|_| Padded(T::default())).collect();
        Self { shards, hasher: DefaultHashBuilder::default() }
    }
}

impl<T> Sharded<T> {
    pub fn of(&self, key: &impl Hash) -> &T {
        &self.shards[self.hasher.hash_one(key) as usize & (self.shards.len() - 1)].0
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.shards.iter().map(|padded| &padded.0)
    }
}

/// An `Arc` whose [`Handle`]s count their references for each core.
#[derive(Debug, Default)]
pub struct PerCoreArc<T> {
    value: Arc<T>,
    /// They are made at the first use, so that an idle service costs little.
    handles: OnceLock<PerCore<Arc<Padded<Arc<T>>>>>,
}

/// Keeps the value of a [`PerCoreArc`] alive.
pub struct Handle<T>(Arc<Padded<Arc<T>>>);

impl<T> PerCoreArc<T> {
    pub fn new(value: T) -> Self {
        Self { value: Arc::new(value), handles: OnceLock::new() }
    }

    #[inline]
    pub fn handle(&self) -> Handle<T> {
        let handles = self.handles.get_or_init(|| PerCore::new(|| Arc::new(Padded(Arc::clone(&self.value)))));
        Handle(Arc::clone(handles.local()))
    }
}

impl<T> Deref for PerCoreArc<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        &self.value
    }
}

impl<T> Deref for Handle<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.0
    }
}
