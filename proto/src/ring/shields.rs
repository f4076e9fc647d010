//! Each region's shield ring.

use std::{collections::BTreeMap, sync::Arc};

use super::Ring;
use crate::{
    Key, NodeId,
    purge::{Catalog, Region, Version},
};

/// The shield rings of all regions, as this node knows them.
#[derive(Clone, Debug)]
pub struct ShieldRings {
    mine: Region,
    rings: BTreeMap<Region, ShieldRing>,
}

/// The shields of one region. At one epoch exactly one of them speaks to the origin for an object.
#[derive(Clone, Debug)]
pub struct ShieldRing {
    /// The entry of the region's log that named them.
    pub epoch: Version,
    pub ring: Arc<Ring>,
}

impl ShieldRings {
    /// Builds the rings from the catalog, for a node of the region `mine`.
    pub fn of(mine: Region, catalog: &Catalog) -> Self {
        let ring = |(region, epoch, shields): (&Region, Version, &crate::purge::Shields)| {
            let nodes: Vec<_> = shields.0.iter().map(|shield| (shield.node, shield.weight)).collect();
            (region.clone(), ShieldRing { epoch, ring: Arc::new(Ring::new(&nodes)) })
        };
        Self { mine, rings: catalog.shields().map(ring).collect() }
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
