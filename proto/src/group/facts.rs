//! What a node knows when it decides something for its group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    NodeId, UnixMs,
    members::{Member, Status, View},
    purge::{Region, Version},
    roster::Roster,
};

pub struct Facts {
    /// The time since the node's start.
    pub now: Duration,
    pub wall_ms: UnixMs,
    pub peers: Peers,
    /// The highest position that any node is known to have applied. It was read before `raft`.
    pub known: Option<Version>,
    /// The position that this node has applied, from any source.
    pub applied: Option<Version>,
    pub raft: RaftFacts,
    pub fitness: Fitness,
}

/// This node's Raft instance, and its disk.
#[derive(Default)]
pub struct RaftFacts {
    pub group_id: Option<u64>,
    pub epoch: u64,
    pub term: u64,
    pub leads: bool,
    /// The leader that was heard within the election timeout.
    pub leader: Option<NodeId>,
    /// The end of the log. An unreadable log has none.
    pub end: Option<Version>,
    /// There are two sets during a change. Without a group, these are the last voters that the region's log names.
    pub voters: Vec<BTreeSet<NodeId>>,
    pub learners: BTreeSet<NodeId>,
    /// The PoP of each member.
    pub pops: BTreeMap<NodeId, String>,
    /// How many entries each member lacks, as far as this node knows as their leader.
    pub lags: BTreeMap<NodeId, u64>,
    /// It may have lost entries that it had acknowledged, and has not caught up since.
    pub is_newcomer: bool,
    pub promise: Option<Promise>,
    /// The node joins a new group only if its id is higher than this.
    pub promised: u64,
}

/// What keeps a node from leading.
#[derive(Clone, Default)]
pub struct Fitness {
    /// The hand-overs under way. Meanwhile the node does not campaign, or it could win the leadership back.
    pub hand_overs: u32,
    pub is_stopping: bool,
    pub is_stalled: bool,
    /// The peers that cannot call this node. It is empty if one can.
    pub unreached_by: Vec<NodeId>,
    /// When it last gave up the leadership, or its disk stalled.
    pub unfit_at: Option<Duration>,
}

/// The nodes of a region, as one of them sees them.
pub struct Peers {
    pub me: NodeId,
    pub region: Region,
    pub view: Arc<View>,
    pub roster: Arc<Roster>,
}

/// What a peer has said. A part is `None` if it was not asked for, or did not arrive.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub state: Option<State>,
    pub standing: Option<Standing>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Standing {
    /// It hears a leader, or leads a majority.
    pub is_led: bool,
    pub is_stopping: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct State {
    pub group_id: Option<u64>,
    /// The epoch of the group that it asks others to form.
    pub forming: Option<u64>,
    /// How far the region's log is applied there.
    pub applied: Option<Version>,
    /// The end of its Raft log.
    pub last: Option<Version>,
    /// The node joins a new group only if its id is higher than this.
    pub promised: u64,
}

/// A node's commitment to join one group and no other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The initiator.
    pub by: NodeId,
    /// The group's id.
    pub epoch: u64,
    /// The prospective members, in order.
    pub set: Vec<NodeId>,
}

impl Facts {
    pub fn since(&self, then: Duration) -> Duration {
        self.now.saturating_sub(then)
    }

    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.raft.voters.iter().flatten().copied().collect()
    }

    pub fn most_voters(&self, holds: impl Fn(&NodeId) -> bool) -> bool {
        let voters = self.voters();
        2 * voters.iter().filter(|voter| holds(voter)).count() > voters.len()
    }

    /// Raft itself needs only the leader's outgoing connections, but proposals and leases need incoming ones. So a node that
    /// its peers cannot call leaves the leadership to them, if enough voters are alive to elect another.
    pub fn yields_leadership(&self) -> bool {
        let is_other = |voter: &NodeId| *voter != self.peers.me && self.peers.is_alive(voter);
        !self.fitness.unreached_by.is_empty() && self.most_voters(is_other)
    }

    pub fn is_fit_to_lead(&self) -> bool {
        let Fitness { hand_overs, is_stalled, .. } = self.fitness;
        !self.raft.is_newcomer && !is_stalled && hand_overs == 0 && !self.yields_leadership()
    }

    /// Whether it would help the leader to pass its leadership to this node.
    pub fn may_succeed(&self) -> bool {
        self.is_fit_to_lead() && !self.fitness.is_stopping
    }
}

impl Peers {
    /// The nodes that are eligible for the group, in order.
    pub fn durable(&self) -> Vec<NodeId> {
        let durable = self.view.members.of_region(self.region.as_str()).filter(|(_, node)| node.is_durable());
        let mut all = Vec::from_iter(durable.map(|(id, _)| *id));
        all.sort_unstable();
        all
    }

    /// The live ones among them, including this node.
    pub fn live(&self) -> Vec<NodeId> {
        self.durable().into_iter().filter(|id| *id == self.me || self.is_alive(id)).collect()
    }

    pub fn is_durable(&self) -> bool {
        self.view.members.get(&self.me).is_none_or(Member::is_durable)
    }

    pub fn is_alive(&self, node: &NodeId) -> bool {
        self.view.members.get(node).is_some_and(|member| member.status == Status::Alive)
    }

    pub fn incarnation(&self, node: &NodeId) -> Option<u64> {
        self.view.members.get(node).map(|member| member.profile.incarnation)
    }

    pub(super) fn pop_of(&self, node: NodeId) -> (NodeId, String) {
        (node, self.view.members[&node].profile.ticket.claim.pop.clone())
    }

    /// Whether an operator, or the roster's time limit, has removed the node.
    pub(super) fn is_removed(&self, node: &NodeId) -> bool {
        self.roster.removed.contains(node) || self.roster.revoked.contains(node)
    }

    /// Whether the node was removed, or another has taken its name. The view lists every other node of the roster.
    pub(super) fn is_gone(&self, node: &NodeId) -> bool {
        (self.is_removed(node) || self.roster.nodes.contains_key(node))
            && !self.view.members.contains_key(node)
    }
}
