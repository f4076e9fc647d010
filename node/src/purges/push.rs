//! Step 3: the leader pushes new entries to a node, which relays them inside its PoP.

use std::{collections::BTreeSet, time::Duration};

use starling_proto::{
    NodeId,
    purge::{Batch, Region, Version},
    wire::{Call, Reach, Reply},
};
use tokio::task::JoinSet;

use super::replicate::{CALL_TIMEOUT, ROUNDS_MAX, Replicator};
use crate::link::Peer;

/// Longest wait for a neighbour that a push is passed on to: who asked for it waits as long.
const RELAY_TIMEOUT: Duration = Duration::from_millis(500);
/// Neighbours that one push is passed on to.
const RELAYS_MAX: usize = 512;

impl Replicator {
    /// Sends a node what follows `after` in a log, and has it tell those in `relay`, until it has all. Answers what
    /// nodes said of themselves on the way; none when the node did not answer.
    pub(super) async fn push(
        &self,
        to: NodeId,
        region: &Region,
        after: Option<Version>,
        relay: Vec<NodeId>,
    ) -> Option<Vec<Reach>> {
        let mut acks: Option<Vec<Reach>> = None;
        let mut at = after;
        let (mut fell_back, mut has_relayed) = (false, relay.is_empty());
        for _ in 0..ROUNDS_MAX {
            // An empty push asks how far it is. One that has all still asks those that it is to tell.
            let (batch, relay_to) = match self.following(region, at).await {
                Some(batch) => (batch, relay.clone()),
                None if acks.is_none() => (self.probe(region)?, Vec::new()),
                None if !has_relayed => (self.probe(region)?, relay.clone()),
                None => return acks,
            };
            has_relayed |= !relay_to.is_empty();
            let (sent, is_probe) = (last(&batch), is_probe(&batch));
            let Some(reached) = self.send(to, batch, relay_to).await else { return acks };
            let reported = reached.iter().find(|reach| reach.node == to).map(|reach| reach.at);
            acks.get_or_insert_default().extend(reached);
            let Some(reported) = reported else { return acks };
            // It knows nothing of the log, or it knows another epoch of it: from the beginning then.
            let now = reported.filter(|now| now.epoch == sent.epoch).unwrap_or(Version { index: 0, ..sent });
            let is_behind = !is_probe && now.index < sent.index;
            // It has less than was thought, or could not write it down: once more from there, and no more.
            if is_behind && (Some(now) == at || std::mem::replace(&mut fell_back, true)) {
                return acks;
            }
            at = Some(now);
        }
        acks
    }

    async fn send(&self, to: NodeId, batch: Batch, relay: Vec<NodeId>) -> Option<Vec<Reach>> {
        let peer = Peer::of(&self.0.parts.view.borrow(), to)?;
        let entries = batch.entries.len() as u64;
        let region = batch.region.clone();
        match self.0.parts.link.call(peer, Call::Push { batch, relay }, CALL_TIMEOUT).await {
            Ok(Reply::Reached(reached)) => {
                self.0.parts.counters.entries_pushed.add(entries);
                Some(reached)
            }
            Ok(other) => {
                tracing::debug!(?other, node = %to, %region, "a peer refused a push");
                None
            }
            Err(error) => {
                tracing::debug!(%error, node = %to, %region, "a push did not arrive");
                None
            }
        }
    }

    /// Takes what a node pushed, and tells those of the own PoP that are named; both at once.
    pub(super) async fn on_push(&self, from: NodeId, batch: Batch, relay: Vec<NodeId>) -> Reply {
        let (region, sent) = (batch.region.clone(), last(&batch));
        let relaying = self.relay(from, &batch, relay);
        let ((), mut reached) = tokio::join!(self.apply_pushed(from, batch.clone()), relaying);
        let at = self.applied(&region);
        if !is_probe(&batch) && at.is_none_or(|at| at < sent) {
            // Who sends entries has them, and is asked for what is missing before them.
            self.report_position(from, &region, Some(sent));
        }
        reached.insert(0, Reach { node: self.0.me, at });
        Reply::Reached(reached)
    }

    async fn apply_pushed(&self, from: NodeId, batch: Batch) {
        if is_probe(&batch) {
            return;
        }
        if !self.accepts(&batch.region) {
            return self.0.parts.leases.require(&batch.region);
        }
        let counters = &self.0.parts.counters;
        match self.0.parts.store.apply(batch).await {
            Ok(true) => counters.batches_applied.increment(),
            Ok(false) => {}
            Err(error) => {
                counters.batches_refused.increment();
                tracing::debug!(%error, node = %from, "a push could not be applied");
            }
        }
    }

    /// Tells those that are named and stand in the own PoP, all at once; who does not answer soon is left to others.
    async fn relay(&self, from: NodeId, batch: &Batch, relay: Vec<NodeId>) -> Vec<Reach> {
        let mut reached = Vec::new();
        let mut reported = JoinSet::new();
        for (node, peer) in self.neighbours(from, relay) {
            let (link, batch) = (self.0.parts.link.clone(), batch.clone());
            reported.spawn(async move {
                let call = Call::Push { batch, relay: Vec::new() };
                let reply = link.call(peer, call, RELAY_TIMEOUT).await;
                let Ok(Reply::Reached(reached)) = reply else { return None };
                // It speaks for itself only.
                reached.into_iter().find(|reach| reach.node == node)
            });
        }
        let entries = batch.entries.len() as u64;
        while let Some(outcome) = reported.join_next().await {
            if let Ok(Some(reach)) = outcome {
                self.0.parts.counters.entries_pushed.add(entries);
                reached.push(reach);
            }
        }
        reached
    }

    fn neighbours(&self, from: NodeId, relay: Vec<NodeId>) -> Vec<(NodeId, Peer)> {
        let named: BTreeSet<NodeId> = relay.into_iter().collect();
        let view = self.0.parts.view.borrow();
        let Some(me) = view.members.get(&view.me).map(|member| &member.profile.ticket.claim) else {
            return Vec::new();
        };
        view.reachable()
            .filter(|(id, member)| {
                named.contains(id) && **id != from && member.profile.ticket.claim.shares_pop(me)
            })
            .filter_map(|(id, _)| Some((*id, Peer::of(&view, *id)?)))
            .take(RELAYS_MAX)
            .collect()
    }

    /// What follows `at`; nothing when that is not known, or is all there is.
    async fn following(&self, region: &Region, at: Option<Version>) -> Option<Batch> {
        let at = at.filter(|at| self.applied(region) != Some(*at))?;
        match self.0.parts.store.missing_of(region, Some(at)).await {
            Ok(batch) => batch,
            Err(error) => {
                tracing::error!(%error, %region, "a log cannot be read");
                None
            }
        }
    }

    /// A push of nothing; none when the log is not known here either.
    fn probe(&self, region: &Region) -> Option<Batch> {
        let epoch = self.0.parts.store.stamp().get(region)?.epoch;
        let after = Version { epoch, index: 0 };
        Some(Batch { region: region.clone(), since: 0, after, base: None, entries: Vec::new() })
    }
}

/// Whether the batch only asks: there is nothing in it to apply.
fn is_probe(batch: &Batch) -> bool {
    batch.entries.is_empty() && batch.base.is_none() && batch.after.index == 0
}

/// Where who applies the batch stands afterwards.
pub(super) fn last(batch: &Batch) -> Version {
    batch.entries.last().map_or(batch.after, |entry| entry.version)
}
