//! The mesh as one node sees it.

use std::{collections::HashSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Health, Load, MemberMap, Profile};
use crate::{
    Key, NodeId, UnixMs,
    purge::Versions,
    ring::Ring,
    traffic::{Pops, RouteStatus},
};

/// A node's liveness, as seen from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    /// The node was heard from recently.
    Alive,
    /// The node is silent or unreachable from here. It is skipped, but stays in the ring.
    Suspect,
    /// The node was declared dead and removed from the ring.
    Dead,
    /// The node left gracefully.
    Left,
}

/// A node as this one knows it.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub profile: Profile,
    pub status: Status,
    /// Whether requests go elsewhere now: it is not alive, draining, or the path from here to it is bad.
    pub passed_over: bool,
    /// When it was last heard from; 0 if only the roster knows it. [`MemberMap::heard_ms`] also counts its PoP's reports.
    pub heard_ms: UnixMs,
    /// Unknown for nodes of other PoPs.
    pub load: Load,
    /// Unknown for nodes of other PoPs.
    pub health: Health,
    /// How far it has applied each log, as far as it is known.
    pub versions: Versions,
    /// Unknown for nodes of other PoPs.
    pub routes: RouteStatus,
    /// The round-trip time over the link, in microseconds.
    pub rtt_us: Option<u32>,
}

#[doc(hidden)]
pub const SMALL_MESH_MAX: usize = 32;

/// The mesh as this node sees it now; published whenever it changes.
#[derive(Clone, Debug)]
pub struct View {
    pub me: NodeId,
    /// Every node known, this one included, by id. The dead are among them while the roster expects them.
    pub members: MemberMap,
    /// The ring of this PoP.
    pub ring: Arc<Ring>,
    /// The ring before the last change, while new owners may still fill from previous ones.
    pub previous: Option<Arc<Ring>>,
    /// Keys that some node of the PoP counts among its hottest.
    pub hot: Arc<HashSet<Key>>,
    /// The PoPs, with this one.
    pub pops: Arc<Pops>,
}

impl Status {
    /// Whether a node of the own PoP with this status is in the ring.
    pub fn is_in_ring(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

impl Member {
    /// Whether it may vote and hold promised copies. Any other node is a pure cache, which may vanish at any time.
    pub fn is_durable(&self) -> bool {
        self.profile.ticket.claim.may_shield
    }

    /// Whether the mesh counts on it. Nobody misses a pure cache that has died or stopped.
    pub fn is_expected(&self) -> bool {
        self.is_durable() || self.status.is_in_ring()
    }

    /// Whether it is fit to pass purges and notices on to its PoP.
    pub fn may_relay(&self) -> bool {
        self.status == Status::Alive && !self.passed_over
    }

    /// Whether it stopped gracefully so long ago that it holds no lease.
    pub fn has_stopped(&self) -> bool {
        self.status == Status::Left && self.heard_ms == 0
    }

    /// Creates a member with defaults for all other fields.
    pub fn new(profile: Profile, status: Status) -> Self {
        Self {
            profile,
            status,
            passed_over: status != Status::Alive,
            heard_ms: 0,
            load: Load::default(),
            health: Health::default(),
            versions: Versions::default(),
            routes: RouteStatus::default(),
            rtt_us: None,
        }
    }
}

impl View {
    /// Whether delegates speak for the PoPs. No node can then afford to prepare for what may never happen, since such work
    /// adds up at the few nodes that it concerns.
    pub fn is_large(&self) -> bool {
        self.members.has_delegates
    }

    #[doc(hidden)]
    pub fn is_small(&self) -> bool {
        self.members.len() <= SMALL_MESH_MAX
    }

    /// Returns the node's name, or its id if it is unknown.
    pub fn name_of(&self, node: &NodeId) -> String {
        self.members.get(node).map_or_else(|| node.to_string(), |member| member.profile.name().to_owned())
    }

    /// The members that the mesh [counts on](Member::is_expected).
    pub fn expected(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(id, member)| **id == self.me || member.is_expected())
    }

    /// Whether another node is reachable and alive.
    pub fn has_live_peer(&self) -> bool {
        self.reachable().any(|(_, member)| member.status == Status::Alive)
    }

    /// The members with this name or id.
    pub fn named<'a>(&'a self, node: &'a str) -> impl Iterator<Item = (&'a NodeId, &'a Member)> {
        self.members
            .iter()
            .filter(move |(id, member)| member.profile.name() == node || id.to_string() == node)
    }

    /// Whether this node is in the ring of this PoP.
    pub fn is_in_ring(&self, node: &NodeId) -> bool {
        let Some(me) = self.members.get(&self.me) else { return false };
        self.members
            .get(node)
            .is_some_and(|member| member.status.is_in_ring() && member.profile.stands_in(&me.profile.place()))
    }
}
