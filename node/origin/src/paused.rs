//! Frees the slots of downloads whose readers have paused, so that they keep no request out of an origin's queue.

use super::queue::Permit;
use parking_lot::Mutex;
use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering::Relaxed},
};

/// A body is watched after this many bytes. A shorter one fits the buffers on the way to its client.
pub(super) const WATCHED_BYTES: usize = 32 << 10;
/// The downloads without a slot, as a multiple of the slots.
const PAUSED_PER_SLOT: usize = 8;

/// The long bodies of one origin.
pub(super) struct Downloads {
    all: Mutex<Vec<Weak<Download>>>,
    paused_max: usize,
}

pub(super) struct Download {
    slot: Mutex<Option<Permit>>,
    /// Whether the reader waits for the origin.
    is_waiting: AtomicBool,
    /// Whether the reader has been here since the last sweep.
    has_read: AtomicBool,
}

impl Downloads {
    pub(super) fn new(slots: usize) -> Self {
        Self { all: Mutex::default(), paused_max: slots.saturating_mul(PAUSED_PER_SLOT) }
    }

    pub(super) fn watch(&self, slot: Permit) -> Arc<Download> {
        let download = Arc::new(Download {
            slot: Mutex::new(Some(slot)),
            is_waiting: false.into(),
            has_read: true.into(),
        });
        let mut all = self.all.lock();
        if all.len() == all.capacity() {
            all.retain(|download| download.strong_count() > 0);
        }
        all.push(Arc::downgrade(&download));
        download
    }

    /// Takes the slots of those that nobody has read since the last call. They continue without one.
    pub(super) fn sweep(&self) {
        let mut open = Vec::new();
        self.all.lock().retain(|download| download.upgrade().map(|download| open.push(download)).is_some());
        let mut paused = open.iter().filter(|download| download.slot.lock().is_none()).count();
        for download in open {
            let is_active = download.has_read.swap(false, Relaxed) || download.is_waiting.load(Relaxed);
            if !is_active && paused < self.paused_max {
                paused += usize::from(download.slot.lock().take().is_some());
            }
        }
    }
}

/// A reader's wait for the origin, which is no pause.
pub(super) struct Waiting(Arc<Download>);

impl Download {
    pub(super) fn waiting(self: Arc<Self>) -> Waiting {
        self.is_waiting.store(true, Relaxed);
        Waiting(self)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.has_read.store(true, Relaxed);
        self.0.is_waiting.store(false, Relaxed);
    }
}
