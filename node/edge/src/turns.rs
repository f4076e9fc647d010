//! Lets hits go before misses during a flood. Both share the runtime's threads.
//!
//! The runtime runs all tasks that are ready before it looks for new requests, so a hit would wait for a whole burst of misses.
//! While the node queues or refuses misses, each step of a miss waits for a turn instead. One turn for each thread is given out
//! after each look, and after the tasks that it found. That costs the misses some CPU, so other loads take no turns.
//!
//! Nobody holds a turn between two polls, so a future that is dropped or no longer polled blocks no other.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Poll, ready},
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::oneshot, time::Instant};

use crate::Shared;

/// Misses take turns for this long after the last sign of a flood.
const FLOOD_MS: u64 = 1_000;
/// A step that has waited this long needs no turn. Hits thus cannot starve misses, and the queue stays short.
const WAIT_MAX: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct Turns {
    until_ms: AtomicU64,
    /// The steps that wait, oldest first. `None` while no task gives out turns.
    waiting: Mutex<Option<VecDeque<Step>>>,
}

type Step = (Instant, oneshot::Sender<()>);

impl Shared {
    /// A miss was refused, or has to queue for its origin.
    pub(crate) fn note_flood(&self) {
        self.turns.until_ms.store(self.clock.up_ms() + FLOOD_MS, Relaxed);
    }

    pub(crate) fn is_flooded(&self) -> bool {
        self.clock.up_ms() < self.turns.until_ms.load(Relaxed)
    }

    /// Runs the work of a miss.
    pub(crate) fn after_hits<F: Future>(
        self: &Arc<Self>,
        mut work: Pin<Box<F>>,
    ) -> impl Future<Output = F::Output> + use<F> {
        let (flooded, mut turn) = (self.is_flooded().then(|| Arc::clone(self)), None);
        poll_fn(move |cx| {
            if let Some(shared) = &flooded {
                // If the node stops, the step goes on without a turn.
                let _ = ready!(turn.get_or_insert_with(|| shared.queue_step()).poll_unpin(cx));
                turn = None;
            }
            work.as_mut().poll(cx)
        })
    }

    fn queue_step(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        let mut waiting = self.turns.waiting.lock();
        let is_first = waiting.is_none();
        waiting.get_or_insert_default().push_back((Instant::now(), sender));
        drop(waiting);
        if is_first {
            self.tasks.spawn(Arc::clone(self).give_turns());
        }
        turn
    }

    async fn give_turns(self: Arc<Self>) {
        let threads = Handle::current().metrics().num_workers();
        loop {
            // This returns after the runtime has polled the sockets.
            tokio::task::yield_now().await;
            requeue().await;
            let mut waiting = self.turns.waiting.lock();
            let Some(steps) = waiting.as_mut().filter(|steps| !steps.is_empty()) else {
                return *waiting = None;
            };
            let now = Instant::now();
            let overdue = steps.iter().take_while(|(since, _)| now - *since >= WAIT_MAX).count();
            for (_, step) in steps.drain(..overdue.max(threads).min(steps.len())) {
                // The client may have left.
                let _ = step.send(());
            }
        }
    }
}

/// Puts the task behind all that are ready. The task that was woken last would otherwise run first.
async fn requeue() {
    let mut is_requeued = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut is_requeued, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
