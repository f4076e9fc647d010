//! Evicts the oldest segments ahead of the writer, and appends their survivors again.
//!
//! It lists, reads and deletes on a thread of its own, and holds the [`Log`] only to append a slice or to change a record.

use std::{collections::HashMap, io, sync::Arc, time::Instant};

use parking_lot::Mutex;
use starling_base::{clock, tasks::spawn_blocking};
use starling_proto::{Key, purge::Purged};
use tokio_util::sync::CancellationToken;

use super::{
    LOOK_EVERY,
    log::{Log, NewSlice},
    records::Records,
};
use crate::{
    popularity::Item,
    purges::Purges,
    record::{Record, SliceLocation, SliceRecord},
};

/// In the long run, eviction frees at least one byte in so many, however popular they all are.
const FREED_PART: u64 = 8;

/// Downloads that cannot be resumed may hold this part of what the shares leave, so stalled clients cannot stop eviction.
const DOWNLOADS_PART: u64 = 2;

/// The rewritten slices of a segment by their former places, with `None` for a failure. Each load from the index makes another
/// handle of a body, so several may name one place.
type Copies = HashMap<SliceLocation, Option<SliceRecord>>;

pub(super) struct Evictor {
    records: Records,
    purges: Arc<Purges>,
    log: Arc<Mutex<Log>>,
    stop: CancellationToken,
    /// The first segment that the index may list.
    next: u32,
    /// The bytes that may be rewritten. Popular slices lie together, so savings last for one round of the disk.
    /// Downloads may overdraw it, at the cost of later survivors.
    credit: i64,
}

impl Evictor {
    pub fn new(records: Records, purges: Arc<Purges>, log: Arc<Mutex<Log>>, stop: CancellationToken) -> Self {
        let next = log.lock().oldest;
        Self { records, purges, log, stop, next, credit: i64::MAX }
    }

