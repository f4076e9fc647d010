//! Reads the records of the kind [`LAGGING`], which name live nodes that do not keep up.
//!
//! | key | value | written by |
//! | --- | --- | --- |
//! | a node's id | a region | that region's leader, which the node has not followed for longer than a lease |
//! | `disk/` and a node's id | empty | the node, which has applied entries only in memory for that long |

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    NodeId,
    purge::{Catalog, Region, kinds::LAGGING},
};

const DISK: &str = "disk/";

#[derive(Debug, Default)]
pub struct Lagging {
    /// The nodes that are behind the log of a region.
    pub behind: BTreeMap<NodeId, Region>,
    /// The nodes that apply entries only in memory.
    pub unwritten: BTreeSet<NodeId>,
}

impl Lagging {
    pub fn of(catalog: &Catalog) -> Self {
        let mut lagging = Self::default();
        for record in catalog.records(LAGGING.name) {
            let Some(value) = &record.value else { continue };
            if let Some(node) = record.key.strip_prefix(DISK) {
                lagging.unwritten.extend(node.parse::<NodeId>());
            } else if let Ok(node) = record.key.parse() {
                lagging.behind.insert(node, Region::new(value));
            }
        }
        lagging
    }

    /// Whether the node lags in either way. Nothing should wait for its disk.
    pub fn contains(&self, node: &NodeId) -> bool {
        self.behind.contains_key(node) || self.unwritten.contains(node)
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.behind.keys().chain(&self.unwritten).copied()
    }

    /// The key of the record which says that this node applies entries only in memory.
    pub fn key_of_unwritten(node: NodeId) -> String {
        format!("{DISK}{node}")
    }
}
