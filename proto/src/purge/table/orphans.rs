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
        service.is_some_and(|service| service.matching(subject).any(|mark| self.is_orphan(mark, catalog)))
    }

    /// The orphans of some epoch that has any. This reads the whole table.
    pub fn orphans(&self, catalog: &Catalog) -> Option<Orphans> {
        let marks = self.services.values().flat_map(|service| service.narrow().chain(&service.whole.0));
        let orphans = marks.filter(|mark| self.is_orphan(mark, catalog));
        let (region, version) = orphans.map(|mark| (&mark.region, mark.version)).max()?;

        let mut purges = Vec::new();
        for (name, service) in &self.services {
            for mode in [Mode::Hard, Mode::Soft] {
                let has_orphan = |marks: &Marks| {
                    marks.0.iter().any(|mark| {
                        (&mark.region, mark.version.epoch, mark.mode) == (region, version.epoch, mode)
                            && self.is_orphan(mark, catalog)
                    })
                };
                let mut selectors = Vec::from_iter(has_orphan(&service.whole).then_some(Selector::Service));
                for (kind, selector) in [
                    (&service.hosts, Selector::Host as fn(String) -> Selector),
                    (&service.urls, Selector::Url),
                    (&service.tags, Selector::Tag),
                    (&service.prefixes, Selector::Prefix),
                ] {
                    let named = kind.iter().filter(|(_, marks)| has_orphan(marks));
                    selectors.extend(named.map(|(text, _)| selector(text.clone())));
                }
                if !selectors.is_empty() {
                    purges.push(Purge { service: name.clone(), selectors, mode });
                }
            }
        }
        Some(Orphans { last: EntryId { region: region.clone(), version }, purges })
    }

    fn is_orphan(&self, mark: &Mark, catalog: &Catalog) -> bool {
        self.applied.get(&mark.region).is_some_and(|at| at.epoch > mark.version.epoch)
            && !Orphans::is_carried(catalog, &mark.region, mark.version)
    }
}
