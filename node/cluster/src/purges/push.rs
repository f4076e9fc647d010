//! Step 3: the leader pushes new entries to a node, which relays them inside its PoP.

use std::{sync::Arc, time::Duration};

use starling_base::simulation::{RareBranch, reach};
use starling_link::{AskError, AskErrorKind, Peer, rpc};
use starling_proto::{
    NodeId,
    members::PopMembers,
    pace::{Timer, time_to_send},
    purge::{Batch, Region, Version},
    wire::{Call, Reach, Refusal, Reply},
};

use super::replicate::{ROUNDS_MAX, Replicator};
use crate::relay;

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

    /// Pushes to all live nodes of a PoP through one of them. Returns the position that all have acknowledged, or else what
    /// [`push`](Self::push) would.
    pub(super) async fn push_to_pop(
        &self,
        to: NodeId,
        region: &Region,
        after: Version,
        pop: &PopMembers,
    ) -> Result<Version, Option<Vec<Reach>>> {
        let parts = &self.0.parts;
        let has_earlier_release = parts.roster.borrow().has_earlier_release;
        if !has_earlier_release && let Some(batch) = self.following(region, Some(after)).await {
            let peer = Peer::of(&parts.view.borrow(), to).ok_or(None)?;
            let (sent, entries) = (last(&batch), batch.entries.len() as u64);
            let timeout = self.push_timeout(to, &batch);
            match parts.link.call(peer, Call::PushToPop { batch, digest: pop.digest }, timeout).await {
                Ok(Reply::PopReached) => {
                    reach(RareBranch::PopAcknowledgedAsWhole);
                    parts.counters.entries_pushed.add(entries);
                    return Ok(sent);
                }
                Ok(Reply::Reached(reached)) => {
                    parts.counters.entries_pushed.add(entries);
                    return Err(Some(reached));
                }
                // It runs an earlier release, and has not said so yet.
                Err(AskError { kind: AskErrorKind::Refused(Refusal::NotServed), .. }) => {}
                other => {
                    tracing::debug!(?other, node = %to, %region, "a push failed");
                    return Err(None);
                }
            }
        }
        let others = pop.live.iter().copied().filter(|node| *node != to).collect();
        Err(self.push(to, region, Some(after), others).await)
    }

    /// Answers [`Call::PushToPop`]. Only the acknowledgement of every node that the sender means counts for the PoP.
    pub(super) async fn on_push_to_pop(&self, from: NodeId, batch: Batch, digest: u64) -> Reply {
        let pop = self.0.parts.view.borrow().members.pop_of(&self.0.me).cloned().unwrap_or_default();
        let sent = last(&batch);
        let reached = self.on_push(from, batch, pop.live.clone()).await;
        let has_it = |reach: &&Reach| reach.at.is_some_and(|at| at.reaches(sent));
        if relay::is_whole(&pop, digest, reached.iter().filter(has_it).map(|reach| reach.node)) {
            Reply::PopReached
        } else {
            Reply::Reached(reached)
        }
    }

    fn push_timeout(&self, to: NodeId, batch: &Batch) -> Duration {
        self.timeout(Timer::Call, to)
            + time_to_send(batch.entries.iter().map(|entry| entry.change.text_bytes()).sum())
    }

    async fn send(&self, to: NodeId, batch: Batch, relay: Vec<NodeId>) -> Option<Vec<Reach>> {
        let peer = Peer::of(&self.0.parts.view.borrow(), to)?;
        let entries = batch.entries.len() as u64;
        let (region, timeout) = (batch.region.clone(), self.push_timeout(to, &batch));
        match rpc::call(&*self.0.parts.link, peer, rpc::Push { batch, relay }, timeout).await {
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
    pub(super) async fn on_push(&self, from: NodeId, batch: Batch, relay: Vec<NodeId>) -> Vec<Reach> {
        let (region, sent) = (batch.region.clone(), last(&batch));
        let relaying = self.relay(from, &batch, relay);
        let ((), mut reached) = tokio::join!(self.apply_pushed(from, batch.clone()), relaying);
        let at = self.applied(&region);
        if !is_probe(&batch) && at.is_none_or(|at| at < sent) {
            // The sender has these entries, so it can fill any gap before them.
            self.report_position(from, &region, Some(sent));
        }
        reached.insert(0, Reach { node: self.0.me, at });
        reached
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
    async fn relay(&self, from: NodeId, batch: &Batch, nodes: Vec<NodeId>) -> Vec<Reach> {
        let parts = &self.0.parts;
        let view = Arc::clone(&parts.view.borrow());
        let push_to = |peer: Peer| {
            let (link, push) = (parts.link.clone(), rpc::Push { batch: batch.clone(), relay: Vec::new() });
            let timeout = self.timeout(Timer::RelayedPush, peer.id);
            async move {
                let reached = rpc::call(&*link, peer, push, timeout).await.ok()?;
                // Only the node's report about itself counts.
                reached.into_iter().find(|reach| reach.node == peer.id)
            }
        };
        let reached = relay::pass_on(&view, from, &nodes, push_to).await;
        parts.counters.entries_pushed.add((batch.entries.len() * reached.len()) as u64);
        reached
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
