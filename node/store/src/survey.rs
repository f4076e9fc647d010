//! Counts what a purge would remove, in bounded time and memory.
//!
//! Keys are hashes, so those below a bound are a random sample, and it is the same sample on every node. One survey runs
//! at a time. It locks one entry at a time, and its reads bypass the index's cache.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use starling_proto::{
    Key,
    cache::encoding::Coding,
    purge::{Purged, Selector},
};
use tokio::runtime::Handle;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Store,
    errors::IndexError,
    inspect::{InspectError, Matcher, StoredCopy},
    purges::Purges,
    record::Record,
    tiers::Tiers,
    volumes::Volume,
};

/// A survey evaluates about so many objects of each tier.
const OBJECTS_MAX: usize = 100_000;
/// It reads so many however slow the machine is, since fewer would say little.
const OBJECTS_MIN: usize = 2_048;
/// The time for each tier.
const TIER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for all, with the wait for other surveys.
const TIMEOUT: Duration = Duration::from_secs(5);
const BATCH: usize = 256;
const SAMPLE_MAX: usize = 1_000;

/// The objects of one node that a purge would remove.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Survey {
    /// Stored responses, without those that the node compressed.
    pub objects: f64,
    /// Their body bytes, with those that the node compressed.
    pub bytes: f64,
    /// The share of the cache that was read. With 1, the counts are exact.
    pub share: f64,
    /// All matches up to `sample_until`, by which other nodes' copies of the same objects are recognised.
    pub sample: Vec<Surveyed>,
    pub sample_until: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Surveyed {
    /// The start of the key.
    pub position: u64,
    /// A hash of the key and the variant.
    pub id: u64,
    /// The length of the whole body.
    pub bytes: u64,
}

struct Scan {
    tiers: Arc<Tiers>,
    purges: Arc<Purges>,
    matcher: Matcher,
    /// These are looked up, and so are no part of the sample.
    keys: HashSet<Key>,
    objects_max: usize,
    sample: BTreeMap<(u64, u64), u64>,
    sample_until: u64,
}

#[derive(Clone, Copy, Default)]
struct Count {
    objects: f64,
    bytes: f64,
}

impl Store {
    /// Counts the objects of a service that match. Those under `keys` are counted exactly, however large the cache is.
    pub async fn survey(
        &self,
        service: &str,
        selectors: &[Selector],
        keys: HashSet<Key>,
    ) -> Result<Survey, InspectError> {
        self.survey_up_to(OBJECTS_MAX, Matcher::new(service, selectors), keys).await
    }

    pub(super) async fn survey_up_to(
        &self,
        objects_max: usize,
        matcher: Matcher,
        keys: HashSet<Key>,
    ) -> Result<Survey, InspectError> {
        let (tiers, purges) = (Arc::clone(&self.0.tiers), Arc::clone(&self.0.purges));
        let (sample, sample_until) = (BTreeMap::new(), u64::MAX);
        let scan = Scan { tiers, purges, matcher, keys, objects_max, sample, sample_until };
        let survey = async {
            // The thread holds the lock, since it outlasts a timeout.
            let turn = Arc::clone(&self.0.surveying).lock_owned().await;
            self.0.tasks.spawn_blocking(move || (scan.run(), turn).0).await.ok()
        };
        Ok(tokio::time::timeout(TIMEOUT, survey).await.ok().flatten().ok_or(InspectError::Slow)??)
    }
}

impl Scan {
    fn run(mut self) -> Result<Survey, IndexError> {
        let mut exact = Count::default();
        for key in self.keys.clone() {
            let mut records = Vec::new();
            for volume in self.tiers.volumes.holders(&key) {
                records.extend(read(&volume, move |volume| volume.variants(&key))?.unwrap_or_default());
            }
            for copy in self.tiers.copies(key, records) {
                self.add(key, &copy, &mut exact);
            }
        }
        let entries = self.tiers.memory.entries();
        // The conversion saturates.
        let until = (u64::MAX as f64 * self.objects_max as f64 / entries.max(1) as f64) as u64;
        let mut counted = HashSet::new();
        let (on_disk, until) = self.disk(until, &mut counted)?;
        let (in_memory, visited) = self.memory(until, &counted);
        let share = (until as f64 / u64::MAX as f64).max(f64::EPSILON);
        let sum = |of: fn(Count) -> f64| of(exact) + (of(on_disk) + of(in_memory) / visited) / share;
        let sample_until = self.sample_until.min(until);
        let sample = self.sample.into_iter().filter(|((position, _), _)| *position <= sample_until);
        Ok(Survey {
            objects: sum(|count| count.objects),
            bytes: sum(|count| count.bytes),
            share: share * visited,
            sample: sample.map(|((position, id), bytes)| Surveyed { position, id, bytes }).collect(),
            sample_until,
        })
    }

