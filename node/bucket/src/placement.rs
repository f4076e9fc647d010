//! Which nodes hold a block: rendezvous hashing that prefers a new region, then a new PoP.
//!
//! Every node computes the same holders from the same members, so no table of locations is kept.

use std::{collections::BTreeSet, ops::RangeInclusive};

use starling_proto::{
    NodeId,
    members::{Status, View},
    purge::Catalog,
    roster::{Lagging, NODE, RETIRED, REVOKED},
};
use xxhash_rust::xxh3::xxh3_64;

use super::BlockId;

/// A node that can hold blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub name: String,
    pub region: String,
    pub pop: String,
}

/// The mesh at one moment. Nodes are referred to by their position in `live`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    /// The durable nodes that run.
    pub live: Vec<Member>,
    /// The durable nodes that are dead, and may just be cut off.
    pub down: Vec<Member>,
    /// The durable nodes that have stopped gracefully. They do not count towards the size of the mesh.
    pub left: Vec<Member>,
    /// Pure caches get no copies. They are read last, since they may have blocks from before they were caches.
    pub caches: Vec<Member>,
    /// Live nodes that do not answer at present, or lag. They are chosen last.
    pub suspects: BTreeSet<usize>,
    /// A node that has restarted may have lost its disk: this makes the topology differ from the one before.
    pub incarnations: Vec<u64>,
    /// The voters that the mesh expects. The logs name them even if this node has met nobody since its start.
    pub voters: usize,
}

impl Member {
    pub(super) fn place(&self) -> (&str, &str) {
        (&self.region, &self.pop)
    }
}

impl Topology {
    pub fn alone(me: Member) -> Self {
        Self { live: vec![me], ..Self::default() }
    }

    pub fn of(view: &View, catalog: &Catalog) -> Self {
        let mut topology = Self { voters: expected_voters(catalog), ..Self::default() };
        let lagging = Lagging::of(catalog);
        let has_durable = view.members.values().any(|known| known.is_durable());
        for (id, known) in view.members.iter() {
            let claim = &known.profile.ticket.claim;
            let (name, region, pop) =
                (known.profile.name().to_owned(), claim.region.clone(), claim.pop.clone());
            let member = Member { id: *id, name, region, pop };
            let is_live = known.status.is_in_ring() || *id == view.me;
            if has_durable && !known.is_durable() {
                topology.caches.extend(is_live.then_some(member));
                continue;
            }
            if !is_live {
                if known.status == Status::Left { &mut topology.left } else { &mut topology.down }
                    .push(member);
                continue;
            }
            if known.status != Status::Alive || lagging.contains(id) {
                topology.suspects.insert(topology.live.len());
            }
            topology.incarnations.push(known.profile.incarnation);
            topology.live.push(member);
        }
        topology
    }

    pub fn without_suspicion(self) -> Self {
        Self { suspects: BTreeSet::new(), ..self }
    }

    pub fn without(mut self, node: NodeId) -> Self {
        if let Some(gone) = self.live.iter().position(|live| live.id == node) {
            self.live.remove(gone);
            self.suspects.remove(&gone);
            self.suspects = self.suspects.iter().map(|at| at - usize::from(*at > gone)).collect();
        }
        self
    }

    /// The copies that each block should have. A small mesh lowers the number; an outage does not.
    pub fn promised(&self, copies: usize) -> usize {
        let voters = self.voters.saturating_sub(self.left.len());
        copies.min(voters.max(self.live.len() + self.down.len())).max(1)
    }

    /// The copies that an acknowledgement needs: a majority of the promised ones.
    pub fn required(&self, copies: usize) -> usize {
        self.promised(copies) / 2 + 1
    }

    /// The copies that a write needs, and those that it tries to make. It waits for a suspect only if it must.
    pub fn written(&self, copies: usize) -> RangeInclusive<usize> {
        let required = self.required(copies);
        required..=copies.min(self.live.len() - self.suspects.len()).max(required)
    }

    /// The copies that repair maintains: at least one in each region.
    pub fn desired(&self, copies: usize) -> usize {
        self.promised(copies).max(self.regions().len())
    }

    /// The regions that have a live durable node.
    pub fn regions(&self) -> BTreeSet<&str> {
        self.live.iter().map(|node| node.region.as_str()).collect()
    }

    /// Whether half of the nodes or of the regions are live. A smaller part is more likely cut off than the rest is gone.
    pub fn may_move_home(&self) -> bool {
        let all: BTreeSet<_> = self.live.iter().chain(&self.down).map(|node| &node.region).collect();
        self.live.len() >= self.required(2)
            && (self.live.len() >= self.down.len() || 2 * self.regions().len() >= all.len())
    }

    /// The best holder of one more copy, beside `chosen` and apart from `excluded`.
    pub fn next(&self, block: &BlockId, chosen: &[usize], excluded: &[usize]) -> Option<usize> {
        let free = (0..self.live.len()).filter(|at| !chosen.contains(at) && !excluded.contains(at));
        free.max_by_key(|at| {
            let node = &self.live[*at];
            let is_new_region = chosen.iter().all(|other| self.live[*other].region != node.region);
            let is_new_pop = chosen.iter().all(|other| self.live[*other].place() != node.place());
            (!self.suspects.contains(at), is_new_region, is_new_pop, score(block, node))
        })
    }

    /// The order in which `me` looks for a block: itself, the expected holders by distance, then all others.
    pub fn read_order(&self, block: &BlockId, copies: usize, me: &Member) -> Vec<&Member> {
        let mut holders = Vec::new();
        for _ in 0..self.desired(copies) {
            holders.extend(self.next(block, &holders, &[]));
        }
        let mut order: Vec<(usize, &Member)> = self.live.iter().chain(&self.caches).enumerate().collect();
        order.sort_by_cached_key(|(at, node)| {
            let distance = (node.region != me.region, node.pop != me.pop);
            (
                node.id != me.id,
                *at >= self.live.len(),
                self.suspects.contains(at),
                !holders.contains(at),
                distance,
                !score(block, node),
            )
        });
        order.into_iter().map(|(_, node)| node).collect()
    }

    /// The number of distinct PoPs among these nodes.
    pub fn pops(&self, nodes: &[usize]) -> usize {
        nodes.iter().map(|at| self.live[*at].place()).collect::<BTreeSet<_>>().len()
    }

    /// The home of a new bucket. Nodes that create one at the same time choose the same, or else merge theirs.
    pub fn first_region(&self) -> &str {
        self.regions().pop_first().unwrap_or_default()
    }
}

/// The log of a region without a quorum names its last voters for ever, even if they are retired, removed, revoked or have moved.
fn expected_voters(catalog: &Catalog) -> usize {
    let open = catalog.shields().filter(|(region, ..)| catalog.value(RETIRED, region.as_str()).is_none());
    let voters: BTreeSet<NodeId> =
        open.flat_map(|(.., voters)| voters.0.iter().map(|voter| voter.node)).collect();
    let is_gone = |id: &str| {
        catalog.record(NODE, id).is_some_and(|node| node.value.is_none())
            || catalog.value(REVOKED, id).is_some()
    };
    voters.iter().filter(|voter| !is_gone(&voter.to_string())).count()
}

fn score(block: &BlockId, node: &Member) -> u64 {
    xxh3_64([block.hash, *node.id.as_bytes()].as_flattened())
}
