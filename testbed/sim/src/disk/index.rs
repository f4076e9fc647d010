//! The part of the store's index that holds the regions' logs. No run lasts until an entry expires.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use parking_lot::{MappedMutexGuard, MutexGuard};
use starling_proto::{
    UnixMs,
    purge::{Catalog, Entry, Region, Version, Versions},
};
use starling_store::{
    IndexError,
    log_index::{Advance, AppliedState, Dropped, IsInTable, LogIndex, PinnedEntries, StartupState},
};

use super::Disk;

#[derive(Clone, Default)]
pub struct Files {
    pub state: StartupState,
    entries: BTreeMap<(Region, Version), Entry>,
    /// Purges that were dropped from their logs.
    marks: Vec<Entry>,
}

pub struct MemoryIndex {
    pub disk: &'static Disk,
    pub has_failed: AtomicBool,
}

impl Files {
    fn add(&mut self, entries: &[Entry]) {
        self.entries
            .extend(entries.iter().map(|entry| ((entry.region.clone(), entry.version), entry.clone())));
    }
}

impl MemoryIndex {
    fn files(&self) -> MappedMutexGuard<'_, Files> {
        MutexGuard::map(self.disk.content.lock(), |content| &mut content.index)
    }

    /// After one failed write, all fail until the index is reopened.
    fn writable(&self) -> Result<MappedMutexGuard<'_, Files>, IndexError> {
        self.has_failed.fetch_or(self.disk.check_space().is_err(), Relaxed);
        if self.has_failed() {
            Err(IndexError::Failing("no space left on device".to_owned()))
        } else {
            Ok(self.files())
        }
    }
}

impl LogIndex for MemoryIndex {
    fn each_entry(&self, take: &mut dyn FnMut(Entry)) -> Result<(), IndexError> {
        self.files().entries.values().cloned().for_each(take);
        Ok(())
    }

    fn each_mark(&self, take: &mut dyn FnMut(Entry)) -> Result<(), IndexError> {
        self.files().marks.iter().cloned().for_each(take);
        Ok(())
    }

    fn advance(
        &self,
        advance: &Advance<'_>,
        applied: &Versions,
        floors: Option<&Versions>,
        catalog: Option<(&Catalog, &Catalog)>,
    ) -> Result<(), IndexError> {
        let mut files = self.writable()?;
        let Advance { region, after, base, .. } = advance;
        let written = files.state.applied.get(region).unwrap_or_default().max(Version { index: 0, ..*after });
        let is_next = written == *after || (written < *after && base.is_some());
        assert!(is_next, "the log of {region} stands at {written}, and goes on after {after}");
        files.add(advance.entries);
        files.state.applied = applied.clone();
        if let Some(floors) = floors {
            files.state.floors = floors.clone();
        }
        if let Some((_, after)) = catalog {
            files.state.catalog = after.clone();
        }
        Ok(())
    }

    fn replace_catalog(&self, _: &Catalog, after: &Catalog) -> Result<(), IndexError> {
        self.writable()?.state.catalog = after.clone();
        Ok(())
    }

    fn reopen(
        &self,
        known: &AppliedState<'_>,
        written: &Versions,
        unwritten: &[Entry],
    ) -> Result<(), IndexError> {
        self.has_failed.store(false, Relaxed);
        let mut files = self.writable()?;
        files.entries.retain(|(region, at), _| Some(*at) <= written.get(region));
        files.add(unwritten);
        files.state = StartupState {
            applied: known.applied.clone(),
            floors: known.floors.clone(),
            catalog: known.catalog.clone(),
            pinned: known.pinned.clone(),
            ..files.state
        };
        Ok(())
    }

    fn entries_from(
        &self,
        region: &Region,
        from: Version,
        count: usize,
        _: usize,
    ) -> Result<Vec<Entry>, IndexError> {
        let (files, end) = (self.files(), Version { index: u64::MAX, ..from });
        let mut entries = files
            .entries
            .range((region.clone(), from)..(region.clone(), end))
            .map(|(_, entry)| entry)
            .peekable();
        let first = entries.peek().map_or(0, |entry| entry.version.index);
        let without_gap = (first..).zip(entries).take_while(|(index, entry)| entry.version.index == *index);
        Ok(without_gap.take(count).map(|(_, entry)| entry.clone()).collect())
    }

    fn entry(&self, region: &Region, version: Version) -> Result<Option<Entry>, IndexError> {
        Ok(self.files().entries.get(&(region.clone(), version)).cloned())
    }

    fn drop_entries(
        &self,
        region: &Region,
        _: UnixMs,
        excess: u64,
        _: &mut PinnedEntries,
        _: IsInTable<'_>,
    ) -> Result<Dropped, IndexError> {
        if excess == 0 {
            return Ok(Dropped::default());
        }
        let mut files = self.writable()?;
        let oldest = files.entries.extract_if(.., |(of, _), _| of == region).take(excess as usize);
        let oldest = Vec::from_iter(oldest.map(|(_, entry)| entry));
        let (entries, last) = (oldest.len() as u64, oldest.last().map(|entry| entry.version));
        files.marks.extend(oldest.into_iter().filter(|entry| entry.purge().is_some()));
        Ok(Dropped { entries, early: entries, last })
    }

    fn drop_marks(
        &self,
        _: UnixMs,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<(), IndexError> {
        let mut files = self.writable()?;
        let is_widened = |mark: &mut Entry| {
            mark.purge().is_some_and(|purge| {
                purge.selectors.iter().any(|selector| !is_in_table(&purge.service, selector))
            })
        };
        files.marks.extract_if(.., is_widened).for_each(|mark| pinned.unmarked.remember(&mark));
        files.state.pinned = pinned.clone();
        Ok(())
    }

    fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }
}
