//! Pushes of this region's log: content, routing and retries.

use std::{cmp::Reverse, collections::VecDeque};

use super::{Output, Peer, Replica, Version, is_behind};
use crate::{NodeId, purge::Region};

/// A push in flight.
#[derive(Clone, Debug)]
pub(super) struct Push {
    began_ms: u64,
    /// The log's head when the push began. A node that ends up there was reached.
    aim: Version,
    after: Option<Version>,
    pub(super) relay: Vec<NodeId>,
    /// Whether this is a retry.
    is_again: bool,
}

impl Push {
    /// A first attempt that names no further node.
    pub(super) fn new(after: Version, aim: Version, now_ms: u64) -> Self {
        Self { began_ms: now_ms, aim, after: Some(after), relay: Vec::new(), is_again: false }
    }
}

/// A push that may begin.
struct Plan {
    to: NodeId,
    relay: Vec<NodeId>,
    is_again: bool,
}

impl Replica {
    /// Starts the pushes that any PoP needs.
    pub(super) fn push_to_all(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        if self.leads.is_some() {
            for pop in 0..self.pops.len() {
                self.due_pops.add(pop);
            }
            self.push_to_due(now_ms, out);
        }
    }

    /// Starts one push of each due PoP in turn, while there is room. A retry that finds no room waits for the next tick.
    pub(super) fn push_to_due(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        let Some(region) = self.leads.clone() else { return };
        let Some(head) = self.stamp.get(&region).filter(|head| head.index > 0) else { return };
        let retries_max = (self.settings.pushes_max / 2).max(1);

        let mut planned: VecDeque<(usize, VecDeque<Plan>)> = VecDeque::new();
        while self.pushes.len() < self.settings.pushes_max {
            let due = self.due_pops.take();
            if due.is_some_and(|pop| self.push_to_whole(pop, &region, head, now_ms, out)) {
                continue;
            }
            let due = due.map(|pop| (pop, self.plans(pop, &region, head, now_ms)));
            let Some((pop, mut plans)) = due.or_else(|| planned.pop_front()) else { break };
            if let Some(plan) = plans.pop_front()
                && (!plan.is_again || self.retries < retries_max)
            {
                self.begin(plan, &region, head, now_ms, out);
            }
            if !plans.is_empty() {
                planned.push_back((pop, plans));
            }
        }
        for (pop, _) in planned {
            self.due_pops.add(pop);
        }
    }

    /// The pushes that a PoP needs, the more urgent ones first.
    fn plans(&mut self, pop: usize, region: &Region, head: Version, now_ms: u64) -> VecDeque<Plan> {
        let reached = self.reached.get(region);
        let known = |id: &NodeId| reached.and_then(|nodes| nodes.get(id)).copied();
        let mut plans = VecDeque::new();
        let (mut through_relays, mut directly, mut again) = (Vec::new(), Vec::new(), Vec::new());
        for id in &self.pops[pop].nodes {
            let Some(peer) = self.peers.get_mut(id) else { continue };
            if known(id).is_some_and(|at| at >= head) {
                (peer.direct, peer.wait_until_ms) = (false, 0);
                continue;
            }
            let is_told = self.pushes.contains_key(&(region.clone(), *id)) || peer.is_covered(now_ms);
            if !peer.is_there || is_told || now_ms < peer.wait_until_ms {
                continue;
            }
            match (peer.direct || !peer.is_usable, peer.is_neighbour) {
                (true, _) => again.push(*id),
                (false, true) => directly.push(*id),
                (false, false) => through_relays.push(*id),
            }
        }
        if through_relays.len() > 1 {
            let relays = self.relays(pop, &through_relays, region, now_ms);
            if relays.is_empty() && !through_relays.iter().any(|id| self.peers[id].may_relay) {
                directly.append(&mut through_relays);
            }
            // A node further behind than the relay could not apply the relayed batch.
            let is_level = |id: &NodeId, relay: &NodeId| match (known(id), known(relay)) {
                (Some(at), Some(relay)) => at.epoch == relay.epoch && at.index >= relay.index,
                (at, relay) => at.is_none() && relay.is_none(),
            };
            for to in &relays {
                let others = through_relays.iter().filter(|id| *id != to && is_level(id, to));
                plans.push_back(Plan { to: *to, relay: others.copied().collect(), is_again: false });
            }
            if !relays.is_empty() {
                let is_left = |id: &&NodeId| !relays.iter().any(|relay| relay == *id || is_level(id, relay));
                directly.extend(through_relays.iter().filter(is_left));
            }
        } else {
            directly.append(&mut through_relays);
        }
        let plan = |is_again| move |to| Plan { to, relay: Vec::new(), is_again };
        plans.extend(directly.into_iter().map(plan(false)));
        plans.extend(again.into_iter().map(plan(true)));
        plans
    }

