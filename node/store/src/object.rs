//! A stored response, and the variants under one key.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use starling_proto::{
    Key,
    cache::{
        encoding::Coding,
        hit::{HitFacts, HitFields},
        storing::StoredHead,
    },
    purge::{Stamp, Subject},
    ring::Hop,
};

use super::{body::Body, residence::Residence};

/// An object's metadata when its body starts to arrive.
#[derive(Clone, Debug)]
pub struct NewObject {
    pub key: Key,
    /// The text the key is made of; compared on lookup, so that a collision is a miss.
    pub key_text: String,
    pub service: Arc<str>,
    /// `host/path?query`, as purges see it.
    pub url: String,
    pub head: StoredHead,
    /// The versions that were applied before the origin was asked.
    pub stamp: Stamp,
    /// The length of the whole body, when it is known.
    pub total: Option<u64>,
    /// The start of the writer's range; 0 for a whole body.
    pub from: u64,
    /// The end of the writer's range; `None` for the end of the body.
    pub until: Option<u64>,
    /// Identity, or which sibling compressed at the edge this is.
    pub coding: Coding,
    /// The hop that supplies the bytes. Only readers at a lower hop wait for them.
    pub fed_by: Hop,
    /// It is not to be committed: its slices stay off the disk and leave memory with its last reader.
    pub transient: bool,
}

/// One stored response: head, stamp, body in slices.
#[derive(Debug)]
pub struct Object {
    pub key: Key,
    /// The text the key is made of; compared on lookup, so that a collision is a miss.
    pub key_text: String,
    pub service: Arc<str>,
    /// `host/path?query`, as purges see it.
    pub url: String,
    pub head: StoredHead,
    /// The versions that were applied before the origin was asked.
    pub stamp: Stamp,
    /// Identity, or which sibling compressed at the edge this is.
    pub coding: Coding,
    /// Its bytes; shared by all heads this representation has had.
    pub body: Body,
    /// Only the released `hit_fields` sets this.
    hit: OnceLock<Option<Box<HitFacts>>>,
    /// The purge table's `seq` at which no purge named this object.
    checked: AtomicU64,
    /// Superseded, removed or aborted: not to be recorded any more.
    dropped: AtomicBool,
    /// The record is not written yet, so the object must stay in memory.
    unrecorded: AtomicBool,
    /// It was committed, and has not settled since.
    pub(super) is_new: AtomicBool,
}

impl Object {
    pub(super) fn new(new: NewObject, body: Body) -> Self {
        let NewObject { key, mut key_text, service, mut url, head, stamp, coding, .. } = new;
        key_text.shrink_to_fit();
        url.shrink_to_fit();
        Self {
            key,
            key_text,
            service,
            url,
            head,
            stamp,
            coding,
            body,
            hit: OnceLock::new(),
            checked: AtomicU64::new(u64::MAX),
            dropped: AtomicBool::new(false),
            unrecorded: AtomicBool::new(false),
            is_new: AtomicBool::new(false),
        }
    }

    /// The same representation under a newer head.
    pub(super) fn freshened(&self, head: StoredHead, stamp: Stamp) -> Self {
        Self {
            key: self.key,
            key_text: self.key_text.clone(),
            service: self.service.clone(),
            url: self.url.clone(),
            head,
            stamp,
            coding: self.coding,
            body: self.body.clone(),
            hit: OnceLock::new(),
            checked: AtomicU64::new(u64::MAX),
            dropped: AtomicBool::new(false),
            unrecorded: AtomicBool::new(false),
            is_new: AtomicBool::new(false),
        }
    }

    /// Whether `other` is the same response, possibly in another allocation.
    pub fn is(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || (self.body.id(), &self.head) == (other.body.id(), &other.head)
    }

    #[doc(hidden)]
    #[deprecated(note = "read `head`")]
    pub fn hit_fields(&self) -> Option<HitFields<'_>> {
        let facts = self.hit.get_or_init(|| HitFacts::of(&self.head).map(Box::new)).as_ref()?;
        Some(HitFields { packed: self.head.headers.as_bytes(), facts })
    }

    /// The attributes that purges match against.
    pub fn subject(&self) -> Subject<'_> {
        Subject { service: &self.service, url: &self.url, tags: &self.head.tags }
    }

    pub(super) fn checked_at(&self) -> u64 {
        self.checked.load(Ordering::Relaxed)
    }

    pub(super) fn set_checked(&self, seq: u64) {
        self.checked.store(seq, Ordering::Relaxed);
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.dropped.load(Ordering::Acquire)
    }

    pub(super) fn set_dropped(&self) {
        self.dropped.store(true, Ordering::Release);
    }

    pub(super) fn set_unrecorded(&self, unrecorded: bool) {
        self.unrecorded.store(unrecorded, Ordering::Release);
    }

    /// Whether the object must stay in memory. It exists only there while it is arriving or not yet recorded. And a
    /// request that holds it may fill its gaps, which a second copy from disk would fetch again.
    pub(super) fn is_pinned(self: &Arc<Self>) -> bool {
        let may_be_filled = || Arc::strong_count(self) > 1 && !self.body.is_whole();
        !self.is_dropped()
            && (self.unrecorded.load(Ordering::Acquire) || self.body.is_arriving() || may_be_filled())
    }

    /// Whether `other` answers the same requests, so that only the newer of the two is kept.
    pub(super) fn is_superseded_by(&self, other: &Object) -> bool {
        self.body.id() == other.body.id()
            || (self.coding == other.coding && self.head.vary == other.head.vary)
    }

    /// Memory use, in bytes.
    pub(super) fn weight(&self) -> u64 {
        let heap = self.key_text.capacity() + self.url.capacity() + self.head.heap_bytes();
        (size_of::<Self>() + ALLOCATION + heap + 4 * ALLOCATION) as u64 + self.body.weight()
    }
}

/// Allocator and reference-count overhead per allocation.
pub(super) const ALLOCATION: usize = 24;

/// The stored responses of one key, newest first.
#[derive(Debug)]
pub struct Variants {
    /// Newest first; bounded by `variants_max`.
    pub objects: Vec<Arc<Object>>,
    /// Computed once, because the memory tier needs a constant weight.
    weight: u64,
    /// They were read from disk and have not been packed since.
    pub(super) is_from_disk: bool,
    /// The request that read them from disk has not been counted as a disk hit yet.
    pub(super) is_uncounted: AtomicBool,
    pub(super) residence: Residence,
}

impl Variants {
    pub(super) fn new(mut objects: Vec<Arc<Object>>) -> Self {
        objects.sort_by_key(|object| std::cmp::Reverse(object.head.response_ms));
        objects.shrink_to_fit();
        let weight = objects.iter().map(|object| object.weight()).sum::<u64>()
            + (size_of::<Self>() + 2 * ALLOCATION) as u64;
        Self {
            objects,
            weight,
            is_from_disk: false,
            is_uncounted: AtomicBool::new(false),
            residence: Residence::default(),
        }
    }

    pub(super) fn from_disk(objects: Vec<Arc<Object>>) -> Self {
        Self { is_from_disk: true, ..Self::new(objects) }
    }

    pub(super) fn weight(&self) -> u64 {
        self.weight
    }
}
