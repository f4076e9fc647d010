//! Hands the votes of stopping nodes over.
//!
//! A node that stops notifies its leader, and keeps voting until the leader has made the changes that follow. Any number
//! of nodes can thus stop together. A leader that stops first transfers the leadership to a node that stays.
//!
//! A region's only voter promotes a learner, transfers the leadership to it, and is then demoted by it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use futures_util::future::join_all;
use starling_proto::{
    NodeId,
    group::{Liveness, Observed},
    members::Status,
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    RESIGN_TIMEOUT,
    member::Member,
    wire::{Request, Response, ask},
};

/// The interval at which a stopping node asks its leader.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// A stopping leader waits this long for a successor to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(4);

/// A member that is shutting down.
pub(super) struct Stopping {
    /// Its next start ends this state.
    incarnation: Option<u64>,
    since: Instant,
    may_go: bool,
}

impl Member {
    pub async fn resign(&self) {
        self.is_stopping.store(true, Relaxed);
        let relieved = async {
            while !self.may_go().await {
                sleep(ASK_EVERY).await;
            }
        };
        if timeout(RESIGN_TIMEOUT, relieved).await.is_err() {
            tracing::warn!(region = %self.settings.region, "no other node has taken the vote of this one in time");
        }
    }

    /// Whether the group can do without this node, or waiting cannot help.
    async fn may_go(&self) -> bool {
        let me = self.settings.me;
        let Some(running) = self.running().filter(|running| running.group_id().is_some()) else {
            return true;
        };
        let has_quorum = running.is_led(self.settings.election)
            || self.most_voters(|voter| self.status_of(voter) == Status::Alive);
        if !has_quorum || self.is_stalled() || self.live().iter().all(|(id, _)| *id == me) {
            return true;
        }
        if running.leads() {
            return self.note_stopping(me);
        }
        let voters = self.voters();
        let Some(leader) = self.heard_leader() else {
            return !voters.contains(&me) || self.yields_leadership();
        };
        match ask(&*self.wire, leader, &Request::Stop, self.settings.election).await {
            Ok(Response::Yes) => true,
            // A leader of an earlier release only makes the number of voters odd again.
            Ok(Response::No(_)) => voters.len() % 2 == 1,
            _ => false,
        }
    }

    /// Returns whether the node may go.
    pub fn note_stopping(&self, node: NodeId) -> bool {
        let new = Stopping { incarnation: self.incarnation(&node), since: Instant::now(), may_go: false };
        self.stopping.lock().entry(node).or_insert(new).may_go
    }

    /// For how long each member has been stopping.
    pub fn stopping_for(&self) -> BTreeMap<NodeId, Duration> {
        let mut all = self.stopping.lock();
        all.retain(|node, stopping| {
            self.status_of(node).is_in_ring() && self.incarnation(node) == stopping.incarnation
        });
        all.iter().map(|(node, stopping)| (*node, stopping.since.elapsed())).collect()
    }

    pub fn is_awaited(&self) -> bool {
        self.stopping.lock().values().any(|stopping| !stopping.may_go)
    }

    /// Lets the nodes go that were seen stopping, now that the voters need no change. They wait on if they would take
    /// the quorum or the leader from a node that stays.
    pub fn let_go(&self, seen: &BTreeMap<NodeId, Observed>) {
        let liveness = |node: &NodeId| seen.get(node).map(|seen| seen.liveness);
        let stays = |node: &NodeId| liveness(node) == Some(Liveness::Alive);
        if (self.most_voters(stays) && stays(&self.settings.me)) || self.is_last_to_stop(seen) {
            self.stopping.lock().iter_mut().for_each(|(node, stopping)| stopping.may_go |= !stays(node));
        }
    }

    /// Whether this node stops, and no other is about to become fit for its vote. One that has just joined or restarted
    /// gets some time for that.
    pub fn is_last_to_stop(&self, seen: &BTreeMap<NodeId, Observed>) -> bool {
        let time = self.stopping_for().remove(&self.settings.me);
        time.is_some_and(|time| {
            time >= CATCH_UP_MAX || seen.values().all(|seen| seen.liveness != Liveness::Alive)
        })
    }

    /// Finds the voters that an earlier leader has let go.
    pub async fn find_stopping(&self, voters: &BTreeSet<NodeId>) {
        let others = voters
            .iter()
            .filter(|voter| **voter != self.settings.me && self.status_of(voter) == Status::Alive);
        join_all(others.map(|voter| self.stays(*voter))).await;
    }

    async fn stays(&self, node: NodeId) -> bool {
        let Some(standing) = self.standing(node).await else { return false };
        if standing.is_stopping {
            self.note_stopping(node);
        }
        !standing.is_stopping
    }

    /// Asks the learners that look fit for a vote. Replication does not show that one is stopping, or that its disk has
    /// just failed.
    pub async fn confirm(&self, learners: &BTreeSet<NodeId>, seen: &mut BTreeMap<NodeId, Observed>) {
        let fit = seen.iter_mut().filter(|(id, seen)| learners.contains(*id) && seen.caught_up);
        join_all(fit.map(|(id, seen)| async move {
            let (state, stays) = tokio::join!(self.state(*id), self.stays(*id));
            seen.caught_up = state.is_some() && stays;
        }))
        .await;
    }

    /// The node that takes over from a leader that stops, or from an only voter that drains: a voter if one is fit, or
    /// else a learner.
    pub fn successor(
        &self,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
        seen: &BTreeMap<NodeId, Observed>,
    ) -> Option<NodeId> {
        let view = self.view.borrow();
        let (me, is_stopping) = (view.members.get(&view.me)?, self.is_stopping.load(Relaxed));
        let gives_up = is_stopping || (voters.len() <= 2 && (me.health.draining || !me.is_durable()));
        let is_fit = |node: &NodeId| {
            seen.get(node).is_some_and(|seen| seen.caught_up && seen.liveness == Liveness::Alive)
                && view.members.get(node).is_some_and(|member| is_stopping || !member.passed_over)
        };
        // An even number of voters already includes a successor. A successor must be able to ask for this node's vote.
        let is_reached = self.unreached_by.lock().is_empty();
        let learners = learners.iter().filter(|_| voters.len() % 2 == 1 && is_reached);
        voters.iter().chain(learners).copied().find(|node| gives_up && *node != view.me && is_fit(node))
    }

    fn incarnation(&self, node: &NodeId) -> Option<u64> {
        self.view.borrow().members.get(node).map(|member| member.profile.incarnation)
    }
}
