//! Each core's own handles to the heads that it serves most, so that their hits write nothing that cores share.
//!
//! 1. A core counts the hits of the first keys that it serves in a period.
//! 2. After [`HITS_MIN`] hits of a key, it takes a [`HotHead`], which serves the further ones.
//! 3. The end of the period drops all counts and handles.
//!
//! Invariants:
//! - A handle serves only while its entry is in the memory tier, and each hit checks the purges.
//! - The tier does not see these hits, so it evicts no entry that has a handle.
//! - Popularity does not see them either. The earlier hits gave the key the top score, and a handle ends when scores fade.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use starling_base::per_core::{KeyMap, PerCore};
use starling_proto::{
    FieldList, Key,
    cache::{encoding::Coding, storing::StoredHead},
};

use super::{memory::CachedHead, packed::PackedHead, tiers::Tiers};

const PERIOD: Duration = Duration::from_secs(1);
/// More hits than eviction and popularity can tell apart.
pub(super) const HITS_MIN: u32 = 32;
/// The keys that a core counts in a period. One with a large share of the hits is nearly always among them.
const KEYS_MAX: usize = 200;
/// The entries of all handles together weigh at most the memory budget divided by this.
const BUDGET_DIVISOR: u64 = 16;

/// One core's handle to an entry of the memory tier.
pub struct HotHead {
    pub held: CachedHead,
    /// The fields of a packed object as clients see them. Its first hit sets them.
    pub client_fields: OnceLock<FieldList>,
    /// `None` unless the entry is packed.
    decoded: Option<Decoded>,
    /// Each body's id, and its bytes behind a reference count of this core.
    bodies: Vec<(u64, Bytes)>,
    fading_ticks: u32,
}

struct Decoded {
    key_text: Box<[u8]>,
    head: StoredHead,
    coding: Coding,
}

impl HotHead {
    /// `None` if a body is not a single buffer.
    fn new(held: CachedHead, fading_ticks: u32) -> Option<Self> {
        let mut bodies = Vec::new();
        let mut decoded = None;
        match &held {
            CachedHead::Packed(packed) => {
                let head = packed.head();
                bodies.push((packed.body_id(), packed.body()));
                decoded = Some(Decoded {
                    key_text: head.key_text.into(),
                    head: head.unpack(Vec::new()),
                    coding: head.coding,
                });
            }
            CachedHead::Ready(variants) => {
                for object in &variants.objects {
                    bodies.push((object.body.id(), Bytes::from_owner(object.body.inline()?)));
                }
            }
        }
        held.residence().pin();
        Some(Self { held, client_fields: OnceLock::new(), decoded, bodies, fading_ticks })
    }

    /// The head of a packed object, without the work of decoding it.
    #[inline]
    pub fn packed_head(&self) -> Option<PackedHead<'_>> {
        let Decoded { key_text, head, coding } = self.decoded.as_ref()?;
        Some(PackedHead::new(key_text, head, *coding))
    }

    /// The bytes of the entry's body with this id.
    #[inline]
    pub fn body(&self, id: u64) -> Option<&Bytes> {
        self.bodies.iter().find(|(known, _)| *known == id).map(|(_, bytes)| bytes)
    }
}

impl Drop for HotHead {
    fn drop(&mut self) {
        self.held.residence().unpin();
    }
}

pub(super) struct HotHeads {
    tiers: Arc<Tiers>,
    tables: PerCore<Mutex<Table>>,
    table_bytes_max: u64,
}

#[derive(Default)]
struct Table {
    keys: KeyMap<Heat>,
    /// The weight of the entries that have handles here.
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
        Self { tiers, tables, table_bytes_max }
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

        let bytes = hot.held.weight();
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
                    && *bytes + held.weight() <= self.table_bytes_max
                    && let Some(hot) = HotHead::new(held, self.tiers.popularity.fading_ticks())
                {
                    *bytes += hot.held.weight();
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
