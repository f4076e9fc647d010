//! The region logs, and the purge table and catalog derived from them. Entries may come from any node and are applied
//! in log order. A standalone node writes its region's log itself.
//!
//! An entry is on disk before it is in the table, and in the table before it is acknowledged. The stamp that
//! fetches take is swapped last, so a stamp never claims a purge that lookups do not know yet. Only a replica
//! whose disk has failed or hangs goes on without it: see [`behind`].
//!
//! Invariants:
//! - Only the latest epoch of a region's log is applied and served.
//! - An entry that was not applied lies below the floor of its region, on disk and in the table.
//! - An entry that is dropped early leaves marks or [`PinnedEntries`] on disk.

mod behind;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::{Mutex, MutexGuard, RwLock};
use starling_base::{
    metrics::Counter,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
};
use starling_proto::{
    UnixMs,
    purge::{
        Base, Batch, Catalog, Change, Entry, EntryId, Orphans, PurgeTable, Purged, Region, Selector, Stamp,
        Subject, Version, Versions,
    },
};
use tokio::sync::watch;

use super::{
    errors::{IndexError, StoreError},
    log_index::{Advance, LogIndex, StartupState},
    object::Object,
    pinned::PinnedEntries,
    recent_entries::RecentEntries,
    settings::Settings,
    unwritten::Unwritten,
};

const BATCH_ENTRIES_MAX: usize = 1024;
/// A soft limit on a batch's text. The last entry may exceed it.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The table may use the memory budget divided by this.
const MEMORY_PART: u64 = 4;

/// The clock skew that is tolerated without forgetting a purge too early.
pub(super) const SKEW_MAX_MS: u64 = 24 * 3_600_000;

pub(super) struct Purges {
    pub region: Region,
    entries_max: u64,
    selectors_max: usize,
    bytes_max: usize,
    table: RwLock<PurgeTable>,
    /// The table's `seq`, to be read without its lock.
    seq: AtomicU64,
    catalog: watch::Sender<Arc<Catalog>>,
    /// The applied versions. The replicator watches them.
    stamp: watch::Sender<Stamp>,
    recent: RwLock<RecentEntries>,
    /// Held for a change in memory, and never while the disk works. Holds the epoch of the log that this node started, if any.
    writing: Mutex<Option<u64>>,
    pinned: Mutex<PinnedEntries>,
    /// Whether the logs are durable on other nodes.
    pub is_replica: AtomicBool,
    unwritten: Mutex<Unwritten>,
    /// Selectors that have left the table since the marks on disk were last compared with it.
    left_table: Counter,
    pub merged: Counter,
    pub dropped: Counter,
}

type Writing<'a> = MutexGuard<'a, Option<u64>>;

/// The space left in a reply.
struct Budget {
    entries: usize,
    bytes: usize,
}

impl Purges {
    /// Rebuilds the state from the index; blocks.
    pub fn restore(
        settings: &Settings,
        index: &dyn LogIndex,
        startup: &StartupState,
    ) -> Result<Self, IndexError> {
        let mut floors = startup.floors.clone();
        startup.pinned.expired.iter().for_each(|(region, at)| floors.raise(region, at));
        let mut table = PurgeTable::new(startup.applied.clone(), floors);
        let mut recent = RecentEntries::default();
        let merged = Counter::default();
        let bytes_max = usize::try_from(settings.memory_bytes_max / MEMORY_PART).unwrap_or(usize::MAX);
        startup.applied.iter().for_each(|(region, at)| recent.enter_epoch(region, at.epoch));
        startup.pinned.unmarked.entries().into_iter().for_each(|entry| table.restore(entry));
        index.each_mark(&mut |mark| {
            table.restore(&mark);
            merged.add(table.compact(settings.purge_selectors_max, bytes_max) as u64);
        })?;
        index.each_entry(&mut |entry| {
            if !has_bug(InjectedBug::RestartForgetsPurges) {
                table.restore(&entry);
            }
            recent.push(&entry);
            merged.add(table.compact(settings.purge_selectors_max, bytes_max) as u64);
        })?;
        let left_table = Counter::default();
        left_table.add(merged.get());
        Ok(Self {
            region: Region::new(&settings.region),
            entries_max: settings.purge_log_entries_max,
            selectors_max: settings.purge_selectors_max,
            bytes_max,
            seq: AtomicU64::new(table.seq()),
            table: RwLock::new(table),
            catalog: watch::Sender::new(Arc::new(startup.catalog.clone())),
            stamp: watch::Sender::new(Arc::new(startup.applied.clone())),
            recent: RwLock::new(recent),
            writing: Mutex::new(startup.own),
            pinned: Mutex::new(startup.pinned.clone()),
            is_replica: AtomicBool::new(false),
            unwritten: Mutex::default(),
            left_table,
            merged,
            dropped: Counter::default(),
        })
    }

