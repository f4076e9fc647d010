//! What a leader decides: when it steps down, begins an epoch, changes the members, and lets stopping nodes go.
//!
//! A leader never takes away its own vote. If it were deposed before that entry arrived, the others could need its vote,
//! which it would refuse to their shorter logs. And openraft lets only voters campaign.
//!
//! A node that stops keeps voting until the leader has made the changes that follow, so any number of nodes can stop together.
//! A leader that stops first transfers the leadership to a node that stays. A region's only voter promotes a learner for that,
//! and is then demoted by it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Action, Bounds, Decided, Facts, Input, Liveness, Observed, Question, Settings, Step, decider::Answers,
    next_change,
};
use crate::{NodeId, members::Status};

/// The limit of non-voting members.
pub const LEARNERS_MAX: usize = 16;
/// The pause between membership changes.
const PAUSE: Duration = Duration::from_secs(1);
/// A member that left this long ago is released.
const RELEASE_AFTER_MS: u64 = 60_000;
/// A member has caught up if it lacks at most this many entries.
const LAG_MAX: u64 = 64;
/// A stopping leader waits this long for a successor to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(4);

type Seen = BTreeMap<NodeId, Observed>;

#[derive(Default)]
pub(super) struct Leading {
    pub changing: Option<Changing>,
    change_at: Duration,
    /// The last tick has tried to step down, so this one does the other work.
    has_tried_to_step_down: bool,
    /// When an epoch later than the group's became known.
    outdated_since: Option<Duration>,
    /// When each member stopped being alive or suspect.
    silent: BTreeMap<NodeId, Duration>,
}

/// A change of voters may take two writes, and only its initiator makes the second. It therefore ends with the term, and never
/// by a timeout.
pub(super) struct Changing {
    pub term: u64,
    pub begins_epoch: bool,
}

/// A member that is shutting down.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stopping {
    /// Its next start ends this state.
    incarnation: Option<u64>,
    since: Duration,
    may_go: bool,
}

impl Decided {
    /// Whether the group can do without this run of a node that stops.
    pub fn may_go(&self, node: &NodeId, incarnation: Option<u64>) -> bool {
        self.stopping.get(node).is_some_and(|stopping| stopping.may_go && stopping.incarnation == incarnation)
    }

    pub(super) fn note_stopping(&mut self, node: NodeId, incarnation: Option<u64>, since: Duration) {
        self.stopping.entry(node).or_insert(Stopping { incarnation, since, may_go: false });
    }
}

impl Leading {
    pub fn handle(
        &mut self,
        input: Input,
        facts: &Facts,
        settings: &Settings,
        decided: &mut Decided,
    ) -> Option<Action> {
        let Facts { raft, peers, .. } = facts;
        // A leader campaigns only after a transfer has failed.
        decided.may_campaign = facts.fitness.hand_overs == 0;
        decided.stopping.retain(|node, stopping| {
            let is_there = peers.view.members.get(node).is_some_and(|member| member.status.is_in_ring());
            is_there && peers.incarnation(node) == stopping.incarnation
        });
        // A leader acknowledges only what it has applied, and gets proposals only if it can be called.
        if matches!(input, Input::Tick) {
            let is_unfit = facts.fitness.is_stalled || facts.yields_leadership();
            self.has_tried_to_step_down = is_unfit && !self.has_tried_to_step_down;
            if self.has_tried_to_step_down {
                return Some(Action::StepDown);
            }
        }
        let action = match self.changing {
            Some(_) => return None,
            None if decided.is_lost || decided.is_lacking => {
                self.mend_loss(input, facts, settings, decided)?
            }
            None => self.tend_members(input, facts, settings, decided)?,
        };
        if matches!(action, Action::Change(_) | Action::BeginEpoch(_)) {
            self.changing =
                Some(Changing { term: raft.term, begins_epoch: matches!(action, Action::BeginEpoch(_)) });
        }
        Some(action)
    }

