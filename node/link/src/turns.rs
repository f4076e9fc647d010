//! Lets the tasks of `quinn` work off their backlog.
//!
//! Its endpoint yields after about 32 datagrams, and then waits behind all other tasks. On a busy node that can be fewer than
//! arrive meanwhile. The socket's queue then grows until every call times out, although reading it takes little CPU.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;
use quinn::Runtime;
use starling_base::quic_runtime::{self, Task};

/// A flood of packets still leaves the other tasks their turn.
const TURNS_MAX: usize = 16;

/// Tokio, on which a task that yields gets several turns in a row.
pub(super) fn runtime() -> Arc<dyn Runtime> {
    quic_runtime::wrapping_tasks(in_long_turns)
}

/// Tells a task that has yielded from one that waits.
#[derive(Default)]
struct Wakes {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Relaxed);
        self.task.wake();
    }
}

fn in_long_turns(mut task: Task) -> impl Future<Output = ()> {
    let wakes = Arc::<Wakes>::default();
    let waker = Waker::from(Arc::clone(&wakes));
    poll_fn(move |context| {
        wakes.task.register(context.waker());
        for _ in 0..TURNS_MAX {
            wakes.is_woken.store(false, Relaxed);
            let polled = task.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() || !wakes.is_woken.load(Relaxed) {
                return polled;
            }
        }
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    /// How many of its yields a task has left after one poll, and whether it is woken for the next.
    fn after_one_poll(yields: usize) -> (usize, bool) {
        let (left, outer) = (Arc::new(parking_lot::Mutex::new(yields)), Arc::<Wakes>::default());
        let counted = Arc::clone(&left);
        let task = poll_fn(move |context| {
            let mut left = counted.lock();
            if *left > 0 {
                *left -= 1;
                context.waker().wake_by_ref();
            }
            Poll::Pending
        });
        let waker = Waker::from(Arc::clone(&outer));
        assert!(pin!(in_long_turns(Box::pin(task))).poll(&mut Context::from_waker(&waker)).is_pending());
        (*left.lock(), outer.is_woken.load(Relaxed))
    }

    #[test]
    fn a_backlog_is_worked_off_at_once_and_a_flood_is_not() {
        assert_eq!([0, 10, 100].map(after_one_poll), [(0, false), (0, true), (100 - TURNS_MAX, true)]);
    }
}
