//! What the node knows about the content of a disk, whether or not the disk is there.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};

use arc_swap::ArcSwapOption;
use starling_proto::Key;
use tokio_util::sync::CancellationToken;

use super::{Volume, outdated::Outdated};
use crate::{errors::IndexError, index::Index};

/// The first bits of a key are its partition.
const PARTITION_BITS: u32 = 12;
const PARTITIONS: u16 = 1 << PARTITION_BITS;

/// The states of a partition.
const UNKNOWN: u8 = 0;
const EMPTY: u8 = 1;
const WRITTEN: u8 = 2;

pub(crate) struct Member {
    pub(super) number: u8,
    /// It is random, and stands in the disk's label.
    pub(super) id: u64,
    pub outdated: Outdated,
    pub(super) volume: ArcSwapOption<Volume>,
    /// Whether this run of the node has accepted the disk's label before.
    pub(super) is_verified: AtomicBool,
    is_claimed: AtomicBool,
    partitions: Box<[AtomicU8]>,
}

impl Member {
    pub(super) fn away(number: u8, id: u64) -> Self {
        let (outdated, volume, is_verified, is_claimed) = Default::default();
        let partitions = (0..PARTITIONS).map(|_| AtomicU8::new(UNKNOWN)).collect();
        Self { number, id, outdated, volume, is_verified, is_claimed, partitions }
    }

    pub(super) fn claimed(number: u8, id: u64) -> Self {
        Self { is_claimed: true.into(), is_verified: true.into(), ..Self::away(number, id) }
    }

    /// Returns false if a disk has it already. The copy of a disk has the same label.
    pub(super) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, SeqCst)
    }

    pub(super) fn release(&self) {
        self.is_claimed.store(false, SeqCst);
    }

    /// Whether it is away, and has nothing to return with.
    pub(super) fn is_forgotten(&self) -> bool {
        self.outdated.is_all() && !self.is_claimed.load(SeqCst)
    }

    pub(super) fn may_hold(&self, key: &Key) -> bool {
        self.partitions[usize::from(partition(key))].load(SeqCst) != EMPTY
    }

    /// Call this before a record is written.
    pub(super) fn will_hold(&self, key: &Key) {
        self.partitions[usize::from(partition(key))].store(WRITTEN, SeqCst);
    }

    /// Finds the empty partitions, with one seek for each other one; blocks.
    pub(super) fn find_empty(&self, index: &Index, stop: &CancellationToken) -> Result<(), IndexError> {
        let mut from = 0;
        while from < PARTITIONS && !stop.is_cancelled() {
            let next = index.first_key(&(from << (16 - PARTITION_BITS)).to_be_bytes())?;
            let held = next.as_ref().map_or(PARTITIONS, partition);
            for state in &self.partitions[usize::from(from)..usize::from(held)] {
                let _ = state.compare_exchange(UNKNOWN, EMPTY, SeqCst, SeqCst);
            }
            from = held + 1;
        }
        Ok(())
    }
}

pub(super) fn partition(key: &Key) -> u16 {
    u16::from_be_bytes([key.as_bytes()[0], key.as_bytes()[1]]) >> (16 - PARTITION_BITS)
}
