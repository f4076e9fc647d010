//! The regions' logs for asynchronous callers. This is all of the store that the cluster needs, and all that a simulation runs.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use starling_base::{
    simulation::{InjectedBug, has_bug},
    tasks::{Tasks, spawn_blocking, spawn_syncing},
};
use starling_proto::{
    UnixMs,
    purge::{
        Batch, Catalog, Change, Entry, EntryId, Orphans, Purged, Record, Region, ServiceChange, Stamp,
        Subject, Version, Versions,
    },
};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio_util::task::TaskTracker;

use crate::{
    IndexError, Settings, StoreError,
    log_index::{LogIndex, StartupState},
    purges::Purges,
    stall::StallDetector,
    tiers::Tiers,
};

/// A cheap handle. The methods of [`Store`](crate::Store) with the same names say what they do.
#[derive(Clone)]
pub struct Logs(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub purges: Arc<Purges>,
    pub index: Arc<dyn LogIndex>,
    pub detector: Arc<StallDetector>,
    /// The objects, which leave memory to the purge table.
    pub tiers: Option<Arc<Tiers>>,
    /// Serialises writes to the disk without blocking a thread per waiter.
    pub writing: Arc<tokio::sync::Mutex<()>>,
    pub tasks: TaskTracker,
}

impl Logs {
    /// Opens logs without a cache beside them. Their tasks never stop.
    pub fn open(
        settings: &Settings,
        index: Arc<dyn LogIndex>,
        startup: &StartupState,
    ) -> Result<Self, IndexError> {
        let purges = Arc::new(Purges::restore(settings, &*index, startup)?);
        let (detector, writing, tasks) = Default::default();
        let logs = Self(Arc::new(Inner { purges, index, detector, tiers: None, writing, tasks }));
        logs.0.tasks.start(logs.0.detector.clone().monitor());
        logs.0.tasks.start(logs.clone().recover(|| ()));
        Ok(logs)
    }

    pub fn region(&self) -> &str {
        self.0.purges.region.as_str()
    }

    pub fn has_objects_on_disk(&self) -> bool {
        self.0
            .tiers
            .as_ref()
            .is_some_and(|tiers| tiers.volumes.open().iter().any(|volume| volume.meters.objects.get() > 0))
    }

    /// Whether something is applied that the disk lacks.
    pub fn has_unwritten(&self) -> bool {
        self.0.purges.has_unwritten()
    }

    /// Drops expired purges, and truncates overlong logs.
    pub async fn sweep(&self, oldest_ms: UnixMs) -> Result<usize, StoreError> {
        self.on_log(move |purges, index| purges.sweep(index, oldest_ms).map_err(StoreError::NotDurable)).await
    }

