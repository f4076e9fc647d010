//! The ordered upstream candidates for an object.
//!
//! ```text
//!              Client                  Owner                    Shield
//! ┌─────────┐  ask the owner  ┌───────┐  ask the shield  ┌────────┐     ┌────────┐
//! │ a node  │ ──────────────► │ owner │ ───────────────► │ shield │ ──► │ origin │
//! └─────────┘                 └───────┘                  └────────┘     └────────┘
//!   │  │ no owner answers         │  │ no shield is known      ▲              ▲
//!   │  └──────────────────────────┼──┼─────────────────────────┘              │
//!   │ nobody to ask               │  └────────────────────────────────────────┤
//!   └─────────────────────────────┼───────────────────────────────────────────┘
//!                                 │ what have you stored?
//!                                 └────► previous owner
//! ```
//!
//! **One origin fetcher.** Nodes at the same position of a region's log agree on the first shield for a key. While that
//! shield is reachable, no other node asks the origin for the object, so an overloaded shield is not skipped as an
//! owner would be. In a region without shields, owners ask the origin.
//!
//! **No loops or deadlocks.** A node at [`Hop::Client`] asks only at [`Hop::Owner`] or [`Hop::Shield`], an owner only
//! at [`Hop::Shield`], and a shield only the origin. Cache-only requests go no further. A fetch thus waits only for a
//! higher hop or a cache lookup, so no cycle can form, even if nodes disagree on the rings.
//!
//! This requires that a request joins only fetches of its own hop or higher, so a plan gives its fetch's hop
//! ([`Plan::hop`]). A client's request is raised to [`Hop::Owner`] if this node is the owner or no owner is usable, and
//! to [`Hop::Shield`] if it is the shield. Peers' requests can then join that fetch instead of repeating it.

use serde::{Deserialize, Serialize};

use super::{Ring, ShieldRings};
use crate::{
    Key, NodeId,
    members::{Load, Status, View},
    purge::Region,
};

/// An overloaded owner's substitute is chosen among this many first usable nodes.
pub const REPLICAS: usize = 3;
/// Nodes that are asked as owners before the next hop is.
pub const OWNERS_ASKED: usize = 2;
/// Nodes that are asked as shields before the origin is.
pub const SHIELDS_ASKED: usize = 2;
/// An owner with at most this many requests in flight is never too busy.
pub const BUSY_REQUESTS: u64 = 64;
/// An owner is too busy when it has more than this many times the requests of the PoP's mean node.
const BUSY_TIMES_MEAN: u64 = 2;

/// A request's tier. Requests only go to a higher hop, so nodes whose rings disagree cannot loop or deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Hop {
    /// At the node the client asked.
    Client,
    /// At the owner in the PoP.
    Owner,
    /// At the region's shield.
    Shield,
    /// At the origin.
    Origin,
}

/// An upstream source for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidate {
    /// The owner or its substitute, asked at [`Hop::Owner`].
    Owner(NodeId),
    /// The node that owned it before the ring changed: asked only for what it has stored.
    Previous(NodeId),
    /// A shield: asked at [`Hop::Shield`].
    Shield(NodeId),
    /// The origin.
    Origin,
}

/// The ordered candidates and the requester's hop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The hop of this node's fetch: [`Hop::Owner`] if it owns the object or has no owner to ask, [`Hop::Shield`] if it
    /// shields it.
    pub hop: Hop,
    /// Ends with [`Candidate::Origin`]; names no node twice.
    pub candidates: Vec<Candidate>,
}

/// Plans a fetch of `key` at `hop`, using the shields of `shield_region`, or by default those of this node's region.
///
/// Unusable nodes are skipped in ring order, so the remaining nodes still converge on one owner.
pub fn plan(view: &View, shields: &ShieldRings, shield_region: Option<&Region>, key: Key, hop: Hop) -> Plan {
    if hop >= Hop::Shield {
        return Plan { hop, candidates: vec![Candidate::Origin] };
    }
    let owners = if hop == Hop::Client { owners(view, &key) } else { Vec::new() };
    let previous = || previous_owner(view, &key);
    let mut candidates: Vec<Candidate> = owners.iter().copied().map(Candidate::Owner).collect();
    let hop = match shielding(view, shields, shield_region, &key) {
        Shielding::Me => {
            // This node is the shield, so asking the owner would only lead back here. But one that was the shield
            // before has objects that never came through this node.
            let holder = match owners.first() {
                Some(owner) => shields.is_former(owner).then_some(*owner),
                None => previous(),
            };
            candidates = holder.map(Candidate::Previous).into_iter().collect();
            Hop::Shield
        }
        Shielding::Others(shields) => {
            let others: Vec<NodeId> = shields.into_iter().filter(|node| !owners.contains(node)).collect();
            let previous = previous().filter(|node| owners.is_empty() && !others.contains(node));
            candidates.extend(previous.map(Candidate::Previous));
            candidates.extend(others.into_iter().map(Candidate::Shield));
            if owners.is_empty() { Hop::Owner } else { hop }
        }
    };
    candidates.push(Candidate::Origin);
    Plan { hop, candidates }
}

