//! Step 5: collects the acknowledgements of an entry from the leader of its region, or else from local knowledge.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use starling_base::simulation::{InjectedBug, has_bug};
use starling_link::{Caller, Peer, rpc};
use starling_proto::{
    NodeId,
    members::{Status, View},
    pace::Timer,
    purge::{EntryId, Region},
    wire::{PopReceipt, Receipt, Reply},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until},
};

use super::{Replicator, ack_log::AckLog, metrics::Counters};
use crate::{gossip::Gossip, region::GroupStatus};

/// One request waits at most this long for all acknowledgements, and is then repeated.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The minimum delay before an incomplete receipt is requested again.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The limit of concurrent requests, each of which occupies a call slot to the leader.
const REQUESTS_MAX: usize = 16;
/// This many nodes of another region are tried before the fallback to local knowledge.
const ASKED_MAX: usize = 2;

/// Finds the nodes that have applied an entry of any region. Clones share their state.
#[derive(Clone)]
pub struct AckTracker(Arc<Inner>);

pub(super) struct Parts {
    pub ack_log: AckLog,
    pub replicator: Replicator,
    pub link: Arc<dyn Caller>,
    /// Probes the nodes that a receipt waits for.
    pub gossip: Gossip,
    pub view: watch::Receiver<Arc<View>>,
    pub status: watch::Receiver<GroupStatus>,
    pub region: Region,
    pub counters: Arc<Counters>,
}

/// How a receipt travels.
#[derive(Clone, Copy)]
enum Form {
    ByPop,
    /// It names every node, as earlier releases need it.
    ByNode,
}

struct Inner {
    parts: Parts,
    permits: Semaphore,
}

impl AckTracker {
    pub(super) fn new(parts: Parts) -> Self {
        Self(Arc::new(Inner { parts, permits: Semaphore::new(REQUESTS_MAX) }))
    }

    /// Waits until only dead and lagging nodes are missing, or until the deadline. Unrecorded times default to `at_most_ms()`.
    pub async fn receipt(&self, id: &EntryId, deadline: Instant, at_most_ms: impl Fn() -> u64) -> Receipt {
        loop {
            let started = Instant::now();
            let wait = deadline.saturating_duration_since(started).min(WAIT_MAX);
            let mut receipt = match self.by_leader(id, wait).await {
                Some(receipt) => receipt,
                None => self.known(id, at_most_ms()),
            };
            self.add_unnamed(id, &mut receipt, at_most_ms());
            receipt.missing.extend(self.unheard(&receipt));
            self.add_me(id, &mut receipt, at_most_ms());

            receipt.missing.retain(|node| !self.is_lagging(node));
            self.0.parts.gossip.seek(&receipt.missing);
            if receipt.missing.is_empty() || Instant::now() >= deadline {
                return receipt;
            }
            sleep_until((started + AGAIN_AFTER).min(deadline)).await;
        }
    }

    /// Builds a receipt from local knowledge, without waiting.
    pub fn known(&self, id: &EntryId, at_most_ms: u64) -> Receipt {
        let mut receipt = self.known_of_all(id, at_most_ms);
        receipt.missing.extend(self.unheard(&receipt));
        self.add_me(id, &mut receipt, at_most_ms);
        receipt.missing.retain(|node| !self.is_lagging(node));
        receipt
    }

    pub(crate) fn is_lagging(&self, node: &NodeId) -> bool {
        self.0.parts.ack_log.is_lagging(node)
    }

    /// Sets the other nodes that receipts list with the dead.
    pub(crate) fn set_lagging(&self, nodes: BTreeSet<NodeId>) {
        self.0.parts.ack_log.set_lagging(nodes);
    }

    fn known_of_all(&self, id: &EntryId, at_most_ms: u64) -> Receipt {
        let Parts { ack_log, replicator, view, region, .. } = &self.0.parts;
        if let Some(receipt) = (id.region == *region).then(|| ack_log.receipt(id.version)).flatten() {
            return receipt;
        }
        let mut receipt = Receipt::default();
        let view = Arc::clone(&view.borrow());
        for (node, _) in view.reachable() {
            if replicator.reached(node, &id.region).is_some_and(|at| at.reaches(id.version)) {
                receipt.applied.push((*node, at_most_ms));
            } else {
                receipt.missing.push(*node);
            }
        }
        receipt.missing.push(view.me);
        receipt
    }

