//! Which bodies are written to a disk, and when.
//!
//! A fill offers each slice as it arrives. One that is refused stays in memory for a while, and is offered again by the request
//! that promotes it (see [`crate::popularity`]).

use std::{ops::Range, sync::Arc};

use starling_proto::{Key, cache::encoding::Coding};

use crate::{
    Body, CachedHead, Object,
    disk::{Disk, Job, Permit, QueuedSlice, Skip, Urgency},
    memory::SliceBuf,
    popularity::Item,
    tiers::Tiers,
    transit::Loan,
};

/// What a fill asks of the disk. None of these overrides the write budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Another node of the PoP has the body on its disk.
    Copy,
    /// A full disk takes it only if it is popular.
    Popular,
    /// A full disk takes it too.
    Always,
    /// Like `Always`, and the fill waits for a slow disk.
    Prefill,
}

/// What a request has promoted while it may be only in memory.
pub(crate) enum Promoted {
    /// The bodies that stay with the heads of a key.
    Small { key: Key, bytes: u64 },
    /// The loans keep its slices until the disk has room.
    Block(Arc<Object>, Range<u64>, Vec<Loan>),
}

impl Tiers {
    /// Scales the clocks of the counts to the disks that are open.
    pub fn measure_capacity(&self) {
        self.popularity.set_capacity(
            self.volumes.open().iter().map(|volume| volume.disk.gate.limit()).fold(0, u64::saturating_add),
        );
    }

    /// What counts the requests for the byte at `at` of a body.
    pub fn item(&self, key: &Key, coding: Coding, total: Option<u64>, at: u64) -> Item {
        match self.small(total) {
            Some(_) => Item::head(key),
            None => Item::block(key, coding, at / u64::from(self.settings.slice_bytes)),
        }
    }

    /// The length of a body that stays with its head.
    fn small(&self, total: Option<u64>) -> Option<u64> {
        total.filter(|total| *total <= u64::from(self.settings.slice_bytes))
    }

    /// Counts the request that fetched an object.
    pub fn count_fetch(&self, object: &Object) {
        let bytes = self.small(object.body.total()).unwrap_or_default();
        self.count(Item::head(&object.key), bytes, &object.service, object.body.id());
    }

    /// Counts a request that found something under `key`.
    pub fn count_head(&self, key: &Key, held: &CachedHead) {
        let Some((service, body)) = held.first() else { return };
        let bytes = match held {
            CachedHead::Packed(packed) => packed.body_bytes(),
            CachedHead::Ready(variants) => {
                variants.objects.iter().filter_map(|object| self.small(object.body.total())).sum()
            }
        };
        if let Some(disk) = self.count(Item::head(key), bytes, service, body) {
            // The evictor frees room for one slice, not for any number of variants.
            disk.offer(Promoted::Small { key: *key, bytes: bytes.min(self.settings.slice_bytes.into()) });
        }
    }

    /// Counts a request for each block in `range` of a long body.
    pub fn count_blocks(&self, object: &Arc<Object>, range: Range<u64>) {
        let (body, block) = (&object.body, u64::from(self.settings.slice_bytes));
        let total = body.total();
        if self.small(total).is_some() {
            return;
        }
        for index in range.start / block..range.end.div_ceil(block) {
            let (item, start) = (Item::block(&object.key, object.coding, index), index * block);
            let bytes = total.map_or(block, |total| total.saturating_sub(start).min(block));
            if let Some(disk) = self.count(item, bytes, &object.service, body.id())
                && let slices = body.unwritten(start..start + block)
                && !slices.is_empty()
            {
                let transit = self.transit.of(body.id());
                let loans =
                    slices.into_iter().filter(|_| !transit.is_crowded()).map(|(_, buf)| transit.lend(buf));
                disk.offer(Promoted::Block(object.clone(), start..start + block, loans.collect()));
            }
        }
    }

    /// Returns the body's disk if this request promotes the item. A service above its share lets no counts fade.
    fn count(&self, item: Item, bytes: u64, service: &str, body: u64) -> Option<Arc<Disk>> {
        let disk = self.popularity.count(item, bytes).then(|| self.disk(body))??;
        if disk.gate.fits_share(service, bytes) != Some(false) {
            self.popularity.advance(bytes);
        }
        Some(disk)
    }

    pub fn count_skip(&self, skip: Skip, bytes: u64) {
        match skip {
            Skip::Unpopular => self.counters.skipped_unpopular.add(bytes),
            Skip::Budget => self.counters.skipped_budget.add(bytes),
            Skip::Slow => self.counters.skipped_slow.add(bytes),
            Skip::Copy | Skip::NoDisk => {}
        }
    }
}

impl Disk {
    /// Waits for room, and has it written from memory.
    pub async fn admit(&self, promoted: Promoted) -> Result<(), Skip> {
        match promoted {
            Promoted::Small { key, bytes } => {
                let permit = self.reserve(bytes, Urgency::Prefill).await?;
                self.try_send(Job::Admit { key, permit });
            }
            Promoted::Block(object, range, _loans) => {
                for (start, buf) in object.body.unwritten(range) {
                    let permit = self.reserve(buf.as_slice().len() as u64, Urgency::Prefill).await?;
                    self.write_slice(&object.body, start, &buf, false, permit)?;
                    // A running fill records the object when it ends.
                    if !object.body.is_arriving() {
                        self.try_send(Job::Record(object.clone()));
                    }
                }
            }
        }
        Ok(())
    }

    /// Queues a slice, unless that has happened already. `keep`: it is the whole body.
    pub fn write_slice(
        &self,
        body: &Body,
        start: u64,
        buf: &Arc<SliceBuf>,
        keep: bool,
        permit: Permit,
    ) -> Result<(), Skip> {
        if !(body.hold_for_disk(start) || keep)
            || self.try_send(Job::Slice(QueuedSlice {
                body: body.clone(),
                start,
                buf: buf.clone(),
                keep,
                permit,
            }))
        {
            return Ok(());
        }
        if !keep {
            body.release(start);
        }
        Err(Skip::Slow)
    }
}
