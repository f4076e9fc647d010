#![doc = include_str!("../README.md")]
//!
//! ## Structure
//!
//! ```text
//!             lookup                     begin, push, finish
//!               │                                │
//!        ┌──────▼──────┐  bytes, slices   ┌──────▼──────┐
//!        │   memory    │◄─────────────────┤ body fills  │
//!        └──────▲──────┘                  └──────┬──────┘
//!     records,  │                                │ a queue for each volume
//!     slices    │                         ┌──────▼──────┐
//!        ┌──────┴──────┐   appends        │ DiskWriter  │
//!        │ index,      │◄─────────────────┤             │
//!        │ segments    │                  └─────────────┘
//!        └─────────────┘
//! ```
//!
//! An [`Object`] is a head, a stamp and a [`Body`]. It is found under its key from [`Store::commit`] on, also
//! while its body still arrives; it is recorded on disk when the body is complete. Whether it may be used is
//! not decided here: the store says whether a purge names it, `proto::cache` says the rest.
//!
//! The store uses no sockets or HTTP, and reads the wall clock only for the age of a file. Damage on disk costs a fetch and
//! yields no wrong byte, except in the cases that `docs/reference/disks.md` lists under "Damaged data".

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod admission;
mod body;
mod codec;
mod disk;
mod errors;
pub mod eviction;
mod hot_body;
mod hot_files;
mod hot_heads;
mod index;
mod index_recovery;
mod inspect;
pub mod log_index;
mod logs;
mod memory;
mod metrics;
mod object;
mod open;
mod packed;
mod pinned;
#[doc(hidden)]
pub mod popularity;
mod purges;
mod recent_entries;
mod recent_reads;
mod record;
mod reserve;
mod residence;
mod settings;
mod stall;
mod stored_urls;
mod stripe;
mod survey;
mod sweeper;
#[cfg(test)]
mod tests;
mod tiers;
mod transit;
mod unwritten;
mod volumes;

