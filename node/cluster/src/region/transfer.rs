//! Passes the leadership on: when the leader leaves or is unfit, and when another voter is nearer to the rest.
//!
//! Raft refuses proposals during a transfer, so that the successor has the whole log. A transfer cannot be taken back,
//! and one that fails costs an election. So the leader first asks whether the successor is willing.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use starling_base::{
    channels::seen,
    clock::tick_after,
    simulation::{InjectedBug, RareBranch, has_bug, reach},
};
use starling_proto::{
    Backoff, NodeId,
    group::{Distances, NEGLIGIBLE_ROUND_TRIP, nearer_leader},
    members::Status,
    wire::{Call, Reply},
};
use tokio::time::{Instant, timeout};

use super::{
    GroupStatus, HAND_OVER_TIMEOUT,
    decide::TICK,
    member::{Member, Running},
    wire::{Request, Response, ask},
};

/// The pauses between a leader's comparisons of distances, while some voter takes no part.
const COMPARE_EVERY: Backoff = Backoff::from_millis(2_000, 16_000);
/// The pauses after a comparison of all voters, unless they change. The first are short, because whatever has moved the leadership
/// here, such as a lack of CPU, may also have made the former leader look far away.
const COMPARE_AGAIN: Backoff = Backoff::from_millis(20_000, 300_000);
/// The shortest of so many pings counts, since loss and load only add to a round trip.
const PINGS: u32 = 2;
/// A voter that has given up the leadership, or whose disk has stalled, does not offer itself as nearer for so long.
const REST: Duration = Duration::from_secs(20);

struct StayOnDrop<'a>(&'a Member);

impl Drop for StayOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stay();
    }
}

impl Member {
    pub fn is_leaving(&self) -> bool {
        self.fitness.lock().hand_overs > 0
    }

    /// Takes back one [`Self::hand_over`]; another may be under way.
    pub fn stay(&self) {
        let hand_overs = &mut self.fitness.lock().hand_overs;
        *hand_overs = hand_overs.saturating_sub(1);
    }

    pub async fn step_down(&self) {
        // A disk that hangs ends Raft and cancels this. The node must campaign again once its log is reopened.
        let _stay = StayOnDrop(self);
        self.hand_over(HAND_OVER_TIMEOUT).await;
    }

    pub async fn hand_over(&self, limit: Duration) {
        self.fitness.lock().hand_overs += 1;
        self.note_unfit();
        let Some(running) = self.running() else { return };
        running.raft.runtime_config().elect(false);
        let voters = self.voters();
        let mut successors: Vec<_> = running.with_metrics(|metrics| {
            let reached = metrics.replication.iter().flatten();
            let voters = reached.filter(|(id, _)| voters.contains(id) && **id != self.settings.me);
            voters.map(|(id, reached)| (reached.map(|reached| reached.index), *id)).collect()
        });
        successors.sort_unstable_by(|a, b| b.cmp(a));
        successors.sort_by_cached_key(|(_, id)| self.status_of(id));
        let _ = timeout(limit, self.transfer(&running, successors.into_iter().map(|(_, id)| id))).await;
    }

    pub fn note_unfit(&self) {
        self.fitness.lock().unfit_at = Some(self.now());
    }

    /// Passes the leadership to one of these nodes that is willing, and waits until another node leads.
    async fn transfer(&self, running: &Running, successors: impl Iterator<Item = NodeId>) {
        if running.leads()
            && let Some(successor) = self.first_willing(successors).await
            && running.leads()
            && running.raft.trigger().transfer_leader(successor).await.is_ok()
        {
            let is_other =
                |status: &GroupStatus| status.leader.is_some_and(|leader| leader != self.settings.me);
            let _ = seen(&mut self.status.subscribe(), is_other).await;
        }
    }

    /// An earlier release says only whether it is stopping, and so comes last.
    async fn first_willing(&self, nodes: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let mut earlier = None;
        for node in nodes {
            let ask = async |request| ask(&*self.wire, node, &request, self.settings.election / 2).await;
            match ask(Request::Willing).await {
                Ok(Response::Yes) => return Some(node),
                Ok(Response::No(_)) if earlier.is_none() => {
                    let standing = ask(Request::Standing).await;
                    let stays = matches!(standing, Ok(Response::Standing(standing)) if !standing.is_stopping);
                    earlier = stays.then_some(node);
                }
                _ => {}
            }
        }
        earlier
    }

