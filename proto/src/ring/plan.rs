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

use super::{Ring, ShieldRings, circle::Position};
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
    let position = Position::of(&key);
    let mut candidates = Vec::with_capacity(OWNERS_ASKED + SHIELDS_ASKED + 1);
    if hop == Hop::Client {
        list_owners(view, position, &mut candidates);
    }
    let hop = match shielding(view, shields, shield_region, position) {
        Shielding::Me => {
            // This node is the shield, so asking the owner would only lead back here. But one that was the shield
            // before has objects that never came through this node.
            let holder = match candidates.first() {
                Some(Candidate::Owner(owner)) => shields.is_former(owner).then_some(*owner),
                _ => previous_owner(view, position),
            };
            candidates.clear();
            candidates.extend(holder.map(Candidate::Previous));
            Hop::Shield
        }
        Shielding::Others(shields) => {
            let is_owner = candidates.is_empty();
            if is_owner
                && let Some(previous) = previous_owner(view, position)
                && !shields.contains(&Some(previous))
            {
                candidates.push(Candidate::Previous(previous));
            }
            for shield in shields.into_iter().flatten() {
                if !candidates.contains(&Candidate::Owner(shield)) {
                    candidates.push(Candidate::Shield(shield));
                }
            }
            if is_owner { Hop::Owner } else { hop }
        }
    };
    candidates.push(Candidate::Origin);
    Plan { hop, candidates }
}

/// The usable shields for a key.
enum Shielding {
    /// This node.
    Me,
    /// Other nodes, best first, as far as any are reachable.
    Others([Option<NodeId>; SHIELDS_ASKED]),
}

/// Tries the shields of the service's region, then this region's, then the nearest other region's.
fn shielding(
    view: &View,
    rings: &ShieldRings,
    shield_region: Option<&Region>,
    position: Position,
) -> Shielding {
    let mine = rings.mine();
    let wanted = shield_region.unwrap_or(mine);
    let by_region = |region: &Region| shields_of(view, &rings.get(region)?.ring, position);
    by_region(wanted)
        .or_else(|| by_region(mine))
        .or_else(|| {
            let is_formed = rings.get(mine).is_some_and(|shields| !shields.ring.is_empty());
            let nearest = nearest(view, rings).filter(|_| wanted == mine && is_formed);
            nearest.and_then(by_region)
        })
        .unwrap_or(Shielding::Others([None; SHIELDS_ASKED]))
}

/// The usable shields of a ring; none when there is none. Those behind this node in the ring are not asked: after
/// itself it would ask the origin.
fn shields_of(view: &View, ring: &Ring, position: Position) -> Option<Shielding> {
    let mut usable = usable_nodes(view, ring, position).peekable();
    if *usable.peek()? == view.me {
        return Some(Shielding::Me);
    }
    let mut before_me = usable.take_while(|node| *node != view.me);
    Some(Shielding::Others(std::array::from_fn(|_| before_me.next())))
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

/// Fills an empty list with the nodes to ask as owners, the best first; none when this node comes up first, or none can
/// be asked.
fn list_owners(view: &View, position: Position, owners: &mut Vec<Candidate>) {
    let mut calm = 0;
    for node in usable_nodes(view, &view.ring, position).take(REPLICAS) {
        // This node stands in for busy owners. Those behind it are not asked: after itself it would ask the origin.
        if node == view.me {
            if calm == 0 {
                owners.clear();
            }
            break;
        }
        if is_too_busy(view, node) {
            owners.push(Candidate::Owner(node));
        } else {
            owners.insert(calm, Candidate::Owner(node));
            calm += 1;
        }
        if calm == OWNERS_ASKED {
            break;
        }
    }
    owners.truncate(OWNERS_ASKED);
}

/// This node and the usable others, in the order of the ring.
fn usable_nodes<'a>(view: &'a View, ring: &'a Ring, position: Position) -> impl Iterator<Item = NodeId> + 'a {
    ring.successors_from(position).filter(move |node| *node == view.me || is_usable(view, *node))
}

fn previous_owner(view: &View, position: Position) -> Option<NodeId> {
    let previous = view.previous.as_ref()?.successors_from(position).next()?;
    let is_other = previous != view.me && view.ring.successors_from(position).next() != Some(previous);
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
