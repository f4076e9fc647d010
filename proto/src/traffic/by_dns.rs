//! What a node sees that announces no prefix: DNS alone sends clients to its PoP.
//!
//! Where there are prefixes, clients go from one who announces to another. Without any they go to whom DNS may answer
//! with: here those count as announced, so that all else is decided alike.

use std::collections::BTreeMap;

use super::{Inputs, NodeId, NodeReport, PopName, PopReport, Settings};

/// The reports of a scene, by whom DNS may answer with.
pub(super) struct ByDns {
    nodes: BTreeMap<NodeId, NodeReport>,
    pop: PopReport,
    pops: BTreeMap<PopName, PopReport>,
}

impl ByDns {
    /// Of what the PoP `me` sees.
    pub fn new(inputs: &Inputs<'_>, me: &PopName, settings: &Settings) -> Self {
        // Who is not told where DNS sends clients takes it that they are sent anywhere.
        let is_answer = |pop| settings.places.is_empty() || settings.places.contains_key(pop);
        let of_pop = |name, report: &PopReport| PopReport { is_announced: is_answer(name), ..report.clone() };
        let of_node = |node: &NodeReport| NodeReport { is_announced: true, ..node.clone() };
        Self {
            nodes: inputs.nodes.iter().map(|(id, node)| (*id, of_node(node))).collect(),
            pop: of_pop(me, inputs.pop),
            pops: inputs.pops.iter().map(|(name, report)| (name.clone(), of_pop(name, report))).collect(),
        }
    }

    /// The scene with these.
    pub fn inputs<'a>(&'a self, inputs: &Inputs<'a>) -> Inputs<'a> {
        Inputs { nodes: &self.nodes, pop: &self.pop, pops: &self.pops, ..*inputs }
    }
}
