//! A member that does not lead: whether it campaigns, and what it concludes while there is no leader.

use std::{collections::BTreeSet, time::Duration};

use super::{Action, Decided, Facts, Input, LEARNERS_MAX, Question, Settings, decider::Answers};
use crate::{NodeId, purge::Version};

/// A node without a leader queries its peers at this interval.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// So many of them have their turn each time, beside the voters.
const ASKED_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Following {
    leaderless_since: Option<Duration>,
    ask_at: Duration,
    turns: usize,
    /// What was known before the peers were asked. Their answers need not include later entries.
    asked_for: Option<Version>,
}

impl Following {
    pub fn handle(
        &mut self,
        input: Input,
        facts: &Facts,
        settings: &Settings,
        decided: &mut Decided,
    ) -> Option<Action> {
        let Facts { raft, .. } = facts;
        self.leaderless_since = raft.leader.is_none().then(|| self.leaderless_since.unwrap_or(facts.now));
        decided.is_lost &= raft.leader.is_none();
        let leaderless = self.leaderless_since.map_or_default(|since| facts.since(since));
        let (lacks, is_overdue) = (raft.end < facts.known, leaderless >= settings.lost_after);

        let action = match (input, raft.leader) {
            (Input::Answers(Question::LeadersLog, answers), _) => {
                is_overwritten(facts, &answers).then_some(Action::ResetLog)
            }
            (Input::Answers(Question::NoLeader, answers), None) => {
                conclude(&answers, self.asked_for, facts, is_overdue, decided)
            }
            _ if facts.now < self.ask_at => None,
            (_, Some(leader)) => lacks.then(|| Action::Ask(Question::LeadersLog, [leader].into())),
            (_, None) => (leaderless >= 2 * settings.election).then(|| self.ask_around(facts)),
        };
        if action.is_some() {
            self.ask_at = facts.now + ASK_EVERY;
        }
        let is_early = leaderless < settings.election.min(settings.alone_after);
        decided.may_campaign = facts.is_fit_to_lead()
            && (!lacks || decided.is_lost)
            && !(is_early && is_unchecked_only_voter(facts, settings));
        action
    }

    fn ask_around(&mut self, facts: &Facts) -> Action {
        let (Facts { peers, .. }, live) = (facts, facts.peers.live());
        let first = live.partition_point(|node| *node < peers.me) + ASKED_MAX * self.turns;
        (self.turns, self.asked_for) = (self.turns + 1, facts.known);
        let mut asked =
            BTreeSet::from_iter(live.iter().cycle().skip(first % live.len().max(1)).take(ASKED_MAX).copied());
        asked.extend(facts.voters().iter().chain(peers.roster.voters_of(&peers.region)));
        Action::Ask(Question::NoLeader, asked)
    }
}

/// Whether this is the only voter, and no peer has said yet how far its log had come. Its disk may be an old copy, and new
/// entries would take the positions of the lost ones, and hide the loss.
fn is_unchecked_only_voter(facts: &Facts, settings: &Settings) -> bool {
    let peers = &facts.peers;
    facts.voters() == [peers.me].into()
        && (settings.has_peers || peers.roster.nodes.keys().any(|node| *node != peers.me))
        && peers.view.reachable().next().is_none()
}

/// Whether this log is as long as the leader's, but lacks the entry that began the leader's epoch. A rolled-back leader that wins
/// the same term again causes this: it reuses log ids, and Raft assumes that the entries match.
fn is_overwritten(facts: &Facts, answers: &Answers) -> bool {
    let there = answers.values().find_map(|answer| answer.state.as_ref()?.last);
    facts
        .raft
        .end
        .zip(there)
        .is_some_and(|(here, there)| here.epoch < there.epoch && here.index >= there.index)
}

fn conclude(
    answers: &Answers,
    known: Option<Version>,
    facts: &Facts,
    is_overdue: bool,
    decided: &mut Decided,
) -> Option<Action> {
    let (Facts { raft, peers, .. }, voters) = (facts, facts.voters());
    let state = |node: &NodeId| answers.get(node)?.state.as_ref();
    decided.observe_groups(answers);
    if is_overdue && raft.end < known && is_dismissed(answers, facts) {
        return Some(Action::Leave);
    }

    // Voters that were replaced or have lost their disks vote only after a leader has refilled them.
    let is_empty =
        |voter: &&NodeId| peers.is_gone(voter) || state(voter).is_some_and(|state| state.group_id.is_none());
    let empty =
        BTreeSet::from_iter(voters.iter().filter(|voter| **voter != peers.me).filter(is_empty).copied());
    if is_overdue && raft.voters.iter().any(|voters| 2 * voters.intersection(&empty).count() >= voters.len())
    {
        decided.latest_group = decided.latest_group.max(raft.group_id? + 1);
        return Some(Action::Abandon(empty));
    }

    let end_of = |voter: &NodeId| if *voter == peers.me { Some(raft.end) } else { Some(state(voter)?.last) };
    let ends = Vec::from_iter(voters.iter().filter_map(end_of));
    if raft.end < known && ends.iter().all(|end| *end < known) {
        decided.is_lost = ends.len() == voters.len() || (is_overdue && 2 * ends.len() > voters.len());
    }
    None
}

/// Whether a leader works without this node, and has more candidates than places. It has then removed the node in its absence.
fn is_dismissed(answers: &Answers, Facts { peers, .. }: &Facts) -> bool {
    let voters = peers.roster.voters_of(&peers.region);
    let standings = voters.iter().filter_map(|voter| answers.get(voter)?.standing);
    !voters.contains(&peers.me)
        && peers.live().len() > voters.len() + LEARNERS_MAX
        && 2 * standings.filter(|standing| standing.is_led).count() > voters.len()
}
