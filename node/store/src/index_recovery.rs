//! Reopens the index after a failed write, once the disk recovers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use starling_base::{channels::seen, tasks::spawn_blocking};
use starling_proto::Backoff;
use tokio_util::sync::CancellationToken;

use super::{index::Index, purges::Purges, tiers::Tiers};

/// The pauses before the index is reopened.
const RETRY: Backoff = Backoff::from_millis(1_000, 10_000);

/// The backoff resets after this long without a failure.
const HEALED: Duration = Duration::from_secs(60);

pub(super) struct IndexRecovery {
    pub tiers: Arc<Tiers>,
    pub purges: Arc<Purges>,
}

impl IndexRecovery {
    pub async fn run(self, stop: CancellationToken) {
        let work = async {
            let mut failure = self.tiers.index.failure();
            let mut backoff = RETRY;
            loop {
                let since = Instant::now();
                if seen(&mut failure, Option::is_some).await.is_err() {
                    return;
                }
                if since.elapsed() >= HEALED {
                    backoff.reset();
                }
                tokio::time::sleep(backoff.advance()).await;
                if failure.borrow().as_ref().is_some_and(|failure| failure.is_damage) {
                    self.tiers.volumes.outdate_others();
                }
                let (tiers, purges) = (self.tiers.clone(), self.purges.clone());
                // The result is logged and shown in the status.
                let _ = spawn_blocking(move || purges.reopen(&tiers.index)).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = stop.cancelled() => {}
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
