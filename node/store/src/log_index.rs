//! What the logs need of a disk. A node has RocksDB behind it, and a simulated node has memory.

use starling_proto::{
    UnixMs,
    purge::{Catalog, Entry, Region, Version, Versions},
};

use crate::{IndexError, index::Index};
pub use crate::{
    index::{Advance, AppliedState, Dropped, IsInTable, StartupState},
    pinned::PinnedEntries,
};

/// Each call may block. The methods of the same names in `index` say what they do.
pub trait LogIndex: Send + Sync {
    fn each_entry(&self, take: &mut dyn FnMut(Entry)) -> Result<(), IndexError>;
    fn each_mark(&self, take: &mut dyn FnMut(Entry)) -> Result<(), IndexError>;
    fn advance(
        &self,
        advance: &Advance<'_>,
        applied: &Versions,
        floors: Option<&Versions>,
        catalog: Option<(&Catalog, &Catalog)>,
    ) -> Result<(), IndexError>;
    fn replace_catalog(&self, before: &Catalog, after: &Catalog) -> Result<(), IndexError>;
    fn reopen(
        &self,
        known: &AppliedState<'_>,
        written: &Versions,
        unwritten: &[Entry],
    ) -> Result<(), IndexError>;
    fn entries_from(
        &self,
        region: &Region,
        from: Version,
        count: usize,
        text_bytes: usize,
    ) -> Result<Vec<Entry>, IndexError>;
    fn entry(&self, region: &Region, version: Version) -> Result<Option<Entry>, IndexError>;
    fn drop_entries(
        &self,
        region: &Region,
        oldest_ms: UnixMs,
        excess: u64,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<Dropped, IndexError>;
    fn drop_marks(
        &self,
        oldest_ms: UnixMs,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<(), IndexError>;
    /// Whether a write has failed, and the index has not been reopened since. This never blocks.
    fn has_failed(&self) -> bool;
}

impl LogIndex for Index {
    fn each_entry(&self, take: &mut dyn FnMut(Entry)) -> Result<(), IndexError> {
        Self::each_entry(self, take)
    }

    fn each_mark(&self, take: &mut dyn FnMut(Entry)) -> Result<(), IndexError> {
        Self::each_mark(self, take)
    }

    fn advance(
        &self,
        advance: &Advance<'_>,
        applied: &Versions,
        floors: Option<&Versions>,
        catalog: Option<(&Catalog, &Catalog)>,
    ) -> Result<(), IndexError> {
        Self::advance(self, advance, applied, floors, catalog)
    }

    fn replace_catalog(&self, before: &Catalog, after: &Catalog) -> Result<(), IndexError> {
        Self::replace_catalog(self, before, after)
    }

    fn reopen(
        &self,
        known: &AppliedState<'_>,
        written: &Versions,
        unwritten: &[Entry],
    ) -> Result<(), IndexError> {
        Self::reopen(self, known, written, unwritten)
    }

    fn entries_from(
        &self,
        region: &Region,
        from: Version,
        count: usize,
        text_bytes: usize,
    ) -> Result<Vec<Entry>, IndexError> {
        Self::entries_from(self, region, from, count, text_bytes)
    }

    fn entry(&self, region: &Region, version: Version) -> Result<Option<Entry>, IndexError> {
        Self::entry(self, region, version)
    }

    fn drop_entries(
        &self,
        region: &Region,
        oldest_ms: UnixMs,
        excess: u64,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<Dropped, IndexError> {
        Self::drop_entries(self, region, oldest_ms, excess, pinned, is_in_table)
    }

    fn drop_marks(
        &self,
        oldest_ms: UnixMs,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<(), IndexError> {
        Self::drop_marks(self, oldest_ms, pinned, is_in_table)
    }

    fn has_failed(&self) -> bool {
        self.failure().borrow().is_some()
    }
}
