//! The ring of the PoP, and the one before its last change.
//!
//! A key's new owner may fill from its previous owner. Keys move to new nodes, which never saw the earlier ring. The
//! previous ring therefore excludes recently joined nodes, including this one after startup, and includes those that
//! were present when this one joined.

use std::sync::{Arc, OnceLock};

use crate::{NodeId, UnixMs, ring::Ring};

/// A node's part in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) node: NodeId,
    pub(super) weight: u16,
    /// It predates this node, or has been present for longer than the previous ring is kept.
    pub(super) is_settled: bool,
    /// It was already in the ring, which this node is still discovering.
    pub(super) was_unknown: bool,
}

/// Both rings.
#[derive(Clone, Debug, Default)]
pub(super) struct Rings {
    now: Lazy,
    previous: Option<Lazy>,
    changed_ms: UnixMs,
}

/// A ring that is built when it is first looked at.
#[derive(Clone, Debug, Default)]
struct Lazy {
    nodes: Vec<(NodeId, u16)>,
    ring: OnceLock<Arc<Ring>>,
}

impl Rings {
    /// Sets the ring's nodes, sorted by id. Returns whether the ring changed.
    pub(super) fn set(&mut self, places: &[Place], now: UnixMs) -> bool {
        let nodes: Vec<(NodeId, u16)> = places.iter().map(|place| (place.node, place.weight)).collect();
        if nodes == self.now.nodes {
            return false;
        }
        let came_lately = |node: &NodeId| {
            places.binary_search_by_key(node, |place| place.node).is_ok_and(|at| !places[at].is_settled)
        };
        let stayed = self.now.nodes.iter().copied().filter(|(node, _)| !came_lately(node));
        let discovered = places.iter().filter(|place| place.was_unknown);
        let mut before = Vec::from_iter(stayed.chain(discovered.map(|place| (place.node, place.weight))));
        before.sort_by_key(|(node, _)| *node);
        before.dedup_by_key(|(node, _)| *node);
        let similar = self.previous.as_ref().unwrap_or(&self.now);
        self.previous = (!before.is_empty() && before != nodes).then(|| similar.changed_to(before));
        self.now = self.now.changed_to(nodes);
        self.changed_ms = now;
        true
    }

    /// Drops an expired previous ring. Returns whether it did.
    pub(super) fn tick(&mut self, previous_ring_ms: u64, now: UnixMs) -> bool {
        let is_over = now.saturating_sub(self.changed_ms) > previous_ring_ms;
        is_over && self.previous.take().is_some()
    }

    pub(super) fn ring(&self) -> Arc<Ring> {
        self.now.ring()
    }

    pub(super) fn previous(&self) -> Option<Arc<Ring>> {
        self.previous.as_ref().map(Lazy::ring)
    }

    pub(super) fn nodes(&self) -> &[(NodeId, u16)] {
        &self.now.nodes
    }

    pub(super) fn previous_nodes(&self) -> Option<&[(NodeId, u16)]> {
        self.previous.as_ref().map(|lazy| lazy.nodes.as_slice())
    }
}

impl Lazy {
    /// If this ring was looked at, the next will be too, and is far cheaper to make from it.
    fn changed_to(&self, nodes: Vec<(NodeId, u16)>) -> Self {
        if nodes == self.nodes {
            return self.clone();
        }
        let ring = self.ring.get().map(|ring| Arc::new(ring.changed_to(&nodes)));
        Self { nodes, ring: ring.map_or_else(OnceLock::new, OnceLock::from) }
    }

    fn ring(&self) -> Arc<Ring> {
        self.ring.get_or_init(|| Arc::new(Ring::new(&self.nodes))).clone()
    }
}
