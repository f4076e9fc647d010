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
use tokio_util::task::TaskTracker;

use crate::clock::Clock;

/// So many misses that are queued or refused within [`FLOOD_MS`] make a flood, which then lasts as long again.
const FLOOD_MISSES: u32 = 100;
const FLOOD_MS: u64 = 1_000;
/// A step that has waited this long needs no turn. Hits thus cannot starve misses, and the queue stays short.
const WAIT_MAX: Duration = Duration::from_millis(10);

pub struct Turns {
    clock: Clock,
    tasks: TaskTracker,
    /// When the count of queued and refused misses began, and that count.
    excess: Mutex<(u64, u32)>,
    until_ms: AtomicU64,
    /// The steps that wait, oldest first. `None` while no task gives out turns.
    waiting: Mutex<Option<VecDeque<Step>>>,
}

type Step = (Instant, oneshot::Sender<()>);

impl Turns {
    pub fn new(clock: Clock, tasks: TaskTracker) -> Arc<Self> {
        let (excess, until_ms, waiting) = Default::default();
        Arc::new(Self { clock, tasks, excess, until_ms, waiting })
    }

    /// A miss was refused, or has to queue for its origin.
    pub fn note_excess(self: &Arc<Self>) {
        let now_ms = self.clock.up_ms();
        let mut excess = self.excess.lock();
        let (since_ms, count) = *excess;
        *excess = if now_ms < since_ms + FLOOD_MS { (since_ms, count + 1) } else { (now_ms, 1) };
        if excess.1 < FLOOD_MISSES {
            return;
        }
        *excess = (now_ms, 0);
        drop(excess);
        if self.until_ms.swap(now_ms + FLOOD_MS, Relaxed) <= now_ms {
            let turns = Arc::clone(self);
            self.tasks.spawn(async move {
                pause_huge_pages(true);
                while turns.is_flooded() {
                    tokio::time::sleep(Duration::from_millis(FLOOD_MS)).await;
                }
                pause_huge_pages(false);
            });
        }
    }

    fn is_flooded(&self) -> bool {
        self.clock.up_ms() < self.until_ms.load(Relaxed)
    }

    /// Runs the work of a miss.
    pub fn after_hits<F: Future>(
        self: &Arc<Self>,
        mut work: Pin<Box<F>>,
    ) -> impl Future<Output = F::Output> + use<F> {
        let (flooded, mut turn) = (self.is_flooded().then(|| Arc::clone(self)), None);
        poll_fn(move |cx| {
            if let Some(turns) = &flooded {
                // If the node stops, the step goes on without a turn.
                let _ = ready!(turn.get_or_insert_with(|| turns.queue_step()).poll_unpin(cx));
                turn = None;
            }
            work.as_mut().poll(cx)
        })
    }

    fn queue_step(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let (sender, turn) = oneshot::channel();
        let mut waiting = self.waiting.lock();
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
            let mut waiting = self.waiting.lock();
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

#[cfg(test)]
mod tests {
    use std::{io::Write, os::unix::net::UnixStream};

    use tokio::task::{JoinSet, yield_now};

    use super::*;

    const MISSES: usize = 40;

    fn flood(turns: &Arc<Turns>) {
        (0..FLOOD_MISSES).for_each(|_| turns.note_excess());
    }

    /// How many of a burst of misses take their step before a request that arrives during the first one.
    async fn steps_before_a_hit(turns: &Arc<Turns>) -> usize {
        let (client, server) = UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let (client, server) = (Arc::new(client), tokio::net::UnixStream::from_std(server).unwrap());
        let (order, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        let of_hit = Arc::clone(&order);
        tasks.spawn(async move {
            server.readable().await.unwrap();
            of_hit.lock().push("hit");
        });
        for number in 0..MISSES {
            let (order, client) = (Arc::clone(&order), Arc::clone(&client));
            tasks.spawn(turns.after_hits(Box::pin(async move {
                if number == 0 {
                    (&*client).write_all(b"GET").unwrap();
                }
                order.lock().push("miss");
            })));
        }
        tasks.join_all().await;
        order.lock().iter().position(|step| *step == "hit").unwrap()
    }

    #[tokio::test]
    async fn a_hit_waits_for_one_step_of_a_flood() {
        let turns = &Turns::new(Clock::start(), TaskTracker::new());
        tokio::time::pause();
        turns.note_excess();
        assert!(steps_before_a_hit(turns).await > 1, "one refusal is no flood");
        flood(turns);
        assert_eq!(steps_before_a_hit(turns).await, 1);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(steps_before_a_hit(turns).await > 1, "the flood has ended");
    }

    #[tokio::test]
    async fn a_miss_that_is_no_longer_polled_blocks_no_other() {
        let turns = &Turns::new(Clock::start(), TaskTracker::new());
        flood(turns);
        let mut stalled = turns.after_hits(Box::pin(async {}));
        assert!((&mut stalled).now_or_never().is_none());
        assert_eq!(turns.after_hits(Box::pin(turns.after_hits(Box::pin(async { 7 })))).await, 7);
    }

    #[tokio::test]
    async fn overdue_steps_need_no_turn() {
        let turns = &Turns::new(Clock::start(), TaskTracker::new());
        tokio::time::pause();
        flood(turns);
        let mut steps: Vec<_> = (0..MISSES).map(|_| turns.after_hits(Box::pin(async {}))).collect();
        assert!(steps.iter_mut().all(|step| step.now_or_never().is_none()));
        tokio::time::advance(Duration::from_millis(10)).await;
        for _ in 0..MISSES / 4 {
            yield_now().await;
        }
        assert!(steps.iter_mut().all(|step| step.now_or_never().is_some()));
    }
}
