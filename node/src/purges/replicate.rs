//! Step 2: replicates the logs of all regions to all nodes, by a push at commit and by anti-entropy.
//!
//! [`Replica`] decides whom to tell and whom to ask; here it is done. One task hears what happened and carries the
//! decisions out; what peers push and ask is answered beside it.
//!
//! ```text
//!   store (applied) ─┐                          ┌─▶ push: what follows, to a node and those it tells
//!   view, leadership ┼─▶ Replica ─▶ decisions ──┤
//!   what nodes said ─┘                          └─▶ compare: ask for what is missing here
//! ```
//!
//! Invariants:
//! - Entries are applied by the store alone, which takes each log in its order; a push that leaves a gap changes
//!   nothing, and who sent it learns where to begin.
//! - A log that is not known here is taken up only if some node of the mesh is of its region.
//! - A push is passed on once, inside the PoP: it cannot circle.

use std::sync::Arc;

use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    members::View,
    purge::{Input, Output, Region, Replica, ReplicaSettings, Stamp, Version},
    wire::{Call, Reach, Refusal, Reply},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Duration, MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use super::{Leases, ack_log::AckLog, metrics::Counters};
use crate::{clock::Clock, link::Link, region::GroupStatus, store::Store, trust::Trust};

/// Between two ticks of the decisions.
const TICK: Duration = Duration::from_millis(100);
/// Longest wait for a node to apply what it is sent, or to tell what it knows.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Messages that one push or one comparison exchanges at most; the next one goes on.
pub(super) const ROUNDS_MAX: usize = 64;
/// Logs that are taken up from others, at most.
const LOGS_MAX: usize = 2_048;
/// What nodes said of themselves and is not heard yet; what finds no place is said again.
const REPORTS_MAX: usize = 4_096;

/// Said in [`Call::Missing`] of a log that is not taken up: it is later than any epoch, so nothing of it is sent. It
/// is no word of what is applied.
pub(super) const IGNORED: Version = Version { epoch: u64::MAX, index: u64::MAX };

pub(super) struct Parts {
    pub store: Store,
    pub link: Link,
    pub view: watch::Receiver<Arc<View>>,
    pub clock: Clock,
    pub ack_log: AckLog,
    pub leases: Leases,
    pub trust: Trust,
    pub counters: Arc<Counters>,
    /// A node that was configured with peers must reach one before it counts as caught up.
    pub has_peers: bool,
}

/// Pushes and pulls log entries. Clones share their state.
#[derive(Clone)]
pub struct Replicator(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub parts: Parts,
    pub me: NodeId,
    own: Region,
    replica: Mutex<Replica>,
    report: mpsc::Sender<Input>,
    reports: Mutex<Option<mpsc::Receiver<Input>>>,
}

/// What became of a decision.
enum Outcome {
    Push { to: NodeId, region: Region, reached: Option<Vec<Reach>> },
    Compare { with: NodeId, level: bool },
}

impl Replicator {
    pub(super) fn new(parts: Parts) -> Self {
        let me = parts.view.borrow().me;
        let own = Region::new(parts.store.region());
        let (report, reports) = mpsc::channel(REPORTS_MAX);
        let replica = Mutex::new(Replica::new(me, ReplicaSettings::default()));
        let reports = Mutex::new(Some(reports));
        Self(Arc::new(Inner { parts, me, own, replica, report, reports }))
    }

