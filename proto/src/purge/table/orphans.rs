//! The purges of past epochs that a later epoch may not cover.
//!
//! A new epoch covers the purges from before its start, since all older objects are revalidated. But a group that was given up
//! while it was only cut off goes on committing. Objects of the new epoch can be older than these purges, and their stamps
//! do not show it. Such an *orphan* must be committed again. A record of the kind [`CARRIED`] says up to which index the purges of an
//! epoch are none.

use super::{Mark, Marks, PurgeTable, Subject};
use crate::purge::{Catalog, EntryId, Mode, Purge, Region, Selector, Version, kinds::CARRIED};

/// The orphans of one epoch of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Orphans {
    pub last: EntryId,
    /// One for each service and mode. It may have more selectors than an entry takes.
    pub purges: Vec<Purge>,
}

impl Orphans {
    /// The key of an epoch's record.
    pub fn key(region: &Region, epoch: u64) -> String {
        format!("{region}/{epoch:016x}")
    }

    /// Whether later epochs cover the entry at this position.
    pub fn is_carried(catalog: &Catalog, region: &Region, at: Version) -> bool {
        let index = catalog.value(CARRIED.name, &Self::key(region, at.epoch));
        index.and_then(|index| index.parse().ok()).unwrap_or(0) >= at.index
    }
}

impl PurgeTable {
    /// Whether an orphan names this object. Then no stamp of another node shows that a copy is current.
    pub fn has_orphan_of(&self, subject: Subject<'_>, catalog: &Catalog) -> bool {
        // Every change of an epoch leaves a floor.
        let service = self.services.get(subject.service).filter(|_| !self.floors.is_empty());
        let Some(service) = service else { return false };
        let mut has_orphan = false;
        service.each_matching(subject, |mark| has_orphan |= self.is_orphan(mark, catalog));
        has_orphan
    }

    /// The orphans of some epoch that has any. This reads the whole table.
    pub fn orphans(&self, catalog: &Catalog) -> Option<Orphans> {
        let marks = self.services.values().flat_map(|service| {
            service.named_marks().chain(&service.whole.0).cloned().chain(service.fingerprints.latest_marks())
        });
        let orphans = marks.filter(|mark| self.is_orphan(mark, catalog));
        let (region, version) = orphans.map(|mark| (mark.region, mark.version)).max()?;

        let mut purges = Vec::new();
        for (name, service) in &self.services {
            // A fingerprint cannot be committed again, so a purge of the whole service stands for it.
            let unnamed = Marks(service.fingerprints.latest_marks().chain(service.whole.0.clone()).collect());
            for mode in [Mode::Hard, Mode::Soft] {
                let has_orphan = |marks: &Marks| {
                    marks.0.iter().any(|mark| {
                        (&mark.region, mark.version.epoch, mark.mode) == (&region, version.epoch, mode)
                            && self.is_orphan(mark, catalog)
                    })
                };
                let mut selectors = Vec::from_iter(has_orphan(&unnamed).then_some(Selector::Service));
                let named = service.named().filter(|(_, _, marks)| has_orphan(marks));
                selectors.extend(named.map(|(kind, text, _)| kind.selector(text.clone())));
                if !selectors.is_empty() {
                    purges.push(Purge { service: name.clone(), selectors, mode });
                }
            }
        }
        Some(Orphans { last: EntryId { region, version }, purges })
    }

    fn is_orphan(&self, mark: &Mark, catalog: &Catalog) -> bool {
        self.applied.get(&mark.region).is_some_and(|at| at.epoch > mark.version.epoch)
            && !Orphans::is_carried(catalog, &mark.region, mark.version)
    }
}
