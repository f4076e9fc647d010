//! An open disk: its segments, index, writer, readers and stall detector.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use starling_base::tasks::Tasks;
use starling_proto::Key;
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Disks, FIRST, Member, member::partition, status::Meters};
use crate::{
    Settings,
    disk::{Disk, DiskWriter, FreeSpace, Job, Segments, SharedIndex},
    errors::IndexError,
    index::StartupState,
    record::Record,
    stall::DiskHealth,
};

/// The writer deletes at most so many outdated records between its other work.
const DELETIONS_MAX: usize = 4_096;

/// A volume whose writer leaves outdated records for longer is not trusted after a crash.
const LAG_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Volume {
    /// The store's, with the volume's own `dir` and `disk_bytes_max`.
    pub settings: Settings,
    pub index: SharedIndex,
    pub disk: Arc<Disk>,
    pub health: Arc<DiskHealth>,
    pub meters: Arc<Meters>,
    pub member: Arc<Member>,
    /// The cap, or the size of the file system if that is less.
    pub capacity: u64,
    is_full: AtomicBool,
    caught_up_at: Mutex<Option<Instant>>,
}

/// The parts that are opened on a blocking thread.
pub(crate) struct Files {
    pub(super) settings: Settings,
    index: SharedIndex,
    segments: Segments,
    oldest_segment: u32,
    capacity: u64,
}

impl Files {
    pub fn open(settings: Settings, index: SharedIndex, startup: &StartupState) -> io::Result<Self> {
        // A cost that cannot be read is missing from the cap until its segment goes.
        let cost = |segment| index.segment_cost(segment).unwrap_or_default();
        let oldest_segment = startup.oldest_segment;
        let segments = Segments::open(&settings.dir.join("segments"), oldest_segment, cost)?;
        let size = FreeSpace::new(&settings.dir).bytes().map(|(all, _)| all).filter(|all| *all > 0);
        let capacity = settings.disk_bytes_max.min(size.unwrap_or(u64::MAX));
        Ok(Self { settings, index, segments, oldest_segment, capacity })
    }
}

impl Volume {
    /// Starts the volume in the data directory. It shares its index with the logs, and stays open as long as they do.
    pub fn start_first(
        disks: &Disks,
        files: Files,
        health: Arc<DiskHealth>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) {
        let member = disks.tiers.volumes.add(Member::claimed(FIRST, 0));
        Self::start(disks, files, health, (member, Arc::default()), tasks, stop);
    }

    pub(super) fn start(
        disks: &Disks,
        files: Files,
        health: Arc<DiskHealth>,
        (member, meters): (Arc<Member>, Arc<Meters>),
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let Files { settings, index, segments, oldest_segment, capacity } = files;
        let (disk, queue) = Disk::new(&settings, &disks.settings, segments, health.clone());
        let (disk, (is_full, caught_up_at)) = (Arc::new(disk), Default::default());
        let volume =
            Arc::new(Self { settings, index, disk, health, meters, member, capacity, is_full, caught_up_at });
        let writer =
            DiskWriter::new(disks.tiers.clone(), disks.purges.clone(), volume.clone(), oldest_segment);
        tasks.keep("disk writer", stop, writer.run(queue, stop.clone()));
        let (this, has_several) = (volume.clone(), disks.has_several.clone());
        let (tracker, stopped) = (tasks.clone(), stop.clone());
        tasks.start_until(stop, async move {
            has_several.cancelled().await;
            // After an error, lookups try the remaining partitions too.
            tracker.spawn_blocking(move || this.member.find_empty(&this.index, &stopped));
        });
        volume.meters.sample(&volume.health);
        volume.member.volume.store(Some(volume.clone()));
        disks.tiers.measure_capacity();
        volume
    }

    /// The least distance wins a partition, with a chance in proportion to the capacity.
    pub(super) fn distance(&self, key: &Key) -> u64 {
        let hash = xxh3_64_with_seed(&partition(key).to_be_bytes(), self.member.id);
        // Positive numbers are ordered like their bits.
        ((hash as f64 / u64::MAX as f64).ln().abs() / self.capacity as f64).to_bits()
    }

