//! The disk tier's single writer.
//!
//! Slices are appended to the active segment. When it is full, a new one starts, and the oldest are evicted to meet the
//! cap. Frequently read slices of an evicted segment are appended again, up to half a segment, so eviction always makes
//! progress.
//!
//! Records count against the cap with the segment that was active when they were written, so responses without a body
//! fill segments and go with them, too.
//!
//! Nothing is synced: the page cache survives `kill -9`, and checksums detect writes torn by a power cut. A record is
//! written after its slices, so it never refers to unwritten bytes.
//!
//! After a failed write, the writer backs off. New slices stay in memory meanwhile.
//!
//! Once a second, the writer checks the space reserved for the purge logs. If it is short, the oldest segments are
//! deleted immediately. The index is updated gradually afterwards, because a full disk rejects index writes too.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::Arc,
    time::{Duration, Instant},
};

use starling_base::{clock, tasks::spawn_blocking};
use starling_proto::Key;
use tokio::sync::mpsc;

use super::{
    Disk, Job, SharedIndex,
    free_space::{RESERVE_BYTES, Space},
    records::Records,
    segment_bytes,
    segments::Size,
};
use crate::{
    errors::IndexError,
    index::Tuning,
    record::{SliceLocation, SliceRecord, checksum},
    stall::Operation,
    tiers::Tiers,
    volumes::Volume,
};

/// Jobs taken from the queue at one time.
const BATCH: usize = 32;

/// How long after a failed write the next is tried.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The minimum interval between repeats of a log message.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The interval between free-space checks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The time slice for removing deleted segments from the index.
const FORGET_FOR: Duration = Duration::from_millis(100);

/// A slice with this many recent reads is rewritten when its segment is evicted.
const HOT_READS: u8 = 2;

/// Owns the active segment and all changes of the index that concern objects.
pub(in super::super) struct DiskWriter {
    tiers: Arc<Tiers>,
    volume: Arc<Volume>,
    disk: Arc<Disk>,
    index: SharedIndex,
    records: Records,
    segment_bytes: u64,
    /// The cap for segments and records: the configured one minus index overhead, or a smaller quota.
    disk_bytes_max: u64,
    active: Option<Active>,
    /// The first segment that the index may name.
    oldest: u32,
    /// The first segment that was not deleted.
    kept_from: u32,
    /// The current operation, for stall detection.
    step: Option<Operation>,
    looked_at: Option<Instant>,
    /// When low space and write failures were last logged.
    lacking_logged_at: Option<Instant>,
    failed_logged_at: Option<Instant>,
}

struct Active {
    id: u32,
    file: Arc<File>,
    size: Size,
    /// The cost of its records as the index has it.
    saved_cost: u64,
}

impl DiskWriter {
    pub fn new(tiers: Arc<Tiers>, volume: Arc<Volume>, oldest: u32) -> Self {
        let (disk, index) = (volume.disk.clone(), volume.index.clone());
        let cap = volume.settings.disk_bytes_max;
        let disk_bytes_max = cap - Tuning::of(&volume.settings).overhead_bytes().min(cap / 4);
        let segment_bytes = segment_bytes(disk_bytes_max);
        let kept_from = disk.segments.oldest().map_or(oldest, |(id, _)| id.max(oldest));
        Self {
            records: Records { tiers: tiers.clone(), volume: volume.clone(), index: index.clone() },
            volume,
            tiers,
            disk,
            index,
            segment_bytes,
            disk_bytes_max,
            active: None,
            oldest,
            kept_from,
            step: None,
            looked_at: None,
            lacking_logged_at: None,
            failed_logged_at: None,
        }
    }

    /// Works until `stop`, then finishes what was queued before it.
    pub async fn run(mut self, mut queue: mpsc::Receiver<Job>, stop: tokio_util::sync::CancellationToken) {
        let mut look = clock::ticks(LOOK_EVERY);
        loop {
            let mut jobs = Vec::with_capacity(BATCH);
            tokio::select! {
                biased;
                count = queue.recv_many(&mut jobs, BATCH) => if count == 0 { return },
                () = stop.cancelled(), if !queue.is_closed() => queue.close(),
                _ = look.tick() => {}
            }
            let is_last = queue.is_closed();
            let work = move || {
                jobs.into_iter().for_each(|job| self.execute(job));
                if is_last {
                    self.save_cost();
                }
                self.monitor_space();
                // The index reports its failure, and the records stay hidden.
                let _ = self.volume.clone().catch_up(|| self.next_step());
                self.step = None;
                self
            };
            match spawn_blocking(work).await {
                Ok(disk_writer) => self = disk_writer,
                Err(error) => {
                    tracing::error!(%error, "the disk writer stopped; bodies are kept in memory only");
                    return;
                }
            }
        }
    }

    /// Ends the current operation and starts the next.
    fn next_step(&mut self) {
        self.step = None;
        self.step = Some(self.disk.health.writes.begin());
    }

