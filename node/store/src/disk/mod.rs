//! The disk tier's interface for readers and fills.
//!
//! All changes go through one queue to one [`writer`], so a record is written after its slices and changes to a key
//! never race. The [`gate`] limits what enters the queue, and the [`evictor`] makes room beside it. Readers access the
//! [`segments`] directly.

mod appender;
mod downloads;
mod evictor;
mod free_space;
mod gate;
mod log;
mod read_pool;
pub(super) mod records;
mod segment;
mod segments;
mod write_budget;
mod writer;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use starling_proto::Key;
use tokio::sync::{mpsc, oneshot};

pub(super) use segments::{Segments, SliceError};

use super::{
    admission::Promoted,
    body::Body,
    index::{Index, Tuning},
    memory::SliceBuf,
    object::Object,
    record::SliceRecord,
    settings::{DiskSettings, Settings},
    stall::DiskHealth,
};
pub(super) use downloads::Download;
use downloads::Downloads;
pub(super) use free_space::FreeSpace;
use gate::Gate;
pub(super) use gate::{Permit, Skip, Urgency};
use read_pool::ReadPool;
pub(super) use writer::DiskWriter;

/// The capacity of the writer's queue.
const JOBS_MAX: usize = 8_192;

/// So many promoted items wait for room. Further ones are written when they are fetched again.
const PROMOTED_MAX: usize = 1_024;

/// The interval between checks of the space.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Limit on concurrent slice reads, which bounds their memory.
const READS_MAX: usize = 32;

/// Limit on concurrent index lookups, so that a stalled disk cannot occupy all blocking threads.
const LOOKUPS_MAX: usize = 128;

type Queues = (mpsc::Receiver<Job>, mpsc::Receiver<Promoted>);

/// One change of the disk.
pub(super) enum Job {
    /// Write a slice.
    Slice(QueuedSlice),
    /// Write the small bodies of a key that are only in memory, with their records.
    Admit { key: Key, permit: Permit },
    /// Write the object's record, for the slices that are on disk.
    Record(Arc<Object>),
    /// Delete the outdated records of a key.
    Remove { key: Key, done: oneshot::Sender<()> },
    /// Signal when all earlier jobs are done.
    Flush(oneshot::Sender<()>),
    /// Delete this many bytes of the oldest segments.
    GiveBack(u64),
}

pub(super) struct QueuedSlice {
    pub body: Body,
    pub start: u64,
    pub buf: Arc<SliceBuf>,
    /// It is the whole body, and stays in memory until that is settled.
    pub keep: bool,
    pub permit: Permit,
}

/// The disk tier of a store whose bodies are kept on disk.
pub(super) struct Disk {
    pub segments: Segments,
    pub downloads: Downloads,
    pub free_space: FreeSpace,
    health: Arc<DiskHealth>,
    jobs: mpsc::Sender<Job>,
    promoted: mpsc::Sender<Promoted>,
    pub gate: Arc<Gate>,
    reads: Arc<ReadPool>,
    lookups: Arc<ReadPool>,
}

impl Disk {
    pub fn new(
        settings: &Settings,
        policy: &DiskSettings,
        segments: Segments,
        health: Arc<DiskHealth>,
    ) -> (Self, Queues) {
        let (jobs, queue) = mpsc::channel(JOBS_MAX);
        let (promoted, offers) = mpsc::channel(PROMOTED_MAX);
        let disk = Self {
            segments,
            downloads: Downloads::new(),
            free_space: FreeSpace::new(&settings.dir),
            health,
            jobs,
            promoted,
            gate: Arc::new(Gate::new(settings, policy)),
            reads: ReadPool::new(READS_MAX),
            lookups: ReadPool::new(LOOKUPS_MAX),
        };
        (disk, (queue, offers))
    }

    /// Queues a job, waiting for space. Returns false if it was dropped because the store is closed or the disk is
    /// stalled.
    pub async fn send(&self, job: Job) -> bool {
        matches!(self.health.writes.unless_stalled(self.jobs.send(job)).await, Some(Ok(())))
    }

    pub fn offer(&self, promoted: Promoted) {
        let _ = self.promoted.try_send(promoted);
    }

    /// Queues a job if there is space now.
    pub fn try_send(&self, job: Job) -> bool {
        self.jobs.try_send(job).is_ok()
    }

    /// Waits for a queued job. Returns false if the disk stalls; the job may still complete later.
    pub async fn done(&self, wait: oneshot::Receiver<()>) -> bool {
        self.gate.urge_writer();
        self.health.writes.unless_stalled(wait).await.is_some()
    }

    /// Runs an index lookup; `None` if the disk is stalled.
    pub async fn look_up<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        Box::pin(self.blocking(&self.lookups, work)).await
    }

    /// Reads a slice and verifies its checksum.
    pub async fn read(self: &Arc<Self>, body: u64, slice: SliceRecord) -> Result<Bytes, SliceError> {
        let SliceRecord { start, len, place } = slice;
        let cached = || self.segments.if_open(place.segment, |segment| segment.read_cached(body, &slice));
        if let Some(bytes) = self.cached(cached) {
            return Ok(bytes);
        }
        let disk = self.clone();
        let read = move || disk.segments.read(body, start, len, place).map(Bytes::from);
        Box::pin(self.blocking(&self.reads, read)).await.unwrap_or(Err(SliceError::Stalled))
    }

    /// Tries a read that only caches may answer, on this thread. A stalled disk may hold their locks, so it gets none.
    pub fn cached<T>(&self, read: impl FnOnce() -> Option<T>) -> Option<T> {
        #[cfg(test)]
        drop(self.health.reads.hangs.try_lock()?);
        let _operation = self.health.stalled().is_none().then(|| self.health.reads.begin())?;
        read()
    }

    /// Returns `None` if the disk does not answer.
    async fn blocking<T: Send + 'static>(
        &self,
        pool: &Arc<ReadPool>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let reads = Arc::clone(&self.health.reads);
        let watched = move || {
            let _operation = reads.begin();
            work()
        };
        self.health.reads.unless_stalled(pool.run(watched)).await?
    }

    /// Whether writes are suspended because one failed recently or is stalled.
    pub fn is_resting(&self) -> bool {
        self.gate.is_resting.load(Relaxed) || self.health.writes.stalled().is_some()
    }
}

/// A segment ends at this size: a 128th of what the cache may take, within bounds; at least four fit.
pub fn segment_bytes(usable: u64) -> u64 {
    (usable / 128).clamp(64 << 10, 128 << 20).min(usable / 4)
}

/// What the cap leaves to segments and records, beside an index whose files have this length.
pub fn usable_bytes(settings: &Settings, index_bytes: u64) -> u64 {
    let (cap, overhead_max) = (settings.disk_bytes_max, Tuning::of(settings).overhead_bytes());
    // The write-ahead log takes a quarter, and preallocates. Tables are there twice during a compaction.
    let tables = index_bytes.saturating_sub(overhead_max / 4);
    cap - (overhead_max / 3 + 2 * tables).min(overhead_max).min(cap / 4)
}

/// A cap below four slices disables the disk tier.
pub(super) fn is_wanted(settings: &Settings) -> bool {
    settings.disk_bytes_max / 4 >= u64::from(settings.slice_bytes)
}

pub(super) type SharedIndex = Arc<Index>;