    pub fn is_first(&self) -> bool {
        self.member.number == FIRST
    }

    pub fn is_readable(&self) -> bool {
        self.health.reads.stalled().is_none()
    }

    pub(super) fn is_writable(&self) -> bool {
        self.is_readable() && !self.is_full() && !self.disk.is_resting()
    }

    /// Whether other files leave the cache no room.
    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    pub fn is_up_to_date(&self) -> bool {
        self.member.outdated.is_empty() || self.caught_up_at.lock().is_some_and(|at| at.elapsed() < LAG_MAX)
    }

    /// The records of `key` that are not outdated; blocks.
    pub fn variants(&self, key: &Key) -> Result<Vec<(u64, Record<'static>)>, IndexError> {
        let outdated = self.member.outdated.of(key);
        let mut records = self.index.variants(key)?;
        records.retain(|(id, _)| !outdated.contains(*id));
        Ok(records)
    }

    /// The same without blocking; `None` if the disk is stalled.
    pub async fn look_up(
        self: &Arc<Self>,
        key: Key,
    ) -> Option<Result<Vec<(u64, Record<'static>)>, IndexError>> {
        if self.member.outdated.of(&key).0.is_empty()
            && let Some(records) = self.disk.cached(|| self.index.cached_variants(&key))
        {
            return Some(Ok(records));
        }
        let volume = self.clone();
        self.disk.look_up(move || volume.variants(&key)).await
    }

    /// Waits until all that was queued before is written, or the disk stalls.
    pub async fn flush(&self) {
        let (done, wait) = oneshot::channel();
        if self.disk.send(Job::Flush(done)).await {
            self.disk.done(wait).await;
        }
    }
}

/// Only the volume's writer calls these, so no record is written meanwhile. They block.
impl Volume {
    pub fn before_record(&self, key: &Key) -> Result<(), IndexError> {
        self.member.will_hold(key);
        self.delete_outdated(key)
    }

    /// Notes that a record was deleted because it is outdated.
    pub fn deleted(&self, key: Key, body: u64) {
        if !self.is_first() {
            self.member.outdated.deleted(key, body);
        }
    }

    pub fn delete_outdated(&self, key: &Key) -> Result<(), IndexError> {
        let outdated = self.member.outdated.of(key);
        if !outdated.0.is_empty() {
            for (id, _) in self.index.records(key)?.into_iter().filter(|(id, _)| outdated.contains(*id)) {
                self.index.delete(key, id)?;
                self.deleted(*key, id);
            }
        }
        outdated.0.into_iter().for_each(|body| self.member.outdated.remove(*key, body));
        Ok(())
    }

    /// Deletes some outdated records, and calls `step` before each.
    pub fn catch_up(&self, mut step: impl FnMut()) -> Result<(), IndexError> {
        let outdated = &self.member.outdated;
        if outdated.is_all() {
            step();
            self.index.clear_objects()?;
            outdated.remove_all();
            self.disk.try_send(Job::GiveBack(u64::MAX));
        }
        let entries = if outdated.is_empty() { Vec::new() } else { outdated.list(DELETIONS_MAX) };
        for (key, _) in &entries {
            step();
            self.delete_outdated(key)?;
        }
        if entries.len() < DELETIONS_MAX {
            *self.caught_up_at.lock() = Some(Instant::now());
        }
        Ok(())
    }

    /// Samples what a hanging disk would keep others waiting for.
    pub fn measure(&self) {
        let is_full = self.disk.segments.count() == 0 && self.disk.free_space.now().lacking() > 0;
        self.is_full.store(is_full, Relaxed);
        self.meters.index_bytes.set(self.index.file_bytes());
        self.meters.objects.set(self.index.objects_estimate());
        self.meters.sample(&self.health);
    }
}