    pub fn stamp(&self) -> Stamp {
        self.stamp.borrow().clone()
    }

    pub fn stamps(&self) -> watch::Receiver<Stamp> {
        self.stamp.subscribe()
    }

    pub fn catalog(&self) -> watch::Receiver<Arc<Catalog>> {
        self.catalog.subscribe()
    }

    /// Appends a change to this region's log and applies it; blocks. A repeated key is not written again.
    pub fn write(
        &self,
        index: &dyn LogIndex,
        change: Change,
        key: u128,
        at_ms: UnixMs,
    ) -> Result<Entry, StoreError> {
        if matches!(&change, Change::Purge(purge) if purge.selectors.is_empty()) {
            return Err(StoreError::NoSelectors);
        }
        let region = &self.region;
        let mut own = self.writing.lock();
        let here = self.stamp().get(region);
        let goes_on = here.filter(|here| *own == Some(here.epoch));
        let asked_before = if key == 0 { None } else { self.find(region, key) };
        if let (Some(_), Some((version, at_ms))) = (goes_on, asked_before) {
            let id = EntryId { region: region.clone(), version };
            let kept = self.entry(index, &id).map_err(StoreError::Unreadable)?;
            // A key identifies one change, so a dropped entry can be reconstructed.
            return Ok(kept.unwrap_or(Entry { region: region.clone(), version, at_ms, key, change }));
        }
        // Do not continue another node's log, since that node may have written more.
        let after = goes_on.unwrap_or_else(|| {
            let epoch = here.map_or(at_ms, |here| at_ms.max(here.epoch.saturating_add(1)));
            Version { epoch, index: 0 }
        });
        let version = Version { index: after.index + 1, ..after };
        // Purges expire by this time, so it must not step back with the clock.
        let at_ms = at_ms.max(self.recent.read().latest_ms(region));
        let entry = Entry { region: region.clone(), version, at_ms, key, change };
        let entries = std::slice::from_ref(&entry);
        let begins = goes_on.is_none();
        self.advance(&mut own, Some(index), &Advance { region, after, base: None, entries, begins })?;
        *own = Some(after.epoch);
        Ok(entry)
    }

    /// Writes and applies a batch's new entries; blocks. Returns whether there were any.
    /// Without an index, it applies them in memory.
    pub fn apply(&self, index: Option<&dyn LogIndex>, batch: &Batch) -> Result<bool, StoreError> {
        let Batch { region, since, after, base, entries } = batch;
        end_of(batch)?;
        let mut writing = self.writing.lock();
        if self.has_applied(batch) {
            return Ok(false);
        }
        let here = self.position_for(batch);
        let known = here.filter(|here| here.epoch == after.epoch).map_or(0, |here| here.index);
        let steps_over = known < after.index && !has_bug(InjectedBug::GapsAreAppliedOver);
        let base = base.as_ref().filter(|_| steps_over);
        if steps_over && (base.is_none() || known < *since) {
            return Err(StoreError::Gap { region: region.clone(), applied: known, after: after.index });
        }
        let new = entries.iter().position(|entry| entry.version.index > known).unwrap_or(entries.len());
        let after = Version { index: after.index.max(known), ..*after };
        self.advance(
            &mut writing,
            index,
            &Advance { region, after, base, entries: &entries[new..], begins: false },
        )?;
        Ok(true)
    }

    /// Whether the batch holds nothing new.
    pub fn has_applied(&self, batch: &Batch) -> bool {
        end_of(batch).is_ok_and(|end| self.position_for(batch) >= Some(end))
    }

