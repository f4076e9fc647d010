//! Removes unusable objects in the background.
//!
//! A sweep reads a fixed number of records from where the last one ended, and removes the hard-purged and over-age ones.
//! Then it drops purges that no object can match. It starts after new purges, or after an hour. Nothing depends on how
//! far it gets: lookups check their results, and every record goes with its segments.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use starling_base::tasks::spawn_blocking;
use starling_proto::{Key, UnixMs, purge::Purged};
use tokio_util::sync::CancellationToken;

use super::{disk::SharedIndex, errors::IndexError, purges::Purges, tiers::Tiers};

/// How often to check whether a sweep is due.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// The maximum interval between sweeps.
const WALK_EVERY: Duration = Duration::from_secs(3600);

/// The pause between batches, which leaves the disk to other work.
const PAUSE: Duration = Duration::from_millis(20);

/// Records read at one time.
const BATCH: usize = 128;

/// The records of an index that one sweep reads, however large it is.
pub(super) const RECORDS_MAX: usize = 32 * BATCH;

pub(super) struct Sweeper {
    pub tiers: Arc<Tiers>,
    pub purges: Arc<Purges>,
    /// Each index has a sweeper. That of the logs' index drops the purges.
    pub index: SharedIndex,
}

impl Sweeper {
    /// Time counts on from `opened_ms`, like the times of objects, even if the machine's clock is set.
    pub async fn run(self, opened_ms: UnixMs, stop: CancellationToken) {
        let opened = Instant::now();
        let work = async {
            let mut seen = self.purges.seq();
            let mut walked_at = Instant::now();
            loop {
                tokio::time::sleep(LOOK_EVERY).await;
                let seq = self.purges.seq();
                if seq == seen && walked_at.elapsed() < WALK_EVERY {
                    continue;
                }
                (seen, walked_at) = (seq, Instant::now());
                if let Err(error) = self.walk(opened_ms + opened.elapsed().as_millis() as u64, PAUSE).await {
                    tracing::warn!(%error, "a sweep stopped early");
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = stop.cancelled() => {}
        }
    }

    /// Sweeps once.
    pub async fn walk(&self, now: UnixMs, pause: Duration) -> Result<(), IndexError> {
        let oldest_ms = now.saturating_sub(self.tiers.settings.object_lifetime_max_ms);
        for _ in 0..RECORDS_MAX / BATCH {
            let (gone, is_last) = self.batch(oldest_ms).await?;
            for (key, body) in gone {
                self.tiers.remove_record(key, body).await;
            }
            if is_last {
                break;
            }
            tokio::time::sleep(pause).await;
        }
        if !Arc::ptr_eq(&self.index, &self.tiers.index) {
            return Ok(());
        }
        let (tiers, purges) = (self.tiers.clone(), self.purges.clone());
        let sweep = move || {
            let swept = purges.sweep(&*tiers.index, oldest_ms).map(drop);
            tiers.memory.leave(purges.bytes());
            swept
        };
        blocking(sweep).await.unwrap_or(Ok(()))
    }

    /// Reads the next batch of records. Returns the removable ones, and whether the index ends there.
    async fn batch(&self, oldest_ms: UnixMs) -> Result<Found, IndexError> {
        let (index, purges) = (self.index.clone(), self.purges.clone());
        let find = move || {
            let (records, is_last) = index.next_page(BATCH)?;
            let gone = records.into_iter().filter(|(_, _, record)| {
                record.head.response_ms < oldest_ms
                    || purges.check_subject(record.subject(), &record.stamp) == Purged::Hard
            });
            Ok((gone.map(|(key, id, _)| (key, id)).collect(), is_last))
        };
        blocking(find).await.unwrap_or(Ok((Vec::new(), true)))
    }
}

type Found = (Vec<(Key, u64)>, bool);

/// Runs blocking work; `None` if the runtime is stopping.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    spawn_blocking(work).await.ok()
}
