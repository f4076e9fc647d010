//! The fence: for how long a node may trust that it knows every region's head (promise P5).
//!
//! A region answers a request for its head with a [`Lease`], and acknowledges later commits as fenced only after the
//! lease expires. The requester counts from when it *sent* the request, so the lease ends there before it ends at the
//! grantor (Gray and Cheriton, "Leases", 1989). Leases are relayed as time remaining, counted the same way, so clocks
//! are never compared.
//!
//! Invariants:
//! - A lease is valid only at a node that has applied its head.
//! - A relayed lease ends before the original in real time, even if either clock drifts by [`RATE_PER_MILLE`].
//! - A lease on a later epoch of a log voids those on earlier epochs.
//! - A known region is never forgotten, so the fence ends when its leases expire.
//! - A region with an unknown head is relayed by name, so the requester needs a lease on it too.

use std::collections::BTreeMap;

use crate::{
    purge::{Region, Version, Versions},
    wire::Lease,
};

/// Regions that are followed; a node that hears of more is not fenced.
const REGIONS_MAX: usize = 1_024;
/// Leases kept of one region: the one that holds, and those whose head has not been applied yet.
const LEASES_MAX: usize = 4;
/// By how much the rate of a monotonic clock may be wrong, in parts of a thousand.
const RATE_PER_MILLE: u64 = 1;

/// A node's leases; times are of its own monotonic clock, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fence {
    /// Leases from one epoch of each log, in descending order of head and expiry.
    held: BTreeMap<Region, Vec<Held>>,
    /// Whether there are regions that there was no room for.
    is_overrun: bool,
}

/// A lease on what is known of one region's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Held {
    head: Version,
    until_ms: u64,
}

impl Fence {
    /// Adds leases requested at `asked_ms`. One with no time left only [names](named) its region: it grants and voids
    /// nothing.
    pub fn granted(&mut self, asked_ms: u64, leases: &[Lease]) {
        for held in self.held.values_mut() {
            held.retain(|held| held.until_ms > asked_ms);
        }
        for lease in leases {
            if self.held.len() >= REGIONS_MAX && !self.held.contains_key(&lease.region) {
                self.is_overrun = true;
                continue;
            }
            let until_ms = asked_ms.saturating_add(lease.remaining_ms);
            let held = self.held.entry(lease.region.clone()).or_default();
            if lease.remaining_ms > 0 {
                take_in(held, Held { head: lease.head, until_ms });
            }
        }
    }

    /// Until when the node may trust its cache, with these applied, if all of `regions` are known; none when some
    /// region's head is not known or not applied, or when there is no region. It may be in the past.
    pub fn until_ms<'a>(&self, applied: &Versions, regions: impl Iterator<Item = &'a Region>) -> Option<u64> {
        let mut until_ms = None;
        for region in regions {
            let best_ms = self.best(region, applied)?.until_ms;
            until_ms = Some(until_ms.map_or(best_ms, |until_ms: u64| until_ms.min(best_ms)));
        }
        until_ms.filter(|_| !self.is_overrun)
    }

    /// Returns the leases to relay to a requester now.
    pub fn hand_on(&self, applied: &Versions, now_ms: u64) -> Vec<Lease> {
        let best = |region: &Region| {
            let held = self.best(region, applied)?;
            let remaining_ms = surely_left(held.until_ms.saturating_sub(now_ms));
            (remaining_ms > 0).then(|| Lease { region: region.clone(), head: held.head, remaining_ms })
        };
        self.held.keys().filter_map(best).collect()
    }

    /// When the last lease on a region ends that holds, or will hold once its head is applied; none when there is
    /// none. It may be in the past.
    pub fn ends_ms(&self, region: &Region, applied: &Versions) -> Option<u64> {
        // Leases from before the applied epoch can never become valid.
        let epoch = applied.get(region).map_or(0, |at| at.epoch);
        let last = self.held.get(region)?.iter().find(|held| held.head.epoch >= epoch);
        last.map(|held| held.until_ms)
    }

    /// Returns all regions known from leases, including expired ones.
    pub fn regions(&self) -> impl Iterator<Item = &Region> {
        self.held.keys()
    }

    /// The lease on a region that lasts longest among those whose head is applied.
    fn best(&self, region: &Region, applied: &Versions) -> Option<Held> {
        let at = applied.get(region)?;
        let is_applied = |held: &&Held| held.head.epoch == at.epoch && held.head.index <= at.index;
        self.held.get(region)?.iter().find(is_applied).copied()
    }
}

/// Returns an empty lease, which only shows that the region exists.
pub fn named(region: Region) -> Lease {
    Lease { region, head: Version::default(), remaining_ms: 0 }
}

/// Adds a lease, keeping only those of the latest epoch that no other supersedes.
fn take_in(all: &mut Vec<Held>, new: Held) {
    if all.iter().any(|held| held.head.epoch > new.head.epoch) {
        return;
    }
    all.retain(|held| held.head.epoch == new.head.epoch);
    let outdoes =
        |one: &Held, other: &Held| one.head.index <= other.head.index && one.until_ms >= other.until_ms;
    if all.iter().any(|held| outdoes(held, &new)) {
        return;
    }
    all.retain(|held| !outdoes(&new, held));
    let at = all.partition_point(|held| held.until_ms > new.until_ms);
    all.insert(at, new);
    if all.len() > LEASES_MAX {
        // The first lasts longest and the last is applied soonest; one between them can be spared.
        all.remove(LEASES_MAX / 2);
    }
}

/// Returns a lower bound on the time left, allowing for rounding and for drift of both clocks.
fn surely_left(remaining_ms: u64) -> u64 {
    // (1 - r) / (1 + r) > 1 - 2r
    let for_rates_ms = remaining_ms.saturating_mul(2 * RATE_PER_MILLE).div_ceil(1_000);
    remaining_ms.saturating_sub(for_rates_ms).saturating_sub(1)
}

#[cfg(test)]
mod tests;
