//! Anti-entropy: choosing peers to compare with, and detecting catch-up.

use std::{collections::BTreeMap, ops::Bound};

use super::{Output, Replica, is_behind};
use crate::{NodeId, members::mix};

/// Concurrent comparisons.
pub(super) const COMPARISONS_MAX: usize = 4;
/// Returned nodes queued for immediate comparison. Others wait for their turn, or until they are ahead.
pub(super) const RETURNED_MAX: usize = 4;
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
            if !self.comparing.iter().any(|(id, compared)| compared.counts && is_asked(id)) {
                let next =
                    self.next(elsewhere, |this, id| this.is_idle_partner(id) && this.may_ask(id, now_ms));
                if let Some(id) = next {
                    self.ask(id, now_ms, out);
                    self.compare_at_ms = now_ms + self.settings.compare_ms;
                }
            }
        }
        if now_ms >= self.compare_at_ms && self.has_room() {
            let turn =
                if self.has_usable(self.asks_neighbour) { self.asks_neighbour } else { !self.asks_neighbour };
            if let Some(id) = self.next(turn, |this, id| this.is_idle_partner(id)) {
                self.asks_neighbour = !turn;
                self.ask(id, now_ms, out);
                self.compare_at_ms = now_ms + self.settings.compare_ms;
            }
        }
    }

    /// Picks the peers for periodic comparisons. The next nodes by id form a circle, so that no part of the mesh is closed in
    /// itself. The others are scattered, so that any two nodes are only a few comparisons apart.
    pub(super) fn choose_partners(&mut self) {
        let me = self.me;
        for peer in self.peers.values_mut() {
            peer.is_partner = false;
        }
        for is_neighbour in [true, false] {
            let next = self.usable_after(me, is_neighbour).next();
            let rank = |id: NodeId| (Some(id) != next, mix(me, id), id);
            let mut ranked = Vec::from_iter(self.usable_after(me, is_neighbour).map(rank));
            if ranked.len() > PARTNERS {
                ranked.select_nth_unstable(PARTNERS);
            }
            for (.., id) in ranked.into_iter().take(PARTNERS) {
                self.peers.entry(id).and_modify(|peer| peer.is_partner = true);
            }
        }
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

    /// The next neighbour, or the next node elsewhere, that may be asked, in the order of ids.
    fn next(&mut self, neighbour: bool, may: impl Fn(&Self, &NodeId) -> bool) -> Option<NodeId> {
        let last = self.last_asked[usize::from(neighbour)];
        let next = self.usable_after(last, neighbour).find(|id| may(self, id))?;
        self.last_asked[usize::from(neighbour)] = next;
        Some(next)
    }

    /// The usable neighbours, or the usable nodes elsewhere, in a circle of ids that begins after `last`.
    fn usable_after(&self, last: NodeId, neighbour: bool) -> impl Iterator<Item = NodeId> {
        let later = self.peers.range((Bound::Excluded(last), Bound::Unbounded));
        let circle = later.chain(self.peers.range(..=last));
        circle.filter(move |(_, peer)| peer.is_usable && peer.is_neighbour == neighbour).map(|(id, _)| *id)
    }

    fn is_idle_partner(&self, id: &NodeId) -> bool {
        self.peers.get(id).is_some_and(|peer| peer.is_partner) && !self.comparing.contains_key(id)
    }

    fn ask(&mut self, with: NodeId, now_ms: u64, out: &mut Vec<Output>) {
        let Some(peer) = self.peers.get_mut(&with) else { return };
        peer.asked = Some((now_ms, peer.news));
        self.comparing.insert(with, Compared { counts: true });
        out.push(Output::Compare { with });
    }
}
