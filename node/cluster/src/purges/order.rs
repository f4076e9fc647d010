//! Step 1, for a conditional change: all nodes propose it to the same region, whose log then refuses the second of two.
//!
//! That region is the first by name from which the node has a lease. Nodes that do not reach each other choose different
//! ones, and the catalog merges their changes later.

use std::collections::BTreeMap;

use starling_proto::{NodeId, purge::Region};

use super::Replication;

/// The first region may just have failed.
const REGIONS_MAX: usize = 2;

impl Replication {
    /// Whom to ask before all others. `None` is the local region.
    pub(super) fn ordering_nodes(&self) -> Vec<Option<NodeId>> {
        let view = self.view.borrow().clone();
        let mut regions = BTreeMap::new();
        for node in [view.me].into_iter().chain(view.nearest_per_region()) {
            if let Some(member) = view.members.get(&node) {
                let region = Region::new(&member.profile.ticket.claim.region);
                regions.entry(region).or_insert((node != view.me).then_some(node));
            }
        }
        regions.retain(|region, _| self.leases.has(region));
        regions.into_values().take(REGIONS_MAX).collect()
    }
}
