//! Copies of heads beside the blocks.
//!
//! The catalog has one head of each bucket, and drops any other that it meets. A node therefore saves each head that it
//! sees. If the next one does not contain it, the saved head is a *fork*: the node keeps it and its blocks until it is merged.
//! A lone node also restores its heads from the copies if the catalog is lost.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use starling_proto::purge::{Change, Mode, Purge, Selector};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Bucket, BucketError, Buckets,
    commit::Operation,
    head::{Head, Space},
    replicas::COPYING_MAX,
};

const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The changes of this time are followed together.
const FOLLOW_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

impl Buckets {
    /// Saves each new head and merges forks, until the node stops.
    pub(super) async fn follow_heads(self) {
        let (mut catalog, mut followed) = (self.0.parts.catalog.clone(), HashMap::<Arc<str>, Head>::new());
        let (mut earlier, mut failed) = (Arc::default(), Vec::<String>::new());
        loop {
            let now = Arc::clone(&catalog.borrow_and_update());
            let mut names = std::mem::take(&mut failed);
            names.extend(now.changed_records(&earlier, super::head::KIND).into_iter().map(str::to_owned));
            names.sort_unstable();
            names.dedup();
            let open = |name: String| {
                let bucket = self.open_retained(&name).ok()?;
                let head = bucket.head().ok()??;
                Some(bucket.clone().follow(followed.insert(bucket.name, head.clone()), head))
            };
            let steps: Vec<_> = names.into_iter().filter_map(open).collect();
            let mut steps = stream::iter(steps).buffer_unordered(COPYING_MAX).boxed();
            while let Some(pending) = steps.next().await {
                failed.extend(pending);
            }
            earlier = now;
            sleep(FOLLOW_PAUSE).await;
            // The timeout brings the next attempt at those that failed.
            let _ = timeout(RETRY_PAUSE, catalog.changed()).await;
        }
    }
}

impl Bucket {
    /// Returns the name of the bucket if it needs another attempt.
    #[starling_base::boxed]
    async fn follow(self, earlier: Option<Head>, head: Head) -> Option<String> {
        self.shared.note(&self.name, |health| health.set_conflicts(&head));
        let merged = self.merge_forks().await;
        self.shared.note(&self.name, |health| health.unmerged = merged.clone().err());
        if let Some(earlier) = earlier {
            // A node that is cut off before its next repair pass can still look up every key. A failure costs only that.
            let pages = self.preload(earlier.tree(Space::Live), head.tree(Space::Live));
            let _ = timeout(RETRY_PAUSE, pages).await;
        }
        (merged != Ok(true)).then(|| self.name.to_string())
    }

    /// Returns whether no fork is left.
    async fn merge_forks(&self) -> Result<bool, BucketError> {
        let forks = self.reconcile_backup().await?;
        for fork in forks.iter().filter(|_| self.shared.parts.trust.is_caught_up()) {
            let reachable = self.reachable(fork, |_| true).await;
            // This starts the grace period of its blocks again. Repair copies them once the head names them.
            let confirmed = Instant::now();
            self.missing(&Vec::from_iter(reachable.index.union(&reachable.data).copied())).await;
            self.commit(Operation::Merge(fork.to_json()), confirmed).await?;
            tracing::info!(bucket = &*self.name, home = fork.home, "writes that were made apart are merged");
        }
        Ok(forks.is_empty())
    }

    /// Saves the catalog's head, and returns the forks. Nothing may be collected while there is one, or after an error.
    pub(super) async fn reconcile_backup(&self) -> Result<Vec<Head>, BucketError> {
        let shared = &self.shared;
        let _one_at_a_time = shared.backups.lock().await;
        let (saved, head) = (self.saved_heads().await?, self.head()?);
        let is_lost = |last: &&Head| head.as_ref().is_none_or(|head| last.follows(head));
        if let Some(last) = saved.last().filter(is_lost).filter(|_| shared.parts.mesh.is_none()) {
            tracing::warn!(bucket = &*self.name, "the catalog has lost the bucket's head, which is restored");
            let purge = Purge {
                service: self.name.to_string(),
                selectors: vec![Selector::Service],
                mode: Mode::Hard,
            };
            let change = Change::Record(last.record(&self.name), Some(purge));
            shared.parts.host.commit(change, Instant::now() + RESTORE_TIMEOUT).await?;
        }
        let Some(head) = self.head()? else { return Ok(saved) };
        Ok(self.save_beside(saved, &head).await)
    }

    /// Reconciles the backup only if no other node has the catalog.
    pub(super) async fn reconcile_if_alone(&self) -> Result<(), BucketError> {
        if self.shared.parts.mesh.is_some() { Ok(()) } else { self.reconcile_backup().await.map(drop) }
    }

    /// Saves a head that this node has committed, which the catalog may have dropped already.
    pub(super) async fn save(&self, head: &Head) -> Result<(), BucketError> {
        let _one_at_a_time = self.shared.backups.lock().await;
        self.save_beside(self.saved_heads().await?, head).await;
        Ok(())
    }

    /// Replaces the saved heads that `head` contains, and returns the others.
    async fn save_beside(&self, saved: Vec<Head>, head: &Head) -> Vec<Head> {
        let forks: Vec<Head> = saved.iter().filter(|saved| !head.contains(saved)).cloned().collect();
        let new = forks.iter().all(|fork| !fork.contains(head)).then_some(head);
        if forks.iter().chain(new).ne(&saved) {
            let lines: Vec<String> = forks.iter().chain(new).map(Head::to_json).collect();
            if let Err(error) = self.shared.disk.save_head(&self.name, lines.join("\n")).await {
                // The catalog has it, and a full disk must not stop the collector.
                tracing::warn!(bucket = &*self.name, %error, "the copy of the head was not written");
            }
        }
        forks
    }

    /// The file has one head a line, the latest last.
    async fn saved_heads(&self) -> Result<Vec<Head>, BucketError> {
        let shared = &self.shared;
        let saved = shared.disk.saved_head(&self.name).await.map_err(|error| shared.disk_error(&error))?;
        Ok(String::from_utf8_lossy(&saved).lines().filter_map(|line| Head::parse(line).ok()).collect())
    }
}
