//! Keeps slices that do not go to the disk until their readers have them.
//!
//! All bodies share one queue, and its oldest slice gives way. A reader that pauses therefore loses what was fetched ahead
//! of it, and takes no room from others.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use parking_lot::Mutex;

use super::memory::SliceBuf;

const BYTES_MAX: usize = 32 << 20;

pub(super) struct Transit {
    slices: Mutex<VecDeque<Entry>>,
    slices_max: usize,
}

struct Entry {
    body: u64,
    /// The offset of its last byte.
    last: u64,
    is_read: bool,
    _slice: Arc<SliceBuf>,
}

impl Transit {
    pub fn new(slice_bytes: u32) -> Self {
        Self {
            slices: Mutex::default(),
            slices_max: (BYTES_MAX / slice_bytes.max(1) as usize).clamp(4, 1024),
        }
    }

    pub fn keep(&self, body: u64, start: u64, slice: Arc<SliceBuf>) {
        let mut slices = self.slices.lock();
        if slices.len() == self.slices_max {
            let oldest = slices.iter().position(|entry| entry.is_read).unwrap_or_default();
            slices.remove(oldest);
        }
        let last = start + slice.as_slice().len() as u64 - 1;
        slices.push_back(Entry { body, last, is_read: false, _slice: slice });
    }

    /// Lets go of the slices that end in `read`. If the body has further readers, they only give way first.
    pub fn pass(&self, body: u64, read: Range<u64>, is_shared: bool) {
        self.slices.lock().retain_mut(|entry| {
            let is_passed = entry.body == body && read.contains(&entry.last);
            entry.is_read |= is_passed;
            !is_passed || is_shared
        });
    }
}
