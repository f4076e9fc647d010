//! Step 3: the leader pushes new entries to a node, which relays them inside its PoP.

use std::{collections::BTreeSet, time::Duration};

use starling_base::simulation::hosted;
use starling_link::{Peer, rpc};
use starling_proto::{
    NodeId,
    purge::{Batch, Region, Version},
    wire::{Reach, Reply},
};
use tokio::task::JoinSet;

use super::replicate::{CALL_TIMEOUT, ROUNDS_MAX, Replicator};

/// The timeout of a relayed push. It also delays the reply to the original sender.
const RELAY_TIMEOUT: Duration = Duration::from_millis(500);
/// The limit of relay targets per push.
const RELAYS_MAX: usize = 512;

impl Replicator {
    /// Pushes all entries after `after` to a node, which forwards them to `relay`. Returns the reported positions, or
    /// `None` if the node did not respond.
    pub async fn push(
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
            // An empty push queries the node's position. An up-to-date node still queries its relay targets.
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
            // Start from the beginning if the node lacks the log or has another epoch.
            let now = reported.filter(|now| now.epoch == sent.epoch).unwrap_or(Version { index: 0, ..sent });
            let is_behind = !is_probe && now.index < sent.index;
            // The node is further behind than expected, or its write failed. Retry once from its position.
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
        match rpc::call(&*self.0.parts.link, peer, rpc::Push { batch, relay }, CALL_TIMEOUT).await {
            Ok(reached) => {
                self.0.parts.counters.entries_pushed.add(entries);
                Some(reached)
            }
            Err(error) => {
                tracing::debug!(%error, node = %to, %region, "a push failed");
                None
            }
        }
    }

    /// Applies a push and concurrently relays it to the named nodes of this PoP.
    pub(super) async fn on_push(&self, from: NodeId, batch: Batch, relay: Vec<NodeId>) -> Reply {
        let (region, sent) = (batch.region.clone(), last(&batch));
        let relaying = self.relay(from, &batch, relay);
        let ((), mut reached) = tokio::join!(self.apply_pushed(from, batch.clone()), relaying);
        let at = self.applied(&region);
        if !is_probe(&batch) && at.is_none_or(|at| at < sent) {
            // The sender has these entries, so it can fill any gap before them.
            self.report_position(from, &region, Some(sent));
        }
        reached.insert(0, Reach { node: self.0.me, at });
        Reply::Reached(reached)
    }

    async fn apply_pushed(&self, from: NodeId, batch: Batch) {
        if is_probe(&batch) || !self.accepts(&batch.region) {
            return;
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

    /// Relays to the named nodes of this PoP in parallel, and gives up on slow ones.
    async fn relay(&self, from: NodeId, batch: &Batch, relay: Vec<NodeId>) -> Vec<Reach> {
        let mut reached = Vec::new();
        let mut reported = JoinSet::new();
        for (node, peer) in self.neighbours(from, relay) {
            let (link, batch) = (self.0.parts.link.clone(), batch.clone());
            reported.spawn(hosted(async move {
                let push = rpc::Push { batch, relay: Vec::new() };
                let reached = rpc::call(&*link, peer, push, RELAY_TIMEOUT).await.ok()?;
                // Only the node's report about itself counts.
                reached.into_iter().find(|reach| reach.node == node)
            }));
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

    /// The entries after `at`, or `None` if `at` is unknown or the end of the log.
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

    /// An empty push, or `None` if this node lacks the log.
    fn probe(&self, region: &Region) -> Option<Batch> {
        let epoch = self.0.parts.store.stamp().get(region)?.epoch;
        let after = Version { epoch, index: 0 };
        Some(Batch { region: region.clone(), since: 0, after, base: None, entries: Vec::new() })
    }
}

/// Whether the batch has nothing to apply.
fn is_probe(batch: &Batch) -> bool {
    batch.entries.is_empty() && batch.base.is_none() && batch.after.index == 0
}

/// The log position after this batch.
pub(super) fn last(batch: &Batch) -> Version {
    batch.entries.last().map_or(batch.after, |entry| entry.version)
}
