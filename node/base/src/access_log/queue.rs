//! A bounded buffer of lines. Many threads append to it, and one thread takes it as a whole.
//!
//! One buffer for all threads keeps lines in the order in which requests ended. The lock covers one copy.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The most that waits in a queue, however long the lines are.
const BYTES_MAX: usize = 64 << 20;

/// When a batch is due, and when the queue is full.
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// More lines are refused. A batch is due at half of this.
    pub lines_max: usize,
    /// A batch is due at this size.
    pub batch_bytes: usize,
    /// A batch is due this long after its first line.
    pub linger: Duration,
}

/// Whole lines that were taken together.
#[derive(Default)]
pub struct Batch {
    /// The lines, each with its line feed.
    pub text: Vec<u8>,
    pub lines: usize,
    /// [`LineQueue::flush`] was called.
    pub is_flushed: bool,
}

/// The buffer between requests and a writing thread.
pub struct LineQueue {
    limits: QueueLimits,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    batch: Batch,
    is_due: bool,
    is_closed: bool,
}

impl LineQueue {
    pub fn new(limits: QueueLimits) -> Self {
        Self { limits, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Appends a line, or returns false if the queue is full or closed.
    #[must_use]
    pub fn push(&self, line: &[u8]) -> bool {
        let mut state = self.state.lock();
        let State { batch, is_due, is_closed } = &mut *state;
        if *is_closed || batch.lines >= self.limits.lines_max || batch.text.len() + line.len() > BYTES_MAX {
            return false;
        }
        batch.text.extend_from_slice(line);
        batch.lines += 1;
        let is_large =
            batch.text.len() >= self.limits.batch_bytes || batch.lines * 2 >= self.limits.lines_max;
        let wakes = batch.lines == 1 || (is_large && !*is_due);
        *is_due |= is_large;
        drop(state);
        if wakes {
            self.changed.notify_one();
        }
        true
    }

    /// Blocks until a batch is due, and exchanges it for `batch`, whose memory is used again. Returns false for the
    /// last batch.
    pub fn take(&self, batch: &mut Batch) -> bool {
        // Memory that a burst needed is given back once batches are small again.
        let kept = 4 * batch.text.len().max(self.limits.batch_bytes);
        batch.text.clear();
        batch.text.shrink_to(kept);
        (batch.lines, batch.is_flushed) = (0, false);
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.batch.lines == 0 && !state.is_due);
        self.changed.wait_while_for(&mut state, |state| !state.is_due, self.limits.linger);
        std::mem::swap(&mut state.batch, batch);
        state.is_due = state.is_closed;
        !state.is_closed
    }

    /// Makes the current batch due, even if it is empty.
    pub fn flush(&self) {
        let mut state = self.state.lock();
        (state.is_due, state.batch.is_flushed) = (true, true);
        self.changed.notify_one();
    }

    /// Makes the current batch the last one.
    pub fn close(&self) {
        let mut state = self.state.lock();
        (state.is_due, state.is_closed) = (true, true);
        self.changed.notify_one();
    }
}
