//! Anti-entropy: choosing peers to compare with, and detecting catch-up.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use super::{Output, Replica, is_behind};
use crate::{NodeId, members::mix};

/// Concurrent comparisons.
pub(super) const COMPARISONS_MAX: usize = 4;
/// Returned nodes queued for immediate comparison. Others wait for their turn, or until they are ahead.
const RETURNED_MAX: usize = 4;
/// A node has this many partners in its PoP, and as many elsewhere. Each has its turn before its idle connection closes.
pub(super) const PARTNERS: usize = 4;

/// A comparison in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Compared {
    /// False if this node has been isolated since the comparison began.
    counts: bool,
}

impl Replica {
    /// Starts the comparisons that are due.
    pub(super) fn compare(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        self.compare_with_ahead(now_ms, out);
        while let Some(id) = self.returned.front().copied().filter(|_| self.has_room()) {
            self.returned.pop_front();
            if self.may_ask(&id, now_ms) {
                self.ask(id, now_ms, out);
            }
        }
        if !self.is_level && self.has_room() {
            let elsewhere = !self.has_usable(false);
            let is_asked =
                |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.is_neighbour == elsewhere);
            if !self.comparing.iter().any(|(id, compared)| compared.counts && is_asked(id))
                && let Some(id) = self.next_partner(elsewhere, |this, id| this.may_ask(id, now_ms))
            {
                self.ask(id, now_ms, out);
                self.compare_at_ms = now_ms + self.settings.compare_ms;
            }
        }
        if now_ms >= self.compare_at_ms && self.has_room() {
            let turn =
                if self.has_usable(self.asks_neighbour) { self.asks_neighbour } else { !self.asks_neighbour };
            if let Some(id) = self.next_partner(turn, |this, id| !this.comparing.contains_key(id)) {
                self.asks_neighbour = !turn;
                self.ask(id, now_ms, out);
                self.compare_at_ms = now_ms + self.settings.compare_ms;
            }
        }
    }

    /// Queues a comparison out of turn.
    pub(super) fn compare_soon(&mut self, id: NodeId) {
        if self.returned.len() < RETURNED_MAX && !self.returned.contains(&id) {
            self.returned.push_back(id);
        }
    }

    /// Picks the peers for periodic comparisons, after these nodes have turned. The next nodes by id form a circle, so that no part
    /// of the mesh is closed in itself. The others are scattered, so that any two nodes are only a few comparisons apart.
    pub(super) fn choose_partners(&mut self, turned: &[NodeId]) {
        let me = self.me;
        for is_neighbour in [true, false] {
            let is_fit = |id: &NodeId| {
                self.peers.get(id).is_some_and(|peer| peer.is_usable && peer.is_neighbour == is_neighbour)
            };
            let earlier = &self.partners[usize::from(is_neighbour)];
            // Unless a partner is lost, only a node that has turned can outrank one.
            let fit: BTreeSet<NodeId> = if earlier.iter().all(is_fit) {
                earlier.iter().chain(turned).copied().filter(is_fit).collect()
            } else {
                self.peers.keys().copied().filter(is_fit).collect()
            };
            let next = fit.range(me..).next().or(fit.first()).copied();
            let mut ranked = Vec::from_iter(fit);
            ranked.sort_by_cached_key(|id| (Some(*id) != next, mix(me, *id)));
            ranked.truncate(PARTNERS);
            ranked.sort_unstable();
            self.partners[usize::from(is_neighbour)] = ranked;
        }
    }

    pub(super) fn is_partner(&self, id: &NodeId) -> bool {
        self.partners.iter().any(|partners| partners.contains(id))
    }

    /// A comparison ended.
    pub(super) fn compared(&mut self, with: NodeId, level: bool) {
        let Some(compared) = self.comparing.remove(&with) else { return };
        let speaks = self.peers.get(&with).is_some_and(|peer| !peer.is_neighbour) || !self.has_usable(false);
        self.is_level |= level && compared.counts && speaks;
    }

    /// Marks this node as not caught up after it was isolated.
    pub(super) fn doubt(&mut self) {
        self.is_level = false;
        self.comparing.values_mut().for_each(|compared| compared.counts = false);
    }

    fn compare_with_ahead(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        let mut next = self.ahead.first().copied();
        while let Some(id) = next {
            next = self.ahead.range((Bound::Excluded(id), Bound::Unbounded)).next().copied();
            if !self.is_ahead(&id) {
                self.ahead.remove(&id);
            } else if !self.has_room() {
                return;
            } else if self.may_ask(&id, now_ms) {
                self.ask(id, now_ms, out);
            }
        }
    }

    fn is_ahead(&self, id: &NodeId) -> bool {
        let at = |(region, nodes): (&_, &BTreeMap<NodeId, _>)| {
            nodes.get(id).is_some_and(|at| is_behind(self.stamp.get(region), *at))
        };
        self.reached.iter().any(at)
    }

    fn has_room(&self) -> bool {
        self.comparing.len() < COMPARISONS_MAX
    }

    /// Whether a peer may be asked out of turn, which requires that it advanced or time has passed.
    fn may_ask(&self, id: &NodeId, now_ms: u64) -> bool {
        let Some(peer) = self.peers.get(id) else { return false };
        let is_due = peer
            .asked
            .is_none_or(|(at_ms, news)| news != peer.news || now_ms >= at_ms + self.settings.retry_ms);
        peer.is_usable && is_due && !self.comparing.contains_key(id)
    }

    /// The next partner in this PoP, or elsewhere, that may be asked, in a circle of ids.
    fn next_partner(&mut self, neighbour: bool, may: impl Fn(&Self, &NodeId) -> bool) -> Option<NodeId> {
        let kind = usize::from(neighbour);
        let partners = &self.partners[kind];
        let (earlier, later) = partners.split_at(partners.partition_point(|id| *id <= self.last_asked[kind]));
        let next = *later.iter().chain(earlier).find(|id| may(self, id))?;
        self.last_asked[kind] = next;
        Some(next)
    }

    fn ask(&mut self, with: NodeId, now_ms: u64, out: &mut Vec<Output>) {
        let Some(peer) = self.peers.get_mut(&with) else { return };
        peer.asked = Some((now_ms, peer.news));
        self.comparing.insert(with, Compared { counts: true });
        out.push(Output::Compare { with });
    }
}