    /// Runs for ever. A leader moves the leadership if two comparisons in a row find the same nearer voter.
    pub async fn seek_nearest_leader(&self, running: &Running) {
        let (mut pause, mut validity, mut found) = (COMPARE_EVERY, COMPARE_AGAIN, None);
        // The voters among which this node was the best, its longest round trip to them, and until when that holds.
        let mut best_of: Option<(Vec<NodeId>, Duration, Instant)> = None;
        loop {
            tick_after(pause.advance(), TICK).await;
            let (before, voters) = (found.take(), self.voters());
            let leads = running.leads() && !has_bug(InjectedBug::FarLeadersStay);
            let farthest = self.farthest_of(&voters).filter(|_| leads).unwrap_or_default();
            if !leads {
                validity.reset();
            }
            best_of.take_if(|(compared, known, until)| {
                let has_moved = farthest > *known * 3 / 2 + NEGLIGIBLE_ROUND_TRIP;
                !leads || has_moved || *compared != voters || Instant::now() >= *until
            });
            if best_of.is_some() || farthest < NEGLIGIBLE_ROUND_TRIP {
                pause.reset();
                continue;
            }
            let Some(measured) = self.all_distances(&voters).await else { continue };
            found = nearer_leader(self.settings.me, &voters, &measured);
            let Some(nearer) = found else {
                let is_complete = measured.values().all(|distances| distances.len() + 1 == voters.len());
                best_of = is_complete.then(|| (voters, farthest, Instant::now() + validity.advance()));
                continue;
            };
            pause.reset();
            if found == before {
                reach(RareBranch::NearerLeader);
                let (region, to) = (&self.settings.region, self.view.borrow().name_of(&nearer));
                tracing::info!(%region, %to, "the leadership moves to the voter that is nearest to the others");
                self.fitness.lock().hand_overs += 1;
                let _stay = StayOnDrop(self);
                let _ = timeout(2 * self.settings.election, self.transfer(running, found.take().into_iter()))
                    .await;
            }
        }
    }

    /// The longest round trip to a voter. It is `None` unless there are three at least, and all are alive.
    fn farthest_of(&self, voters: &[NodeId]) -> Option<Duration> {
        let view = self.view.borrow();
        let round_trip_us = |voter| {
            let voter = view.members.get(voter).filter(|voter| voter.status == Status::Alive)?;
            Some(voter.rtt_us.unwrap_or_default())
        };
        let all: Vec<u32> = voters.iter().map(round_trip_us).collect::<Option<_>>()?;
        all.into_iter().max().filter(|_| voters.len() >= 3).map(|us| Duration::from_micros(us.into()))
    }

    /// It is `None` if a voter does not answer, or has an earlier release, which would not vote for the successor at once.
    async fn all_distances(&self, voters: &[NodeId]) -> Option<BTreeMap<NodeId, Distances>> {
        let of = async |voter: NodeId| {
            if voter == self.settings.me {
                return Some((voter, self.measure_distances().await));
            }
            match ask(&*self.wire, voter, &Request::Distances, (PINGS + 1) * self.settings.election).await {
                Ok(Response::Distances(distances)) => Some((voter, distances)),
                _ => None,
            }
        };
        join_all(voters.iter().copied().map(of)).await.into_iter().collect()
    }

    /// Answers [`Request::Distances`]. It is empty if this node does not want the leadership.
    pub async fn offer_distances(&self, running: &Running) -> Distances {
        let (me, facts, is_lacking) =
            (self.settings.me, self.facts(running), self.decided.borrow().is_lacking);
        let is_rested = facts.fitness.unfit_at.is_none_or(|at| facts.since(at) >= REST);
        let is_usable =
            self.view.borrow().members.get(&me).is_some_and(|me| me.is_durable() && !me.passed_over);
        // Where all nodes are short of CPU, the one that leads always seems the farthest.
        let is_punctual = self.wire.pace(None).is_punctual();
        if is_rested && is_usable && is_punctual && facts.may_succeed() && !is_lacking {
            running.ended.run_until_cancelled(self.measure_distances()).await.unwrap_or_default()
        } else {
            Distances::new()
        }
    }

    async fn measure_distances(&self) -> Distances {
        let others = self.voters().into_iter().filter(|voter| *voter != self.settings.me);
        let measured = join_all(others.map(async |voter| {
            let mut shortest = Duration::MAX;
            for _ in 0..PINGS {
                let sent = Instant::now();
                let reply = self.wire.call(voter, Call::Ping, self.settings.election).await.ok()?;
                shortest = (reply == Reply::Pong).then(|| sent.elapsed())?.min(shortest);
            }
            Some((voter, shortest))
        }));
        measured.await.into_iter().flatten().collect()
    }
}
