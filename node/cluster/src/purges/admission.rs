//! Decides when a change of a burst may start.
//!
//! A change that misses its deadline after it started has an unknown outcome. One that never started is simply refused, so a
//! burst waits here and not in the log.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout_at},
};

/// The limit of concurrent commits.
pub(super) const COMMITTING_MAX: usize = 64;
/// A queued change is late if it has less time left than this many commits like the latest would take.
const LATE_BELOW: u32 = 4;
/// The limit of concurrent late commits. With few ahead of them they end in time, and they notice when the log is fast again.
const LATE_MAX: usize = 4;
/// A waiting change is refused once it has less than this left, and less than half of its timeout.
const COMMIT_TIME: Duration = Duration::from_secs(3);

pub(super) struct Admission {
    all: Semaphore,
    late: Semaphore,
    /// How long the latest commit took.
    latest: Mutex<Duration>,
}

/// A commit holds this until its outcome is known.
pub(super) struct Permit<'a> {
    admission: &'a Admission,
    started: Instant,
    _held: (SemaphorePermit<'a>, Option<SemaphorePermit<'a>>),
}

impl Admission {
    pub fn new() -> Self {
        Self { all: Semaphore::new(COMMITTING_MAX), late: Semaphore::new(LATE_MAX), latest: Mutex::default() }
    }

    /// Returns `None` if the change cannot start in time.
    pub async fn admit(&self, deadline: Instant) -> Option<Permit<'_>> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let start = |held| Permit { admission: self, started: Instant::now(), _held: held };
        if let Ok(permit) = self.all.try_acquire() {
            return Some(start((permit, None)));
        }
        let turn = async {
            let permit = self.all.acquire().await.ok()?;
            let is_late = left() < LATE_BELOW * *self.latest.lock();
            Some((permit, if is_late { self.late.acquire().await.ok() } else { None }))
        };
        let last_start = deadline - COMMIT_TIME.min(left() / 2);
        let held = timeout_at(last_start, turn).await.ok()??;
        // On a busy node, this task may run long after it got its turn.
        (Instant::now() < last_start).then(|| start(held))
    }

    /// Refuses all later changes.
    pub fn close(&self) {
        self.all.close();
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        *self.admission.latest.lock() = self.started.elapsed();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{sleep, sleep_until};

    use super::*;
    use crate::purges::TIMEOUT;

    const BURST: usize = 1_024;

    /// Returns how many changes of a burst were committed in time, and how many missed their deadline after they started.
    async fn burst(commit: impl AsyncFn()) -> (usize, usize) {
        let admission = Admission::new();
        let deadline = Instant::now() + TIMEOUT;
        let change = async |_| {
            let _permit = admission.admit(deadline).await?;
            Some(timeout_at(deadline, commit()).await.is_ok())
        };
        let started: Vec<bool> = join_all((0..BURST).map(change)).await.into_iter().flatten().collect();
        let committed = started.iter().filter(|is_in_time| **is_in_time).count();
        (committed, started.len() - committed)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_log_is_kept_busy_and_gets_no_change_that_it_cannot_commit_in_time() {
        for each_ms in (1..=55).step_by(3) {
            let log = tokio::sync::Mutex::new(());
            let (committed, missed) = burst(async || {
                let _one_at_a_time = log.lock().await;
                sleep(Duration::from_millis(each_ms)).await;
            })
            .await;
            assert_eq!(missed, 0, "{each_ms} ms for each");
            let possible = (TIMEOUT / 2).as_millis() as usize / each_ms as usize;
            assert!(committed >= possible.min(BURST), "{committed} at {each_ms} ms for each");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn neither_an_election_nor_distant_voters_cause_a_refusal() {
        for (election_ms, round_trip_ms) in [(0, 150), (1_000, 50), (2_000, 10)] {
            let elected = Instant::now() + Duration::from_millis(election_ms);
            let outcome = burst(async || {
                sleep_until(elected).await;
                sleep(Duration::from_millis(round_trip_ms)).await;
            });
            assert_eq!(outcome.await, (BURST, 0), "{election_ms} ms, then {round_trip_ms} ms");
        }
    }
}
