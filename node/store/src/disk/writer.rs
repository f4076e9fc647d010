//! Carries out the jobs of a disk in order, and runs its [`Evictor`].
//!
//! The slices of a batch take a write or two, and its records another. The slices go first, so no record refers to unwritten bytes.

use std::{io, sync::Arc, time::Instant};

use parking_lot::Mutex;
use starling_base::{clock, tasks::spawn_blocking};
use starling_proto::Key;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    Job, LOOK_EVERY, QueuedSlice, Queues,
    evictor::Evictor,
    log::{Log, NewSlice},
    records::Records,
};
use crate::{CachedHead, Object, purges::Purges, record::SliceRecord, tiers::Tiers, volumes::Volume};

/// A batch ends with so many jobs, or bytes for the page cache, so that its writes hold a core only briefly.
const BATCH_JOBS: usize = 64;
const BATCH_CACHED_BYTES: u64 = 256 << 10;
/// A direct write waits for the device, so a longer one is faster. It takes at most this part of the queue, whose rest keeps fills going.
const BATCH_BYTES: u64 = 2 << 20;
const BATCHES_PER_QUEUE: u64 = 8;

#[derive(Default)]
struct Batch {
    /// Each with whether it is read soon.
    slices: Vec<(QueuedSlice, bool)>,
    bytes: u64,
    cached_bytes: u64,
    /// Each has another key, since a record depends on the others of its key.
    objects: Vec<Arc<Object>>,
}

pub(in super::super) struct DiskWriter {
    records: Records,
    purges: Arc<Purges>,
    log: Arc<Mutex<Log>>,
}

impl DiskWriter {
    pub fn new(tiers: Arc<Tiers>, purges: Arc<Purges>, volume: Arc<Volume>, oldest: u32) -> Self {
        let log = Arc::new(Mutex::new(Log::new(tiers.clone(), volume.clone(), oldest)));
        Self { records: Records { tiers, volume }, purges, log }
    }

    /// Works until `stop`, then finishes what was queued before it.
    pub async fn run(self, (queue, mut offers): Queues, stop: CancellationToken) {
        // If one part fails, the others end too.
        let stop = stop.child_token();
        let evictor = Evictor::new(self.records.clone(), self.purges.clone(), self.log.clone(), stop.clone());
        let evict = async {
            evictor.run().await;
            stop.cancel();
        };
        let disk = self.records.volume.disk.clone();
        let admit = stop.run_until_cancelled(async move {
            while let Some(promoted) = offers.recv().await {
                // What the disk refuses stays in memory.
                let _ = disk.admit(promoted).await;
            }
        });
        let write = async {
            self.write(queue, &stop).await;
            stop.cancel();
        };
        tokio::join!(evict, admit, write);
    }

    async fn write(mut self, mut queue: mpsc::Receiver<Job>, stop: &CancellationToken) {
        let mut look = clock::ticks(LOOK_EVERY);
        loop {
            let mut first = None;
            tokio::select! {
                biased;
                job = queue.recv() => if job.is_some() { first = job } else { return },
                () = stop.cancelled(), if !queue.is_closed() => queue.close(),
                _ = look.tick() => {}
            }
            let stop = stop.clone();
            let work = move || {
                self.drain(first, &mut queue, &stop);
                (self, queue)
            };
            match spawn_blocking(work).await {
                Ok(parts) => (self, queue) = parts,
                Err(error) => {
                    tracing::error!(%error, "the disk writer stopped; bodies are kept in memory only");
                    return;
                }
            }
        }
    }

    /// Works until no more jobs come. Meanwhile a new job wakes nobody.
    fn drain(&self, mut first: Option<Job>, queue: &mut mpsc::Receiver<Job>, stop: &CancellationToken) {
        let (disk, mut batch, mut since) = (&self.records.volume.disk, Batch::default(), Instant::now());
        let queue_bytes = self.records.volume.settings.write_queue_bytes_max;
        let bytes_max = (queue_bytes / BATCHES_PER_QUEUE).clamp(BATCH_CACHED_BYTES, BATCH_BYTES);
        loop {
            let (mut log, mut jobs) = (self.log.lock(), 0);
            while jobs < BATCH_JOBS
                && batch.bytes < bytes_max
                && batch.cached_bytes < BATCH_CACHED_BYTES
                && let Some(job) = first.take().or_else(|| queue.try_recv().ok())
            {
                self.execute(job, &mut batch, &mut log);
                jobs += 1;
            }
            self.commit(&mut batch, &mut log);
            drop(log);
            self.maintain(queue.is_closed());
            if !queue.is_empty() {
                disk.give_way(&mut since);
            } else if jobs == 0 || stop.is_cancelled() {
                return;
            } else {
                disk.gate.gather();
                since = Instant::now();
            }
        }
    }

    fn maintain(&self, is_last: bool) {
        let (volume, mut log, mut step) = (&self.records.volume, self.log.lock(), None);
        if is_last {
            log.save_cost();
        }
        log.monitor_space();
        // The index reports its failure, and the records stay hidden.
        let _ = volume.catch_up(|| drop(step.replace(volume.health.writes.begin())));
    }

