//! Decides what a node does for its region's group, beside Raft: who founds it, campaigns, leads and votes, and whether
//! entries are lost.
//!
//! One task owns the [`Decider`]. It carries out one [`Action`] at a time, feeds the outcome back with fresh [`Facts`], and
//! shows other tasks what is [`Decided`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Answer, Facts, Promise, Step,
    following::Following,
    forming::Forming,
    leading::{Leading, Stopping},
};
use crate::{NodeId, purge::Version};

/// The settings and the tuning of a region, which explain these fields.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub expect: Option<usize>,
    pub has_peers: bool,
    pub voters_max: usize,
    pub election: Duration,
    pub stable: Duration,
    pub alone_after: Duration,
    pub founding_after: Duration,
    pub new_epoch_after: Duration,
    pub replace_after: Duration,
    pub lost_after: Duration,
}

pub enum Input {
    /// Some time has passed since the last action ended.
    Tick,
    /// It has an entry for each other node that was asked.
    Answers(Question, Answers),
    LeadConfirmed,
}

pub(super) type Answers = BTreeMap<NodeId, Answer>;

/// What may happen while an action is under way.
#[derive(Debug)]
pub enum Note {
    /// Raft has started anew. If this is the only voter, its log may lack entries that it has applied itself.
    Started {
        is_rolled_back_alone: bool,
    },
    /// A message of some group has arrived, although this node has none.
    HeardOfGroup,
    Stops {
        node: NodeId,
        incarnation: Option<u64>,
    },
    /// An operator says that this member will not come back.
    Released(NodeId),
    /// An operator has given up the group with this id.
    Abandoned(u64),
    ChangeEnded {
        is_done: bool,
    },
}

#[derive(Debug, PartialEq)]
pub enum Action {
    /// Ends with [`Input::Answers`].
    Ask(Question, BTreeSet<NodeId>),
    /// Ends with [`Input::LeadConfirmed`] if a majority confirms that this node leads.
    ConfirmLead,
    StepDown,
    /// Collects the promises of all in its set, and then forms a group of these voters.
    Found(Promise, BTreeSet<NodeId>),
    /// Drops the promise for the group with this id.
    TakeBack(u64),
    /// These two run beside later actions while [`Decider::is_changing`], and end with [`Note::ChangeEnded`].
    Change(Step),
    BeginEpoch(u64),
    /// These voters have lost their disks, and the rest cannot elect a leader.
    Abandon(BTreeSet<NodeId>),
    /// The group has gone on without this node, and has no place for it.
    Leave,
    /// This log has diverged from that of a leader that was rolled back.
    ResetLog,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Is the group that this node has promised to join still to come?
    Initiator,
    /// Has the region a group already?
    AnyGroup,
    /// What do the founders of a new group have?
    Founders,
    /// Where does the leader's log end?
    LeadersLog,
    /// Why is there no leader?
    NoLeader,
    /// Has a later group superseded this one?
    LaterGroup,
    /// Which voters has an earlier leader let go?
    Stopping,
    /// Are these learners fit for a vote? Replication does not show that one is stopping, or that its disk has just failed.
    Learners,
}

impl Question {
    pub fn needs_state(self) -> bool {
        self != Self::Stopping
    }

