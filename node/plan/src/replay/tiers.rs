//! A node's memory and disk, without the bytes.

use std::collections::VecDeque;

use starling_store::{
    Settings,
    eviction::{BoundedCache, Cached},
    popularity::{Item, Popularity},
    segment_bytes, usable_bytes,
};

use super::{Map, spool::mix};

const SLICE_BYTES: u64 = 256 << 10;
/// A longer body is cut into fewer and larger parts than a node does.
const SLICES_MAX: u64 = 64;
/// The store packs a body up to this size with its head.
const PACKED_BYTES_MAX: u64 = 8 << 10;
/// The store's overhead beside header fields and body: in memory if packed, in memory otherwise, for a slice, on disk.
const PACKED_BYTES: u64 = 300;
const UNPACKED_BYTES: u64 = 1_050;
const SLICE_ENTRY_BYTES: u64 = 176;
const RECORD_BYTES: u64 = 260;
/// The files of an empty index.
const INDEX_BYTES: u64 = 200 << 10;

#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub memory: u64,
    pub disk: u64,
    pub head: u64,
}

pub(super) struct Tiers {
    memory: BoundedCache<u64, Entry>,
    disk: Option<Disk>,
    head_bytes: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    weight: u64,
    object: Object,
}

#[derive(Clone, Copy)]
pub(super) struct Object {
    pub bytes: u64,
    pub fetched_ms: u64,
}

/// Segments that are filled in turn and evicted whole, the oldest first.
struct Disk {
    objects: Map<Stored>,
    segments: VecDeque<Segment>,
    first: u32,
    used: u64,
    settings: Settings,
    share: f64,
    popularity: Popularity,
    /// The bytes that eviction may rewrite.
    credit: u64,
    room: u64,
    segment_bytes: u64,
    /// Eviction keeps this much free.
    headroom: u64,
    record_bytes: u64,
}

struct Stored {
    object: Object,
    segment: u32,
}

#[derive(Default)]
struct Segment {
    keys: Vec<u64>,
    bytes: u64,
}

impl Cached for Entry {
    fn weight(&self) -> u64 {
        self.weight
    }
}

impl Tiers {
    /// The tiers for a sample with this share of the keys.
    pub fn new(Sizes { memory, disk, head }: Sizes, share: f64) -> Self {
        let scaled = |bytes: u64| ((bytes as f64 * share) as u64).max(1);
        let disk = (disk >= 4 * SLICE_BYTES).then(|| Disk {
            objects: Map::default(),
            segments: [Segment::default()].into(),
            first: 0,
            used: 0,
            settings: Settings { disk_bytes_max: disk, ..Settings::default() },
            share,
            popularity: Popularity::new(u64::MAX),
            credit: u64::MAX,
            room: u64::MAX,
            segment_bytes: 0,
            headroom: 0,
            record_bytes: RECORD_BYTES + head * 3 / 2,
        });
        let memory = BoundedCache::with_disks(scaled(memory), scaled(SLICE_BYTES), disk.is_some());
        Self { memory, disk, head_bytes: head }
    }

    pub fn get(&mut self, key: u64) -> Option<Object> {
        let object = self.find(key)?;
        if let Some(disk) = &mut self.disk
            && disk.count(key, object)
        {
            disk.put(key, object);
        }
        Some(object)
    }

    fn find(&self, key: u64) -> Option<Object> {
        let head = self.memory.get(&key).map(|entry| entry.object);
        let has_slices =
            |object: &Object| slices(key, object.bytes).all(|(key, _)| self.memory.get(&key).is_some());
        if let Some(object) = head.filter(has_slices) {
            return Some(object);
        }
        let object = self.disk.as_ref()?.objects.get(&key)?.object;
        self.remember(key, object, true);
        Some(object)
    }

    /// `is_new`: [`Self::get`] found nothing, and has not counted the request.
    pub fn put(&mut self, key: u64, object: Object, is_new: bool) {
        self.remember(key, object, self.disk.is_none() || self.memory.admits(object.bytes));
        if let Some(disk) = &mut self.disk {
            disk.measure();
            if is_new {
                disk.count(key, object);
            }
            disk.put(key, object);
        }
    }

