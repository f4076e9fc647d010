//! Pushes to a PoP as a whole, which cost the leader the same whatever the PoP's size.
//!
//! While all live nodes of another PoP keep up, the leader holds one position for them, and its relays answer with one word
//! once every node has acknowledged. Anything else *splits* the PoP: its nodes get that position, and are pushed to one by one
//! until they all keep up again.

use std::sync::Arc;

use super::{Output, Push, Replica};
use crate::{
    NodeId,
    members::PopMembers,
    purge::{Region, Version},
};

#[derive(Clone, Debug)]
pub(super) struct Whole {
    members: Arc<PopMembers>,
    region: Region,
    /// Every live node has reached it.
    at: Version,
    relays: Vec<Relay>,
}

#[derive(Clone, Debug)]
struct Relay {
    node: NodeId,
    /// When its push in flight began.
    busy_since_ms: Option<u64>,
}

impl Whole {
    pub(super) fn position_in(&self, region: &Region) -> Option<Version> {
        (self.region == *region).then_some(self.at)
    }
}

impl Replica {
    /// Starts the pushes that a PoP needs, if it can be treated as a whole. Returns whether it can.
    pub(super) fn push_to_whole(
        &mut self,
        pop: usize,
        region: &Region,
        head: Version,
        now_ms: u64,
        out: &mut Vec<Output>,
    ) -> bool {
        let hangs = |relay: &Relay| {
            relay.busy_since_ms.is_some_and(|since_ms| now_ms >= since_ms + self.settings.retry_ms / 2)
        };
        let works = |whole: &Whole| {
            whole.region == *region && whole.at.epoch == head.epoch && !whole.relays.iter().all(hangs)
        };
        if !self.pops[pop].whole.as_ref().is_some_and(works) {
            self.split(pop);
            self.pops[pop].whole = self.unite(pop, region, head);
        }
        let Some(whole) = &mut self.pops[pop].whole else { return false };
        for relay in whole.relays.iter_mut().filter(|relay| relay.busy_since_ms.is_none() && whole.at < head)
        {
            if self.pushes.len() >= self.settings.pushes_max {
                self.due_pops.add(pop);
                break;
            }
            relay.busy_since_ms = Some(now_ms);
            self.pushes.insert((region.clone(), relay.node), Push::new(whole.at, head, now_ms));
            let pop = Arc::clone(&whole.members);
            out.push(Output::PushToPop { to: relay.node, region: region.clone(), after: whole.at, pop });
        }
        true
    }

    /// A PoP in which every node would be a relay gains nothing.
    fn unite(&self, pop: usize, region: &Region, head: Version) -> Option<Whole> {
        let first = self.pops[pop].nodes.first().filter(|first| !self.peers[first].is_neighbour)?;
        let members =
            self.members.pop_of(first).filter(|pop| pop.live.len() > self.settings.relays_per_pop)?;
        // One node that is behind would hold the others back.
        let reached = self.reached.get(region)?;
        let at = *reached.get(members.live.first()?).filter(|at| at.epoch == head.epoch)?;
        let keeps_up = |id| {
            reached.get(id) == Some(&at)
                && self.peers.get(id).is_some_and(|peer| peer.is_usable && !peer.direct)
        };
        members.live.iter().all(keeps_up).then_some(())?;
        let is_free = |id: &NodeId| !self.pushes.contains_key(&(region.clone(), *id));
        let free = Vec::from_iter(members.live.iter().copied().filter(is_free));
        let relays = self.best_relays(&free, self.settings.relays_per_pop.max(1));
        let relays = Vec::from_iter(relays.into_iter().map(|node| Relay { node, busy_since_ms: None }));
        (!relays.is_empty()).then(|| Whole {
            members: Arc::clone(members),
            region: region.clone(),
            at,
            relays,
        })
    }

    /// From now on each node of the PoP has its own position, and the pushes in flight name their nodes.
    pub(super) fn split(&mut self, pop: usize) {
        let Some(Whole { members, region, at, relays }) = self.pops[pop].whole.take() else { return };
        for id in &members.live {
            self.record_position(*id, &region, at);
        }
        for Relay { node, busy_since_ms } in relays {
            let Some(began_ms) = busy_since_ms else { continue };
            let others = Vec::from_iter(members.live.iter().copied().filter(|id| *id != node));
            self.cover(&others, began_ms);
            self.pushes.entry((region.clone(), node)).and_modify(|push| push.relay = others);
        }
    }

    /// The whole PoP to which a push through this node is in flight.
    pub(super) fn pop_pushed_through(&self, node: &NodeId) -> Option<usize> {
        let pop = self.peers.get(node)?.pop;
        let relays = &self.pops[pop].whole.as_ref()?.relays;
        relays.iter().any(|relay| relay.node == *node && relay.busy_since_ms.is_some()).then_some(pop)
    }

    pub(super) fn pop_reached(
        &mut self,
        to: NodeId,
        region: Region,
        members: &PopMembers,
        at: Version,
        now_ms: u64,
    ) {
        let pop = self.pop_pushed_through(&to);
        let Some((pop, whole)) = pop.and_then(|pop| Some((pop, self.pops[pop].whole.as_mut()?))) else {
            // The PoP was split meanwhile.
            for id in &members.live {
                self.record_position(*id, &region, at);
            }
            return self.pushed(to, region, true, now_ms);
        };
        whole.at = whole.at.max(at);
        whole.relays.iter_mut().filter(|relay| relay.node == to).for_each(|relay| relay.busy_since_ms = None);
        self.pushes.remove(&(region, to));
        self.peers.entry(to).and_modify(|peer| peer.answered_ms = Some(now_ms));
        self.due_pops.add(pop);
    }
}
