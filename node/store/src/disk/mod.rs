//! The disk tier's interface for readers and fills.
//!
//! All changes go through one queue to one [`writer`], so a record is written after its slices and changes to a key
//! never race. Readers access the [`segments`] directly.

mod free_space;
mod read_pool;
pub(super) mod records;
mod segments;
mod sketch;
mod writer;

use std::{io, sync::Arc, time::Instant};

use parking_lot::Mutex;
use starling_proto::Key;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

pub(super) use segments::{Segments, SliceError};

use super::{
    body::Body, index::Index, memory::SliceBuf, object::Object, record::SliceLocation, settings::Settings,
    stall::DiskHealth,
};
pub(super) use free_space::FreeSpace;
use read_pool::ReadPool;
use sketch::Sketch;
pub(super) use writer::DiskWriter;

/// The capacity of the writer's queue.
const JOBS_MAX: usize = 256;

/// Limit on concurrent slice reads, which bounds their memory.
const READS_MAX: usize = 32;

/// Limit on concurrent index lookups, so that a stalled disk cannot occupy all blocking threads.
const LOOKUPS_MAX: usize = 128;

/// One change of the disk.
pub(super) enum Job {
    /// Write a slice. `keep`: it is the whole body and stays in memory until that is settled.
    Slice { body: Body, start: u64, buf: Arc<SliceBuf>, keep: bool, permit: OwnedSemaphorePermit },
    /// Write the object's record, for the slices that are on disk.
    Record(Arc<Object>),
    /// Delete the outdated records of a key.
    Remove { key: Key, done: oneshot::Sender<()> },
    /// Signal when all earlier jobs are done.
    Flush(oneshot::Sender<()>),
    /// Delete this many bytes of the oldest segments.
    GiveBack(u64),
}

/// The disk tier of a store whose bodies are kept on disk.
pub(super) struct Disk {
    pub segments: Segments,
    pub free_space: FreeSpace,
    health: Arc<DiskHealth>,
    jobs: mpsc::Sender<Job>,
    dirty: Arc<Semaphore>,
    write_queue_bytes_max: usize,
    reads: Arc<ReadPool>,
    lookups: Arc<ReadPool>,
    sketch: Sketch,
    /// The end of the backoff after a failed write. Until then, nothing is written and no fill waits for the disk.
    rests_until: Mutex<Option<Instant>>,
}

impl Disk {
    pub fn new(
        settings: &Settings,
        segments: Segments,
        health: Arc<DiskHealth>,
    ) -> (Self, mpsc::Receiver<Job>) {
        let (jobs, queue) = mpsc::channel(JOBS_MAX);
        let least = 2 * u64::from(settings.slice_bytes);
        let write_queue_bytes_max =
            settings.write_queue_bytes_max.max(least).min(u64::from(u32::MAX)) as usize;
        let disk = Self {
            segments,
            free_space: FreeSpace::new(&settings.dir),
            health,
            jobs,
            dirty: Arc::new(Semaphore::new(write_queue_bytes_max)),
            write_queue_bytes_max,
            reads: ReadPool::new(READS_MAX),
            lookups: ReadPool::new(LOOKUPS_MAX),
            sketch: Sketch::new(),
            rests_until: Mutex::new(None),
        };
        (disk, queue)
    }

    /// Reserves space in the write queue; `None` while the disk accepts no writes.
    pub async fn dirty(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if self.is_resting() {
            return None;
        }
        let room = self.dirty.clone().acquire_many_owned(bytes as u32);
        self.health.writes.unless_stalled(room).await?.ok()
    }

    /// Queues a job, waiting for space. Returns false if it was dropped because the store is closed or the disk is
    /// stalled.
    pub async fn send(&self, job: Job) -> bool {
        matches!(self.health.writes.unless_stalled(self.jobs.send(job)).await, Some(Ok(())))
    }

    /// Queues a job if there is space now.
    pub fn try_send(&self, job: Job) -> bool {
        self.jobs.try_send(job).is_ok()
    }

    /// Waits for a queued job. Returns false if the disk stalls; the job may still complete later.
    pub async fn done(&self, wait: oneshot::Receiver<()>) -> bool {
        self.health.writes.unless_stalled(wait).await.is_some()
    }

    /// Runs an index lookup; `None` if the disk is stalled.
    pub async fn look_up<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.blocking(&self.lookups, work).await
    }

    /// Reads a slice and verifies its checksum.
    pub async fn read(
        self: &Arc<Self>,
        body: u64,
        start: u64,
        len: u32,
        place: SliceLocation,
    ) -> Result<Arc<SliceBuf>, SliceError> {
        let disk = self.clone();
        let read = move || disk.read_blocking(body, start, len, place).map(SliceBuf::new);
        let unread =
            || Err(SliceError::Io(io::Error::new(io::ErrorKind::TimedOut, "the disk does not answer")));
        self.blocking(&self.reads, read).await.unwrap_or_else(unread)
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

    /// Reads a slice and verifies its checksum; blocks.
    pub fn read_blocking(
        &self,
        body: u64,
        start: u64,
        len: u32,
        place: SliceLocation,
    ) -> Result<Vec<u8>, SliceError> {
        self.sketch.count(body, start);
        self.segments.read(body, start, len, place)
    }

    pub fn dirty_bytes(&self) -> u64 {
        (self.write_queue_bytes_max - self.dirty.available_permits()) as u64
    }

    /// Whether writes are suspended because one failed recently or is stalled.
    pub fn is_resting(&self) -> bool {
        self.rests_until.lock().is_some_and(|until| Instant::now() < until)
            || self.health.writes.stalled().is_some()
    }

    fn rest_until(&self, until: Option<Instant>) {
        *self.rests_until.lock() = until;
    }
}

/// The size of a segment: a 64th of what the cache may take, within bounds; at least four fit.
fn segment_bytes(usable: u64) -> u64 {
    (usable / 64).clamp(8 << 20, 128 << 20).min(usable / 4)
}

/// A cap below four slices disables the disk tier.
pub(super) fn is_wanted(settings: &Settings) -> bool {
    segment_bytes(settings.disk_bytes_max) >= u64::from(settings.slice_bytes)
}

pub(super) type SharedIndex = Arc<Index>;
