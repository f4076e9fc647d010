//! Removes unusable objects in the background.
//!
//! The sweeper scans the index in small batches and removes hard-purged and over-age records. Then it drops purges that
//! no object can match. A scan starts after new purges, or after an hour. Correctness does not depend on it, because
//! lookups check their results.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use starling_base::tasks::spawn_blocking;
use starling_proto::{
    Key, UnixMs,
    purge::{Purged, Subject},
};
use tokio_util::sync::CancellationToken;

use super::{errors::IndexError, purges::Purges, tiers::Tiers};

/// How often to check whether a scan is due.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// The maximum interval between scans.
const WALK_EVERY: Duration = Duration::from_secs(3600);

/// The pause between batches, which leaves the disk to other work.
const PAUSE: Duration = Duration::from_millis(20);

/// Records read at one time.
const BATCH: usize = 128;

pub(super) struct Sweeper {
    pub tiers: Arc<Tiers>,
    pub purges: Arc<Purges>,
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
                    tracing::warn!(%error, "a sweep stopped early; the next one starts from the beginning");
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = stop.cancelled() => {}
        }
    }

    /// Scans the index once.
    pub async fn walk(&self, now: UnixMs, pause: Duration) -> Result<(), IndexError> {
        let oldest_ms = now.saturating_sub(self.tiers.settings.object_lifetime_max_ms);
        let mut from = Some(Vec::new());
        while let Some(begin) = from {
            let (gone, next) = self.batch(begin, oldest_ms).await?;
            for (key, body) in gone {
                self.tiers.remove_record(key, body).await;
            }
            from = next;
            tokio::time::sleep(pause).await;
        }
        let (tiers, purges) = (self.tiers.clone(), self.purges.clone());
        let sweep = move || {
            let swept = purges.sweep(&tiers.index, oldest_ms).map(drop);
            tiers.memory.leave(purges.bytes());
            swept
        };
        blocking(sweep).await.unwrap_or(Ok(()))
    }

    /// Reads a batch of records. Returns the removable ones and the start of the next batch.
    async fn batch(&self, begin: Vec<u8>, oldest_ms: UnixMs) -> Result<Found, IndexError> {
        let (tiers, purges) = (self.tiers.clone(), self.purges.clone());
        let find = move || {
            let (records, next) = tiers.index.page(&begin, BATCH)?;
            let gone = records.into_iter().filter(|(_, _, record)| {
                let subject = Subject { service: &record.service, url: &record.url, tags: &record.head.tags };
                record.head.response_ms < oldest_ms
                    || purges.check_subject(subject, &record.stamp) == Purged::Hard
            });
            Ok((gone.map(|(key, id, _)| (key, id)).collect(), next))
        };
        blocking(find).await.unwrap_or(Ok((Vec::new(), None)))
    }
}

type Found = (Vec<(Key, u64)>, Option<Vec<u8>>);

/// Runs blocking work; `None` if the runtime is stopping.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    spawn_blocking(work).await.ok()
}
