//! Orders the other nodes for a request that any of them can answer.

use std::collections::BTreeMap;

use super::{Member, PopMembers, View};
use crate::{NodeId, ticket::Claim};

/// A request to another region considers so many nodes of each PoP.
const ENVOYS_MAX: usize = 3;

impl View {
    /// The other nodes that are alive or suspect.
    pub fn reachable(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(id, member)| **id != self.me && member.status.is_in_ring())
    }

    /// The reachable nodes that match, ordered by round-trip time. Suspect and skipped nodes come last.
    pub fn nearest(&self, matches: impl Fn(&Claim) -> bool) -> Vec<NodeId> {
        Self::by_distance(self.reachable().filter(|(_, member)| matches(&member.profile.ticket.claim)))
    }

    /// The same for the nodes of one region, without a look at the others.
    pub fn nearest_in(&self, region: &str) -> Vec<NodeId> {
        let is_reachable = |(id, member): &(&NodeId, &Member)| **id != self.me && member.status.is_in_ring();
        Self::by_distance(self.members.of_region(region).filter(is_reachable))
    }

    fn by_distance<'a>(nodes: impl Iterator<Item = (&'a NodeId, &'a Member)>) -> Vec<NodeId> {
        let mut nodes: Vec<_> = nodes
            .map(|(id, member)| (member.status, member.passed_over, member.rtt_us.unwrap_or(u32::MAX), *id))
            .collect();
        nodes.sort_unstable();
        nodes.into_iter().map(|(.., id)| id).collect()
    }

    /// Nodes of other regions: the nearest of each region, then the second nearest of each, and so on.
    pub fn nearest_per_region(&self) -> Vec<NodeId> {
        let own = self.members.get(&self.me).map(|me| me.profile.ticket.claim.region.as_str());
        let pops = self.members.pops().filter(|pop| own != Some(pop.name.region.as_str()));
        self.spread_over_regions(Self::by_distance(pops.flat_map(|pop| self.envoys(pop))))
    }

    /// The few nodes of a PoP that are worth asking: the first by id, of the usable and durable ones if there are any.
    fn envoys<'a>(&'a self, pop: &'a PopMembers) -> Vec<(&'a NodeId, &'a Member)> {
        let live = pop.live.iter().map(|id| (id, &self.members[id]));
        let is_best = |(_, member): &(&NodeId, &Member)| {
            !member.passed_over && (member.is_durable() || pop.durable == 0)
        };
        live.clone().filter(is_best).chain(live.filter(|node| !is_best(node))).take(ENVOYS_MAX).collect()
    }

    /// The first of these nodes in each region, then the second in each, and so on.
    pub fn spread_over_regions(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let region =
            |id: &NodeId| self.members.get(id).map(|member| member.profile.ticket.claim.region.as_str());
        let mut counts = BTreeMap::new();
        let with_rank =
            |id| (*counts.entry(region(&id)).and_modify(|count| *count += 1).or_insert(0_usize), id);
        let mut ranked = Vec::from_iter(nodes.into_iter().map(with_rank));
        // The sort is stable, so nodes of one rank keep their order.
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, id)| id).collect()
    }
}
