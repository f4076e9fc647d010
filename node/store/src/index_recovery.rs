//! Reopens the index after a failed write, once the disk recovers.

use std::time::Duration;

use starling_base::{clock, tasks::spawn_syncing};
use starling_proto::Backoff;
use tokio::time::{Instant, sleep};

use super::{Logs, index::Index};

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
            while !self.0.index.has_failed() {
                ticks.tick().await;
            }
            if since.elapsed() >= HEALED {
                backoff.reset();
            }
            sleep(backoff.advance()).await;
            prepare();
            let inner = self.0.clone();
            // The result is logged and shown in the status.
            let _ = spawn_syncing(move || inner.purges.reopen(&*inner.index)).await;
        }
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