    /// The quorum's log lacks applied entries, so it was rolled back. A new epoch keeps new entries distinct from the lost ones.
    /// Until then, the leader acknowledges nothing and grants no lease.
    fn mend_loss(
        &mut self,
        input: Input,
        facts: &Facts,
        settings: &Settings,
        decided: &mut Decided,
    ) -> Option<Action> {
        let (raft, known_epoch) = (&facts.raft, facts.known.map_or(0, |known| known.epoch));
        match input {
            // A later epoch means that this group was restored from old disks, or superseded.
            Input::Tick if !decided.is_lost && known_epoch > raft.epoch => {
                self.outdated_since.get_or_insert(facts.now);
                Some(Action::Ask(Question::LaterGroup, facts.peers.durable().into_iter().collect()))
            }
            // A leader that was paused or cut off may hear of its successor's entries before it hears of the successor.
            Input::Tick => Some(Action::ConfirmLead),
            Input::Answers(Question::LaterGroup, answers) => {
                decided.observe_groups(&answers);
                let has_waited = answers.values().all(|answer| answer.state.is_some())
                    || facts.since(self.outdated_since?) >= settings.lost_after;
                (has_waited && Some(decided.latest_group) <= raft.group_id).then_some(Action::ConfirmLead)
            }
            Input::LeadConfirmed => {
                let epoch = facts.wall_ms.max(raft.epoch.max(known_epoch).saturating_add(1));
                (self.outdated_since, decided.begun_epoch) = (None, facts.known.map(|known| (epoch, known)));
                Some(Action::BeginEpoch(epoch))
            }
            Input::Answers(..) => None,
        }
    }

    fn tend_members(
        &mut self,
        input: Input,
        facts: &Facts,
        settings: &Settings,
        decided: &mut Decided,
    ) -> Option<Action> {
        let Facts { raft, peers, .. } = facts;
        self.outdated_since = None;
        // The initiator of a joint membership is gone or was refused. Until it ends, commits need majorities of both sets.
        let unfinished =
            raft.voters.iter().rfind(|voters| raft.voters.len() > 1 && voters.contains(&peers.me));
        let Input::Answers(question, answers) = input else {
            let is_awaited = decided.stopping.values().any(|stopping| !stopping.may_go);
            (is_awaited || facts.now >= self.change_at).then_some(())?;
            self.change_at = facts.now + PAUSE;
            return match unfinished {
                Some(voters) => Some(Action::Change(Step::SetVoters(voters.clone()))),
                None if is_awaited => {
                    let alive = facts.voters().into_iter().filter(|voter| peers.is_alive(voter));
                    Some(Action::Ask(Question::Stopping, alive.collect()))
                }
                None => self.next_step(None, facts, settings, decided),
            };
        };
        for (node, _) in answers.iter().filter(|(_, answer)| answer.standing.is_some_and(|it| it.is_stopping))
        {
            decided.note_stopping(*node, peers.incarnation(node), facts.now);
        }
        unfinished.is_none().then_some(())?;
        self.next_step((question == Question::Learners).then_some(&answers), facts, settings, decided)
    }

