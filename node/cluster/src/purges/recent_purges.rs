//! The last purges that were sent to this node.

use std::collections::VecDeque;

use starling_proto::purge::{EntryId, Versions};
use tokio::time::Instant;

use super::PurgeReceipt;

/// The limit of remembered purges.
const RECENT_MAX: usize = 1_000;

#[derive(Clone, Debug)]
pub struct RecentPurge {
    number: u64,
    /// Its entry; none while it is not committed, or when it never was.
    pub id: Option<EntryId>,
    /// When it was known to be committed.
    pub acknowledged: Option<Instant>,
    /// When all earlier leases have expired.
    pub fenced_at: Option<Instant>,
    /// The latest receipt.
    pub receipt: PurgeReceipt,
}

/// Ordered from oldest to newest.
#[derive(Debug, Default)]
pub struct RecentPurges {
    number: u64,
    purges: VecDeque<RecentPurge>,
}

impl RecentPurges {
    /// Registers a purge, and returns its number for later updates.
    pub fn begin(&mut self) -> u64 {
        self.number += 1;
        let receipt = PurgeReceipt::default();
        let number = self.number;
        self.purges.push_back(RecentPurge { number, id: None, acknowledged: None, fenced_at: None, receipt });
        if self.purges.len() > RECENT_MAX {
            self.purges.pop_front();
        }
        number
    }

    /// Updates a purge if it is still remembered.
    pub fn update(&mut self, number: u64, update: impl FnOnce(&mut RecentPurge)) {
        if let Some(recent) = self.purges.iter_mut().rev().find(|recent| recent.number == number) {
            update(recent);
        }
    }

    /// Removes a purge that was never proposed, or whose failure the caller has seen.
    pub fn forget(&mut self, number: u64) {
        self.purges.retain(|recent| recent.number != number);
    }

    pub fn find(&self, id: &EntryId) -> Option<&RecentPurge> {
        self.purges.iter().rev().find(|recent| recent.id.as_ref() == Some(id))
    }

    /// The latest one in each region's log.
    pub fn latest(&self) -> Versions {
        let mut latest = Versions::default();
        for id in self.purges.iter().flat_map(|recent| &recent.id) {
            if latest.get(&id.region) < Some(id.version) {
                latest.set(id.region.clone(), id.version);
            }
        }
        latest
    }

    pub fn latest_first(&mut self) -> impl Iterator<Item = &mut RecentPurge> {
        self.purges.iter_mut().rev()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use starling_proto::purge::{Region, Version};

    #[test]
    fn the_last_thousand_are_remembered_the_latest_first() {
        let mut recent = RecentPurges::default();
        let id = |index| EntryId { region: Region::new("eu"), version: Version { epoch: 1, index } };
        for index in 1..=1_200 {
            let number = recent.begin();
            recent.update(number, |recent| recent.id = Some(id(index)));
        }
        let refused = recent.begin();
        recent.forget(refused);
        let told: Vec<_> = recent.latest_first().filter_map(|recent| recent.id.clone()).collect();
        assert_eq!((told.len(), &told[0]), (999, &id(1_200)));
        assert!(recent.find(&id(1_200)).is_some() && recent.find(&id(1)).is_none());
    }
}
