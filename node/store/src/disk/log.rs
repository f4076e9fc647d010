//! The segments of a disk as a log: appends go to the active one, and the oldest are deleted. Every call blocks.
//!
//! Records count against the cap with the segment that was active when they were written, so responses without a body
//! fill segments and go with them, too.
//!
//! Nothing is synced: what the kernel has survives `kill -9`, and checksums detect writes torn by a power cut.
//!
//! After a failed write, the log backs off. New slices stay in memory meanwhile.
//!
//! Once a second, it checks the space reserved for the purge logs. If it is short, the oldest segments are
//! deleted immediately. The index is updated gradually afterwards, because a full disk rejects index writes too.
//!
//! The cap uses an estimate of the records because RocksDB frees space only at a later compaction. Evicting until its
//! files shrink would empty the cache.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::{
    Disk, LOOK_EVERY,
    appender::{Appender, Layout},
    free_space::{RESERVE_BYTES, Space},
    segment_bytes,
    segments::Size,
    usable_bytes,
};
use crate::{
    record::{SliceLocation, checksum},
    tiers::Tiers,
    volumes::Volume,
};

/// How long after a failed write the next is tried.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// If a direct write holds up fills, the page cache takes the writes for so many times as long. It absorbs bursts, and the
/// kernel keeps a distant device busier than one write at a time does.
const PAUSE_PER_DIRECT_WRITE: u32 = 4;

/// The minimum interval between repeats of a log message.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// Its lock also orders all changes of records.
pub(super) struct Log {
    tiers: Arc<Tiers>,
    volume: Arc<Volume>,
    disk: Arc<Disk>,
    /// The cap for segments and records. It shrinks as the index grows, or to fit a quota.
    disk_bytes_max: u64,
    active: Option<Active>,
    /// No write is direct before this time.
    direct_from: Instant,
    /// The first segment whose eviction has not begun.
    pub oldest: u32,
    /// The first segment that was not deleted.
    pub kept_from: u32,
    /// The bytes of each segment that count against each share.
    shared_bytes: BTreeMap<(u32, usize), u64>,
    failed_at: Option<Instant>,
    looked_at: Option<Instant>,
    /// When low space and write failures were last logged.
    lacking_logged_at: Option<Instant>,
    failed_logged_at: Option<Instant>,
}

struct Active {
    id: u32,
    appender: Appender,
    size: Size,
    /// The cost of its records as the index has it.
    saved_cost: u64,
}

/// A slice of a service's body.
pub(super) struct NewSlice<'a> {
    pub body: u64,
    pub start: u64,
    pub bytes: &'a [u8],
    pub service: &'a str,
    /// It would soon be read back from the device, so it goes through the page cache.
    pub is_read_soon: bool,
}

impl Log {
    /// Does not block.
    pub fn new(tiers: Arc<Tiers>, volume: Arc<Volume>, oldest: u32) -> Self {
        let (disk, disk_bytes_max) = (volume.disk.clone(), usable_bytes(&volume.settings, 0));
        let kept_from = disk.segments.oldest().map_or(oldest, |(id, _)| id.max(oldest));
        let log = Self {
            tiers,
            volume,
            disk,
            disk_bytes_max,
            active: None,
            direct_from: Instant::now(),
            oldest,
            kept_from,
            shared_bytes: BTreeMap::new(),
            failed_at: None,
            looked_at: None,
            lacking_logged_at: None,
            failed_logged_at: None,
        };
        log.set_usable(disk_bytes_max);
        log
    }

