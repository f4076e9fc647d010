//! Each core's own handles to the heads that it serves most, so that their hits write nothing that cores share.
//!
//! 1. A core counts the hits of the first keys that it serves in a period.
//! 2. After [`HITS_MIN`] hits of a key, it takes a [`HotHead`], which serves the further ones.
//! 3. The end of the period drops all counts and handles.
//!
//! Invariants:
//! - A handle serves only while its entry is in the memory tier, and each hit checks the purges.
//! - A handle holds all bytes of its bodies, so it needs no disk.
//! - The tier does not see these hits, so it evicts no entry that has a handle.
//! - Popularity does not see them either. The earlier hits gave the key the top score, and a handle ends when scores fade.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::per_core::{KeyMap, PerCore};
use starling_proto::{
    FieldList, Key,
    cache::{encoding::Coding, storing::StoredHead},
};

use super::{
    hot_body::{HITS_MIN, HotBody},
    memory::CachedHead,
    packed::PackedHead,
    tiers::Tiers,
};

const PERIOD: Duration = Duration::from_secs(1);
/// The keys that a core counts in a period. One with a large share of the hits is nearly always among them.
const KEYS_MAX: usize = 200;
/// The pinned entries weigh at most the memory budget divided by this, and so do the handles themselves.
const BUDGET_DIVISOR: u64 = 16;
/// A handle takes about this much for each piece of a body.
const PIECE_BYTES: u64 = 256;

/// One core's handle to an entry of the memory tier.
pub struct HotHead {
    pub held: CachedHead,
    /// The fields of a packed object as clients see them. Its first hit sets them.
    pub client_fields: OnceLock<FieldList>,
    /// `None` unless the entry is packed.
    decoded: Option<Decoded>,
    bodies: Vec<HotBody>,
    /// The weight of the entry and its slices. All handles to one entry agree on it.
    entry_bytes: u64,
    /// The first handle to an entry adds `entry_bytes` to this, and the last one subtracts them.
    pinned_bytes: Arc<AtomicU64>,
    fading_ticks: u32,
}

struct Decoded {
    key_text: Box<[u8]>,
    head: StoredHead,
    coding: Coding,
}

impl HotHead {
    /// `None` if a body is too long, or not all in memory.
    fn new(held: CachedHead, tiers: &Tiers, pinned_bytes: &Arc<AtomicU64>) -> Option<Self> {
        let mut bodies = Vec::new();
        let mut decoded = None;
        match &held {
            CachedHead::Packed(packed) => {
                let head = packed.head();
                bodies.push(HotBody::of_buffer(packed.body_id(), packed.body()));
                decoded = Some(Decoded {
                    key_text: head.key_text.into(),
                    head: head.unpack(Vec::new()),
                    coding: head.coding,
                });
            }
            CachedHead::Ready(variants) => {
                for object in &variants.objects {
                    bodies.push(HotBody::of(&object.body, tiers)?);
                }
            }
        }

        let slice_bytes = u64::from(tiers.settings.slice_bytes);
        let long_bodies = bodies.iter().map(|body| body.total).filter(|total| *total > slice_bytes);
        let entry_bytes = held.weight() + long_bodies.sum::<u64>();
        if held.residence().pin() {
            pinned_bytes.fetch_add(entry_bytes, Relaxed);
        }
        Some(Self {
            held,
            client_fields: OnceLock::new(),
            decoded,
            bodies,
            entry_bytes,
            pinned_bytes: Arc::clone(pinned_bytes),
            fading_ticks: tiers.popularity.fading_ticks(),
        })
    }

    /// The memory that the handle takes beside its entry, roughly.
    fn own_bytes(&self) -> u64 {
        match &self.held {
            CachedHead::Packed(packed) => PIECE_BYTES + 2 * (packed.weight() - packed.body_bytes()),
            CachedHead::Ready(_) => {
                self.bodies.iter().map(|body| body.pieces.len() as u64 * PIECE_BYTES).sum()
            }
        }
    }

