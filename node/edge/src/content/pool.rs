//! The threads that make derived objects, and the limits of what may wait for them.

use std::{hash::Hash, num::NonZero, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use starling_base::metrics::{Scrape, counters};
use starling_rules::rate::mix;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Half of the cores make objects, and at most so many. Each may hold a decoded image.
const WORKERS_MAX: usize = 8;
/// The originals that wait or are in work have at most so many MiB. Each counts as at least one.
const HELD_MIB_MAX: usize = 256;
/// A visitor is better served by the original than by a longer wait.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Requests get nine tenths of a core that they share with a worker.
const NICENESS: i32 = 10;
/// The variants of so many originals are remembered.
const ORIGINALS_MAX: usize = 4_096;

counters! {
    pub struct PoolCounters {}

    /// Image variants and dictionary deltas that were asked of this node: `made`, `unchanged` (the original is as good),
    /// `refused` (it is damaged or too large), or replaced by the original because the pool was `busy` or there are
    /// `too_many` variants.
    counter starling_derived_objects_total {
        made(result = "made"), unchanged(result = "unchanged"), refused(result = "refused"),
        busy(result = "busy"), too_many(result = "too_many"),
    }
}

pub struct Pool {
    workers: Arc<Semaphore>,
    held_mib: Arc<Semaphore>,
    /// The hashes of the recipes that were admitted for an original.
    variants: Cache<u64, Arc<Mutex<Vec<u64>>>>,
    seed: std::hash::RandomState,
    pub counters: PoolCounters,
}

/// The memory of one job's inputs.
pub struct Reservation {
    budget: Arc<Semaphore>,
    taken: OwnedSemaphorePermit,
}

impl Default for Pool {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            workers: Arc::new(Semaphore::new((cores / 2).clamp(1, WORKERS_MAX))),
            held_mib: Arc::new(Semaphore::new(HELD_MIB_MAX)),
            variants: Cache::new(ORIGINALS_MAX),
            seed: Default::default(),
            counters: PoolCounters::default(),
        }
    }
}

impl Pool {
    pub fn expose(&self, out: &mut Scrape) {
        self.counters.expose(out);
    }

    /// Whether the recipe is among the first `count_max` for this original.
    pub fn admits(&self, original: impl Hash, recipe: &[u8], count_max: usize) -> bool {
        let original = std::hash::BuildHasher::hash_one(&self.seed, original);
        let Ok(known) =
            self.variants.get_or_insert_with(&original, || Ok::<_, std::convert::Infallible>(Arc::default()));
        let (mut known, recipe) = (known.lock(), mix(original, recipe));
        if !known.contains(&recipe) && known.len() < count_max {
            known.push(recipe);
        }
        known.contains(&recipe)
    }

    /// `None` if the pool is full.
    pub fn reserve(&self) -> Option<Reservation> {
        let budget = Arc::clone(&self.held_mib);
        Some(Reservation { taken: Arc::clone(&budget).try_acquire_owned().ok()?, budget })
    }

    /// Runs a long job when a worker is free. `None` if none became free in time, or the job panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        reservation: Reservation,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let worker =
            tokio::time::timeout(WAIT_MAX, Arc::clone(&self.workers).acquire_owned()).await.ok()?.ok()?;
        let work = move || {
            let _held = worker;
            job()
        };
        reservation.run(work).await.map(|(made, _)| made)
    }
}

impl Reservation {
    /// Runs a short job at once, in a thread of low priority that holds the reservation meanwhile. `None` if the job panicked.
    pub async fn run<T: Send + 'static>(self, job: impl FnOnce() -> T + Send + 'static) -> Option<(T, Self)> {
        let (sender, result) = oneshot::channel();
        let work = move || {
            // Without the permission, the number of workers still leaves cores for requests.
            let _ = rustix::process::setpriority_process(None, NICENESS);
            let _ = sender.send((job(), self));
        };
        thread::Builder::new().name("derive".to_owned()).spawn(work).ok()?;
        result.await.ok()
    }

    /// Returns whether the reservation holds so many bytes now.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let missing = bytes.div_ceil(1 << 20).saturating_sub(self.taken.num_permits());
        missing == 0
            || Arc::clone(&self.budget)
                .try_acquire_many_owned(missing as u32)
                .map(|more| self.taken.merge(more))
                .is_ok()
    }
}
