//! Keeps slices that do not go to the disk until their readers have them.
//!
//! Bodies share a few queues, whose oldest slices give way. A reader that pauses therefore loses what was fetched ahead
//! of it, and takes no room from others. The slices of a body without readers expire.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::{
    clock,
    machine::Machine,
    memory::{Lease, Use, budget},
};
use tokio::time::Instant;

use super::{
    body::{Body, WeakBody},
    memory::SliceBuf,
    tiers::Tiers,
};

const BYTES_PER_CORE: usize = 16 << 20;
/// The reader of an older slice has paused or left.
const UNREAD_MAX: Duration = Duration::from_secs(10);

pub(super) struct Transit(Box<[Queue]>);

pub(super) struct Queue {
    slices: Mutex<VecDeque<Entry>>,
    slices_max: usize,
    /// Each [`Loan`] holds this.
    loans: Arc<()>,
}

/// A slice that waits for a reader, in this queue or in the reader's own.
#[derive(Debug)]
pub(super) struct Loan {
    _slice: Arc<SliceBuf>,
    _lease: Lease,
    _counted: Arc<()>,
}

struct Entry {
    body: WeakBody,
    /// The offset of its last byte.
    last: u64,
    is_read: bool,
    since: Instant,
    _loan: Loan,
}

/// Whether bodies hold half of what the memory budget allows them. Fills then keep as little as they can.
pub(super) fn is_memory_short() -> bool {
    budget().used_bytes(Use::Bodies) > budget().allowed_bytes(Use::Bodies) / 2
}

/// Drops abandoned slices, for ever.
pub(super) async fn expire(tiers: Arc<Tiers>) {
    let mut ticks = clock::ticks(UNREAD_MAX / 2);
    loop {
        ticks.tick().await;
        tiers.transit.0.iter().for_each(Queue::drop_abandoned);
    }
}

impl Transit {
    pub fn new(slice_bytes: u32) -> Self {
        Self::on(Machine::current(), budget().room_bytes(), slice_bytes)
    }

    fn on(machine: Machine, room_bytes: u64, slice_bytes: u32) -> Self {
        let bytes = (BYTES_PER_CORE * machine.cores.max(2)).min((room_bytes / 8) as usize);
        // Each must hold all that a body fetches ahead, so little memory gives fewer queues and not shorter ones.
        let count = (bytes / (4 * BYTES_PER_CORE)).max(1);
        let slices_max = (bytes / count / slice_bytes.max(1) as usize).clamp(4, 1024);
        Self(
            (0..count)
                .map(|_| Queue { loans: Arc::default(), slices: Mutex::default(), slices_max })
                .collect(),
        )
    }

    pub fn of(&self, body: u64) -> &Queue {
        &self.0[BuildHasherDefault::<DefaultHasher>::default().hash_one(body) as usize % self.0.len()]
    }
}

impl Queue {
    pub fn lend(&self, slice: Arc<SliceBuf>) -> Loan {
        let lease = budget().charge(Use::Bodies, slice.as_slice().len() as u64);
        Loan { _slice: slice, _lease: lease, _counted: self.loans.clone() }
    }

    /// Whether as many slices wait for readers as the queue holds.
    pub fn is_crowded(&self) -> bool {
        let Some(excess) = (Arc::strong_count(&self.loans) - 1).checked_sub(self.slices_max) else {
            return false;
        };
        let now = Instant::now();
        self.slices.lock().iter().filter(|entry| entry.is_read || now - entry.since > UNREAD_MAX).count()
            <= excess
    }

    pub fn keep(&self, body: &Body, start: u64, slice: Arc<SliceBuf>) {
        let mut slices = self.slices.lock();
        if slices.len() == self.slices_max {
            let oldest = slices.iter().position(|entry| entry.is_read).unwrap_or_default();
            slices.remove(oldest);
        }
        let last = start + slice.as_slice().len() as u64 - 1;
        slices.push_back(Entry {
            body: body.downgrade(),
            last,
            is_read: false,
            since: Instant::now(),
            _loan: self.lend(slice),
        });
    }

    /// Lets go of the slices that end in `read`. If the body has further readers, they only give way first.
    pub fn pass(&self, body: u64, read: Range<u64>, is_shared: bool) {
        self.slices.lock().retain_mut(|entry| {
            let is_passed = entry.body.id == body && read.contains(&entry.last);
            entry.is_read |= is_passed;
            !is_passed || is_shared
        });
    }

    /// Young slices stay, since a player that has read one range soon asks for the next.
    fn drop_abandoned(&self) {
        let now = Instant::now();
        // Dropping the last handle of a body locks this queue, so these outlive the lock.
        let mut bodies = Vec::new();
        self.slices.lock().retain(|entry| {
            let Some(body) = entry.body.upgrade() else { return false };
            let is_wanted = body.has_readers() || now - entry.since <= UNREAD_MAX;
            bodies.push(body);
            is_wanted
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_cores_get_more_queues_if_memory_allows() {
        let queues = |cores, room_bytes| {
            let transit = Transit::on(Machine::new(cores, room_bytes, 1_024), room_bytes, 256 << 10);
            (transit.0.len(), transit.of(7).slices_max)
        };
        assert_eq!(
            [queues(2, 64 << 30), queues(32, 64 << 30), queues(32, 256 << 20)],
            [(1, 128), (8, 256), (1, 128)]
        );
    }
}
