//! Carries out the jobs of a disk in order, and runs its [`Evictor`].
//!
//! A record is written after its slices, so it never refers to unwritten bytes.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use starling_base::{clock, tasks::spawn_blocking};
use starling_proto::Key;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Job, LOOK_EVERY, Queues, evictor::Evictor, log::Log, records::Records};
use crate::{CachedHead, Object, purges::Purges, record::SliceRecord, tiers::Tiers, volumes::Volume};

/// Jobs taken from the queue at one time.
const BATCH: usize = 32;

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
            let mut jobs = Vec::with_capacity(BATCH);
            tokio::select! {
                biased;
                count = queue.recv_many(&mut jobs, BATCH) => if count == 0 { return },
                () = stop.cancelled(), if !queue.is_closed() => queue.close(),
                _ = look.tick() => {}
            }
            let is_last = queue.is_closed();
            let work = move || {
                jobs.into_iter().for_each(|job| self.execute(job, &mut self.log.lock()));
                self.maintain(is_last);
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

    fn maintain(&self, is_last: bool) {
        let (volume, mut log, mut step) = (&self.records.volume, self.log.lock(), None);
        if is_last {
            log.save_cost();
        }
        log.monitor_space();
        // The index reports its failure, and the records stay hidden.
        let _ = volume.catch_up(|| drop(step.replace(volume.health.writes.begin())));
    }

    fn execute(&self, job: Job, log: &mut Log) {
        let Records { tiers, volume } = &self.records;
        match job {
            Job::GiveBack(bytes) => match log.delete_oldest(bytes) {
                Ok(_) => volume.disk.watched(|| volume.disk.free_space.settle()),
                Err(error) => tracing::warn!(%error, "the cache could not make room on the disk"),
            },
            Job::Slice { body, start, buf, keep, permit } => {
                let service = body.service();
                match log.append(body.id(), start, buf.as_slice(), service.as_deref().unwrap_or_default()) {
                    Some(place) => body.place(start, place),
                    None if keep => {}
                    None => tiers.memory.put_slice(body.id(), start, buf),
                }
                if !keep {
                    body.release(start);
                }
                drop(permit);
            }
            Job::Record(object) => self.record(&object, None, log),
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

    fn record(&self, object: &Arc<Object>, late: Option<Vec<SliceRecord>>, log: &mut Log) {
        let (active, oldest) = (log.active(), log.oldest);
        match self.records.volume.disk.watched(|| self.records.write(object, late, oldest, active)) {
            Ok(cost) => log.charge(cost, &object.service),
            Err(error) => {
                self.records.tiers.outdate_replaced(object);
                log.failed(&io::Error::other(error));
            }
        }
        object.set_unrecorded(false);
        self.records.tiers.settle(object);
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
                let place = log.append(object.body.id(), 0, &bytes, &object.service)?;
                slices.push(SliceRecord { start: 0, len: bytes.len() as u32, place });
            }
            self.record(object, Some(slices), log);
        }
        Some(())
    }
}
