//! The PoP-wide decision, which makes all its nodes announce the same attributes.
//!
//! A node has no decision until it has led or adopted one. Among nodes with a compatible decision, the lowest id leads
//! and the others adopt it. A starting node thus adopts the current state first, whatever its id. If no node has a
//! decision, the lowest starts once it knows the mesh. The others wait [`PROPAGATION_MS`] for it.
//!
//! An adopted decision is clamped to this node's settings, and never forces a withdrawal against the first invariant of
//! [`super`].

use serde::{Deserialize, Serialize};

use super::{
    DrainStep, Inputs, NodeId, NodeReport, OverrideState, PREPENDS_MAX, Round, Settings, TrafficPolicy,
    drain::{DrainInputs, PROPAGATION_MS},
    health::fitter_pop,
};

/// A PoP's decision, which its nodes exchange in heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PopDecision {
    /// A hash of the settings that the other fields depend on: prefixes, providers and levels.
    pub settings_hash: u64,
    /// The shed level of each slice.
    pub levels: Vec<u8>,
    /// The PoP's drain step for each prefix.
    pub drains: Vec<DrainStep>,
    /// The manual prepends and MED in effect for each prefix.
    pub overrides: Vec<(u8, u32)>,
}

impl PopDecision {
    /// Whether a drain of the PoP sends traffic away.
    pub fn is_draining(&self) -> bool {
        self.drains.iter().any(|stage| stage.is_on())
    }
}

/// The node that decides for the PoP.
#[derive(Clone, Copy, Debug)]
pub(super) enum Decider<'a> {
    Me,
    Other(NodeId, &'a NodeReport, &'a PopDecision),
    /// This node is expected to decide, but has not yet.
    Awaited(NodeId),
}

impl Decider<'_> {
    pub fn node(&self, me: NodeId) -> NodeId {
        match self {
            Self::Me => me,
            Self::Other(node, ..) | Self::Awaited(node) => *node,
        }
    }
}

/// The same for all nodes that are configured alike, on any machine.
pub(super) fn hash_of(settings: &Settings) -> u64 {
    let mut hasher = blake3::Hasher::new();
    let mut put = |text: &str| {
        hasher.update(&(text.len() as u64).to_le_bytes());
        hasher.update(text.as_bytes());
    };
    settings.prefixes().iter().for_each(|prefix| put(&prefix.to_string()));
    put("providers");
    for provider in settings.providers() {
        put(&provider.name);
        provider.levels.iter().for_each(|level| put(&level.to_string()));
        put("large");
        provider.large_levels.iter().for_each(|level| put(&level.to_string()));
    }
    let levels = &settings.levels;
    put(&format!("levels {} {} {}", levels.med_step, levels.prepends_max, levels.attributes));
    levels.communities.iter().for_each(|level| put(&level.to_string()));
    let mut first = [0; 8];
    hasher.finalize_xof().fill(&mut first);
    u64::from_le_bytes(first)
}

impl TrafficPolicy {
    /// Picks the deciding node, and notes neighbours with incompatible settings.
    pub(super) fn decider<'a>(&mut self, inputs: &Inputs<'a>, now: u64) -> Decider<'a> {
        let told = inputs.nodes.iter().filter(|(node, _)| **node != self.me);
        let told = told.filter_map(|(node, report)| Some((*node, report, report.pop_decision.as_ref()?)));
        let (mut lowest, mut unlike) = (None, Vec::new());
        for (node, report, pop_decision) in told {
            match self.fits(pop_decision) {
                true => lowest = lowest.or(Some((node, report, pop_decision))),
                false => unlike.push(report.name.as_str()),
            }
        }
        self.unlike = (!unlike.is_empty()).then(|| {
            format!(
                "these nodes have different route settings and decide independently: {}",
                unlike.join(", ")
            )
        });
        match lowest {
            Some((node, report, pop_decision)) if !self.is_decided || node < self.me => {
                Decider::Other(node, report, pop_decision)
            }
            _ if self.is_decided => Decider::Me,
            _ => {
                // Do not wait for a node that has decided with different settings.
                let silent = inputs.nodes.iter().find(|(_, report)| report.pop_decision.is_none());
                let first = silent.map_or(self.me, |(node, _)| (*node).min(self.me));
                let has_waited = self.met_ms.is_some_and(|at| now.saturating_sub(at) >= PROPAGATION_MS);
                let begins = self.met_ms.is_some() && (first == self.me || has_waited);
                if begins { Decider::Me } else { Decider::Awaited(first) }
            }
        }
    }

    fn fits(&self, pop_decision: &PopDecision) -> bool {
        pop_decision.settings_hash == self.settings_hash
            && pop_decision.levels.len() == self.shedding.slices.len()
            && pop_decision.drains.len() == self.drains.len()
            && pop_decision.overrides.len() == self.overrides.len()
    }

    /// Adopts the decision and notes of `decider`.
    pub(super) fn adopt(&mut self, pop_decision: &PopDecision, decider: &NodeReport, turn: Round<'_>) {
        if *pop_decision != self.pop_decision() || !self.is_decided {
            self.moved_ms = Some(turn.now);
        }
        self.shedding.adopt(&pop_decision.levels, turn, &decider.name);
        self.load_note = None;
        self.received_notes.clone_from(&decider.notes);
        let inputs = turn.inputs;
        let conditions =
            DrainInputs::new(turn, inputs.pop.fitness, |than| fitter_pop(inputs, &self.pop, than));
        for (drain, stage) in self.drains.iter_mut().zip(&pop_decision.drains) {
            drain.adopt(*stage, conditions);
        }
        for (overrides, (prepends, med)) in self.overrides.iter_mut().zip(&pop_decision.overrides) {
            *overrides =
                OverrideState { prepends: (*prepends).min(PREPENDS_MAX), med: *med, held: String::new() };
        }
    }

    pub(super) fn pop_decision(&self) -> PopDecision {
        PopDecision {
            settings_hash: self.settings_hash,
            levels: self.shedding.levels(),
            drains: self.drains.iter().map(|drain| drain.stage).collect(),
            overrides: self.overrides.iter().map(|overrides| (overrides.prepends, overrides.med)).collect(),
        }
    }
}