    fn remember(&self, key: u64, object: Object, with_slices: bool) {
        let own = match object.bytes {
            bytes @ ..=PACKED_BYTES_MAX => PACKED_BYTES + bytes,
            bytes @ ..=SLICE_BYTES => UNPACKED_BYTES + bytes,
            _ => UNPACKED_BYTES,
        };
        // The head enters first, and gains its body's weight in place.
        self.memory.put(key, Entry { weight: self.head_bytes + UNPACKED_BYTES, object });
        self.memory.put(key, Entry { weight: self.head_bytes + own, object });
        for (key, bytes) in slices(key, object.bytes).filter(|_| with_slices) {
            self.memory.put(key, Entry { weight: SLICE_ENTRY_BYTES + bytes, object });
            // The client that caused the fetch reads the slice, which counts as a use.
            self.memory.get(&key);
        }
    }
}

impl Disk {
    /// The room shrinks as the index grows.
    fn measure(&mut self) {
        let index_bytes =
            INDEX_BYTES + ((self.objects.len() as u64 * self.record_bytes) as f64 / self.share) as u64;
        let usable = usable_bytes(&self.settings, index_bytes);
        let (segment, scaled) =
            (segment_bytes(usable), |bytes: u64| ((bytes as f64 * self.share) as u64).max(1));
        self.room = self.room.min(scaled(usable - segment));
        (self.segment_bytes, self.headroom) = (scaled(segment), scaled(segment.max(SLICE_BYTES)));
        self.popularity.set_capacity(self.room);
    }

    /// Returns whether the request promotes the object.
    fn count(&self, key: u64, object: Object) -> bool {
        let is_promoted = self.popularity.count(Item(key), object.bytes);
        if is_promoted {
            self.popularity.advance(object.bytes);
        }
        is_promoted
    }

    fn put(&mut self, key: u64, object: Object) {
        // A revalidation writes no body.
        if let Some(stored) = self.objects.get_mut(&key).filter(|stored| stored.object.bytes == object.bytes)
        {
            stored.object = object;
            return;
        }
        let cost = object.bytes + self.record_bytes;
        let is_full = self.used + 2 * self.headroom + cost >= self.room;
        if cost > self.room || (is_full && !self.popularity.is_popular(Item(key))) {
            self.objects.remove(&key);
            return;
        }
        self.append(key, object);
        while self.segments.len() > 1 && self.used + self.headroom > self.room {
            self.evict();
        }
    }

    fn evict(&mut self) {
        let (oldest, number) = (self.segments.pop_front().unwrap_or_default(), self.first);
        (self.first, self.used) = (number + 1, self.used - oldest.bytes);
        self.credit = self.credit.min(self.room / 8) + oldest.bytes / 8 * 7;
        for key in oldest.keys {
            let is_here = self.objects.get(&key).is_some_and(|stored| stored.segment == number);
            let Some(stored) = is_here.then(|| self.objects.remove(&key)).flatten() else { continue };
            let cost = stored.object.bytes + self.record_bytes;
            if cost <= self.credit && self.popularity.survives(Item(key)) {
                self.credit -= cost;
                self.append(key, stored.object);
            } else {
                self.popularity.evicted(Item(key));
            }
        }
    }

    fn append(&mut self, key: u64, object: Object) {
        if self.active().bytes >= self.segment_bytes {
            self.segments.push_back(Segment::default());
        }
        let (cost, segment) = (object.bytes + self.record_bytes, self.first + self.segments.len() as u32 - 1);
        self.objects.insert(key, Stored { object, segment });
        self.used += cost;
        let active = self.active();
        active.bytes += cost;
        active.keys.push(key);
    }

    fn active(&mut self) -> &mut Segment {
        self.segments.back_mut().expect("the active segment is never evicted")
    }
}

/// The keys and sizes of a body's slices. A body of one slice stays with its head.
fn slices(key: u64, bytes: u64) -> impl Iterator<Item = (u64, u64)> {
    let size = SLICE_BYTES.max(bytes.div_ceil(SLICES_MAX));
    let count = if bytes > SLICE_BYTES { bytes.div_ceil(size) } else { 0 };
    (0..count).map(move |at| (mix(key, at), size.min(bytes - at * size)))
}
