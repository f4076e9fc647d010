//! Lets a replica go on in memory while its disk fails or hangs, and brings the disk up to date afterwards.
//!
//! A call on a hung disk cannot be cancelled. So no lock that memory needs is held while the disk works, and a write that returns
//! late finds that it was overtaken. Callers that pass an index take turns: see `Logs::step`.

use std::sync::atomic::Ordering::Relaxed;

use parking_lot::MutexGuard;
use starling_base::simulation::{RareBranch, reach};
use starling_proto::purge::Entry;

use super::{Purges, Writing};
use crate::{
    IndexError, StoreError,
    log_index::{AppliedState, LogIndex},
};

impl Purges {
    pub fn has_unwritten(&self) -> bool {
        self.unwritten.lock().written.is_some()
    }

    /// Writes a change, or leaves it to [`reopen`](Self::reopen). After an error, the change must not be applied.
    pub(super) fn persist(
        &self,
        writing: &mut Writing<'_>,
        index: Option<&dyn LogIndex>,
        entries: &[Entry],
        write: impl FnOnce(&dyn LogIndex) -> Result<(), IndexError>,
    ) -> Result<(), StoreError> {
        if let Some(index) = index.filter(|_| !self.has_unwritten()) {
            match MutexGuard::unlocked(writing, || write(index)) {
                _ if self.has_unwritten() => return Err(StoreError::Stalled),
                Err(_) if self.is_replica.load(Relaxed) && index.has_failed() => {}
                written => return written.map_err(StoreError::NotDurable),
            }
        }
        reach(RareBranch::AppliedInMemory);
        self.unwritten.lock().add(self.stamp(), entries);
        Ok(())
    }

    /// Makes the index match what is applied, and uses it again unless more was applied meanwhile; blocks.
    pub fn reopen(&self, index: &dyn LogIndex) -> Result<(), IndexError> {
        let changes = self.write_unwritten(index)?;
        let _unchanged = self.writing.lock();
        let mut unwritten = self.unwritten.lock();
        if unwritten.changes == changes {
            unwritten.clear();
        }
        Ok(())
    }

    /// The first half of that. Returns the number of changes in memory that the index now has.
    pub fn write_unwritten(&self, index: &dyn LogIndex) -> Result<u64, IndexError> {
        let pinned = self.pinned.lock();
        let writing = self.writing.lock();
        let (own, unwritten) = (*writing, self.unwritten.lock().clone());
        let floors = unwritten.floors(self.table.read().floors().clone());
        let (applied, catalog) = (self.stamp(), self.catalog.borrow().clone());
        drop(writing);

        let known =
            AppliedState { applied: &applied, floors: &floors, own, catalog: &catalog, pinned: &pinned };
        index.reopen(&known, unwritten.written.as_ref().unwrap_or(&applied), &unwritten.entries)?;
        Ok(unwritten.changes)
    }
}
