//! Bounds the requests to or from one peer.
//!
//! A long body moves at its client's pace, and may pause. It therefore trades its slot for one of a larger set, and
//! keeps no new request out.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A body is long after this many bytes.
const LONG_BYTES: usize = 32 << 10;
/// The slots for long bodies, as a multiple of those for requests.
const BODIES_PER_REQUEST: usize = 8;

pub(super) struct Slots {
    requests: Arc<Semaphore>,
    bodies: Arc<Semaphore>,
    total: usize,
}

pub(super) struct Slot {
    permit: OwnedSemaphorePermit,
    bytes: usize,
}

impl Slots {
    pub(super) fn new(requests_max: usize) -> Self {
        let bodies_max = BODIES_PER_REQUEST * requests_max;
        let [requests, bodies] = [requests_max, bodies_max].map(|max| Arc::new(Semaphore::new(max)));
        Self { requests, bodies, total: Self::total(requests_max) }
    }

    /// The slots of both kinds.
    pub(super) fn total(requests_max: usize) -> usize {
        requests_max * (1 + BODIES_PER_REQUEST)
    }

    pub(super) fn take(&self) -> Option<Slot> {
        Some(Slot { permit: self.requests.clone().try_acquire_owned().ok()?, bytes: 0 })
    }

    /// Counts the bytes of a slot's body.
    pub(super) fn count(&self, slot: &mut Slot, bytes: usize) {
        slot.bytes = slot.bytes.saturating_add(bytes);
        if slot.bytes >= LONG_BYTES
            && Arc::ptr_eq(slot.permit.semaphore(), &self.requests)
            && let Ok(permit) = self.bodies.clone().try_acquire_owned()
        {
            slot.permit = permit;
        }
    }

    pub(super) fn taken(&self) -> usize {
        self.total - self.requests.available_permits() - self.bodies.available_permits()
    }
}
