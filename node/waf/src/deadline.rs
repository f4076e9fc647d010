//! Asks the caller whether time is up, often enough to stop soon and seldom enough to cost nothing.

use std::cell::Cell;

use crate::Limit;

/// The work between two questions, in bytes that were read or steps that were taken.
const INTERVAL: usize = 1024;

pub struct Deadline<'a> {
    is_late: &'a dyn Fn() -> bool,
    work: Cell<usize>,
}

impl<'a> Deadline<'a> {
    pub fn new(is_late: &'a dyn Fn() -> bool) -> Self {
        Self { is_late, work: Cell::new(INTERVAL) }
    }

    #[inline]
    pub fn spend(&self, work: usize) -> Result<(), Limit> {
        self.work.set(self.work.get() + work);
        if self.work.get() >= INTERVAL {
            self.work.set(0);
            if (self.is_late)() {
                return Err(Limit::Time);
            }
        }
        Ok(())
    }
}
