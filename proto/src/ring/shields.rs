//! Each region's shield ring.

use std::{collections::BTreeMap, sync::Arc};

use super::{Ring, added_shields};
use crate::{
    Key, NodeId,
    purge::{Catalog, Region, Shield, Shields, Version, kinds::SHIELDS},
};

/// So many former shields are remembered.
const FORMER_MAX: usize = 8;

/// The shield rings of all regions, as this node knows them.
#[derive(Clone, Debug)]
pub struct ShieldRings {
    mine: Region,
    rings: BTreeMap<Region, ShieldRing>,
    /// The nodes of this region that were shields and no longer are, the latest first.
    former: Vec<NodeId>,
}

/// The shields of one region. At one epoch exactly one of them speaks to the origin for an object.
#[derive(Clone, Debug)]
pub struct ShieldRing {
    /// The entry of the region's log that named the voters among them.
    pub epoch: Version,
    pub ring: Arc<Ring>,
}

impl ShieldRings {
    /// Builds the rings from the catalog, for a node of the region `mine`.
    pub fn of(mine: Region, catalog: &Catalog) -> Self {
        let ring = |(region, epoch, _): (&Region, Version, &Shields)| {
            let weights = Self::nodes_in(region, catalog).map(|shield| (shield.node, shield.weight));
            let nodes = Vec::from_iter(BTreeMap::from_iter(weights));
            (region.clone(), ShieldRing { epoch, ring: Arc::new(Ring::new(&nodes)) })
        };
        Self { mine, rings: catalog.shields().map(ring).collect(), former: Vec::new() }
    }

    /// The voters of a region, and then the shields that were added to them.
    pub fn nodes_in(region: &Region, catalog: &Catalog) -> impl Iterator<Item = Shield> {
        let voters = catalog.shields().filter(move |(of, ..)| *of == region);
        voters.flat_map(|(_, _, shields)| shields.0.iter().copied()).chain(added_shields(catalog, region))
    }

    /// Whether two states of a catalog may have different rings.
    pub fn differ(now: &Catalog, earlier: &Catalog) -> bool {
        now.shields().ne(earlier.shields()) || !now.changed_records(earlier, SHIELDS.name).is_empty()
    }

    /// Builds the rings of a later catalog.
    #[must_use]
    pub fn next(&self, catalog: &Catalog) -> Self {
        let next = Self::of(self.mine.clone(), catalog);
        let earlier = self.own_shields().chain(self.former.iter().copied());
        let former =
            earlier.filter(|node| next.own_shields().all(|own| own != *node)).take(FORMER_MAX).collect();
        Self { former, ..next }
    }

    pub(super) fn is_former(&self, node: &NodeId) -> bool {
        self.former.contains(node)
    }

    /// The shields of this node's region.
    pub fn own_shields(&self) -> impl Iterator<Item = NodeId> {
        self.get(&self.mine).into_iter().flat_map(|shields| shields.ring.nodes()).map(|(node, _)| *node)
    }

    /// This node's region.
    pub fn mine(&self) -> &Region {
        &self.mine
    }

    pub fn get(&self, region: &Region) -> Option<&ShieldRing> {
        self.rings.get(region)
    }

    /// Returns a key's shield when all nodes are healthy, in `shield_region` or by default this node's region. `None`
    /// if that region has no shields.
    pub fn shield(&self, shield_region: Option<&Region>, key: &Key) -> Option<NodeId> {
        self.get(shield_region.unwrap_or(&self.mine))?.ring.owner(key)
    }

    /// All rings, by region.
    pub fn iter(&self) -> impl Iterator<Item = (&Region, &ShieldRing)> {
        self.rings.iter()
    }
}