    fn execute(&mut self, job: Job) {
        self.next_step();
        match job {
            Job::GiveBack(bytes) => match self.delete_oldest(bytes) {
                Ok(_) => self.disk.free_space.settle(),
                Err(error) => tracing::warn!(%error, "the cache could not make room on the disk"),
            },
            Job::Slice { body, start, buf, keep, permit } => {
                let written =
                    (!self.disk.is_resting()).then(|| self.append(body.id(), start, buf.as_slice()));
                match written.and_then(|written| written.inspect_err(|error| self.failed(error)).ok()) {
                    Some(place) => body.place(start, place),
                    None if keep => {}
                    None => self.tiers.memory.put_slice(body.id(), start, buf),
                }
                if !keep {
                    body.release(start);
                }
                drop(permit);
            }
            Job::Record(object) => {
                if !self.disk.is_resting()
                    && let Err(error) = self.make_room(0)
                {
                    self.failed(&error);
                }
                match self.records.write(&object, self.oldest, self.active.as_ref().map(|active| active.id)) {
                    Ok(cost) => self.charge(cost),
                    Err(error) => {
                        self.tiers.outdate_replaced(&object);
                        self.failed(&io::Error::other(error));
                    }
                }
                object.set_unrecorded(false);
                self.tiers.settle(&object);
            }
            Job::Remove { key, done } => {
                if let Err(error) = self.volume.delete_outdated(&key) {
                    self.failed(&io::Error::other(error));
                }
                let _ = done.send(());
            }
            Job::Flush(done) => {
                let _ = done.send(());
            }
        }
    }

    /// Counts the cost of a record with the active segment.
    fn charge(&mut self, cost: u64) {
        if let Some(active) = &mut self.active {
            active.size.records += cost;
            self.disk.segments.set_size(active.id, active.size);
        }
    }

    /// Persists the active segment's record cost. A failure also surfaces on the next record write.
    fn save_cost(&mut self) {
        if let Some(active) = &mut self.active
            && active.saved_cost != active.size.records
            && self.index.set_segment_cost(active.id, active.size.records).is_ok()
        {
            active.saved_cost = active.size.records;
        }
    }

    /// Begins a new segment unless the active one has room for this many bytes.
    fn make_room(&mut self, bytes: u64) -> io::Result<()> {
        if self.has_room(bytes) { Ok(()) } else { self.begin_segment() }
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.active.as_ref().is_some_and(|active| active.size.total() + bytes <= self.segment_bytes)
    }

