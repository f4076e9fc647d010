//! The PoPs that may need a push, in the order in which they began to wait.

use std::collections::VecDeque;

/// A PoP is its place in `Replica::pops`, and is in the queue at most once.
#[derive(Clone, Debug, Default)]
pub(super) struct DuePops {
    queue: VecDeque<usize>,
    is_queued: Vec<bool>,
}

impl DuePops {
    /// Makes room for this many PoPs.
    pub(super) fn grow(&mut self, pops: usize) {
        self.is_queued.resize(pops, false);
    }

    pub(super) fn add(&mut self, pop: usize) {
        if !std::mem::replace(&mut self.is_queued[pop], true) {
            self.queue.push_back(pop);
        }
    }

    pub(super) fn take(&mut self) -> Option<usize> {
        let pop = self.queue.pop_front()?;
        self.is_queued[pop] = false;
        Some(pop)
    }
}
