//! Founds a group.
//!
//! Among the nodes that see each other, the lowest id asks the others for an exclusive promise to join its group. A
//! promise is synced before it is sent. It holds until the group exists, or the initiator gives up or stays silent for
//! long. Only the initiator forms the group, and only with all promises, so there is one membership. No node belongs to
//! two groups, or forms one while it knows of another.
//!
//! A node without peers first listens for a mesh that knows it. If none reaches it, it takes an epoch below every
//! earlier one, so that it cannot overrule a group that still exists (P10).

use std::time::Duration;

use super::{
    Action, Decided, Facts, Input, LEARNERS_MAX, Peers, Promise, Question, Settings, State, decider::Answers,
    first_voters,
};
use crate::{Backoff, NodeId, members::Status};

/// An initiator that is silent for this long counts as having given up.
const GONE_AFTER: Duration = Duration::from_secs(60);
/// The pause between two questions to an initiator whose group exists. Most nodes of a large region stay outside the group, and
/// so go on asking.
const ASK_AGAIN: Backoff = Backoff::from_millis(2_000, 30_000);

#[derive(Default)]
pub(super) struct Forming {
    /// The live nodes, and the size of a large mesh. A greeting names only a part of that, so the region may be among the rest.
    seen: (Vec<NodeId>, Option<usize>),
    /// When either last changed, or nodes were last awaited.
    settles_since: Duration,
    /// The promise about which its initiator was last asked, by its epoch.
    asked_about: u64,
    /// How often the initiator has said that this group exists, and when it is asked again.
    confirmations: u32,
    ask_at: Duration,
    silent_since: Option<Duration>,
}

impl Forming {
    pub fn handle(
        &mut self,
        input: Input,
        facts: &Facts,
        settings: &Settings,
        decided: &mut Decided,
    ) -> Option<Action> {
        decided.ungrouped_since.get_or_insert(facts.now);
        if !facts.peers.is_durable() {
            return None;
        }
        if let Some(promise) = &facts.raft.promise {
            return self.check_promise(promise, input, facts);
        }
        let (me, live) = (facts.peers.me, facts.peers.live());
        decided.waiting =
            decided.abandoned.is_none().then(|| unseen(&facts.peers, settings, live.len())).flatten();
        let view = &facts.peers.view;
        let seen = (live.clone(), (settings.expect.is_none() && view.is_large()).then(|| view.members.len()));
        if self.seen != seen || decided.waiting.is_some() {
            (self.seen, self.settles_since) = (seen, facts.now);
            // Answers from before may be those of other nodes.
            matches!(input, Input::Tick).then_some(())?;
        }
        let is_settled = facts.since(self.settles_since) >= settle_time(settings, live.len());
        (decided.waiting.is_none() && is_settled && live.first() == Some(&me)).then_some(())?;

        let has_group = |answers: &Answers| states(answers).flatten().any(|state| state.group_id.is_some());
        match input {
            Input::Answers(_, answers) if has_group(&answers) => {
                decided.ungrouped_since = Some(facts.now);
                None
            }
            Input::Answers(Question::Founders, answers) => found(live, &answers, facts, settings, decided),
            // In a region with more nodes than its group takes, this node may stay outside. One answer then spares it asking all.
            Input::Tick if live.len() > LEARNERS_MAX => {
                let voters = facts.voters();
                let other = live[1..].iter().min_by_key(|node| !voters.contains(node))?;
                Some(Action::Ask(Question::AnyGroup, [*other].into()))
            }
            _ => Some(Action::Ask(Question::Founders, live.into_iter().collect())),
        }
    }

    /// Takes the promise back if its group will not form.
    fn check_promise(
        &mut self,
        &Promise { by, epoch, .. }: &Promise,
        input: Input,
        facts: &Facts,
    ) -> Option<Action> {
        if by == facts.peers.me {
            // That attempt has failed, or predates a restart.
            return Some(Action::TakeBack(epoch));
        }
        let is_new = std::mem::replace(&mut self.asked_about, epoch) != epoch;
        if is_new {
            (self.confirmations, self.ask_at, self.silent_since) = (0, Duration::ZERO, None);
        }
        let answers = match input {
            Input::Answers(Question::Initiator, answers) if !is_new => answers,
            _ => return (facts.now >= self.ask_at).then(|| Action::Ask(Question::Initiator, [by].into())),
        };
        let state = states(&answers).flatten().next();
        if self.confirmations > 0 || state.is_some_and(|state| state.group_id == Some(epoch)) {
            self.ask_at = facts.now + ASK_AGAIN.after(self.confirmations);
            self.confirmations += 1;
        }
        self.silent_since = state.is_none().then(|| self.silent_since.unwrap_or(facts.now));
        let is_given_up = match state {
            Some(state) => state.group_id.or(state.forming) != Some(epoch),
            None => self.silent_since.is_some_and(|since| facts.since(since) >= GONE_AFTER),
        };
        is_given_up.then_some(Action::TakeBack(epoch))
    }
}