    /// Appends slices, with one write for each segment and kind. Returns their places, which end where the disk fails.
    pub fn append(&mut self, slices: &[NewSlice<'_>]) -> Vec<SliceLocation> {
        let mut places = Vec::with_capacity(slices.len());
        while places.len() < slices.len()
            && let Some(more) = self.append_to_active(&slices[places.len()..])
        {
            places.extend(more);
        }
        places
    }

    /// Appends at least one slice, and stops when the segment is full or `is_read_soon` changes.
    fn append_to_active(&mut self, slices: &[NewSlice<'_>]) -> Option<Vec<SliceLocation>> {
        let segment = self.active().filter(|_| !self.disk.is_resting())?;
        let (active, is_read_soon) = (self.active.as_ref()?, slices[0].is_read_soon);
        let (file_bytes, mut size, mut parts) = (active.size.file, active.size, Vec::new());
        for slice in slices.iter().take_while(|slice| slice.is_read_soon == is_read_soon) {
            parts.push(slice.bytes);
            size.file += slice.bytes.len() as u64;
            if self.is_full(size) {
                break;
            }
        }
        let may_be_direct = !is_read_soon && self.may_write_directly();
        // No fill has reserved space for the padding, which counts against the cap and the write budget.
        let layout = Layout::direct(file_bytes, &parts)
            .filter(|layout| may_be_direct && layout.end - size.file <= self.disk.gate.free())
            .unwrap_or_else(|| Layout::cached(file_bytes, &parts));
        let written = self.write(&layout)?;
        // Bytes left by a failed write count against the cap too.
        self.volume.meters.written.add(layout.end - file_bytes);
        self.grow(Size { file: layout.end - size.file, records: 0 }, slices[0].service);
        for slice in &slices[..parts.len()] {
            self.grow(Size { file: slice.bytes.len() as u64, records: 0 }, slice.service);
        }
        if let Err(mut error) = written {
            self.active = None;
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                error = self.keep_within_quota().err().unwrap_or(error);
            }
            self.failed(&error);
            return None;
        }
        let places = slices.iter().zip(layout.slices).map(|(slice, (offset, _))| SliceLocation {
            segment,
            offset: offset as u32,
            sum: checksum(slice.body, slice.start, slice.bytes),
        });
        Some(places.collect())
    }

    pub fn may_write_directly(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.appender.can_write_directly())
            && Instant::now() >= self.direct_from
    }

    /// `None` without an active segment.
    fn write(&mut self, layout: &Layout<'_>) -> Option<io::Result<()>> {
        let appender = &mut self.active.as_mut()?.appender;
        if !layout.is_direct {
            return Some(self.disk.watched(|| appender.write(layout)));
        }
        // This wait does not make the disk slow. It is that only if the page cache does not help either.
        let (_operation, since) = (self.disk.health.writes.begin(), Instant::now());
        let written = appender.write(layout);
        if self.disk.gate.has_held_up_fills(since.into()) {
            self.direct_from = Instant::now() + PAUSE_PER_DIRECT_WRITE * since.elapsed();
        }
        Some(written)
    }

    fn is_full(&self, size: Size) -> bool {
        size.total() >= segment_bytes(self.disk.gate.limit())
    }

    /// Counts the cost of a record with the active segment.
    pub fn charge(&mut self, cost: u64, service: &str) {
        self.grow(Size { file: 0, records: cost }, service);
    }

    fn grow(&mut self, by: Size, service: &str) {
        let (Some(active), gate) = (&mut self.active, &self.disk.gate) else { return };
        active.size.file += by.file;
        active.size.records += by.records;
        self.disk.segments.set_size(active.id, active.size);
        gate.wrote(by.total());
        if let Some(share) = gate.share_of(service) {
            gate.shares[share].bytes.fetch_add(by.total(), Relaxed);
            *self.shared_bytes.entry((active.id, share)).or_default() += by.total();
        }
    }

    /// Persists the active segment's record cost. A failure also surfaces on the next record write.
    pub fn save_cost(&mut self) {
        if let Some(active) = &mut self.active
            && active.saved_cost != active.size.records
            && self
                .disk
                .watched(|| self.volume.index.set_segment_cost(active.id, active.size.records))
                .is_ok()
        {
            active.saved_cost = active.size.records;
        }
    }

    /// The active segment, which is a new one if the last was full.
    pub fn active(&mut self) -> Option<u32> {
        if self.active.as_ref().is_none_or(|active| self.is_full(active.size))
            && !self.disk.is_resting()
            && let Err(error) = self.begin_segment()
        {
            self.failed(&error);
        }
        self.active.as_ref().map(|active| active.id)
    }

    fn begin_segment(&mut self) -> io::Result<()> {
        self.save_cost();
        self.active = None;
        self.give_back()?;
        self.measure_space()?;
        let (id, appender) =
            self.disk.watched(|| self.disk.segments.create(self.kept_from.max(self.oldest)))?;
        self.active = Some(Active { id, appender, size: Size::default(), saved_cost: 0 });
        Ok(())
    }