    /// The position of the batch's log here.
    fn position_for(&self, Batch { region, after, .. }: &Batch) -> Option<Version> {
        match self.stamp().get(region)? {
            here if has_bug(InjectedBug::EpochsAreNotCompared) => {
                Some(Version { epoch: after.epoch, ..here })
            }
            here if has_bug(InjectedBug::BatchesAreAppliedTwice) => Some(here.min(*after)),
            here => Some(here),
        }
    }

    /// The entries that `there` lacks, up to the batch limits, with at most one base.
    /// Without an index, it leaves out the logs of which memory has too little.
    pub fn missing(&self, index: Option<&dyn LogIndex>, there: &Versions) -> Result<Vec<Batch>, IndexError> {
        let mut batches = Vec::new();
        let mut room = Budget::new();
        for (region, here) in self.stamp().iter() {
            if room.is_empty() {
                break;
            }
            let Some(since) = since(here, there.get(region)) else { continue };
            let entries = match (self.recent_after(region, since, &room), index) {
                (Some(entries), _) => entries,
                (None, None) => continue,
                (None, Some(index)) => index.entries_from(region, next(since), room.entries, room.bytes)?,
            };
            let batch = self.batch(region, since, here, entries);
            let is_full = batch.base.is_some();
            room.take(&batch);
            batches.push(batch);
            if is_full {
                // Each base holds all services, whatever its region: one is enough for one reply.
                break;
            }
        }
        Ok(batches)
    }

    /// One log's missing entries, without IO. The outer `None` means that they are not in memory.
    pub fn missing_in_memory(&self, region: &Region, there: Option<Version>) -> Option<Option<Batch>> {
        let Some(here) = self.stamp().get(region) else { return Some(None) };
        let Some(since) = since(here, there) else { return Some(None) };
        let entries = self.recent_after(region, since, &Budget::new())?;
        Some(Some(self.batch(region, since, here, entries)))
    }

    /// One log's missing entries, from disk if necessary.
    pub fn missing_of(
        &self,
        index: &dyn LogIndex,
        region: &Region,
        there: Option<Version>,
    ) -> Result<Option<Batch>, IndexError> {
        let Some(here) = self.stamp().get(region) else { return Ok(None) };
        let Some(since) = since(here, there) else { return Ok(None) };
        let room = Budget::new();
        let entries = index.entries_from(region, next(since), room.entries, room.bytes)?;
        Ok(Some(self.batch(region, since, here, entries)))
    }

    /// Finds a recent entry of the region's current epoch by its key.
    pub fn find(&self, region: &Region, key: u128) -> Option<(Version, UnixMs)> {
        self.recent.read().find(region, key)
    }

    /// Returns the entry if it is still retained. May read from disk.
    pub fn entry(&self, index: &dyn LogIndex, id: &EntryId) -> Result<Option<Entry>, IndexError> {
        // No lock is held while the disk is read.
        let recent = self.recent.read().entry(&id.region, id.version);
        match recent {
            Some(entry) => Ok(Some(entry)),
            None => index.entry(&id.region, id.version),
        }
    }

    /// Whether the object is purged. Costs one comparison if no purge arrived since its last check.
    pub fn check(&self, object: &Object) -> Purged {
        if object.checked_at() == self.seq.load(Ordering::Acquire) {
            return Purged::No;
        }
        let table = self.table.read();
        let purged = table.check(object.subject(), &object.stamp);
        if purged == Purged::No {
            object.set_checked(table.seq());
        }
        purged
    }

    /// As [`check`](Self::check), for what is not an object yet.
    pub fn check_subject(&self, subject: Subject<'_>, stamp: &Versions) -> Purged {
        self.table.read().check(subject, stamp)
    }

    pub fn has_orphan_of(&self, subject: Subject<'_>) -> bool {
        let catalog = self.catalog.borrow().clone();
        self.table.read().has_orphan_of(subject, &catalog)
    }

    pub fn orphans(&self) -> Option<Orphans> {
        let catalog = self.catalog.borrow().clone();
        self.table.read().orphans(&catalog)
    }

    /// The catalog, with the positions of exactly the entries that it contains; blocks, but not for the disk.
    pub fn snapshot(&self) -> (Stamp, Arc<Catalog>) {
        let _unchanged = self.writing.lock();
        (self.stamp(), self.catalog.borrow().clone())
    }