    fn append(&mut self, body: u64, start: u64, bytes: &[u8]) -> io::Result<SliceLocation> {
        self.next_step();
        let len = bytes.len() as u64;
        self.make_room(len)?;
        let active = self.active.as_mut().ok_or_else(|| io::Error::other("no segment is active"))?;
        let offset = active.size.file;
        let written = active.file.write_all_at(bytes, offset);
        // Bytes left by a failed write count against the cap too.
        active.size.file += len;
        self.disk.segments.set_size(active.id, active.size);
        self.volume.meters.written.add(len);
        let segment = active.id;
        if let Err(error) = written {
            self.active = None;
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                self.keep_within_quota()?;
            }
            return Err(error);
        }
        Ok(SliceLocation { segment, offset: offset as u32, sum: checksum(body, start, bytes) })
    }

    /// Makes space for one more segment, on the disk and under the cap, then begins it.
    fn begin_segment(&mut self) -> io::Result<()> {
        self.save_cost();
        self.active = None;
        self.give_back()?;
        // Purges cannot be evicted. They take their space from the cache, but never all of it.
        let cap = self.disk_bytes_max - self.index.log_bytes().min(self.disk_bytes_max / 2);
        let usable = match self.disk.free_space.now() {
            Space::Free(free) => cap.min(self.disk.segments.cost().saturating_add(free)),
            Space::Lacking(_) => return Err(no_space()),
        };
        self.segment_bytes = segment_bytes(usable).max(u64::from(self.tiers.settings.slice_bytes));
        let (id, file) = self.disk.segments.create(self.kept_from)?;
        self.active = Some(Active { id, file, size: Size::default(), saved_cost: 0 });
        // The new segment counts as full, whatever was moved into it so far.
        let unfilled = |disk_writer: &Self| {
            disk_writer
                .segment_bytes
                .saturating_sub(disk_writer.active.as_ref().map_or(0, |active| active.size.total()))
        };
        while self.disk.segments.cost() + unfilled(self) > usable {
            let Some((oldest, _)) = self.disk.segments.oldest().filter(|(oldest, _)| *oldest != id) else {
                break;
            };
            // The index may still list earlier segments that were deleted to free space.
            while self.oldest <= oldest {
                self.reclaim(self.oldest).map_err(io::Error::other)?;
            }
            self.delete(oldest)?;
        }
        Ok(())
    }

    fn delete(&mut self, segment: u32) -> io::Result<()> {
        self.next_step();
        self.disk.segments.delete(segment)?;
        self.kept_from = self.kept_from.max(segment + 1);
        self.tiers.counters.segments_evicted.add(1);
        Ok(())
    }

    /// Deletes the oldest segments until `bytes` are freed or none is left. Returns the bytes freed.
    fn delete_oldest(&mut self, bytes: u64) -> io::Result<u64> {
        let mut deleted = 0;
        while deleted < bytes
            && let Some((oldest, length)) = self.disk.segments.oldest()
        {
            if self.active.as_ref().is_some_and(|active| active.id == oldest) {
                self.active = None;
            }
            self.delete(oldest)?;
            deleted += length;
        }
        Ok(deleted)
    }

    /// Restores the reserve for the logs. Fails if nothing is left to delete.
    fn give_back(&mut self) -> io::Result<()> {
        let lacking = self.disk.free_space.now().lacking();
        if lacking == 0 {
            return Ok(());
        }
        let deleted = self.delete_oldest(lacking)?;
        if deleted > 0 && is_due(&mut self.lacking_logged_at) {
            let dir = self.volume.settings.dir.display();
            tracing::warn!(
                %dir, disk_bytes_max = self.disk_bytes_max,
                "the disk is nearly full: the oldest stored bodies are dropped, so that the purge log has space"
            );
        }
        if deleted > 0 && self.disk.free_space.now().lacking() >= lacking {
            self.disk.free_space.settle();
        }
        if deleted < lacking { Err(no_space()) } else { Ok(()) }
    }

    /// Handles a quota (a full disk despite free space) by lowering the cap to the current usage minus a reserve.
    fn keep_within_quota(&mut self) -> io::Result<()> {
        if self.disk.free_space.now().lacking() > 0 {
            return self.give_back();
        }
        let held = self.disk.segments.cost();
        let reserve = RESERVE_BYTES.min(held / 4);
        self.disk_bytes_max = self.disk_bytes_max.min(held - reserve);
        let dir = self.volume.settings.dir.display();
        tracing::warn!(%dir, disk_bytes_max = self.disk_bytes_max, "a disk quota is smaller than `disk_bytes_max` and limits the cache");
        self.delete_oldest(reserve).map(drop)
    }

    /// Checks the free space, and removes deleted segments from the index.
    fn monitor_space(&mut self) {
        let now = Instant::now();
        if self.looked_at.is_some_and(|at| now - at < LOOK_EVERY) {
            return;
        }
        self.looked_at = Some(now);
        self.next_step();
        if let Err(error) = self.give_back() {
            tracing::debug!(%error, "no segment is left to delete");
        }
        self.save_cost();
        self.volume.measure();
        while self.oldest < self.kept_from && now.elapsed() < FORGET_FOR {
            if let Err(error) = self.reclaim(self.oldest) {
                tracing::debug!(%error, "the index still refers to deleted segments");
                break;
            }
        }
    }

    /// Removes a segment from the index, and moves its hot slices to the active one.
    fn reclaim(&mut self, segment: u32) -> Result<(), IndexError> {
        // One segment is evicted per new one, so moving more than half might free nothing.
        let mut room = self.segment_bytes / 2;
        for (key, id) in self.index.in_segment(segment)? {
            self.next_step();
            let Some(resident) = self.records.resident(segment, &key, id)? else { continue };
            let keep = |slice: &SliceRecord| {
                Some(SliceRecord { place: self.keep_if_hot(&key, id, slice, &mut room)?, ..*slice })
            };
            let moved: Vec<_> = resident.slices.iter().filter_map(keep).collect();
            let cost = self.records.evict(resident, &moved)?;
            self.charge(cost);
            room = room.saturating_sub(cost);
        }
        self.index.forget_segment(segment)?;
        self.oldest = segment + 1;
        Ok(())
    }

    fn keep_if_hot(
        &mut self,
        key: &Key,
        id: u64,
        slice: &SliceRecord,
        room: &mut u64,
    ) -> Option<SliceLocation> {
        let len = u64::from(slice.len);
        let hot = self.disk.sketch.reads(id, slice.start) >= HOT_READS
            || self.tiers.memory.has_slice(id, slice.start)
            || self.tiers.has_whole(key, id);
        if !hot || len > *room || !self.has_room(len) {
            self.tiers.counters.slices_evicted.add(1);
            return None;
        }
        let bytes = self.disk.segments.read(id, slice.start, slice.len, slice.place).ok()?;
        let place = self.append(id, slice.start, &bytes).ok()?;
        *room -= len;
        self.tiers.counters.slices_reinserted.add(1);
        Some(place)
    }

    fn failed(&mut self, error: &io::Error) {
        self.tiers.counters.disk_write_errors.add(1);
        self.volume.meters.write_errors.add(1);
        let now = Instant::now();
        self.disk.rest_until(Some(now + RETRY_AFTER));
        if is_due(&mut self.failed_logged_at) {
            let dir = self.volume.settings.dir.display();
            tracing::warn!(%error, %dir, "the disk tier cannot be written; bodies are kept in memory only");
        }
    }
}

fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the remaining space is reserved for the purge log")
}

/// Whether a message may be logged again. If so, updates `logged_at`.
fn is_due(logged_at: &mut Option<Instant>) -> bool {
    let is_due = logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY);
    if is_due {
        *logged_at = Some(Instant::now());
    }
    is_due
}