    fn next_step(
        &mut self,
        learners: Option<&Answers>,
        facts: &Facts,
        settings: &Settings,
        decided: &mut Decided,
    ) -> Option<Action> {
        let (me, voters, mut seen) = (facts.peers.me, facts.voters(), self.seen(facts, decided));
        if let Some(answers) = learners {
            for (node, seen) in seen.iter_mut().filter(|(node, _)| !voters.contains(node)) {
                let stays =
                    |answer: &super::Answer| answer.standing.is_some_and(|standing| !standing.is_stopping);
                seen.caught_up &=
                    answers.get(node).is_some_and(|answer| answer.state.is_some() && stays(answer));
            }
        }
        // One that has just joined or restarted gets some time to become fit for this node's vote.
        let is_last_to_stop = decided.stopping.get(&me).is_some_and(|stopping| {
            facts.since(stopping.since) >= CATCH_UP_MAX
                || seen.values().all(|seen| seen.liveness != Liveness::Alive)
        });
        let bounds = Bounds {
            voters_max: settings.voters_max,
            learners_max: LEARNERS_MAX,
            replace_after_ms: settings.replace_after.as_millis() as u64,
            release_after_ms: RELEASE_AFTER_MS,
        };
        let step = match successor(facts, &voters, &seen) {
            // As the leader, the successor makes the number of voters odd again.
            Some(node) if voters.contains(&node) => return Some(Action::StepDown),
            Some(node) => Some(Step::SetVoters(voters.iter().copied().chain([node]).collect())),
            // The whole region is stopping, and keeps its voters for the next start.
            None if is_last_to_stop && voters.len() % 2 == 1 => None,
            None => next_change(me, &voters, &facts.raft.learners, &seen, bounds),
        };
        match step {
            Some(Step::SetVoters(new)) if learners.is_none() && !new.is_subset(&voters) => {
                let fit = facts.raft.learners.iter().filter(|node| seen[*node].caught_up);
                Some(Action::Ask(Question::Learners, fit.copied().collect()))
            }
            Some(step) => Some(Action::Change(step)),
            None => {
                // Those that stop wait on if they would take the quorum or the leader from a node that stays.
                let stays =
                    |node: &NodeId| seen.get(node).is_some_and(|seen| seen.liveness == Liveness::Alive);
                if is_last_to_stop || (facts.most_voters(stays) && stays(&me)) {
                    decided.stopping.iter_mut().for_each(|(node, stopping)| stopping.may_go |= !stays(node));
                }
                None
            }
        }
    }

    /// All members and all durable nodes of the region.
    fn seen(&mut self, facts: &Facts, decided: &mut Decided) -> Seen {
        let (Facts { raft, peers, .. }, durable) = (facts, facts.peers.durable());
        let ms_since = |then| facts.since(then).as_millis() as u64;
        let mut all = raft.pops.clone();
        all.extend(durable.iter().map(|node| peers.pop_of(*node)));
        let observe = |(id, pop): (NodeId, String)| {
            let status = durable.binary_search(&id).ok().map(|_| peers.view.members[&id].status);
            let liveness = if status.is_some_and(|status| status.is_in_ring()) {
                self.silent.remove(&id);
                decided.released.remove(&id);
                decided
                    .stopping
                    .get(&id)
                    .map_or(Liveness::Alive, |stopping| Liveness::Stopping(ms_since(stopping.since)))
            } else if decided.released.contains(&id) || peers.is_removed(&id) {
                Liveness::Left(u64::MAX)
            } else {
                let for_ms = ms_since(*self.silent.entry(id).or_insert(facts.now));
                if status == Some(Status::Left) { Liveness::Left(for_ms) } else { Liveness::Silent(for_ms) }
            };
            let caught_up =
                status == Some(Status::Alive) && raft.lags.get(&id).is_some_and(|lag| *lag <= LAG_MAX);
            (id, Observed { pop, liveness, caught_up })
        };
        all.into_iter().map(observe).collect()
    }
}

/// The node that takes over from a leader that stops, or from an only voter that drains: a voter if one is fit, or else a learner.
fn successor(
    Facts { raft, peers, fitness, .. }: &Facts,
    voters: &BTreeSet<NodeId>,
    seen: &Seen,
) -> Option<NodeId> {
    let (members, me) = (&peers.view.members, peers.view.members.get(&peers.me)?);
    let gives_up = fitness.is_stopping || (voters.len() <= 2 && (me.health.draining || !me.is_durable()));
    let is_fit = |node: &NodeId| {
        seen.get(node).is_some_and(|seen| seen.caught_up && seen.liveness == Liveness::Alive)
            && members.get(node).is_some_and(|member| fitness.is_stopping || !member.passed_over)
    };
    // An even number of voters already includes a successor. A successor must be able to ask for this node's vote.
    let learners = raft.learners.iter().filter(|_| voters.len() % 2 == 1 && fitness.unreached_by.is_empty());
    voters.iter().chain(learners).copied().find(|node| gives_up && *node != peers.me && is_fit(node))
}
