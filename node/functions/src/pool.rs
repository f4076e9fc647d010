//! The further workers of a busy function. The functions of a service share them, as they share the first.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::RwLock;
use starling_base::{
    machine,
    memory::{Use, budget},
};
use starling_worker::{Id, ToWorker};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    program::ProgramParts,
    worker::{Further, Worker},
};

const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// A function begins to give up its further workers when none of its workers has been busy for this long.
const CALM: Duration = Duration::from_secs(30);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// Further workers start while all workers fit into this share of what the budget allows them, so that heaps can still grow
/// and other services can start. Above the second share they end.
const START_PERCENT: u64 = 60;
const KEEP_PERCENT: u64 = 85;

#[derive(Default)]
pub struct Pool {
    places: RwLock<Vec<Arc<Place>>>,
    /// Since the last review. Otherwise other functions keep its workers busy.
    was_called: AtomicBool,
}

/// A program in a further worker. Each of its calls holds it, so the worker ends only after them.
pub struct Place {
    further: Arc<Further>,
    program: Id,
}

impl Pool {
    /// The worker with the least work; the earliest among equals.
    pub fn choose(&self, first: Arc<Worker>) -> (Arc<Worker>, Option<Arc<Place>>) {
        let places = self.places.read();
        let best =
            places.iter().filter(|place| place.is_alive()).min_by_key(|place| place.worker().backlog());
        let place = best.filter(|place| place.worker().backlog() < first.backlog());
        let worker = place.map_or(first, |place| Arc::clone(place.worker()));
        self.was_called.store(true, Relaxed);
        (worker, place.cloned())
    }

    pub fn resident_bytes(&self) -> u64 {
        self.places.read().iter().map(|place| place.worker().resident_bytes.load(Relaxed)).sum()
    }

    pub fn clear(&self) {
        self.places.write().clear();
    }

    /// Follows the load until it is dropped.
    pub async fn scale(&self, program: &ProgramParts, code: &Bytes, first: &Worker) {
        let (cores, mut busy_at, mut called_at) = (machine::cores(), Instant::now(), None);
        loop {
            if self.places.read().is_empty() {
                first.seen_busy.notified().await;
            } else {
                // The workers show their load either way.
                let _ = timeout(REVIEW_EVERY, first.seen_busy.notified()).await;
            }
            let (workers, busy) = {
                let mut places = self.places.write();
                places.retain(|place| place.is_alive());
                let busy = places.iter().filter(|place| place.worker().is_busy()).count();
                (places.len() + 1, busy + usize::from(first.is_busy()))
            };
            called_at = self.was_called.swap(false, Relaxed).then(Instant::now).or(called_at);
            let busy = if called_at.is_some_and(|at| at.elapsed() < REVIEW_EVERY) { busy } else { 0 };
            if busy > 0 {
                busy_at = Instant::now();
            }
            let bytes = first.resident_bytes.load(Relaxed);
            if busy_at.elapsed() > CALM || !fits(0, KEEP_PERCENT) {
                self.places.write().pop();
                sleep(REVIEW_EVERY).await;
            } else if workers >= cores || !fits(bytes, START_PERCENT) {
                sleep(REVIEW_EVERY).await;
            } else if 2 * busy > workers
                && let Err(why) = self.grow(program, code, bytes).await
            {
                let (service, function) = (&program.service, &program.name);
                tracing::warn!(service, function, "a further worker does not start: {why}");
                sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }

    async fn grow(&self, program: &ProgramParts, code: &Bytes, bytes: u64) -> Result<(), String> {
        // Other functions must not count on the same room.
        let _expected = budget().charge(Use::Functions, bytes);
        let further = program.slot.further(&program.host, program.id).await?;
        let place = Arc::new(Place { further, program: program.id });
        program.load_into(place.worker(), code.clone()).await?;
        self.places.write().push(place);
        Ok(())
    }
}

impl Place {
    fn worker(&self) -> &Arc<Worker> {
        &self.further.worker
    }

    fn is_alive(&self) -> bool {
        !self.worker().channel.closed.is_cancelled()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.worker().channel.send(&ToWorker::Unload(self.program));
        self.further.programs.lock().remove(&self.program);
    }
}

fn fits(more_bytes: u64, percent: u64) -> bool {
    budget().used_bytes(Use::Functions) + more_bytes <= budget().allowed_bytes(Use::Functions) / 100 * percent
}
