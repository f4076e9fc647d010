//! Reopens the index after a failed write, and writes what it lacks, once the disk recovers.

use std::time::Duration;

use starling_base::{clock, tasks::spawn_syncing};
use starling_proto::Backoff;
use tokio::time::{Instant, sleep};

use super::{Logs, index::Index};

const QUICK: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The pauses before the index is reopened.
const RETRY: Backoff = Backoff::from_millis(1_000, 10_000);

/// The backoff resets after this long without a failure.
const HEALED: Duration = Duration::from_secs(60);

impl Logs {
    /// Runs for ever, and calls `prepare` before each attempt.
    pub(crate) async fn recover(self, prepare: impl Fn()) {
        let (mut backoff, mut ticks) = (RETRY, clock::ticks(LOOK_EVERY));
        loop {
            let since = Instant::now();
            while !self.0.index.has_failed() && !self.has_unwritten() {
                ticks.tick().await;
            }
            if since.elapsed() >= HEALED {
                backoff.reset();
            }
            sleep(backoff.advance()).await;
            prepare();
            // The result is logged and shown in the status.
            if !self.has_unwritten() || self.is_quick().await {
                let _ = self.step(|purges, index| Ok(purges.reopen(index))).await;
            }
        }
    }

    /// Writes what the disk lacks, while entries are still applied in memory. A disk that is slow at it would hold them up.
    async fn is_quick(&self) -> bool {
        // A write that was given up must end first.
        drop(self.0.writing.lock().await);
        let began = Instant::now();
        let written = spawn_syncing(self.monitored(|purges, index| purges.write_unwritten(index))).await;
        matches!(written, Ok(Ok(_))) && began.elapsed() < QUICK
    }
}

/// A human-readable explanation if the index is not writable.
pub(super) fn problem(index: &Index) -> Option<String> {
    let failure = index.failure().borrow().clone()?;
    let reopening =
        failure.reopening.map(|why| format!("; the last attempt failed: {why}")).unwrap_or_default();
    Some(format!(
        "the index {} cannot be written: {}; until it can, a lone node refuses purges and changes, and a \
         node of a mesh applies them in memory; new objects are kept in \
         memory only; the index is reopened when the disk recovers{reopening}",
        index.path().display(),
        failure.error
    ))
}
