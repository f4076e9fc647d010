//! Step 1, for a conditional change: all nodes propose it to the same region, whose log then refuses the second of two.
//!
//! Among the regions from which the node has a lease, that is the operator's choice, or else the first by name. A region that has
//! reported itself slow comes last. Nodes that do not reach each other choose different ones, and the catalog merges their
//! changes later.

use std::collections::BTreeMap;

use starling_proto::{
    NodeId,
    purge::{Region, kinds::ORDER},
};

use super::{Replication, propose::Proposer};

/// The key of the record that names the operator's choice.
pub(crate) const CHOSEN: &str = "chosen";
/// A record whose key is this and a region says that the region is slow.
pub(crate) const SLOW: &str = "slow/";

impl Replication {
    /// The region to which this node sends conditional changes now.
    pub(crate) fn ordering_region(&self) -> Option<Region> {
        self.ordering_regions(&self.others()).into_iter().next().map(|(region, _)| region)
    }

    /// The regions that can order changes, the best first, each with its first node among `others`. `None` is the local region.
    pub(super) fn ordering_regions(&self, others: &[NodeId]) -> Vec<(Region, Option<NodeId>)> {
        let view = self.view.borrow().clone();
        let mut regions = BTreeMap::new();
        for node in [view.me].into_iter().chain(others.iter().copied()) {
            if let Some(member) = view.members.get(&node) {
                let region = Region::new(&member.profile.ticket.claim.region);
                regions.entry(region).or_insert((node != view.me).then_some(node));
            }
        }
        let chosen = self.chosen_region();
        let mut regions = Vec::from_iter(regions.into_iter().filter(|(region, _)| self.leases.has(region)));
        regions.sort_by_key(|(region, _)| {
            (self.is_slow(region.as_str()), chosen.as_deref() != Some(region.as_str()))
        });
        regions
    }

    pub(crate) fn chosen_region(&self) -> Option<String> {
        self.logs().catalog().borrow().value(ORDER.name, CHOSEN).map(str::to_owned)
    }

    pub(crate) fn is_slow(&self, region: &str) -> bool {
        self.logs().catalog().borrow().value(ORDER.name, &format!("{SLOW}{region}")).is_some()
    }
}