    pub fn needs_standing(self) -> bool {
        matches!(self, Self::NoLeader | Self::Stopping | Self::Learners)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decided {
    pub may_campaign: bool,
    /// The log still lacks entries that were known at the previous tick.
    pub is_lacking: bool,
    /// No voter has some known entries. A candidate that lacks them gets votes, and as the leader it begins a new epoch.
    pub is_lost: bool,
    /// The highest id of a group that peers have reported. It supersedes all lower ones.
    pub latest_group: u64,
    /// The epoch of the group that this node asks others to form.
    pub forming: Option<u64>,
    /// Explains why no group has formed yet.
    pub waiting: Option<String>,
    /// The epoch that this node has begun, and the last entry from before that it knew of.
    pub begun_epoch: Option<(u64, Version)>,
    /// The id of a group that an operator has given up, until a new one has formed.
    pub(super) abandoned: Option<u64>,
    /// Since when this node has had no group and known of none.
    pub(super) ungrouped_since: Option<Duration>,
    /// These two concern only a leader.
    pub(super) stopping: BTreeMap<NodeId, Stopping>,
    pub(super) released: BTreeSet<NodeId>,
}

impl Decided {
    pub(super) fn observe_groups(&mut self, answers: &Answers) {
        let ids = answers.values().filter_map(|answer| answer.state.as_ref()?.group_id);
        self.latest_group = ids.fold(self.latest_group, u64::max);
    }
}

enum Role {
    Ungrouped(Forming),
    Follower(Following),
    Leader(Leading),
}

pub struct Decider {
    settings: Settings,
    role: Role,
    decided: Decided,
    /// What was known at the last tick, and at the one before. A reported entry may still be in flight, so only the earlier
    /// ones must be in the log.
    known: Option<Version>,
    due: Option<Version>,
}

impl Decider {
    pub fn new(settings: Settings) -> Self {
        let role = Role::Ungrouped(Forming::default());
        Self { settings, role, decided: Decided::default(), known: None, due: None }
    }

    pub fn decided(&self) -> &Decided {
        &self.decided
    }

    /// Raft's metrics can lag by thousands of entries. If they end before this position, the facts need the end on the disk.
    pub fn known(&self) -> Option<Version> {
        self.known
    }

    pub fn is_changing(&self) -> bool {
        matches!(&self.role, Role::Leader(leading) if leading.changing.is_some())
    }

    pub fn note(&mut self, note: Note, now: Duration) {
        let decided = &mut self.decided;
        match note {
            Note::Started { is_rolled_back_alone } => {
                (self.role, self.known, self.due) = (Role::Ungrouped(Forming::default()), None, None);
                (decided.is_lost, decided.is_lacking) = (is_rolled_back_alone, false);
            }
            Note::HeardOfGroup => decided.ungrouped_since = Some(now),
            Note::Stops { node, incarnation } => decided.note_stopping(node, incarnation, now),
            Note::Released(node) => _ = decided.released.insert(node),
            Note::Abandoned(group_id) => decided.abandoned = Some(group_id),
            Note::ChangeEnded { is_done } => {
                let Role::Leader(leading) = &mut self.role else { return };
                let has_begun_epoch = leading.changing.take().is_some_and(|change| change.begins_epoch);
                decided.is_lost &= !(is_done && has_begun_epoch);
            }
        }
    }

    pub fn handle(&mut self, input: Input, facts: &Facts) -> Option<Action> {
        let is_confirmed = matches!(input, Input::LeadConfirmed);
        if matches!(input, Input::Tick) {
            self.due = std::mem::replace(&mut self.known, facts.known);
        }
        self.take_role(facts);
        let was_changing = self.is_changing();

        let Self { settings, decided, .. } = self;
        let action = match &mut self.role {
            Role::Ungrouped(forming) => forming.handle(input, facts, settings, decided),
            Role::Follower(following) => following.handle(input, facts, settings, decided),
            Role::Leader(leading) => leading.handle(input, facts, settings, decided),
        };
        if cfg!(debug_assertions) {
            self.assert_invariants(action.as_ref(), facts, was_changing, is_confirmed);
        }
        action
    }

    fn take_role(&mut self, Facts { raft, .. }: &Facts) {
        match (&mut self.role, raft.group_id, raft.leads) {
            (Role::Ungrouped(_), None, _) | (Role::Follower(_), Some(_), false) => {}
            (Role::Leader(leading), Some(_), true) => {
                _ = leading.changing.take_if(|change| change.term != raft.term)
            }
            (_, None, _) => self.role = Role::Ungrouped(Forming::default()),
            (_, Some(_), false) => self.role = Role::Follower(Following::default()),
            (_, Some(_), true) => self.role = Role::Leader(Leading::default()),
        }
        let decided = &mut self.decided;
        (decided.may_campaign, decided.forming, decided.waiting) = (false, None, None);
        decided.is_lacking = raft.group_id.is_some() && raft.end < self.due;
        decided.abandoned.take_if(|abandoned| raft.group_id > Some(*abandoned));
        decided.ungrouped_since.take_if(|_| raft.group_id.is_some());
        if !raft.leads {
            decided.stopping.clear();
            decided.released.clear();
        }
    }

    fn assert_invariants(
        &self,
        action: Option<&Action>,
        facts: &Facts,
        was_changing: bool,
        is_confirmed: bool,
    ) {
        let (Facts { raft, peers, .. }, decided) = (facts, &self.decided);
        assert!(self.due <= self.known && self.known <= facts.known, "a known entry is forgotten");
        if decided.may_campaign && !raft.leads {
            assert!(
                !raft.is_newcomer && (raft.end >= facts.known || decided.is_lost),
                "a short log campaigns"
            );
        }
        match action {
            Some(Action::BeginEpoch(epoch)) => {
                assert!(raft.leads && is_confirmed && !was_changing, "no confirmed leader begins the epoch");
                assert!(
                    decided.is_lost || raft.end < facts.known,
                    "an epoch begins although nothing is lost"
                );
                assert!(*epoch > raft.epoch && facts.known.is_none_or(|known| *epoch > known.epoch));
            }
            Some(Action::Change(step)) => {
                assert!(raft.leads && !was_changing && !decided.is_lost && !decided.is_lacking);
                if let Step::SetVoters(voters) = step {
                    assert!(voters.contains(&peers.me), "a leader takes its own vote away");
                    assert!(
                        voters.iter().all(|voter| raft.pops.contains_key(voter)),
                        "a stranger gets a vote"
                    );
                }
            }
            Some(Action::Found(promise, voters)) => {
                assert!(raft.group_id.is_none() && raft.promise.is_none(), "a node joins a second group");
                assert!(
                    promise.epoch > raft.promised
                        && facts.known.is_none_or(|known| promise.epoch > known.epoch)
                );
                assert!(voters.contains(&peers.me) && voters.iter().all(|voter| promise.set.contains(voter)));
            }
            Some(Action::Abandon(_) | Action::Leave | Action::ResetLog) => assert!(!raft.leads),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