    /// Sets how much the cache may take, on the disk and under the cap.
    fn measure_space(&mut self) -> io::Result<()> {
        let (index, _operation) = (&self.volume.index, self.disk.health.writes.begin());
        self.disk_bytes_max =
            self.disk_bytes_max.min(usable_bytes(&self.volume.settings, index.file_bytes()));
        // Purges cannot be evicted. They take their space from the cache, but never all of it.
        let cap = self.disk_bytes_max - index.log_bytes().min(self.disk_bytes_max / 2);
        let Space::Free(free) = self.disk.free_space.now() else { return Err(no_space()) };
        self.set_usable(cap.min(self.disk.segments.cost().saturating_add(free)));
        Ok(())
    }

    /// One segment is left to survivors, which are written before their own is deleted.
    fn set_usable(&self, bytes: u64) {
        self.disk.gate.set_space(self.disk.segments.cost(), bytes - segment_bytes(bytes));
    }

    /// Begins the eviction of a segment: nothing is added to it, or recorded in it.
    pub fn retire(&mut self, segment: u32) {
        self.oldest = self.oldest.max(segment + 1);
        self.active.take_if(|active| active.id == segment);
        let kept = self.shared_bytes.split_off(&(self.oldest, 0));
        for ((_, share), bytes) in std::mem::replace(&mut self.shared_bytes, kept) {
            self.disk.gate.shares[share].bytes.fetch_sub(bytes, Relaxed);
        }
    }

    pub fn deleted(&mut self, segment: u32) {
        self.kept_from = self.kept_from.max(segment + 1);
        self.tiers.counters.segments_evicted.add(1);
        self.disk.gate.set_space(self.disk.segments.cost(), self.disk.gate.limit());
    }

    /// Deletes the oldest segments until `bytes` are freed or none is left. Returns the bytes freed.
    pub fn delete_oldest(&mut self, bytes: u64) -> io::Result<u64> {
        let mut deleted = 0;
        while deleted < bytes
            && let Some((oldest, length)) = self.disk.segments.oldest()
        {
            self.retire(oldest);
            self.disk.watched(|| self.disk.segments.delete(oldest))?;
            self.deleted(oldest);
            deleted += length;
        }
        Ok(deleted)
    }

    /// Restores the reserve for the logs. Fails if nothing is left to delete.
    fn give_back(&mut self) -> io::Result<()> {
        let lacking = self.lacking();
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
        if deleted > 0 && self.lacking() >= lacking {
            self.disk.watched(|| self.disk.free_space.settle());
        }
        if deleted < lacking { Err(no_space()) } else { Ok(()) }
    }

    fn lacking(&self) -> u64 {
        self.disk.watched(|| self.disk.free_space.now().lacking())
    }

    /// Handles a quota (a full disk despite free space) by lowering the cap to the current usage minus a reserve.
    fn keep_within_quota(&mut self) -> io::Result<()> {
        if self.lacking() > 0 {
            return self.give_back();
        }
        let held = self.disk.segments.cost();
        let reserve = RESERVE_BYTES.min(held / 4);
        self.disk_bytes_max = self.disk_bytes_max.min(held - reserve);
        let dir = self.volume.settings.dir.display();
        tracing::warn!(%dir, disk_bytes_max = self.disk_bytes_max, "a disk quota is smaller than `disk_bytes_max` and limits the cache");
        self.delete_oldest(reserve).map(drop)
    }

    /// Checks the free space, and ends a backoff.
    pub fn monitor_space(&mut self) {
        let now = Instant::now();
        if self.failed_at.take_if(|at| now - *at >= RETRY_AFTER).is_some() {
            self.disk.gate.is_resting.store(false, Relaxed);
        }
        if self.looked_at.is_some_and(|at| now - at < LOOK_EVERY) {
            return;
        }
        self.looked_at = Some(now);
        if let Err(error) = self.give_back().and_then(|()| self.measure_space()) {
            tracing::debug!(%error, "no segment is left to delete");
        }
        self.save_cost();
        self.disk.watched(|| self.volume.measure());
        self.tiers.measure_capacity();
    }

    pub fn failed(&mut self, error: &io::Error) {
        self.tiers.counters.disk_write_errors.add(1);
        self.volume.meters.write_errors.add(1);
        self.failed_at = Some(Instant::now());
        self.disk.gate.is_resting.store(true, Relaxed);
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