    /// Pushes and compares until `stop`; `standing` says when this node leads its region's group. To be called once.
    pub(super) async fn run(self, mut status: watch::Receiver<GroupStatus>, stop: CancellationToken) {
        let Some(mut reports) = self.0.reports.lock().take() else { return };
        let parts = &self.0.parts;
        let (mut stamps, mut view) = (parts.store.stamps(), parts.view.clone());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut under_way: JoinSet<Outcome> = JoinSet::new();
        // What was there before the first change.
        let mut inputs = vec![
            Input::View(view.borrow_and_update().clone()),
            Input::Applied(stamps.borrow_and_update().clone()),
            self.leads(&status.borrow_and_update()),
        ];
        loop {
            for input in inputs.drain(..) {
                for decision in self.decide(input) {
                    under_way.spawn(self.clone().execute(decision));
                }
            }
            parts.trust.set_caught_up(self.is_caught_up());
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = stamps.changed() => inputs.push(Input::Applied(stamps.borrow_and_update().clone())),
                Ok(()) = view.changed() => inputs.push(Input::View(view.borrow_and_update().clone())),
                Ok(()) = status.changed() => inputs.push(self.leads(&status.borrow_and_update())),
                Some(Ok(outcome)) = under_way.join_next() => inputs.extend(self.inputs_after(outcome)),
                Some(report) = reports.recv() => inputs.push(report),
                _ = ticks.tick() => inputs.push(Input::Tick),
            }
        }
    }

    /// Answers [`Call::Push`] and [`Call::Missing`].
    pub async fn answer(&self, from: NodeId, call: Call) -> Reply {
        match call {
            Call::Push { batch, relay } => self.on_push(from, batch, relay).await,
            Call::Missing(there) => {
                // It says, too, how far the asker is.
                let has = there.iter().filter(|(_, at)| *at != IGNORED);
                has.for_each(|(region, at)| self.report_position(from, region, Some(at)));
                match self.0.parts.store.missing(Stamp::new(there)).await {
                    Ok(batches) => Reply::Batches(batches),
                    Err(error) => {
                        tracing::error!(%error, "the entries that a peer lacks could not be read");
                        Reply::Refused(Refusal::Failed(error.to_string()))
                    }
                }
            }
            _ => Reply::Refused(Refusal::NotServed),
        }
    }

    /// How far a node is known to have applied a log: by its own word or by gossip.
    pub fn reached(&self, node: &NodeId, region: &Region) -> Option<Version> {
        let said = self.0.replica.lock().reached(region).and_then(|nodes| nodes.get(node).copied());
        said.or_else(|| self.0.parts.view.borrow().members.get(node)?.versions.get(region))
    }

    /// How far a log is applied here.
    pub fn applied(&self, region: &Region) -> Option<Version> {
        self.0.parts.store.stamp().get(region)
    }

    fn leads(&self, status: &GroupStatus) -> Input {
        if let Some(at) = status.committed {
            self.0.parts.ack_log.committed(at, self.0.parts.clock.up_ms());
        }
        Input::Leads((status.leader == Some(self.0.me)).then(|| self.0.own.clone()))
    }

    /// Has the decisions made, and writes down what the input said of who has applied what.
    fn decide(&self, input: Input) -> Vec<Output> {
        let Parts { clock, ack_log, .. } = &self.0.parts;
        let now_ms = clock.up_ms();
        let news = match &input {
            Input::Applied(stamp) => {
                if let Some(at) = stamp.get(&self.0.own) {
                    ack_log.applied_here(at, now_ms);
                }
                None
            }
            Input::Told { node, region, .. } if *region == self.0.own => Some(Some(*node)),
            Input::View(_) => Some(None),
            _ => None,
        };
        let mut replica = self.0.replica.lock();
        let decisions = replica.handle(input, now_ms);
        if let (Some(of), Some(reached)) = (news, replica.reached(&self.0.own)) {
            match of {
                Some(node) => ack_log.reached(reached.get(&node).map(|at| (node, *at)), now_ms),
                None => ack_log.reached(reached.iter().map(|(node, at)| (*node, *at)), now_ms),
            }
        }
        decisions
    }

    async fn execute(self, decision: Output) -> Outcome {
        match decision {
            Output::Push { to, region, after, relay } => {
                let reached = self.push(to, &region, after, relay).await;
                Outcome::Push { to, region, reached }
            }
            Output::Compare { with } => {
                let level = self.anti_entropy(with).await;
                Outcome::Compare { with, level }
            }
        }
    }

    fn inputs_after(&self, outcome: Outcome) -> Vec<Input> {
        let counters = &self.0.parts.counters;
        match outcome {
            Outcome::Push { to, region, reached } => {
                let count = if reached.is_some() { &counters.pushes } else { &counters.pushes_failed };
                count.increment();
                let answered = reached.is_some();
                let report = |Reach { node, at }| Input::Told { node, region: region.clone(), at };
                let mut inputs: Vec<Input> = reached.into_iter().flatten().map(report).collect();
                inputs.push(Input::Pushed { to, region, answered });
                inputs
            }
            Outcome::Compare { with, level } => {
                let count = if level { &counters.comparisons } else { &counters.comparisons_failed };
                count.increment();
                vec![Input::Compared { with, level }]
            }
        }
    }

    /// Notes what a node said of itself. One that finds no place is lost: gossip and the next push say it again.
    pub(super) fn report_position(&self, node: NodeId, region: &Region, at: Option<Version>) {
        let _ = self.0.report.try_send(Input::Told { node, region: region.clone(), at });
    }

    /// Promise P4. A node that nobody told of others, and that never knew any, has nobody to catch up with. One that
    /// was given addresses, or whose logs tell of others, waits for them.
    fn is_caught_up(&self) -> bool {
        let Parts { store, view, has_peers, .. } = &self.0.parts;
        self.0.replica.lock().is_caught_up()
            || (!has_peers
                && view.borrow().members.keys().all(|id| *id == self.0.me)
                && store.stamp().iter().all(|(region, _)| *region == self.0.own)
                && store
                    .catalog()
                    .borrow()
                    .shields()
                    .all(|(_, _, shields)| shields.0.iter().all(|shield| shield.node == self.0.me)))
    }

    /// Whether entries of this log are taken: it is known here, or it is of a region of the mesh.
    pub(super) fn accepts(&self, region: &Region) -> bool {
        let stamp = self.0.parts.store.stamp();
        let is_of_mesh = || {
            let view = self.0.parts.view.borrow();
            view.members.values().any(|member| member.profile.ticket.claim.region == region.as_str())
        };
        stamp.get(region).is_some() || (stamp.len() < LOGS_MAX && is_of_mesh())
    }
}

#[cfg(test)]
mod tests;
