//! Which nodes to be connected to.

use core::net::SocketAddr;
use std::collections::BTreeSet;

use super::{Members, Profile, failure_detector::mix, member_map::Contacts, summarise::SPEAKERS};
use crate::NodeId;

/// A node dials neighbours until it has this many connections in its PoP. Gossip reaches the others through these.
const NEAR_TARGET: usize = 6;

impl Members {
    /// The nodes that should be connected to and are not, most wanted first: a few of the own PoP, and of others so many
    /// that `target` of them are connected, spread over PoPs, the own region first. In a large mesh those are delegates: the
    /// two of a PoP share the target, and a follower wants none.
    ///
    /// Dead nodes are not among them; those of the own PoP come as [`Output::Greet`](super::Output::Greet).
    pub fn greet_candidates(&self, connected: &BTreeSet<NodeId>, target: usize) -> Vec<(NodeId, SocketAddr)> {
        let mut near: Vec<(&NodeId, &Profile)> = self
            .near
            .iter()
            .filter(|(_, record)| !record.is_out())
            .map(|(node, record)| (node, record.profile()))
            .collect();
        // The connections to the next node by id form a circle, so that no part of the PoP is closed in itself.
        let next = self.successors().next().map(|(node, _)| *node);
        near.sort_unstable_by_key(|(node, _)| (Some(**node) != next, mix(self.me(), **node)));
        let missing =
            NEAR_TARGET.saturating_sub(near.iter().filter(|(node, _)| connected.contains(*node)).count());
        let missing = missing.max(next.is_some_and(|next| !connected.contains(&next)).into());
        let wanted = near.into_iter().filter(|(node, _)| !connected.contains(*node)).take(missing);
        let mut candidates: Vec<(NodeId, SocketAddr)> =
            wanted.map(|(node, profile)| (*node, profile.addresses.mesh)).collect();
        if !self.is_following() {
            candidates.extend(self.remote_candidates(connected, target));
        }
        candidates
    }

    /// In rounds: each takes one more node of every PoP, until there are enough.
    fn remote_candidates(&self, connected: &BTreeSet<NodeId>, target: usize) -> Vec<(NodeId, SocketAddr)> {
        let known = &self.directory.known;
        let (contacts, target) = if self.following.has_delegates {
            (Contacts::Delegates, target.div_ceil(SPEAKERS))
        } else {
            (Contacts::All, target)
        };
        let counts = |node: &&NodeId| {
            let pop = known.pop_of(node).filter(|pop| pop.name != self.place);
            pop.is_some_and(|pop| known.contacts(pop, contacts).contains(node))
        };
        let missing = target.saturating_sub(connected.iter().filter(counts).count());
        let mut wanted: Vec<(Rank, NodeId)> = Vec::new();
        for pop in known.pops().filter(|pop| missing > 0 && pop.name != self.place) {
            let is_elsewhere = pop.name.region != self.place.region;
            let (here, mut others): (Vec<NodeId>, Vec<NodeId>) =
                known.contacts(pop, contacts).into_iter().partition(|node| connected.contains(node));
            others.sort_unstable_by_key(|node| mix(self.me(), *node));
            for (round, node) in (here.len()..).zip(others) {
                wanted.push((Rank { round, is_elsewhere, spread: mix(self.me(), node) }, node));
            }
        }
        wanted.sort_unstable();
        wanted
            .into_iter()
            .take(missing)
            .map(|(_, node)| (node, known[&node].profile.addresses.mesh))
            .collect()
    }
}

/// The order in which nodes of other PoPs are wanted: the least comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// How many of its PoP come before it.
    round: usize,
    is_elsewhere: bool,
    /// Different nodes choose different ones.
    spread: u64,
}
