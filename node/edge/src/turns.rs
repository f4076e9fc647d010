//! Lets hits go before misses during a flood. Both share the runtime's threads.
//!
//! The runtime runs all tasks that are ready before it looks for new requests, so a hit would wait for a whole burst of misses.
//! While the node queues or refuses many misses, each step of a miss waits for a turn instead. One turn for each thread is given
//! out after each look, and after the tasks that it found. That costs the misses some CPU, so other loads take no turns.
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

/// So many misses that are queued or refused within [`FLOOD_MS`] make a flood, which then lasts as long again.
pub(crate) const FLOOD_MISSES: u32 = 100;
const FLOOD_MS: u64 = 1_000;
/// A step that has waited this long needs no turn. Hits thus cannot starve misses, and the queue stays short.
const WAIT_MAX: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct Turns {
    /// When the count of queued and refused misses began, and that count.
    excess: Mutex<(u64, u32)>,
    until_ms: AtomicU64,
    /// The steps that wait, oldest first. `None` while no task gives out turns.
    waiting: Mutex<Option<VecDeque<Step>>>,
}

type Step = (Instant, oneshot::Sender<()>);

impl Shared {
    /// A miss was refused, or has to queue for its origin.
    pub(crate) fn note_excess(self: &Arc<Self>) {
        let now_ms = self.clock.up_ms();
        let mut excess = self.turns.excess.lock();
        let (since_ms, count) = *excess;
        *excess = if now_ms < since_ms + FLOOD_MS { (since_ms, count + 1) } else { (now_ms, 1) };
        if excess.1 < FLOOD_MISSES {
            return;
        }
        *excess = (now_ms, 0);
        drop(excess);
        if self.turns.until_ms.swap(now_ms + FLOOD_MS, Relaxed) <= now_ms {
            let shared = Arc::clone(self);
            self.spawn(async move {
                pause_huge_pages(true);
                while shared.is_flooded() {
                    tokio::time::sleep(Duration::from_millis(FLOOD_MS)).await;
                }
                pause_huge_pages(false);
            });
        }
    }

    fn is_flooded(&self) -> bool {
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

/// The queues of a flood take new memory quickly. In a virtual machine, the first use of a huge page can stall a thread and its
/// hits for milliseconds.
fn pause_huge_pages(is_paused: bool) {
    #[cfg(target_os = "linux")]
    {
        use nix::sys::prctl::{get_thp_disable, set_thp_disable};

        static WERE_ENABLED: std::sync::LazyLock<bool> =
            std::sync::LazyLock::new(|| get_thp_disable() == Ok(false));
        if *WERE_ENABLED {
            // A failure only costs time.
            let _ = set_thp_disable(is_paused);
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