    /// Drops expired purges and truncates overlong logs; blocks. `oldest_ms` is the fetch time of the oldest usable
    /// object.
    pub fn sweep(&self, index: &dyn LogIndex, oldest_ms: UnixMs) -> Result<usize, IndexError> {
        let oldest_ms = oldest_ms.saturating_sub(SKEW_MAX_MS);
        let gone = self.table.write().sweep(oldest_ms);
        let mut pinned = self.pinned.lock();
        pinned.sweep(oldest_ms);
        let is_in_table = |service: &str, selector: &Selector| self.table.read().contains(service, selector);
        self.left_table.add(gone as u64);
        // All marks are read, so this waits until a fair share of them can go.
        let left = self.left_table.get();
        if left > self.selectors() / 16 {
            index.drop_marks(oldest_ms, &mut pinned, &is_in_table)?;
            self.left_table.sub(left);
        }
        let kept: Vec<_> = self.recent.read().kept().map(|(region, kept)| (region.clone(), kept)).collect();
        for (region, kept) in kept {
            let excess = kept.saturating_sub(self.entries_max);
            let dropped = index.drop_entries(&region, oldest_ms, excess, &mut pinned, &is_in_table)?;
            if let Some(last) = dropped.last {
                self.recent.write().dropped(&region, dropped.entries, last);
                self.dropped.add(dropped.early);
            }
        }
        Ok(gone)
    }

    /// Changes the catalog without an entry; blocks. `edit` returns whether it changed anything.
    pub fn edit_catalog(
        &self,
        index: Option<&dyn LogIndex>,
        edit: impl FnOnce(&mut Catalog) -> bool,
    ) -> Result<(), StoreError> {
        let mut writing = self.writing.lock();
        let before = self.catalog.borrow().clone();
        let mut after = Catalog::clone(&before);
        if edit(&mut after) {
            self.persist(&mut writing, index, &[], |index| index.replace_catalog(&before, &after))?;
            self.catalog.send_replace(Arc::new(after));
        }
        Ok(())
    }

    #[cfg(test)]
    pub fn floors(&self) -> Versions {
        self.table.read().floors().clone()
    }

    pub fn seq(&self) -> u64 {
        self.seq.load(Ordering::Acquire)
    }

    /// The memory that the table takes, as an estimate.
    pub fn bytes(&self) -> u64 {
        self.table.read().bytes() as u64
    }

    /// How near the table is to widening selectors.
    pub fn percent(&self) -> usize {
        self.table.read().percent_full(self.selectors_max, self.bytes_max)
    }

    pub fn selectors(&self) -> u64 {
        self.table.read().len() as u64
    }

    /// The number of retained entries in all logs.
    pub fn entries(&self) -> u64 {
        self.recent.read().kept().map(|(_, kept)| kept).sum()
    }

    fn recent_after(&self, region: &Region, since: Version, room: &Budget) -> Option<Vec<Entry>> {
        self.recent.read().following(region, since, room.entries, room.bytes)
    }

    /// Builds a batch from the first retained entries between `since` and `here`.
    fn batch(&self, region: &Region, since: Version, here: Version, mut entries: Vec<Entry>) -> Batch {
        // Dropped and skipped entries precede the first retained one.
        let after = entries.first().map_or(here.index, |entry| entry.version.index - 1);
        let is_left_out = after > since.index;
        // Read after `here`, so it is not older.
        let base = is_left_out.then(|| self.catalog.borrow().base(region));
        if let Some(base) = &base {
            shorten(&mut entries, BATCH_BYTES_MAX.saturating_sub(base.text_bytes()));
        }
        Batch {
            region: region.clone(),
            since: since.index,
            after: Version { index: after, ..here },
            base,
            entries,
        }
    }