fn states(answers: &Answers) -> impl Iterator<Item = Option<&State>> {
    answers.values().map(|answer| answer.state.as_ref())
}

fn found(
    set: Vec<NodeId>,
    answers: &Answers,
    facts: &Facts,
    settings: &Settings,
    decided: &mut Decided,
) -> Option<Action> {
    let states: Vec<&State> = states(answers).collect::<Option<_>>()?;
    let known = states.iter().filter_map(|state| state.applied).chain(facts.known).max();
    if known.is_some_and(|known| known.index > 0) && decided.may_return(&set, facts, settings.new_epoch_after)
    {
        return None;
    }
    let promised = states.iter().map(|state| state.promised).fold(facts.raft.promised, u64::max);
    let latest = known.map_or(0, |known| known.epoch).max(promised);
    let is_blind = latest == 0 && set.len() == 1 && !settings.has_peers;
    let epoch = if is_blind { blind_epoch(facts.wall_ms) } else { facts.wall_ms.max(latest + 1) };
    (decided.forming, decided.begun_epoch) = (Some(epoch), known.map(|known| (epoch, known)));

    let (me, pops) = (facts.peers.me, set.iter().map(|node| facts.peers.pop_of(*node)).collect());
    Some(Action::Found(Promise { by: me, epoch, set }, first_voters(me, &pops, settings.voters_max)))
}

impl Decided {
    /// Why this node does not give the promise that `from` asks for.
    pub fn objection(
        &self,
        from: NodeId,
        promise: &Promise,
        facts: &Facts,
        settings: &Settings,
    ) -> Option<String> {
        let Facts { raft, known, peers, .. } = facts;
        let why = if raft.group_id.is_some() {
            "it is in a group"
        } else if promise.by != from || promise.set.first() != Some(&from) || !promise.set.contains(&peers.me)
        {
            "the sender does not have the lowest id among the founders"
        } else if let Some(other) = raft.promise.as_ref().filter(|held| held.by != from) {
            return Some(format!("it is promised to {}", other.by));
        } else if promise.epoch <= known.map_or(0, |known| known.epoch) {
            "the region's log has a later epoch"
        } else if promise.epoch <= raft.promised {
            "the node has promised to join a later group"
        } else if known.is_some_and(|known| known.index > 0)
            && self.may_return(&promise.set, facts, settings.new_epoch_after / 2)
        {
            "the region's log is known, and its group may come back"
        } else {
            return None;
        };
        Some(why.to_owned())
    }

    /// Whether the last group is still awaited. It cannot return if each of its voters is gone or among `founders`, which have no group.
    fn may_return(&self, founders: &[NodeId], facts: &Facts, within: Duration) -> bool {
        let is_lost = facts.applied >= facts.known
            && facts.voters().iter().all(|voter| founders.contains(voter) || facts.peers.is_gone(voter));
        !is_lost
            && self.abandoned.is_none()
            && self.ungrouped_since.is_none_or(|since| facts.since(since) < within)
    }
}

/// Describes the nodes that are still awaited, given that `there` are present.
fn unseen(peers: &Peers, settings: &Settings, there: usize) -> Option<String> {
    let region = &peers.region;
    if let Some(expected) = settings.expect {
        return (there < expected).then(|| {
            format!("{there} of the {expected} nodes of region {region} that are to form its group are seen")
        });
    }
    if there > 1 || (!settings.has_peers && peers.durable().len() <= 1) {
        return None;
    }
    // A group formed alone would supersede an older one that the peers may have.
    let others = || peers.view.members.iter().filter(|(id, _)| **id != peers.me).map(|(_, node)| node);
    let claims = others().filter(|node| node.status != Status::Left).map(|node| &node.profile.ticket.claim);
    let missed = claims.filter(|claim| claim.may_shield && claim.region == region.as_str());
    let awaited = match Vec::from_iter(missed.map(|claim| claim.name.as_str())).join(", ") {
        names if !names.is_empty() => names,
        _ if others().any(|node| node.status == Status::Alive) => return None,
        _ => "one of its peers".to_owned(),
    };
    Some(format!(
        "this node waits for {awaited}, because region {region} may already have a Raft group; \
         if it is the region's first node, start another or set region_expect = 1"
    ))
}

/// How long the set of nodes must be stable before a group forms.
fn settle_time(settings: &Settings, there: usize) -> Duration {
    match settings.expect {
        _ if there == 1 && !settings.has_peers => settings.founding_after,
        Some(expected) if expected > 1 => Duration::ZERO,
        _ if there > 1 => settings.stable,
        _ => settings.alone_after,
    }
}

/// The epoch of an empty node that has nobody to ask. It may be the first of a new mesh, or an old member without its disk.
/// Other epochs are times, so this one is below all of them, and it falls as time passes. Any group that existed before
/// thus supersedes the new one.
fn blind_epoch(wall_ms: u64) -> u64 {
    const EARLIEST_TIME_MS: u64 = 1_000_000_000_000;
    EARLIEST_TIME_MS.saturating_sub(wall_ms / 10).max(1)
}