    pub async fn forget_deletions(
        &self,
        before_ms: UnixMs,
        keep: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<(), StoreError> {
        let forget = move |catalog: &mut Catalog| catalog.forget_deletions(before_ms, keep);
        self.step(move |purges, index| purges.edit_catalog(Some(index), forget)).await
    }

    pub async fn snapshot(&self) -> Result<(Stamp, Arc<Catalog>), StoreError> {
        self.in_memory(Purges::snapshot).await
    }

    pub async fn merge_catalog(&self, encoded: Vec<ServiceChange>) -> Result<Vec<String>, StoreError> {
        let encoded = Arc::new(encoded);
        let merge = move |purges: &Purges, index: Option<&dyn LogIndex>| {
            let before = purges.catalog().borrow().clone();
            purges.edit_catalog(index, |catalog| catalog.merge(&encoded))?;
            let after = purges.catalog().borrow().clone();
            Ok(after.changed_records(&before, Record::BUCKET).into_iter().map(str::to_owned).collect())
        };
        let on_disk = merge.clone();
        let on_disk = self.step(move |purges, index| on_disk(purges, Some(index)));
        self.or_in_memory(on_disk, move |purges| merge(purges, None)).await
    }

    pub fn is_stalled(&self) -> bool {
        self.0.detector.stalled().is_some()
    }

    pub async fn write(&self, change: Change, key: u128, at_ms: UnixMs) -> Result<Entry, StoreError> {
        self.step(move |purges, index| purges.write(index, change, key, at_ms)).await
    }

    pub fn replicate(&self) {
        self.0.purges.is_replica.store(true, Relaxed);
    }

    pub async fn apply(&self, batch: Batch) -> Result<bool, StoreError> {
        let batch = Arc::new(batch);
        let on_disk = self.apply_on_disk(Arc::clone(&batch));
        self.or_in_memory(on_disk, move |purges| purges.apply(None, &batch)).await
    }

    pub async fn apply_at_length(&self, batch: Batch) -> Result<bool, StoreError> {
        if self.may_pass_disk_by() {
            return self.apply(batch).await;
        }
        self.apply_on_disk(Arc::new(batch)).await
    }

    /// Most entries arrive twice, by Raft and by a push. The second copy does not wait for the disk.
    async fn apply_on_disk(&self, batch: Arc<Batch>) -> Result<bool, StoreError> {
        if self.0.purges.has_applied(&batch) {
            return Ok(false);
        }
        let turn = self.0.writing.clone().lock_owned().await;
        if self.0.purges.has_applied(&batch) {
            return Ok(false);
        }
        self.step_in(turn, move |purges, index| purges.apply(Some(index), &batch)).await
    }

    pub async fn missing(&self, there: Stamp) -> Result<Vec<Batch>, StoreError> {
        if self.is_stalled() {
            // An empty answer would say that nothing is missing.
            let batches = self.0.purges.missing(None, &there).map_err(StoreError::Unreadable)?;
            let has_all = self.stamp().iter().all(|(region, at)| there.get(region) >= Some(at));
            return if batches.is_empty() && !has_all { Err(StoreError::Stalled) } else { Ok(batches) };
        }
        self.on_log(move |purges, index| purges.missing(Some(index), &there).map_err(StoreError::Unreadable))
            .await
    }

    pub async fn missing_of(
        &self,
        region: &Region,
        there: Option<Version>,
    ) -> Result<Option<Batch>, StoreError> {
        if let Some(answer) = self.0.purges.missing_in_memory(region, there) {
            return Ok(answer);
        }
        let region = region.clone();
        self.on_log(move |purges, index| {
            purges.missing_of(index, &region, there).map_err(StoreError::Unreadable)
        })
        .await
    }

    pub async fn entry(&self, id: &EntryId) -> Result<Option<Entry>, StoreError> {
        let id = id.clone();
        self.on_log(move |purges, index| purges.entry(index, &id).map_err(StoreError::Unreadable)).await
    }

    pub fn stamp(&self) -> Stamp {
        self.0.purges.stamp()
    }

    pub fn stamps(&self) -> watch::Receiver<Stamp> {
        self.0.purges.stamps()
    }

    pub fn catalog(&self) -> watch::Receiver<Arc<Catalog>> {
        self.0.purges.catalog()
    }

    pub fn find(&self, region: &Region, key: u128) -> Option<(Version, UnixMs)> {
        self.0.purges.find(region, key)
    }

    pub fn purged_subject(&self, subject: Subject<'_>, stamp: &Versions) -> Purged {
        self.0.purges.check_subject(subject, stamp)
    }

    /// Whether a purge of a past epoch names this object, which other nodes may never have applied.
    pub fn has_orphan_of(&self, subject: Subject<'_>) -> bool {
        self.0.purges.has_orphan_of(subject)
    }

    pub async fn orphans(&self) -> Result<Option<Orphans>, StoreError> {
        self.in_memory(Purges::orphans).await
    }

    fn may_pass_disk_by(&self) -> bool {
        self.0.purges.is_replica.load(Relaxed) && !has_bug(InjectedBug::HungDisksAreAwaited)
    }

    /// A replica makes the change in memory if its disk stalls, so it may be made twice.
    async fn or_in_memory<T: Send + 'static>(
        &self,
        on_disk: impl Future<Output = Result<T, StoreError>>,
        in_memory: impl FnOnce(&Purges) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        match self.unless_stalled(on_disk).await {
            Err(StoreError::Stalled) if self.may_pass_disk_by() => self.in_memory(in_memory).await?,
            done => done,
        }
    }

    async fn in_memory<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Purges) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let purges = self.0.purges.clone();
        spawn_blocking(move || work(&purges)).await.map_err(|_| StoreError::Closed)
    }

    /// Runs a log change under the write lock.
    pub(crate) async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Purges, &dyn LogIndex) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.step_in(self.0.writing.clone().lock_owned().await, work).await
    }

    async fn step_in<T: Send + 'static>(
        &self,
        turn: OwnedMutexGuard<()>,
        work: impl FnOnce(&Purges, &dyn LogIndex) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let tiers = self.0.tiers.clone();
        let work = self.monitored(move |purges, index| {
            let _turn = turn;
            let done = work(purges, index);
            tiers.inspect(|tiers| tiers.memory.leave(purges.bytes()));
            done
        });
        let started = if self.has_unwritten() { spawn_blocking(work) } else { spawn_syncing(work) };
        started.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Reads the logs.
    async fn on_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Purges, &dyn LogIndex) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.unless_stalled(async {
            spawn_blocking(self.monitored(work)).await.unwrap_or(Err(StoreError::Closed))
        })
        .await
    }

    /// Work on the disk, which counts as stalled if it takes long from now on.
    pub(crate) fn monitored<T, W: FnOnce(&Purges, &dyn LogIndex) -> T>(
        &self,
        work: W,
    ) -> impl FnOnce() -> T + use<T, W> {
        let (inner, task, operation) = (self.0.clone(), self.0.tasks.token(), self.0.detector.register());
        move || {
            // The store closes once the token is dropped, so that comes last.
            let (_task, inner, _operation) = (task, inner, operation);
            #[cfg(test)]
            drop(inner.detector.hangs.lock());
            work(&inner.purges, &*inner.index)
        }
    }

    async fn unless_stalled<T>(
        &self,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.0.detector.unless_stalled(work).await.unwrap_or(Err(StoreError::Stalled))
    }
}
