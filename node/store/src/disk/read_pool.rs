//! A few threads that work through queues of blocking reads. Each queue serves a few cores.
//!
//! With one thread per read, waking the thread costs more than a read from the page cache, and every thread keeps megabytes of
//! the allocator.
//!
//! A request first reads on its own thread what RocksDB's caches and the page cache have (`RWF_NOWAIT`). Only the rest
//! comes here, or every read on a file system without that flag.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use parking_lot::Mutex;
use starling_base::{machine::Machine, per_core};
use tokio::sync::{Semaphore, oneshot};

/// At half a millisecond per read, this many threads keep one core busy.
const THREADS_PER_CORE: usize = 8;

pub(super) struct ReadPool(Box<[Arc<Queue>]>);

struct Queue {
    /// Bounds the reads that are queued or running.
    slots: Arc<Semaphore>,
    threads_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reads: VecDeque<Box<dyn FnOnce() + Send>>,
    threads: usize,
    /// A thread was woken and has not run yet, so there is no CPU for another.
    is_starting: bool,
}

/// Makes sure that a queued read gets a thread, even if its caller is cancelled.
struct Dispatch<'a>(&'a Arc<Queue>);

impl Drop for Dispatch<'_> {
    fn drop(&mut self) {
        self.0.add_thread();
    }
}

impl ReadPool {
    /// `reads_max` applies to each queue.
    pub fn new(reads_max: usize) -> Arc<Self> {
        Self::on(Machine::current(), reads_max)
    }

    fn on(machine: Machine, reads_max: usize) -> Arc<Self> {
        let threads_max = THREADS_PER_CORE * machine.cores.min(4);
        let queue = |_| {
            Arc::new(Queue {
                slots: Arc::new(Semaphore::new(reads_max)),
                threads_max,
                state: Mutex::default(),
            })
        };
        Arc::new(Self((0..machine.queues()).map(queue).collect()))
    }

    /// Returns `None` if `read` panics.
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let queue = self.queue();
        let slot = Arc::clone(&queue.slots).acquire_owned().await;
        let (sender, result) = oneshot::channel();
        queue.state.lock().reads.push_back(Box::new(move || drop((sender.send(read()), slot))));
        let dispatch = Dispatch(queue);
        // The other requests that are ready queue their reads first, so one wake-up serves them all.
        tokio::task::yield_now().await;
        drop(dispatch);
        result.await.ok()
    }

    /// The queue of this thread, unless it is full and another has room.
    fn queue(&self) -> &Arc<Queue> {
        let (before, from_own) = self.0.split_at(per_core::slot() % self.0.len());
        from_own
            .iter()
            .chain(before)
            .find(|queue| queue.slots.available_permits() > 0)
            .unwrap_or(&from_own[0])
    }
}

impl Queue {
    fn add_thread(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.reads.is_empty() || state.is_starting || state.threads == self.threads_max {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        (state.threads, state.is_starting) = (state.threads + 1, true);
        drop(state);
        let queue = Arc::clone(self);
        runtime.spawn_blocking(move || queue.work());
    }

    fn work(self: Arc<Self>) {
        let mut state = self.state.lock();
        state.is_starting = false;
        while let Some(read) = state.reads.pop_front() {
            drop(state);
            // This read may wait for the disk, and the next one must not wait behind it.
            self.add_thread();
            let _ = catch_unwind(AssertUnwindSafe(read));
            state = self.state.lock();
        }
        state.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures_util::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test]
    async fn blocked_reads_overlap_on_a_bounded_number_of_threads() {
        let pool = ReadPool::on(Machine::new(1, 1 << 30, 1_024), 64);
        let together = Arc::new(Barrier::new(8));
        let reads = (0..64).map(|_| {
            let (together, seen) = (Arc::clone(&together), Arc::clone(&pool));
            pool.run(move || {
                together.wait();
                seen.0[0].state.lock().threads
            })
        });
        assert_eq!(join_all(reads).await.into_iter().flatten().max(), Some(8));
    }

    #[tokio::test]
    async fn thirty_two_cores_read_through_eight_queues_at_once() {
        let pool = ReadPool::on(Machine::new(32, 256 << 30, 1_024), 4);
        let together = Arc::new(Barrier::new(8 * 4));
        let reads = std::iter::repeat_n(together, 8 * 4).map(|together| pool.run(move || together.wait()));
        assert_eq!(join_all(reads).await.into_iter().flatten().count(), 8 * 4);
    }

    #[tokio::test]
    async fn a_cancelled_read_and_a_panic_free_their_slot() {
        let pool = ReadPool::on(Machine::new(1, 1 << 30, 1_024), 1);
        assert_eq!(pool.run(|| 1).now_or_never(), None);
        assert_eq!(pool.run(|| -> u8 { panic!("the read fails") }).await, None);
        assert_eq!(pool.run(|| 3).await, Some(3));
    }
}