    /// Updates the disk, then the table and catalog, then the stamp.
    fn advance(
        &self,
        writing: &mut Writing<'_>,
        index: Option<&dyn LogIndex>,
        advance: &Advance<'_>,
    ) -> Result<(), StoreError> {
        let Advance { region, after, base, entries, .. } = *advance;
        let mut applied = Versions::clone(&self.stamp());
        applied.set(region.clone(), advance.last());
        // As in the table, a new epoch also sets a floor.
        let is_reborn = self.stamp().get(region).is_some_and(|here| here.epoch < after.epoch);
        let floors = (base.is_some() || is_reborn).then(|| {
            let mut floors = self.table.read().floors().clone();
            floors.set(region.clone(), after);
            self.unwritten.lock().floors(floors)
        });
        let (before, catalog) = (self.catalog.borrow().clone(), self.catalog_after(advance));
        let change = catalog.as_ref().map(|after| (&*before, after));
        self.persist(writing, index, entries, |index| {
            index.advance(advance, &applied, floors.as_ref(), change)
        })?;
        self.take_in(advance);
        if let Some(catalog) = catalog {
            self.catalog.send_replace(Arc::new(catalog));
        }
        let mut recent = self.recent.write();
        recent.enter_epoch(region, after.epoch);
        entries.iter().for_each(|entry| recent.push(entry));
        drop(recent);
        self.stamp.send_replace(Arc::new(applied));
        Ok(())
    }

    /// The catalog after a step; `None` if unchanged.
    fn catalog_after(&self, advance: &Advance<'_>) -> Option<Catalog> {
        let says_nothing = |entry: &Entry| matches!(entry.change, Change::Nothing | Change::Purge(_));
        if advance.base.is_none() && advance.entries.iter().all(says_nothing) {
            return None;
        }
        let mut catalog = Catalog::clone(&self.catalog.borrow());
        let mut is_new = advance.base.is_some_and(|base| catalog.adopt(advance.region, base));
        for entry in advance.entries {
            is_new |= catalog.apply(entry);
        }
        is_new.then_some(catalog)
    }

    fn take_in(&self, advance: &Advance<'_>) {
        let mut table = self.table.write();
        let stood = table.applied().get(advance.region);
        let step = match stood == Some(advance.after) {
            true => Ok(()),
            false => table.skip(advance.region, advance.after),
        };
        if advance.base.is_some() {
            reach(RareBranch::SkippedEntries);
        }
        let done = advance.entries.iter().fold(step, |done, entry| done.and_then(|()| table.apply(entry)));
        if let Err(error) = done {
            // `after` is not before what is applied, and the entries follow it without a gap.
            tracing::error!(%error, "a purge did not follow its predecessor");
        }
        let merged = table.compact(self.selectors_max, self.bytes_max) as u64;
        if merged > 0 {
            reach(RareBranch::WidenedSelector);
        }
        self.merged.add(merged);
        self.left_table.add(merged);
        self.seq.store(table.seq(), Ordering::Release);
    }
}

impl Budget {
    fn new() -> Self {
        Self { entries: BATCH_ENTRIES_MAX, bytes: BATCH_BYTES_MAX }
    }

    fn is_empty(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }

    fn take(&mut self, batch: &Batch) {
        let Batch { base, entries, .. } = batch;
        let of_entries: usize = entries.iter().map(Entry::text_bytes).sum();
        let of_base = base.as_ref().map_or(0, Base::text_bytes);
        self.entries = self.entries.saturating_sub(entries.len());
        self.bytes = self.bytes.saturating_sub(of_entries + of_base);
    }
}

/// Leaves the first entry, and those after it that begin within `text_bytes` of text.
fn shorten(entries: &mut Vec<Entry>, text_bytes: usize) {
    let mut bytes = 0;
    let fitting = entries.iter().take_while(|entry| {
        let fits = bytes < text_bytes;
        bytes += entry.text_bytes();
        fits
    });
    let fitting = fitting.count().max(1);
    entries.truncate(fitting);
}

/// The position after a batch, unless its entries do not follow each other.
fn end_of(Batch { region, after, entries, .. }: &Batch) -> Result<Version, StoreError> {
    let mut end = *after;
    for entry in entries {
        end.index = end.index.saturating_add(1);
        if entry.region != *region || entry.version != end {
            return Err(StoreError::Torn { region: region.clone(), at: end.index });
        }
    }
    Ok(end)
}

/// The version after which a node at `there` lacks entries; `None` if it has reached `here`.
fn since(here: Version, there: Option<Version>) -> Option<Version> {
    match there {
        Some(there) if there.epoch > here.epoch => None,
        Some(there) if there.epoch == here.epoch => (there.index < here.index).then_some(there),
        Some(_) | None => Some(Version { index: 0, ..here }),
    }
}

fn next(version: Version) -> Version {
    Version { index: version.index + 1, ..version }
}
