//! Each thread fills one block for each kind of request, and exchanges a full one at the shelf.
//!
//! A full shelf gives up the oldest block of the kind that has most. So each kind is sure of a quarter of the memory, and may use
//! what the others leave.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::{
    access_log::{Record, Subscriber},
    per_core::PerCore,
};

use super::block::Block;

pub(super) const KINDS: [&str; 4] = ["5xx", "4xx", "hit", "other"];

type ByKind<T> = [T; KINDS.len()];

pub(super) struct Store {
    open: PerCore<Mutex<ByKind<Option<Block>>>>,
    shelf: Mutex<Shelf>,
}

#[derive(Default)]
struct Shelf {
    full: ByKind<VecDeque<Arc<Block>>>,
    blocks_max: usize,
    serial: u64,
}

#[derive(Default)]
pub(super) struct Usage {
    pub requests: usize,
    pub bytes: usize,
    pub oldest: Option<Duration>,
}

impl Store {
    pub fn new(bytes_max: usize) -> Self {
        let store = Self { open: PerCore::new(Mutex::default), shelf: Mutex::default() };
        store.resize(bytes_max);
        store
    }

    pub fn resize(&self, bytes_max: usize) {
        let mut shelf = self.shelf.lock();
        shelf.blocks_max = bytes_max / Block::BYTES;
        while shelf.evict().is_some() {}
    }

    /// Each block once, with the newer ones of a kind first. The iterator holds no lock, and keeps no evicted block alive.
    pub fn blocks(&self) -> impl Iterator<Item = Arc<Block>> {
        let open: Vec<_> = self.open.iter().flat_map(|slot| slot.lock().clone()).flatten().collect();
        // One of these may reach the shelf meanwhile.
        let copied: HashSet<_> = open.iter().map(|block| block.serial).collect();
        let full: Vec<_> = self.shelf.lock().full.iter().flatten().rev().map(Arc::downgrade).collect();
        let full = full.into_iter().filter_map(|block| block.upgrade());
        open.into_iter().map(Arc::new).chain(full.filter(move |block| !copied.contains(&block.serial)))
    }

    pub fn usage(&self) -> ByKind<Usage> {
        let mut kinds = ByKind::<Usage>::default();
        for (kind, usage) in kinds.iter_mut().enumerate() {
            self.shelf.lock().full[kind].iter().for_each(|block| usage.add(block));
            // The open block of an idle thread may be much older than the gapless part.
            let shelved = usage.oldest;
            self.open.iter().for_each(|slot| slot.lock()[kind].iter().for_each(|block| usage.add(block)));
            usage.oldest = shelved.or(usage.oldest);
        }
        kinds
    }

    #[cold]
    fn exchange(&self, kind: usize, full: Option<Block>) -> Block {
        let (full, mut shelf) = (full.map(Arc::new), self.shelf.lock());
        shelf.full[kind].extend(full);
        shelf.serial += 1;
        let (serial, spare) = (shelf.serial, shelf.evict());
        drop(shelf);
        Block::new(serial, spare.and_then(Arc::into_inner))
    }
}

impl Subscriber for Store {
    fn offer(&self, record: &Record, _: &mut Vec<u8>) {
        let kind = match record.status {
            500.. => 0,
            400.. => 1,
            _ if record.cache == "hit" => 2,
            _ => 3,
        };
        match &mut self.open.local().lock()[kind] {
            Some(block) if block.has_room(record) => block.push(record),
            open => {
                let empty = self.exchange(kind, open.take());
                open.insert(empty).push(record);
            }
        }
    }
}

impl Shelf {
    /// Removes a block if there are too many.
    fn evict(&mut self) -> Option<Arc<Block>> {
        if self.full.iter().map(VecDeque::len).sum::<usize>() <= self.blocks_max {
            return None;
        }
        self.full.iter_mut().max_by_key(|blocks| blocks.len())?.pop_front()
    }
}

impl Usage {
    fn add(&mut self, block: &Block) {
        self.requests += block.requests();
        self.bytes += Block::BYTES;
        self.oldest = self.oldest.into_iter().chain(block.begins()).min();
    }
}
