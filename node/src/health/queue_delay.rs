//! How long what is ready to run waits for a thread.
//!
//! A probe lines up behind what is ready, many times a second, and looks how long it took to come to its turn. What
//! a request waits between its arrival and the first work on it is that time, once for each of its steps. An idle
//! node answers within some ten microseconds; one that has more to do than its cores can takes milliseconds.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

/// Between two looks.
const EVERY: Duration = Duration::from_millis(20);
/// So many looks count: one alone may have met the end of a long step of something else.
const SMOOTH: u64 = 16;

/// The delay of now; a cheap handle.
#[derive(Clone, Debug, Default)]
pub struct QueueDelay(Arc<AtomicU32>);

impl QueueDelay {
    /// The smoothed delay, in microseconds.
    pub fn delay_us(&self) -> u32 {
        self.0.load(Relaxed)
    }

    /// Looks until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let mut smoothed_ns = 0;
        loop {
            tokio::select! {
                () = tokio::time::sleep(EVERY) => {}
                () = stop.cancelled() => return,
            }
            let ready = Instant::now();
            // Behind all that this thread has ready.
            tokio::task::yield_now().await;
            let waited_ns = u64::try_from(ready.elapsed().as_nanos()).unwrap_or(u64::MAX);
            smoothed_ns = smoothed(smoothed_ns, waited_ns);
            self.0.store(u32::try_from(smoothed_ns / 1_000).unwrap_or(u32::MAX), Relaxed);
        }
    }
}

/// The mean, in which each later look counts for less.
fn smoothed(before_ns: u64, now_ns: u64) -> u64 {
    before_ns - before_ns / SMOOTH + now_ns / SMOOTH
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_look_is_no_queue_and_many_are() {
        let once = smoothed(0, 16_000_000);
        assert_eq!(once, 1_000_000);
        let lasting = (0..100).fold(0, |before, _| smoothed(before, 16_000_000));
        assert!(lasting > 15_000_000, "{lasting}");
        assert!((0..100).fold(lasting, |before, _| smoothed(before, 0)) < 100_000);
    }
}