    /// Answers [`rpc::Receipt`].
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, id: EntryId, wait_ms: u32) -> Reply {
        Reply::Receipt(self.answer_in(from, id, wait_ms, Form::ByNode).await.map(|receipt| receipt.nodes))
    }

    /// Answers [`rpc::PopReceipt`].
    pub(crate) async fn answer_by_pop(&self, from: NodeId, id: EntryId, wait_ms: u32) -> Reply {
        Reply::PopReceipt(self.answer_in(from, id, wait_ms, self.best_form()).await)
    }

    fn best_form(&self) -> Form {
        if self.0.parts.replicator.0.parts.roster.borrow().has_earlier_release {
            Form::ByNode
        } else {
            Form::ByPop
        }
    }

    /// The leader uses its record. Other nodes forward requests from other regions to the leader, and refuse those from their
    /// own.
    #[starling_base::boxed]
    async fn answer_in(&self, from: NodeId, id: EntryId, wait_ms: u32, form: Form) -> Option<PopReceipt> {
        self.0.parts.counters.answered.increment();
        let Parts { ack_log, gossip, view, status, region, .. } = &self.0.parts;
        if id.region != *region {
            return None;
        }
        let wait = Duration::from_millis(wait_ms.into()).min(WAIT_MAX);
        let (me, leader) = (view.borrow().me, status.borrow().leader);
        if leader == Some(me) {
            ack_log.until_complete(id.version, Instant::now() + wait).await;
            let receipt = match form {
                Form::ByPop => ack_log.pop_receipt(id.version)?,
                Form::ByNode => ack_log.receipt(id.version)?.into(),
            };
            // A receipt stops waiting for a node once the leader declares it dead.
            gossip.seek(&receipt.nodes.missing);
            return Some(receipt);
        }
        let is_of_region = view
            .borrow()
            .members
            .get(&from)
            .is_some_and(|member| member.profile.ticket.claim.region == region.as_str());
        self.ask(leader.filter(|_| !is_of_region)?, &id, wait, form).await
    }

    async fn by_leader(&self, id: &EntryId, wait: Duration) -> Option<Receipt> {
        let Parts { ack_log, replicator, view, status, region, .. } = &self.0.parts;
        let (me, leader) = (view.borrow().me, status.borrow().leader);
        let mut receipt = None;
        if id.region == *region && leader == Some(me) {
            ack_log.until_complete(id.version, Instant::now() + wait).await;
            receipt = ack_log.receipt(id.version);
        } else {
            let voters = replicator.0.parts.roster.borrow().voters_of(&id.region).to_vec();
            let mut nodes = view.borrow().nearest_in(id.region.as_str());
            nodes.sort_by_key(|node| (Some(*node) != leader, !voters.contains(node)));
            // In its own region only the leader answers a node. One outside the group must look for it.
            let count = if id.region == *region { voters.len().max(1) } else { ASKED_MAX };
            let allowance = self.0.parts.link.pace(nodes.first().copied()).of(Timer::Receipt);
            let give_up = Instant::now() + wait + 2 * allowance;
            for node in nodes.into_iter().take(count) {
                receipt = self.ask_for_names(node, id, wait).await;
                if receipt.is_some() || Instant::now() >= give_up {
                    break;
                }
            }
        }
        let count = if receipt.is_some() {
            &self.0.parts.counters.from_leader
        } else {
            &self.0.parts.counters.from_here
        };
        count.increment();
        receipt
    }

    async fn ask_for_names(&self, node: NodeId, id: &EntryId, wait: Duration) -> Option<Receipt> {
        let by_pop = self.ask(node, id, wait, self.best_form()).await?;
        let view = Arc::clone(&self.0.parts.view.borrow());
        match by_pop.expand(&view.members) {
            Some(receipt) => Some(receipt),
            // The leader sees other nodes in some PoP.
            None => Some(self.ask(node, id, Duration::ZERO, Form::ByNode).await?.nodes),
        }
    }

    async fn ask(&self, node: NodeId, id: &EntryId, wait: Duration, form: Form) -> Option<PopReceipt> {
        let (link, peer) = (&*self.0.parts.link, Peer::of(&self.0.parts.view.borrow(), node)?);
        let (id, wait_ms) = (id.clone(), u32::try_from(wait.as_millis()).unwrap_or(u32::MAX));
        let timeout = wait + link.pace(Some(node)).of(Timer::Receipt);
        let permit = tokio::time::timeout(timeout, self.0.permits.acquire()).await.ok()?;
        let reply = match form {
            Form::ByPop => rpc::call(link, peer, rpc::PopReceipt { id, wait_ms }, timeout).await,
            Form::ByNode => rpc::call(link, peer, rpc::Receipt { id, wait_ms }, timeout)
                .await
                .map(|receipt| receipt.map(PopReceipt::from)),
        };
        drop(permit);
        reply.inspect_err(|error| tracing::debug!(%error, %node, "a receipt request failed")).ok()?
    }

    /// The leader omits nodes that it considers dead or does not know. If such a node is alive in the local view, it
    /// counts as missing until it reports the entry.
    fn add_unnamed(&self, id: &EntryId, receipt: &mut Receipt, at_most_ms: u64) {
        let Parts { replicator, view, .. } = &self.0.parts;
        let has_acked =
            |node: &NodeId| replicator.reached(node, &id.region).is_some_and(|at| at.reaches(id.version));
        let view = Arc::clone(&view.borrow());
        for node in unnamed(&view, receipt) {
            if node != view.me && has_acked(&node) {
                receipt.applied.push((node, at_most_ms));
            } else {
                receipt.missing.push(node);
            }
        }
    }

    /// The nodes that a receipt omits although this node cannot tell whether they run (guarantee P19). It takes all whom it has not
    /// heard yet for dead, and it may catch up with its neighbours before a far node has answered. After it has left, it hears of
    /// nobody's return.
    fn unheard(&self, receipt: &Receipt) -> Vec<NodeId> {
        let replicator = &self.0.parts.replicator;
        let parts = &replicator.0.parts;
        let mut unheard = if !parts.trust.is_caught_up() && !has_bug(InjectedBug::TrustsBeforeEntering) {
            Vec::from_iter(parts.roster.borrow().nodes.keys().copied())
        } else if replicator.awaits_first_contact() && !has_bug(InjectedBug::UnheardNodesAreDead) {
            let view = Arc::clone(&parts.view.borrow());
            let absent = view.members.absent();
            let never_heard =
                absent.filter(|(_, member)| member.status == Status::Dead && member.heard_ms == 0);
            never_heard.map(|(node, _)| *node).collect()
        } else {
            return Vec::new();
        };
        let named = named(receipt);
        unheard.retain(|node| !named.contains(node));
        unheard
    }

    /// Local state overrides the leader's report about this node.
    fn add_me(&self, id: &EntryId, receipt: &mut Receipt, at_most_ms: u64) {
        let me = self.0.parts.view.borrow().me;
        let has_it = self.0.parts.replicator.applied(&id.region).is_some_and(|at| at.reaches(id.version));
        let is_missing = receipt.missing.contains(&me);
        if has_it && is_missing {
            receipt.missing.retain(|node| *node != me);
            receipt.applied.push((me, at_most_ms));
        }
    }
}

fn named(receipt: &Receipt) -> BTreeSet<NodeId> {
    receipt.applied.iter().map(|(node, _)| *node).chain(receipt.missing.iter().copied()).collect()
}

/// The nodes that the receipt omits although they have neither died nor left.
fn unnamed(view: &View, receipt: &Receipt) -> Vec<NodeId> {
    let named = named(receipt);
    let me = view.members.contains_key(&view.me).then_some(view.me);
    let alive = view.reachable().map(|(node, _)| *node).chain(me);
    alive.filter(|node| !named.contains(node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::purges::tests::{node, view};

    #[test]
    fn a_node_that_is_alive_locally_is_awaited_though_the_leader_considers_it_dead() {
        let view = view(&[
            (1, Status::Alive),
            (2, Status::Alive),
            (3, Status::Suspect),
            (4, Status::Dead),
            (5, Status::Left),
            (6, Status::Alive),
            (7, Status::Alive),
        ]);
        let by_leader = Receipt { applied: vec![(node(2), 3)], missing: vec![node(6)] };
        let mut named = unnamed(&view, &by_leader);
        named.sort();
        assert_eq!(named, [node(1), node(3), node(7)]);
    }
}