    pub async fn run(mut self) {
        let (mut look, gate) = (clock::ticks(LOOK_EVERY), self.records.volume.disk.gate.clone());
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = gate.filled.notified() => {}
                _ = look.tick() => {}
            }
            let work = move || {
                if let Err(error) = self.make_room() {
                    self.log.lock().failed(&error);
                }
                self
            };
            match spawn_blocking(work).await {
                Ok(evictor) => self = evictor,
                Err(error) => return tracing::error!(%error, "the evictor stopped"),
            }
        }
    }

    fn make_room(&mut self) -> io::Result<()> {
        let disk = self.records.volume.disk.clone();
        while !self.stop.is_cancelled() {
            // The index still lists the segments that were deleted to free space.
            let is_deleted = self.next < self.log.lock().kept_from;
            if is_deleted {
                if let Err(error) = self.evict(self.next, false) {
                    tracing::debug!(%error, "the index still refers to deleted segments");
                    break;
                }
            } else if disk.segments.count() > 0 && disk.gate.wants_eviction() && !disk.is_resting() {
                self.evict(self.next, disk.gate.has_budget())?;
            } else {
                break;
            }
        }
        Ok(())
    }

    fn evict(&mut self, segment: u32, may_rewrite: bool) -> io::Result<()> {
        let (disk, index) = (self.records.volume.disk.clone(), self.records.volume.index.clone());
        let bytes = disk.segments.oldest().filter(|(id, _)| *id == segment).map(|(_, bytes)| bytes);
        self.credit = self.credit.min((disk.gate.limit() / FREED_PART) as i64)
            + bytes.map_or(0, |bytes| bytes - bytes / FREED_PART) as i64;
        self.log.lock().retire(segment);
        let (mut copies, mut since) = (Copies::new(), Instant::now());
        for (key, id) in disk.watched(|| index.in_segment(segment)).map_err(io::Error::other)? {
            if self.stop.is_cancelled() {
                return Ok(());
            }
            self.evict_object(segment, &key, id, may_rewrite, &mut copies)?;
            disk.give_way(&mut since);
        }
        disk.watched(|| index.forget_segment(segment)).map_err(io::Error::other)?;
        if bytes.is_some() {
            if may_rewrite {
                self.spare_downloads(segment, copies);
            }
            disk.watched(|| disk.segments.delete(segment))?;
            self.log.lock().deleted(segment);
        }
        self.next = segment + 1;
        Ok(())
    }

    fn evict_object(
        &mut self,
        segment: u32,
        key: &Key,
        id: u64,
        may_rewrite: bool,
        copies: &mut Copies,
    ) -> io::Result<()> {
        let records = self.records.clone();
        let (tiers, disk) = (&records.tiers, &records.volume.disk);
        let read = || disk.watched(|| records.resident(segment, key, id)).map_err(io::Error::other);
        let Some(resident) = read()? else { return Ok(()) };
        let (record, mut moved) = (&resident.record, Vec::new());
        let mut may_rewrite =
            may_rewrite && self.purges.check_subject(record.subject(), &record.stamp) != Purged::Hard;
        if record.total == Some(0) {
            tiers.popularity.evicted(Item::head(key));
        }
        for slice in &resident.slices {
            let item = tiers.item(key, record.coding, record.total, slice.start);
            if may_rewrite
                && self.spares(record, item, slice.len.into())
                && let Some(copy) = self.rewrite(id, slice, &record.service)
            {
                copies.insert(slice.place, Some(copy));
                moved.push(copy);
            } else {
                may_rewrite &= record.can_be_completed();
                tiers.popularity.evicted(item);
                tiers.counters.slices_evicted.add(1);
            }
        }
        // The writer may have changed or removed the record meanwhile.
        let mut log = self.log.lock();
        let Some(current) = read()? else { return Ok(()) };
        moved.retain(|slice| {
            current.slices.binary_search_by_key(&(slice.start, slice.len), |s| (s.start, s.len)).is_ok()
        });
        let cost = disk.watched(|| records.evict(current, &moved)).map_err(io::Error::other)?;
        log.charge(cost, &record.service);
        Ok(())
    }

    /// This changes no record, since a body may be purged, replaced or still arriving.
    fn spare_downloads(&mut self, segment: u32, mut copies: Copies) {
        let disk = self.records.volume.disk.clone();
        let mut since = Instant::now();
        for (body, slices) in disk.downloads.spared_in(segment, disk.gate.unshared_bytes() / DOWNLOADS_PART) {
            let service = body.service().unwrap_or_default();
            for slice in &slices {
                if self.stop.is_cancelled() {
                    return;
                }
                let copy = copies.entry(slice.place).or_insert_with(|| {
                    self.credit -= i64::from(slice.len);
                    self.rewrite(body.id(), slice, &service)
                });
                body.relocate(copy.as_slice());
                disk.give_way(&mut since);
            }
        }
    }

    /// Appends a slice again, and returns it with its new place.
    fn rewrite(&self, body: u64, slice: &SliceRecord, service: &str) -> Option<SliceRecord> {
        let disk = &self.records.volume.disk;
        let bytes = disk.watched(|| disk.segments.read(body, slice.start, slice.len, slice.place)).ok()?;
        let again = NewSlice { body, start: slice.start, bytes: &bytes, service, is_read_soon: true };
        let place = self.log.lock().append(&[again]).pop()?;
        self.records.tiers.counters.slices_reinserted.add(1);
        Some(SliceRecord { place, ..*slice })
    }

    /// A service with a share keeps all that fits into it, and nothing beyond.
    fn spares(&mut self, record: &Record<'_>, item: Item, bytes: u64) -> bool {
        let Records { tiers, volume } = &self.records;
        let is_spared = volume
            .disk
            .gate
            .fits_share(&record.service, bytes)
            .unwrap_or_else(|| self.credit >= bytes as i64 && tiers.popularity.survives(item));
        if is_spared {
            // A share may go beyond the credit, and leaves no debt.
            self.credit -= self.credit.clamp(0, bytes as i64);
        }
        is_spared
    }
}
