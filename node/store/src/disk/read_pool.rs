//! A few threads that work through a queue of blocking reads.
//!
//! With one thread per read, waking the thread costs more than a read from the page cache, and every thread keeps megabytes of
//! the allocator.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// At half a millisecond per read, this many threads keep one core busy.
const THREADS_PER_CORE: usize = 8;

pub(super) struct ReadPool {
    /// Bounds the reads that are queued or running.
    slots: Arc<Semaphore>,
    threads_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Box<dyn FnOnce() + Send>>,
    threads: usize,
    /// A thread was woken and has not run yet, so there is no CPU for another.
    is_starting: bool,
}

/// Makes sure that a queued read gets a thread, even if its caller is cancelled.
struct Dispatch<'a>(&'a Arc<ReadPool>);

impl Drop for Dispatch<'_> {
    fn drop(&mut self) {
        self.0.add_thread();
    }
}

impl ReadPool {
    pub fn new(reads_max: usize) -> Arc<Self> {
        let threads_max = THREADS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        Arc::new(Self { slots: Arc::new(Semaphore::new(reads_max)), threads_max, state: Mutex::default() })
    }

    /// Returns `None` if `read` panics.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let (sender, result) = oneshot::channel();
        self.state.lock().queue.push_back(Box::new(move || drop((sender.send(read()), slot))));
        let dispatch = Dispatch(self);
        // The other requests that are ready queue their reads first, so one wake-up serves them all.
        tokio::task::yield_now().await;
        drop(dispatch);
        result.await.ok()
    }

    fn add_thread(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.queue.is_empty() || state.is_starting || state.threads == self.threads_max {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        (state.threads, state.is_starting) = (state.threads + 1, true);
        drop(state);
        let pool = Arc::clone(self);
        runtime.spawn_blocking(move || pool.work());
    }

    fn work(self: Arc<Self>) {
        let mut state = self.state.lock();
        state.is_starting = false;
        while let Some(read) = state.queue.pop_front() {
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
        let pool = Arc::new(ReadPool {
            slots: Arc::new(Semaphore::new(64)),
            threads_max: 4,
            state: Mutex::default(),
        });
        let together = Arc::new(Barrier::new(4));
        let reads = (0..64).map(|_| {
            let (together, seen) = (Arc::clone(&together), Arc::clone(&pool));
            pool.run(move || {
                together.wait();
                seen.state.lock().threads
            })
        });
        assert_eq!(join_all(reads).await.into_iter().flatten().max(), Some(4));
    }

    #[tokio::test]
    async fn a_cancelled_read_and_a_panic_free_their_slot() {
        let pool = ReadPool::new(1);
        assert_eq!(pool.run(|| 1).now_or_never(), None);
        assert_eq!(pool.run(|| -> u8 { panic!("the read fails") }).await, None);
        assert_eq!(pool.run(|| 3).await, Some(3));
    }
}
