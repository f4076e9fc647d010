//! Measures how long runnable tasks wait for a thread.
//!
//! A probe task yields many times a second and times its return. A request pays this delay at each of its steps. It is
//! tens of microseconds on an idle node, and milliseconds on an overloaded one.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

/// The sampling interval.
const EVERY: Duration = Duration::from_millis(20);

/// The interval while the delay is below [`IDLE_NS`], so that an idle node wakes less often.
const IDLE_EVERY: Duration = Duration::from_millis(250);
const IDLE_NS: u64 = 250_000;
/// A node that has sent nothing for this long is idle too. Its delay comes from a busy machine, to which it should add nothing.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// The smoothing window in samples, because a single sample may be an outlier.
const SMOOTH: u64 = 16;

/// The current delay. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct QueueDelay(Arc<AtomicU32>);

impl QueueDelay {
    /// The smoothed delay, in microseconds.
    pub fn delay_us(&self) -> u32 {
        self.0.load(Relaxed)
    }

    /// Samples until `stop`. `work` is a number that grows while the node serves.
    pub async fn run(self, work: impl Fn() -> u64, stop: CancellationToken) {
        let mut smoothed_ns = 0;
        let (mut known_work, mut worked) = (work(), Instant::now());
        loop {
            let present_work = work();
            if present_work != known_work {
                (known_work, worked) = (present_work, Instant::now());
            }
            let is_idle = smoothed_ns < IDLE_NS || worked.elapsed() > IDLE_AFTER;
            tokio::select! {
                () = tokio::time::sleep(if is_idle { IDLE_EVERY } else { EVERY }) => {}
                () = stop.cancelled() => return,
            }
            let ready = Instant::now();
            // This queues the probe behind all runnable tasks of the thread.
            tokio::task::yield_now().await;
            let waited_ns = u64::try_from(ready.elapsed().as_nanos()).unwrap_or(u64::MAX);
            smoothed_ns = smoothed(smoothed_ns, waited_ns);
            self.0.store(u32::try_from(smoothed_ns / 1_000).unwrap_or(u32::MAX), Relaxed);
        }
    }
}

/// An exponentially weighted moving average.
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
