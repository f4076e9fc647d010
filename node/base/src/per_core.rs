//! Values that exist once for each core. A cache line that all cores write to limits a node to the speed of a few.

use std::{
    num::NonZero,
    ops::Deref,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// Threads take slots in turn. There are spare ones, since not only the runtime's workers do.
static SLOTS: LazyLock<usize> =
    LazyLock::new(|| (2 * std::thread::available_parallelism().map_or(1, NonZero::get)).next_power_of_two());
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT: usize = THREADS.fetch_add(1, Relaxed) % *SLOTS;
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
        &self.0[SLOT.with(|slot| *slot)].0
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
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
