//! The group's openraft types.

use std::fmt;

use openraft::type_config::alias::{
    EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use serde::{Deserialize, Serialize};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Change, Region, Shield, Shields, Version},
};

/// A proposed change with its entry's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proposed {
    pub change: Change,
    pub key: u128,
    pub at_ms: UnixMs,
}

impl fmt::Display for Proposed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "proposal {:x}", self.key)
    }
}

/// The data that a membership holds for each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberInfo {
    pub name: String,
    pub pop: String,
    pub weight: u16,
    /// The epoch in which the group formed. It never changes, and a group with a higher id supersedes this one.
    pub group_id: u64,
    /// The epoch of the log, the same in all members of a membership. It is the group's id until entries that
    /// others know are found to be lost.
    pub epoch: u64,
}

openraft::declare_raft_types!(
    pub(super) Types:
        D = Proposed,
        R = Version,
        NodeId = NodeId,
        Node = MemberInfo,
        AsyncRuntime = super::runtime::Runtime,
);

pub(super) type Raft = openraft::Raft<Types, super::machine::Machine>;
pub(super) type Entry = EntryOf<Types>;
pub(super) type LeaderId = LeaderIdOf<Types>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Vote = VoteOf<Types>;
pub(super) type Members = StoredMembershipOf<Types>;
pub(super) type Membership = openraft::Membership<NodeId, MemberInfo>;
pub(super) type SnapshotMeta = SnapshotMetaOf<Types>;
/// Its data is an encoded `Base`.
pub(super) type Snapshot = SnapshotOf<Types, Vec<u8>>;
pub(super) type Metrics = openraft::RaftMetrics<Types>;
pub(super) type Append = openraft::raft::AppendEntriesRequest<Types>;

/// The group's id and the epoch of its log; none before there is a membership.
pub(super) fn id_and_epoch(membership: &Membership) -> Option<(u64, u64)> {
    membership.nodes().next().map(|(_, member_info)| (member_info.group_id, member_info.epoch))
}

/// The end of a node's Raft log, or `None` before the first membership.
pub(super) fn end(metrics: &Metrics) -> Option<Version> {
    let (_, epoch) = id_and_epoch(metrics.membership_config.membership())?;
    Some(Version { epoch, index: metrics.last_log_index.map_or(0, |last| last + 1) })
}

/// The log names the voters as shields. A joint membership gives its target voters.
pub(super) fn shields(membership: &Membership) -> Shields {
    let voters = membership.get_joint_config().last();
    let shield = |node: &NodeId| {
        let weight = membership.get_node(node).map_or(0, |member_info| member_info.weight);
        Shield { node: *node, weight }
    };
    Shields(voters.into_iter().flatten().map(shield).collect())
}

/// Raft counts from 0, and a region's log from 1.
pub(super) fn version(epoch: u64, index: u64) -> Version {
    Version { epoch, index: index + 1 }
}

/// An entry of the region's log.
pub(super) fn entry(region: &Region, epoch: u64, entry: Entry) -> starling_proto::purge::Entry {
    let version = version(epoch, entry.log_id.index);
    let (change, key, at_ms) = match entry.payload {
        openraft::EntryPayload::Blank => (Change::Nothing, 0, 0),
        openraft::EntryPayload::Normal(Proposed { change, key, at_ms }) => (change, key, at_ms),
        openraft::EntryPayload::Membership(membership) => (Change::Shields(shields(&membership)), 0, 0),
    };
    starling_proto::purge::Entry { region: region.clone(), version, at_ms, key, change }
}
