//! A copy of the head beside the blocks.
//!
//! The catalog lies in the cache's index, which a node rebuilds if it is damaged. A lone node then restores its heads
//! from these copies. In a mesh they keep the collector from trusting a head of another history.

use std::time::Duration;

use starling_proto::purge::{Change, Mode, Purge, Selector};
use tokio::time::Instant;

use super::{Bucket, BucketError, head::Head};

const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);

impl Bucket {
    /// Brings the older one of the copy and the catalog's head up to date. Nothing may be collected after an error.
    pub(super) async fn reconcile_backup(&self) -> Result<(), BucketError> {
        let shared = &self.shared;
        let _one_at_a_time = shared.backups.lock().await;
        let saved = shared.disk.saved_head(&self.name).await.map_err(|error| shared.disk_error(&error))?;
        let saved = Head::parse(&String::from_utf8_lossy(&saved)).ok();
        let head = self.head()?;
        let Some(saved) = saved.filter(|saved| head.as_ref().is_none_or(|head| !head.follows(saved))) else {
            if let Some(head) = head
                && let Err(error) = shared.disk.save_head(&self.name, head.to_json()).await
            {
                // The catalog has it, and a full disk must not stop the collector.
                tracing::warn!(bucket = &*self.name, %error, "the copy of the head was not written");
            }
            return Ok(());
        };
        if head.as_ref() == Some(&saved) {
            return Ok(());
        }
        if shared.parts.mesh.is_some() || head.is_some_and(|head| head.generation >= saved.generation) {
            return Err(BucketError::Unavailable(format!(
                "the bucket's head does not descend from the one in buckets/{}.v1/head: \
                 remove that file to give up the content that it names",
                self.name
            )));
        }
        tracing::warn!(bucket = &*self.name, "the catalog has lost the bucket's head, which is restored");
        let purge =
            Purge { service: self.name.to_string(), selectors: vec![Selector::Service], mode: Mode::Hard };
        let change = Change::Record(saved.record(&self.name), Some(purge));
        shared.parts.host.commit(change, Instant::now() + RESTORE_TIMEOUT).await.map(drop)
    }

    /// Reconciles the backup only if no other node has the catalog.
    pub(super) async fn reconcile_if_alone(&self) -> Result<(), BucketError> {
        if self.shared.parts.mesh.is_some() { Ok(()) } else { self.reconcile_backup().await }
    }
}