    /// Adds a job to the batch, or carries it out after the batch.
    fn execute(&self, job: Job, batch: &mut Batch, log: &mut Log) {
        let volume = &self.records.volume;
        match &job {
            Job::Slice(_) => {}
            Job::Record(object) if batch.objects.iter().all(|other| other.key != object.key) => {}
            _ => self.commit(batch, log),
        }
        match job {
            Job::GiveBack(bytes) => match log.delete_oldest(bytes) {
                Ok(_) => volume.disk.watched(|| volume.disk.free_space.settle()),
                Err(error) => tracing::warn!(%error, "the cache could not make room on the disk"),
            },
            Job::Slice(slice) => {
                let bytes = slice.buf.as_slice().len() as u64;
                let is_in_memory =
                    slice.keep || self.records.tiers.memory.has_slice(slice.body.id(), slice.start);
                let is_read_soon = !is_in_memory && slice.body.may_have_reader_before(slice.start + bytes);
                batch.bytes += bytes;
                if is_read_soon || !log.may_write_directly() {
                    batch.cached_bytes += bytes;
                }
                batch.slices.push((slice, is_read_soon));
            }
            Job::Record(object) => batch.objects.push(object),
            Job::Admit { key, permit } => {
                self.admit(&key, log);
                drop(permit);
            }
            Job::Remove { key, done } => {
                if let Err(error) = volume.disk.watched(|| volume.delete_outdated(&key)) {
                    log.failed(&io::Error::other(error));
                }
                let _ = done.send(());
            }
            Job::Flush(done) => {
                let _ = done.send(());
            }
        }
    }

    /// Writes a batch, and leaves it empty.
    fn commit(&self, batch: &mut Batch, log: &mut Log) {
        batch.slices.sort_by_key(|(_, is_read_soon)| *is_read_soon);
        let services: Vec<_> = batch.slices.iter().map(|(slice, _)| slice.body.service()).collect();
        let slices = batch.slices.iter().zip(&services).map(|((slice, is_read_soon), service)| NewSlice {
            body: slice.body.id(),
            start: slice.start,
            bytes: slice.buf.as_slice(),
            service: service.as_deref().unwrap_or_default(),
            is_read_soon: *is_read_soon,
        });
        let mut places = log.append(&slices.collect::<Vec<_>>()).into_iter();
        for (QueuedSlice { body, start, buf, keep, permit }, _) in batch.slices.drain(..) {
            match places.next() {
                Some(place) => body.place(start, place),
                None if keep => {}
                None => self.records.tiers.memory.put_slice(body.id(), start, buf),
            }
            if !keep {
                body.release(start);
            }
            drop(permit);
        }
        (batch.bytes, batch.cached_bytes) = (0, 0);
        if !batch.objects.is_empty() {
            self.record(&batch.objects, None, log);
            batch.objects.clear();
        }
    }

    /// Only a single object can have `late` slices.
    fn record(&self, objects: &[Arc<Object>], late: Option<&[SliceRecord]>, log: &mut Log) {
        let (Records { tiers, volume }, active, oldest) = (&self.records, log.active(), log.oldest);
        let unrecorded: Vec<_> = objects.iter().map(|object| (&**object, late)).collect();
        match volume.disk.timed(|| self.records.write(&unrecorded, oldest, active)) {
            Ok(costs) => costs.iter().for_each(|(cost, service)| log.charge(*cost, service)),
            Err(error) => {
                objects.iter().for_each(|object| tiers.outdate_replaced(object));
                log.failed(&io::Error::other(error));
            }
        }
        for object in objects {
            object.set_unrecorded(false);
            // A settled body forgets its slices, which the record of a newer head still needs.
            let is_freshened = object.is_dropped()
                && object.body.object().is_some_and(|newest| !Arc::ptr_eq(&newest, object));
            if !is_freshened {
                tiers.settle(object);
            }
        }
    }

    /// Writes the small bodies of `key` that only memory has.
    fn admit(&self, key: &Key, log: &mut Log) -> Option<()> {
        let Records { tiers, volume } = &self.records;
        let known = volume.disk.watched(|| volume.index.records(key)).ok()?;
        let is_missing = |id: u64| {
            known.iter().all(|(known, _)| *known != id)
                && tiers.volumes.of(id).is_some_and(|own| Arc::ptr_eq(&own, volume))
        };
        if matches!(tiers.memory.peek_head(key)?, CachedHead::Packed(packed) if !is_missing(packed.body_id()))
        {
            return None;
        }
        for object in tiers.peek(key)?.objects.iter().filter(|object| is_missing(object.body.id())) {
            let Some(bytes) = object.body.inline() else { continue };
            let mut slices = Vec::new();
            if !bytes.is_empty() {
                let whole = NewSlice {
                    body: object.body.id(),
                    start: 0,
                    bytes: &bytes,
                    service: &object.service,
                    is_read_soon: false,
                };
                let place = log.append(&[whole]).pop()?;
                slices.push(SliceRecord { start: 0, len: bytes.len() as u32, place });
            }
            self.record(std::slice::from_ref(object), Some(&slices), log);
        }
        Some(())
    }
}