    /// Reads the indexes up to the position `until`, and returns how far it came. `counted` gets the bodies that match.
    fn disk(&mut self, until: u64, counted: &mut HashSet<u64>) -> Result<(Count, u64), IndexError> {
        let (mut count, mut seen, begun) = (Count::default(), 0, Instant::now());
        let volumes = self.tiers.volumes.open().into_iter();
        let mut cursors: Vec<_> =
            volumes.map(|volume| Cursor { volume, page: VecDeque::new(), next: Some(Vec::new()) }).collect();
        loop {
            cursors.iter_mut().try_for_each(Cursor::fill)?;
            cursors.retain(|cursor| !cursor.page.is_empty());
            let Some(cursor) = cursors.iter_mut().min_by_key(|cursor| cursor.page[0].0) else { break };
            let Some((key, id, mut record)) = cursor.page.pop_front() else { break };
            if position(key) > until {
                return Ok((count, until));
            }
            if seen == self.objects_max || is_late(seen, begun) {
                return Ok((count, position(key)));
            }
            seen += 1;
            let is_sampled =
                !self.keys.contains(&key) && !cursor.volume.member.outdated.of(&key).contains(id);
            if !is_sampled || !self.matcher.matches(record.subject()) {
                continue;
            }
            if !record.is_whole() {
                let complete =
                    move |volume: &Volume| volume.index.complete(&key, id, &mut record).map(|()| record);
                let Some(completed) = read(&cursor.volume, complete)? else { continue };
                record = completed;
            }
            if self.add(key, &record.into(), &mut count) {
                counted.insert(id);
            }
        }
        Ok((count, until))
    }

    /// Counts what only memory has. It also returns the share of the entries that it visited in time.
    fn memory(&mut self, until: u64, counted: &HashSet<u64>) -> (Count, f64) {
        let (mut count, tiers, begun) = (Count::default(), Arc::clone(&self.tiers), Instant::now());
        for (visited, head) in tiers.memory.heads().enumerate() {
            if is_late(visited, begun) {
                return (count, visited as f64 / tiers.memory.entries().max(visited as u64 + 1) as f64);
            }
            let is_sampled = |(key, _): &(Key, _)| position(*key) <= until && !self.keys.contains(key);
            let Some((key, held)) = head.filter(is_sampled) else { continue };
            for object in tiers.objects(key, held) {
                if !counted.contains(&object.body.id()) && self.matcher.matches(object.subject()) {
                    self.add(key, &tiers.copy_of(&object, None), &mut count);
                }
            }
        }
        (count, 1.0)
    }

    /// Counts a copy, and returns whether it matches.
    fn add(&mut self, key: Key, copy: &StoredCopy, count: &mut Count) -> bool {
        let subject = copy.subject();
        if !self.matcher.matches(subject) || self.purges.check_subject(subject, &copy.stamp) == Purged::Hard {
            return false;
        }
        count.bytes += copy.bytes as f64;
        if copy.coding == Coding::Identity {
            count.objects += 1.0;
            let values = copy.head.vary.iter().map(|(_, value)| value.as_deref().unwrap_or("\n"));
            let id = values.fold(position(key), |id, value| xxh3_64_with_seed(value.as_bytes(), id));
            self.sample.insert((position(key), id), copy.total.unwrap_or(copy.bytes));
        }
        if self.sample.len() > SAMPLE_MAX
            && let Some(((dropped, _), _)) = self.sample.pop_last()
        {
            self.sample_until = self.sample_until.min(dropped.saturating_sub(1));
        }
        true
    }
}

/// The unread records of one volume.
struct Cursor {
    volume: Arc<Volume>,
    page: VecDeque<(Key, u64, Record<'static>)>,
    next: Option<Vec<u8>>,
}

impl Cursor {
    fn fill(&mut self) -> Result<(), IndexError> {
        while self.page.is_empty()
            && let Some(from) = self.next.take()
            && let Some((page, next)) = read(&self.volume, move |volume| volume.index.page(&from, BATCH))?
        {
            (self.page, self.next) = (page.into(), next);
        }
        Ok(())
    }
}

/// Reads on the volume's own threads, so that a disk that hangs is left out. Returns `None` for such a disk.
fn read<T: Send + 'static>(
    volume: &Arc<Volume>,
    work: impl FnOnce(&Volume) -> Result<T, IndexError> + Send + 'static,
) -> Result<Option<T>, IndexError> {
    let own = volume.clone();
    Handle::current().block_on(volume.disk.look_up(move || work(&own))).transpose()
}

fn is_late(read: usize, begun: Instant) -> bool {
    read >= OBJECTS_MIN && read.is_multiple_of(BATCH) && begun.elapsed() > TIER_TIMEOUT
}

fn position(key: Key) -> u64 {
    (u128::from_be_bytes(*key.as_bytes()) >> 64) as u64
}