use std::{
    fs::File,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use starling_base::tasks::spawn_blocking;
use starling_proto::{
    Key, UnixMs,
    cache::storing::StoredHead,
    purge::{
        Batch, Catalog, Change, Entry, EntryId, Purged, Region, ServiceChange, Stamp, Subject, Version,
        Versions,
    },
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

#[doc(hidden)]
pub use admission::Admission;
pub use body::{Body, BodyReader, BodyWriter, Supplier};
pub use codec::CodecError;
#[doc(hidden)]
pub use disk::{segment_bytes, usable_bytes};
pub use errors::{IndexError, OpenError, ReadError, StoreError, WriteError};
#[doc(hidden)]
pub use hot_body::HotBody;
#[doc(hidden)]
pub use hot_heads::HotHead;
#[doc(hidden)]
pub use index::HasSecret;
pub use inspect::{InspectError, StoredCopy};
pub use logs::Logs;
pub use memory::CachedHead;
pub use metrics::Stats;
pub use object::{NewObject, Object, Variants};
pub use packed::Packed;
pub use settings::{DiskSettings, Settings, ShareSettings, VolumeSettings, VolumeSize};
pub use survey::{Survey, Surveyed};
pub use volumes::{DiskStatus, VOLUME_DIRECTORY};

use disk::Job;
use hot_files::HotFiles;
use hot_heads::HotHeads;

use purges::Purges;
use reserve::Reserve;
use stall::DiskHealth;
use stored_urls::StoredUrls;
use tiers::{Keep, Tiers};
use volumes::Disks;

/// Writes still queued after this time are abandoned.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A cheap handle to the store.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    tiers: Arc<Tiers>,
    disks: Arc<Disks>,
    purges: Arc<Purges>,
    files: Arc<HotFiles>,
    hot_heads: Arc<HotHeads>,
    health: Arc<DiskHealth>,
    reserve: Arc<Reserve>,
    urls: Arc<StoredUrls>,
    logs: Logs,
    surveying: Arc<tokio::sync::Mutex<()>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Store {
    /// Begins to open and close disks, so that these are in use beside the data directory.
    #[doc(hidden)]
    pub fn set_volumes(&self, volumes: &[VolumeSettings]) {
        self.0.disks.configure(volumes);
    }

    /// The variants of `key`, if memory has them. No IO, no waiting; hard-purged ones are left out.
    pub fn lookup_memory(&self, key: &Key) -> Option<Arc<Variants>> {
        let found = self.0.tiers.variants(key).and_then(|variants| self.unpurged(variants));
        match &found {
            Some(variants) if self.count_load(variants) => {}
            Some(_) => self.0.tiers.counters.memory_hits.add(1),
            None => self.0.tiers.counters.memory_misses.add(1),
        }
        found
    }

    /// Whether memory has anything under `key`. This does not count as a use.
    pub fn is_in_memory(&self, key: &Key) -> bool {
        self.0.tiers.memory.peek_head(key).is_some()
    }

    /// Like [`held`](Self::held), from disk. The next hit or lookup of the result counts as the disk hit. Small bodies
    /// stay in memory only if they are likely to be hit there.
    pub async fn load(&self, key: &Key) -> Option<CachedHead> {
        let variants = self.0.tiers.read_variants(key, Keep::IfRepeated).await?;
        // The miss that follows need not read these bodies again.
        let purged = variants.objects.iter().filter(|object| self.purged(object) == Purged::Hard);
        purged.for_each(|object| self.0.tiers.remove_later(*key, object.body.id()));
        let variants = self.unpurged(variants)?;
        variants.is_uncounted.store(true, Relaxed);
        Some(CachedHead::Ready(variants))
    }

    /// Counts a disk hit if this is the first use of what [`load`](Self::load) returned.
    fn count_load(&self, variants: &Variants) -> bool {
        let is_first = variants.is_uncounted.load(Relaxed) && variants.is_uncounted.swap(false, Relaxed);
        if is_first {
            self.0.tiers.counters.memory_misses.add(1);
            self.0.tiers.counters.disk_hits.add(1);
        }
        is_first
    }

    /// Counts a request that neither [`held`](Self::held) nor [`load`](Self::load) could serve.
    pub fn count_miss(&self) {
        self.0.tiers.counters.memory_misses.add(1);
        self.0.tiers.counters.disk_misses.add((!self.0.tiers.volumes.is_empty()).into());
    }

    /// A repeated memory lookup, which does not count as a use.
    pub fn peek(&self, key: &Key) -> Option<Arc<Variants>> {
        self.0.tiers.peek(key).and_then(|variants| self.unpurged(variants))
    }

    /// Looks up `key` in memory without unpacking. A returned packed object is not purged, and no returned variant is
    /// hard-purged. A caller that serves it calls [`count_hit`](Self::count_hit).
    pub fn held(&self, key: &Key) -> Option<CachedHead> {
        match self.0.tiers.memory.head(key)? {
            CachedHead::Packed(packed) => {
                packed.is_unpurged(&self.0.purges).then_some(CachedHead::Packed(packed))
            }
            CachedHead::Ready(variants) => self.unpurged(variants).map(CachedHead::Ready),
        }
    }

    /// This core's handle to what [`held`](Self::held) would return, if it has one. A caller that serves it calls
    /// [`count_hit`](Self::count_hit).
    #[doc(hidden)]
    pub fn hot(&self, key: &Key) -> Option<Arc<HotHead>> {
        let hot = self.0.hot_heads.get(key)?;
        let is_unpurged = match &hot.held {
            CachedHead::Packed(packed) => packed.is_unpurged(&self.0.purges),
            CachedHead::Ready(variants) => {
                variants.objects.iter().all(|object| self.purged(object) != Purged::Hard)
            }
        };
        is_unpurged.then_some(hot)
    }

    /// Counts a hit. An object from disk that gets hits is packed, like one from the origin.
    pub fn count_hit(&self, held: &CachedHead) {
        if matches!(held, CachedHead::Ready(variants) if self.count_load(variants)) {
            return;
        }
        self.0.tiers.counters.memory_hits.add(1);
        if let CachedHead::Ready(variants) = held
            && variants.is_from_disk
            && let [only] = &variants.objects[..]
        {
            self.0.tiers.settle(only);
        }
    }

    /// Counts a hit, also towards the popularity of `key`.
    #[doc(hidden)]
    pub fn count_hit_of(&self, key: &Key, held: &CachedHead) {
        self.count_hit(held);
        self.0.tiers.count_head(key, held);
        self.0.hot_heads.count_hit(key);
    }

    /// Counts the request that fetched an object towards the popularity of its key.
    #[doc(hidden)]
    pub fn count_fetch(&self, object: &Object) {
        self.0.tiers.count_fetch(object);
    }

    /// A memory file that holds `part` of a whole body at its offset, if large parts of it are often requested as a file.
    pub fn part_as_file(&self, body: &Body, part: &Range<u64>) -> Option<Arc<File>> {
        self.0.files.get(body, part).inspect(|_| body.count_read(part.clone()))
    }

    /// The same for all of the body.
    pub fn as_file(&self, body: &Body) -> Option<Arc<File>> {
        self.part_as_file(body, &(0..body.total()?))
    }

    /// [`part_as_file`](Self::part_as_file) through this core's handle to `body`.
    #[doc(hidden)]
    pub fn hot_part_as_file(&self, hot: &HotBody, body: &Body, part: &Range<u64>) -> Option<Arc<File>> {
        let file = hot.file(&self.0.files, body, part)?;
        hot.count_read(body, part.clone());
        Some(file)
    }

    /// Counts a request that memory could not serve, and that has not searched the disk.
    pub fn count_memory_miss(&self) {
        self.0.tiers.counters.memory_misses.add(1);
    }

    /// The size of a slice, which is the unit of reading, checksumming and eviction.
    pub fn slice_bytes(&self) -> u64 {
        u64::from(self.0.tiers.settings.slice_bytes)
    }

    /// The variants of `key`, from memory or disk. Disk hits are promoted to memory.
    pub async fn lookup(&self, key: &Key) -> Option<Arc<Variants>> {
        let found = self.search(key).await?;
        self.0.tiers.count_head(key, &CachedHead::Ready(found.clone()));
        Some(found)
    }

    async fn search(&self, key: &Key) -> Option<Arc<Variants>> {
        if let Some(found) = self.lookup_memory(key) {
            return Some(found);
        }
        if self.0.tiers.volumes.is_empty() || self.0.tiers.memory.is_retired() {
            return None;
        }
        let counters = &self.0.tiers.counters;
        let found = self.0.tiers.lookup_disk(key).await.and_then(|variants| self.unpurged(variants));
        if found.is_some() {
            counters.disk_hits.add(1)
        } else {
            counters.disk_misses.add(1)
        }
        found
    }

    /// Whether a body of this length is stored at all; one of unknown length is, until it grows too large.
    pub fn fits(&self, total: Option<u64>) -> bool {
        total.is_none_or(|total| total <= self.0.tiers.settings.object_bytes_max)
    }

    /// The region in whose log this node writes its purges.
    pub fn region(&self) -> &str {
        &self.0.tiers.settings.region
    }

    /// Creates an object. Its body is readable at once, but lookups find it only after [`commit`](Self::commit).
    pub fn begin(&self, new: NewObject) -> (Arc<Object>, BodyWriter) {
        let tiers = &self.0.tiers;
        let range = new.from..new.until.or(new.total).unwrap_or(u64::MAX);
        let (body, writer) = Body::arriving(tiers.new_id(&new.key), &new, range, tiers);
        (Arc::new(Object::new(new, body)), writer)
    }

    /// Makes an object visible to lookups, replacing the variant with the same coding and selecting fields. Its disk
    /// record is written when the fill completes.
    pub async fn commit(&self, object: &Arc<Object>) {
        let beside = match self.0.tiers.peek(&object.key) {
            Some(variants) => Some(variants),
            None => self.0.tiers.lookup_disk(&object.key).await,
        };
        let arriving = object.body.commit(object);
        object.set_unrecorded(!arriving);
        self.0.tiers.put(object, beside);
        // A scan that begins between these two lines finds the object in memory.
        self.0.urls.add(&object.key_text, object.subject());
        if !arriving {
            self.0.tiers.record(object).await;
        }
    }

    /// From now on, the disks keep the URLs and heads of such objects encrypted. Only the first call counts.
    #[doc(hidden)]
    pub fn seal_records_if(&self, has_secret: HasSecret) {
        self.0.tiers.index.sealing.has_secret.get_or_init(|| has_secret);
    }

    /// Whether a commit of this object would displace no variant but the one that it replaces.
    #[doc(hidden)]
    pub fn has_room_beside_variants(&self, object: &Arc<Object>) -> bool {
        self.0.tiers.has_room_beside_variants(object)
    }

    /// Replaces an object's head after a 304, keeping the body. Returns `None` if the object was removed or replaced
    /// meanwhile.
    pub async fn freshen(&self, old: &Arc<Object>, head: StoredHead, stamp: Stamp) -> Option<Arc<Object>> {
        let is_of_this_body = |other: &Arc<Object>| other.body.id() == old.body.id() && !other.is_dropped();
        let is_there = || {
            let variants = self.0.tiers.peek(&old.key);
            variants.is_some_and(|variants| variants.objects.iter().any(is_of_this_body))
        };
        // Another 304 may have given the same body its newer head already.
        if old.is_dropped() && !is_there() {
            return None;
        }
        let fresh = Arc::new(old.freshened(head, stamp));
        self.commit(&fresh).await;
        Some(fresh)
    }

    /// Removes an object from memory and disk before returning. Existing readers can continue.
    pub async fn remove(&self, object: &Arc<Object>) {
        self.0.tiers.drop_from_memory(object);
        self.0.tiers.remove_record(object.key, object.body.id()).await;
        // A lookup may have brought it back from the index between the two.
        self.0.tiers.drop_from_memory(object);
    }

    /// Removes all variants of a key, also from disks that are away.
    pub async fn invalidate(&self, key: &Key) {
        let variants = self.lookup(key).await;
        self.0.tiers.outdate(*key);
        // A disk may have answered another lookup meanwhile.
        let Some(variants) = variants.or_else(|| self.peek(key)) else { return };
        for object in &variants.objects {
            self.remove(object).await;
        }
    }

    /// The part of the store that the cluster works with.
    #[doc(hidden)]
    pub fn logs(&self) -> &Logs {
        &self.0.logs
    }

    /// The purges that are applied here, now. Take it before asking the origin.
    pub fn stamp(&self) -> Stamp {
        self.0.purges.stamp()
    }

    /// Watches the applied versions.
    pub fn stamps(&self) -> watch::Receiver<Stamp> {
        self.0.purges.stamps()
    }

    /// Watches the catalog, which is the logs' state other than purges.
    pub fn catalog(&self) -> watch::Receiver<Arc<Catalog>> {
        self.0.purges.catalog()
    }

    /// Makes room in the catalog, durably: see [`Catalog::forget_deletions`].
    pub async fn forget_deletions(
        &self,
        before_ms: UnixMs,
        keep: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<(), StoreError> {
        self.0.logs.forget_deletions(before_ms, keep).await
    }

    /// The catalog, with the positions of exactly the entries that it contains.
    pub async fn snapshot(&self) -> Result<(Stamp, Arc<Catalog>), StoreError> {
        self.0.logs.snapshot().await
    }

    /// Merges another node's catalog, durably. Returns the buckets whose head it replaced.
    pub async fn merge_catalog(&self, encoded: Vec<ServiceChange>) -> Result<Vec<String>, StoreError> {
        self.0.logs.merge_catalog(encoded).await
    }

    /// Whether the disk has stopped answering.
    pub fn is_stalled(&self) -> bool {
        self.0.logs.is_stalled()
    }

    /// Deletes about so many bytes of the oldest bodies, to make room in the data directory.
    pub async fn give_back(&self, bytes: u64) {
        if let Some(volume) = self.0.tiers.volumes.first()
            && volume.disk.send(Job::GiveBack(bytes)).await
        {
            volume.flush().await;
        }
    }

    /// Appends a change to a standalone node's own log. It is durable and applied on success, and not applied on error.
    /// A non-zero `key` makes the call idempotent: a repeat returns the original entry. A log that came from another
    /// node is continued in a new epoch. There is no timeout, and a started write completes even if the future is
    /// dropped.
    pub async fn write(&self, change: Change, key: u128, at_ms: UnixMs) -> Result<Entry, StoreError> {
        self.0.logs.write(change, key, at_ms).await
    }

    /// Declares that batches and merged catalogs are durable on other nodes. From now on they take effect in memory while
    /// the disk fails or hangs, and the store holds a reserve of space for the logs.
    pub fn replicate(&self) {
        self.0.logs.replicate()
    }

    /// Applies a batch's new entries like [`write`](Self::write), with one sync. Returns whether any were new. A later
    /// epoch replaces the current one, and an earlier one is ignored. If the batch has a base, the entries it omits are
    /// skipped, and objects fetched before them must be revalidated.
    pub async fn apply(&self, batch: Batch) -> Result<bool, StoreError> {
        self.0.logs.apply(batch).await
    }

    /// Like [`apply`](Self::apply), but a standalone node waits for a stalled disk.
    pub async fn apply_at_length(&self, batch: Batch) -> Result<bool, StoreError> {
        self.0.logs.apply_at_length(batch).await
    }

    /// Returns a bounded part of the entries that a node at `there` lacks. Repeat until the result is empty.
    pub async fn missing(&self, there: Stamp) -> Result<Vec<Batch>, StoreError> {
        self.0.logs.missing(there).await
    }

    /// The entries of one log after `there`; `None` if there are none. Recent entries come from memory.
    pub async fn missing_of(
        &self,
        region: &Region,
        there: Option<Version>,
    ) -> Result<Option<Batch>, StoreError> {
        self.0.logs.missing_of(region, there).await
    }

    /// The version and proposal time of the entry with this key. Covers the last 65,536 keyed entries of the log's
    /// current epoch.
    pub fn find(&self, region: &Region, key: u128) -> Option<(Version, UnixMs)> {
        self.0.purges.find(region, key)
    }

    /// Returns the entry if it is still retained.
    pub async fn entry(&self, id: &EntryId) -> Result<Option<Entry>, StoreError> {
        self.0.logs.entry(id).await
    }

    /// Whether the object is purged. Costs one integer comparison if no purge arrived since its last check.
    pub fn purged(&self, object: &Object) -> Purged {
        self.0.purges.check(object)
    }

    /// The purge check for a response that is not an object yet.
    pub fn purged_subject(&self, subject: Subject<'_>, stamp: &Versions) -> Purged {
        self.0.purges.check_subject(subject, stamp)
    }

    /// Waits until all that was queued for the disk before is written.
    pub async fn flush(&self) {
        for volume in self.0.tiers.volumes.open() {
            volume.flush().await;
        }
    }

    /// Flushes the queue and stops the tasks. Objects still arriving are not recorded. Writes to a stalled disk are
    /// abandoned.
    pub async fn close(&self) {
        let Inner { tiers, disks, health, tasks, stop, .. } = &*self.0;
        stop.cancel();
        tasks.close();
        disks.close().await;
        let close = async {
            disks.close_ledger().await;
            tasks.wait().await;
            let (index, now) = (tiers.index.clone(), disks.now());
            let flush = move || index.note_time(now).and_then(|()| index.flush());
            if let Ok(Err(error)) = spawn_blocking(flush).await {
                tracing::warn!(%error, "the index was not flushed; its log is replayed at the next start");
            }
        };
        let close = health.logs.unless_stalled(health.writes.unless_stalled(close));
        if !matches!(tokio::time::timeout(CLOSE_TIMEOUT, close).await, Ok(Some(Some(())))) {
            let dir = tiers.settings.dir.display();
            tracing::error!(%dir, "the disk does not answer, so pending writes are dropped");
            // Closing RocksDB would wait for the disk, so leak it.
            std::mem::forget(tiers.clone());
        }
    }

    /// Closes the store and unlocks its directories for another process. Readers go on, fills pass through memory, and lookups miss.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn hand_over(&self) {
        let tiers = self.0.tiers.clone();
        tiers.volumes.is_handed_over.store(true, Relaxed);
        self.close().await;
        tiers.memory.retire();
        self.0.hot_heads.clear();
        let index = tiers.index.clone();
        // If the disk hangs, the next process reports the lock.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, spawn_blocking(move || index.close())).await;
        drop(spawn_blocking(move || tiers.memory.shrink_to_readers()));
    }

    #[doc(hidden)]
    pub fn is_handed_over(&self) -> bool {
        self.0.tiers.volumes.is_handed_over.load(Relaxed)
    }

    /// Filters out hard-purged variants, and those whose disk is lost.
    fn unpurged(&self, variants: Arc<Variants>) -> Option<Arc<Variants>> {
        let is_gone = |object: &Arc<Object>| {
            self.purged(object) == Purged::Hard || self.0.tiers.volumes.is_stranded(&object.body)
        };
        if !variants.objects.iter().any(is_gone) {
            return Some(variants);
        }
        let (gone, kept): (Vec<_>, Vec<_>) = variants.objects.iter().cloned().partition(is_gone);
        for object in &gone {
            self.0.tiers.outdate_replaced(object);
            self.0.tiers.drop_from_memory(object);
        }
        (!kept.is_empty()).then(|| Arc::new(Variants::new(kept)))
    }
}
