//! A node's memory and disk, without the bytes.

use std::collections::VecDeque;

use starling_store::eviction::{BoundedCache, Cached};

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
/// An object that was read from disk this often survives the eviction of its segment.
const HOT_READS: u8 = 2;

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
    room: u64,
    segment_bytes: u64,
    record_bytes: u64,
}

struct Stored {
    object: Object,
    segment: u32,
    reads: u8,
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
        let room = disk - (8 * (disk / 64).clamp(128 << 10, 8 << 20)).min(disk / 4);
        let disk = (disk >= 4 * SLICE_BYTES).then(|| Disk {
            objects: Map::default(),
            segments: [Segment::default()].into(),
            first: 0,
            used: 0,
            room: scaled(room),
            segment_bytes: scaled((room / 64).clamp(8 << 20, 128 << 20).min(room / 4)),
            record_bytes: RECORD_BYTES + head * 3 / 2,
        });
        Self { memory: BoundedCache::new(scaled(memory), scaled(SLICE_BYTES)), disk, head_bytes: head }
    }

    pub fn get(&mut self, key: u64) -> Option<Object> {
        let head = self.memory.get(&key).map(|entry| entry.object);
        let has_slices =
            |object: &Object| slices(key, object.bytes).all(|(key, _)| self.memory.get(&key).is_some());
        if let Some(object) = head.filter(has_slices) {
            return Some(object);
        }
        let stored = self.disk.as_mut()?.objects.get_mut(&key)?;
        stored.reads = stored.reads.saturating_add(1);
        let object = stored.object;
        self.remember(key, object, true);
        Some(object)
    }

    pub fn put(&mut self, key: u64, object: Object) {
        self.remember(key, object, self.disk.is_none() || self.memory.admits(object.bytes));
        if let Some(disk) = &mut self.disk {
            disk.put(key, object, |key| self.memory.contains_key(&key));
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
    fn put(&mut self, key: u64, object: Object, is_in_memory: impl Fn(u64) -> bool) {
        // A revalidation writes no body.
        if let Some(stored) = self.objects.get_mut(&key).filter(|stored| stored.object.bytes == object.bytes)
        {
            stored.object = object;
            return;
        }
        let cost = object.bytes + self.record_bytes;
        if cost > self.room {
            return;
        }
        if self.active().bytes + cost > self.segment_bytes {
            self.segments.push_back(Segment::default());
            while self.segments.len() > 1
                && self.used + self.segment_bytes.max(cost).saturating_sub(self.active().bytes) > self.room
            {
                self.evict(&is_in_memory);
            }
        }
        self.append(key, Stored { object, segment: 0, reads: 0 });
    }

    fn evict(&mut self, is_in_memory: &impl Fn(u64) -> bool) {
        let oldest = self.segments.pop_front().unwrap_or_default();
        let (number, mut room) = (self.first, self.segment_bytes / 2);
        (self.first, self.used) = (number + 1, self.used - oldest.bytes);
        for key in oldest.keys {
            let is_here = self.objects.get(&key).is_some_and(|stored| stored.segment == number);
            let Some(stored) = is_here.then(|| self.objects.remove(&key)).flatten() else { continue };
            let cost = stored.object.bytes + self.record_bytes;
            let fits = cost <= room && self.active().bytes + cost <= self.segment_bytes;
            if fits && (stored.reads >= HOT_READS || is_in_memory(key)) {
                room -= cost;
                self.append(key, stored);
            }
        }
    }

    fn append(&mut self, key: u64, stored: Stored) {
        let (cost, segment) =
            (stored.object.bytes + self.record_bytes, self.first + self.segments.len() as u32 - 1);
        self.objects.insert(key, Stored { segment, ..stored });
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
