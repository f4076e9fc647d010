//! Orders the other nodes for a request that any of them can answer.

use std::collections::BTreeMap;

use super::{Member, View};
use crate::{NodeId, ticket::Claim};

impl View {
    /// The other nodes that are alive or suspect.
    pub fn reachable(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(id, member)| **id != self.me && member.status.is_in_ring())
    }

    /// The reachable nodes that match, ordered by round-trip time. Suspect and skipped nodes come last.
    pub fn nearest(&self, matches: impl Fn(&Claim) -> bool) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self
            .reachable()
            .filter(|(_, member)| matches(&member.profile.ticket.claim))
            .map(|(id, member)| (member.status, member.passed_over, member.rtt_us.unwrap_or(u32::MAX), *id))
            .collect();
        nodes.sort_unstable();
        nodes.into_iter().map(|(.., id)| id).collect()
    }

    /// The nodes of other regions: the nearest of each region, then the second nearest of each, and so on.
    pub fn nearest_per_region(&self) -> Vec<NodeId> {
        let region =
            |id: &NodeId| self.members.get(id).map(|member| member.profile.ticket.claim.region.as_str());
        let own = region(&self.me);
        let mut counts = BTreeMap::new();
        let with_rank =
            |id| (*counts.entry(region(&id)).and_modify(|count| *count += 1).or_insert(0_usize), id);
        let mut ranked: Vec<_> =
            self.nearest(|claim| own != Some(claim.region.as_str())).into_iter().map(with_rank).collect();
        // The sort is stable, so nodes of one rank stay ordered by distance.
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, id)| id).collect()
    }
}
