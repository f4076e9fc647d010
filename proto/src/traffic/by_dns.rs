//! Policy inputs for DNS-only steering, where no prefix is announced.
//!
//! Nodes and PoPs that DNS may answer with count as announced, so the rest of the policy works unchanged.

use std::collections::BTreeMap;

use super::{Inputs, NodeId, NodeReport, PopName, PopReport, Settings};

/// Reports in which eligibility for DNS answers counts as being announced.
pub(super) struct ByDns {
    nodes: BTreeMap<NodeId, NodeReport>,
    pop: PopReport,
    pops: BTreeMap<PopName, PopReport>,
}

impl ByDns {
    /// Converts the inputs of the PoP `me`.
    pub fn new(inputs: &Inputs<'_>, me: &PopName, settings: &Settings) -> Self {
        // Without configured DNS addresses, assume that every PoP is eligible.
        let is_answer = |pop| settings.places.is_empty() || settings.places.contains_key(pop);
        let of_pop = |name, report: &PopReport| PopReport { is_announced: is_answer(name), ..report.clone() };
        let of_node = |node: &NodeReport| NodeReport { is_announced: true, ..node.clone() };
        Self {
            nodes: inputs.nodes.iter().map(|(id, node)| (*id, of_node(node))).collect(),
            pop: of_pop(me, inputs.pop),
            pops: inputs.pops.iter().map(|(name, report)| (name.clone(), of_pop(name, report))).collect(),
        }
    }

    /// Returns `inputs` with the converted reports.
    pub fn inputs<'a>(&'a self, inputs: &Inputs<'a>) -> Inputs<'a> {
        Inputs { nodes: &self.nodes, pop: &self.pop, pops: &self.pops, ..*inputs }
    }
}