/// The usable shields for a key.
enum Shielding {
    /// This node.
    Me,
    /// Other nodes, best first. Empty if there is no reachable shield.
    Others(Vec<NodeId>),
}

/// Tries the shields of the service's region, then this region's, then the nearest other region's.
fn shielding(view: &View, rings: &ShieldRings, shield_region: Option<&Region>, key: &Key) -> Shielding {
    let mine = rings.mine();
    let wanted = shield_region.unwrap_or(mine);
    let by_region = |region: &Region| shields_of(view, &rings.get(region)?.ring, key);
    by_region(wanted)
        .or_else(|| by_region(mine))
        .or_else(|| {
            let is_formed = rings.get(mine).is_some_and(|shields| !shields.ring.is_empty());
            let nearest = nearest(view, rings).filter(|_| wanted == mine && is_formed);
            nearest.and_then(by_region)
        })
        .unwrap_or_else(|| Shielding::Others(Vec::new()))
}

/// The usable shields of a ring; none when there is none. Those behind this node in the ring are not asked: after
/// itself it would ask the origin.
fn shields_of(view: &View, ring: &Ring, key: &Key) -> Option<Shielding> {
    let usable = ring.successors(key).filter(|node| *node == view.me || is_usable(view, *node));
    let mut chain: Vec<NodeId> = usable.take(SHIELDS_ASKED).collect();
    match chain.iter().position(|node| *node == view.me) {
        Some(0) => return Some(Shielding::Me),
        Some(mine) => chain.truncate(mine),
        None if chain.is_empty() => return None,
        None => {}
    }
    Some(Shielding::Others(chain))
}

/// The other region with the nearest usable shield; among equals, the first by name.
fn nearest<'a>(view: &View, rings: &'a ShieldRings) -> Option<&'a Region> {
    let others = rings.iter().filter(|(region, _)| *region != rings.mine());
    let reached = others.filter_map(|(region, shields)| {
        let usable = shields.ring.nodes().iter().filter(|(node, _)| is_usable(view, *node));
        let rtts = usable.map(|(node, _)| view.members[node].rtt_us.unwrap_or(u32::MAX));
        Some((rtts.min()?, region))
    });
    reached.min().map(|(_, region)| region)
}

/// The nodes to ask as owners, the best first; none when this node comes up first, or none can be asked.
fn owners(view: &View, key: &Key) -> Vec<NodeId> {
    // Those behind this node in the ring are not asked: after itself it would ask the origin.
    let usable = view.ring.successors(key).filter(|node| *node == view.me || is_usable(view, *node));
    let chain: Vec<NodeId> = usable.take(REPLICAS).collect();
    let mine = chain.iter().position(|node| *node == view.me);
    let before_me = &chain[..mine.unwrap_or(chain.len())];
    let (mut calm, busy): (Vec<NodeId>, Vec<NodeId>) =
        before_me.iter().partition(|node| !is_too_busy(view, **node));
    if calm.is_empty() && mine.is_some() {
        return calm;
    }
    calm.extend(busy);
    calm.truncate(OWNERS_ASKED);
    calm
}

fn previous_owner(view: &View, key: &Key) -> Option<NodeId> {
    let previous = view.previous.as_ref()?.owner(key)?;
    let is_other = previous != view.me && view.ring.owner(key) != Some(previous);
    (is_other && is_usable(view, previous)).then_some(previous)
}

fn is_usable(view: &View, node: NodeId) -> bool {
    view.members.get(&node).is_some_and(|member| !member.passed_over && member.status == Status::Alive)
}

/// Bounded load: a key that everybody wants must not melt its owner while others idle. The mean is worked out
/// only when there is reason to.
fn is_too_busy(view: &View, node: NodeId) -> bool {
    let requests = |node: &NodeId| view.members.get(node).map_or(0, |member| under_way(&member.load));
    let of_node = requests(&node);
    if of_node <= BUSY_REQUESTS {
        return false;
    }
    let nodes = view.ring.nodes();
    let of_all: u64 = nodes.iter().map(|(node, _)| requests(node)).sum();
    of_node * nodes.len() as u64 > BUSY_TIMES_MEAN * of_all
}

fn under_way(load: &Load) -> u64 {
    u64::from(load.in_flight) + u64::from(load.peer_in_flight)
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