    /// The head of a packed object, without the work of decoding it.
    #[inline]
    pub fn packed_head(&self) -> Option<PackedHead<'_>> {
        let Decoded { key_text, head, coding } = self.decoded.as_ref()?;
        Some(PackedHead::new(key_text, head, *coding))
    }

    /// The entry's body with this id.
    #[inline]
    pub fn body(&self, id: u64) -> Option<&HotBody> {
        self.bodies.iter().find(|body| body.id == id)
    }
}

impl Drop for HotHead {
    fn drop(&mut self) {
        if self.held.residence().unpin() {
            self.pinned_bytes.fetch_sub(self.entry_bytes, Relaxed);
        }
    }
}

pub(super) struct HotHeads {
    tiers: Arc<Tiers>,
    tables: PerCore<Mutex<Table>>,
    table_bytes_max: u64,
    /// Each entry counts once, however many cores serve it.
    pinned_bytes: Arc<AtomicU64>,
}

#[derive(Default)]
struct Table {
    keys: KeyMap<Heat>,
    /// The memory that the handles here take beside their entries.
    bytes: u64,
}

enum Heat {
    Hits(u32),
    Hot(Arc<HotHead>),
}

impl HotHeads {
    pub fn new(tiers: Arc<Tiers>) -> Self {
        let tables = PerCore::new(Mutex::<Table>::default);
        let table_bytes_max = tiers.settings.memory_bytes_max / BUDGET_DIVISOR / tables.iter().count() as u64;
        Self { tiers, tables, table_bytes_max, pinned_bytes: Arc::default() }
    }

    /// This core's handle for `key`, if the memory tier would return the same entry.
    pub fn get(&self, key: &Key) -> Option<Arc<HotHead>> {
        let mut table = self.tables.local().lock();
        let Heat::Hot(hot) = table.keys.get(key)? else { return None };
        let is_current = !hot.held.residence().has_ended()
            && !self.tiers.memory.is_retired()
            && hot.fading_ticks == self.tiers.popularity.fading_ticks();
        if is_current {
            return Some(Arc::clone(hot));
        }

        let bytes = hot.own_bytes();
        table.bytes -= bytes;
        table.keys.insert(*key, Heat::Hits(0));
        None
    }

    /// Counts a hit that no handle served, and takes a handle if the key has had enough of them.
    pub fn count_hit(&self, key: &Key) {
        let mut table = self.tables.local().lock();
        let Table { keys, bytes } = &mut *table;
        let has_room = keys.len() < KEYS_MAX;
        match keys.get_mut(key) {
            Some(Heat::Hot(_)) => {}
            Some(Heat::Hits(hits)) if *hits + 1 < HITS_MIN => *hits += 1,
            Some(heat) => {
                *heat = Heat::Hits(0);
                if let Some(held) = self.tiers.memory.peek_head(key)
                    && let Some(hot) = HotHead::new(held, &self.tiers, &self.pinned_bytes)
                    && *bytes + hot.own_bytes() <= self.table_bytes_max
                    && self.pinned_bytes.load(Relaxed)
                        <= self.tiers.settings.memory_bytes_max / BUDGET_DIVISOR
                {
                    *bytes += hot.own_bytes();
                    *heat = Heat::Hot(Arc::new(hot));
                }
            }
            None if has_room => {
                keys.insert(*key, Heat::Hits(1));
            }
            None => {}
        }
    }

    /// Ends one period after another, for ever.
    pub async fn expire(self: Arc<Self>) {
        loop {
            tokio::time::sleep(PERIOD).await;
            self.clear();
        }
    }

    pub fn clear(&self) {
        for table in self.tables.iter() {
            // The handles are freed after the lock is released, so that no hit waits for that.
            let ended = std::mem::take(&mut *table.lock());
            drop(ended);
        }
    }
}