    /// Picks enough relays to bring the PoP's active ones up to the target.
    fn relays(&self, pop: usize, nodes: &[NodeId], region: &Region, now_ms: u64) -> Vec<NodeId> {
        let pushes = self.pops[pop].nodes.iter().filter_map(|id| self.pushes.get(&(region.clone(), *id)));
        let is_young = |push: &Push| now_ms < push.began_ms + self.settings.retry_ms / 2;
        let at_it = pushes.filter(|push| is_young(push) && !push.relay.is_empty()).count();
        self.best_relays(nodes, self.settings.relays_per_pop.max(1).saturating_sub(at_it))
    }

    pub(super) fn best_relays(&self, nodes: &[NodeId], count: usize) -> Vec<NodeId> {
        let mut relays: Vec<NodeId> = nodes.iter().filter(|id| self.peers[id].may_relay).copied().collect();
        relays.sort_by_cached_key(|id| {
            let peer = &self.peers[id];
            (peer.failed, Reverse(peer.answered_ms), peer.rtt_us.unwrap_or(u32::MAX), *id)
        });
        relays.truncate(count);
        relays
    }

    fn begin(&mut self, plan: Plan, region: &Region, aim: Version, now_ms: u64, out: &mut Vec<Output>) {
        let Plan { to, relay, is_again } = plan;
        let after = self.reached(region, &to);
        self.cover(&relay, now_ms);
        out.push(Output::Push { to, region: region.clone(), after, relay: relay.clone() });
        let push = Push { began_ms: now_ms, aim, after, relay, is_again };
        self.pushes.insert((region.clone(), to), push);
        self.retries += usize::from(is_again);
    }

    /// Notes that a push which began at this time is to be relayed to these nodes.
    pub(super) fn cover(&mut self, relay: &[NodeId], began_ms: u64) {
        for id in relay {
            if let Some(peer) = self.peers.get_mut(id) {
                peer.covering += 1;
                peer.covered_until_ms = peer.covered_until_ms.max(began_ms + self.settings.retry_ms / 2);
            }
        }
    }

    /// A push ended.
    pub(super) fn pushed(&mut self, to: NodeId, region: Region, answered: bool, now_ms: u64) {
        if let Some(pop) = self.pop_pushed_through(&to) {
            self.split(pop);
        }
        let Some(push) = self.pushes.remove(&(region.clone(), to)) else { return };
        self.retries -= usize::from(push.is_again);
        let again_ms = now_ms + self.settings.retry_ms;
        let reached = self.reached.get(&region);
        let known = |id: &NodeId| reached.and_then(|nodes| nodes.get(id)).copied();
        let mut told = 0;
        for id in &push.relay {
            let Some(peer) = self.peers.get_mut(id) else { continue };
            peer.covering = peer.covering.saturating_sub(1);
            if !is_behind(known(id), push.aim) {
                told += 1;
                continue;
            }
            peer.direct = true;
            if answered {
                // The relay tried, and another may be trying still.
                peer.wait_until_ms = peer.wait_until_ms.max(again_ms);
            }
        }
        let at = known(&to);
        if let Some(peer) = self.peers.get_mut(&to) {
            self.due_pops.add(peer.pop);
            if answered {
                peer.answered_ms = Some(now_ms);
            }
            peer.failed = !answered || (told == 0 && !push.relay.is_empty());
            // A node far behind needs several pushes, so progress is not a failure.
            if is_behind(at, push.aim) && (!answered || at == push.after) {
                (peer.direct, peer.wait_until_ms) = (true, again_ms);
            }
        }
    }
}

impl Peer {
    fn is_covered(&self, now_ms: u64) -> bool {
        self.covering > 0 && now_ms < self.covered_until_ms
    }
}
