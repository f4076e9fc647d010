//! Turns decisions into route attributes and reasons.

use super::{
    Advert, Attributes, Community, Decision, DrainState, DrainStep, NodeId, PREPENDS_MAX, Prefix,
    TrafficPolicy, status::bounded_notes,
};

impl TrafficPolicy {
    pub(super) fn decision(&self, decider: NodeId) -> Decision {
        let prefixes = self.settings.prefixes().iter().enumerate();
        let adverts: Vec<Advert> = prefixes.map(|(at, prefix)| self.advert(at, *prefix)).collect();
        let own = self.notes_of_pop();
        let mut notes: Vec<String> =
            self.received_notes.iter().chain(&own).chain(&self.unlike).cloned().collect();
        if !self.node_health.reason.is_empty() {
            notes.push(format!("this node: {}", self.node_health.reason));
        }
        if !self.node_drain.held.is_empty() {
            notes.push(format!("this node: {}", self.node_drain.describe()));
        }
        let is_announced = adverts.iter().any(|advert| advert.attributes.is_some());
        Decision {
            adverts,
            pop_decision: self.is_decided.then(|| self.pop_decision()),
            is_announced,
            decider,
            drain: self.node_drain.stage,
            notes,
            told_notes: bounded_notes(own),
        }
    }

    /// Explains blocked actions, if this node decides for the PoP.
    fn notes_of_pop(&self) -> Vec<String> {
        let mut notes: Vec<String> = self.load_note.iter().cloned().collect();
        for (at, drain) in self.drains.iter().enumerate() {
            let drain = Some(drain).filter(|drain| !drain.held.is_empty()).map(DrainState::describe);
            let overrides = self.overrides.get(at).map(|overrides| overrides.held.clone());
            let held = drain.into_iter().chain(overrides.filter(|held| !held.is_empty()));
            let what = self.settings.prefixes().get(at).map_or("the PoP".to_owned(), Prefix::to_string);
            notes.extend(held.map(|note| format!("{what}: {note}")));
        }
        notes
    }

    fn advert(&self, at: usize, prefix: Prefix) -> Advert {
        let withdrawn = |reason: String| Advert { prefix, attributes: None, reason };
        if !self.node_health.is_open() {
            return withdrawn(format!("withdrawn: {}", self.node_health.reason));
        }
        if self.node_drain.stage == DrainStep::Withdrawn {
            return withdrawn("withdrawn: this node is drained".to_owned());
        }
        if self.drains[at].stage == DrainStep::Withdrawn {
            return withdrawn("withdrawn: the PoP is drained".to_owned());
        }
        let mut attributes = self.settings.usual.clone();
        let mut words = vec!["announced".to_owned()];
        words.extend(Some(self.node_health.reason.clone()).filter(|reason| !reason.is_empty()));
        self.shed(at, &mut attributes, &mut words);
        let overrides = &self.overrides[at];
        if (overrides.prepends, overrides.med) != (0, 0) {
            attributes.prepends = attributes.prepends.saturating_add(overrides.prepends);
            attributes.med = attributes.med.saturating_add(overrides.med);
            words.push(format!("override: {} prepends, MED {}", overrides.prepends, overrides.med));
        }
        let stage = self.drains[at].stage.max(self.node_drain.stage);
        if stage.is_on() {
            attributes.local_preference = 0;
            attributes.communities.push(Community::GRACEFUL_SHUTDOWN);
            attributes.communities.extend(self.settings.drain.community);
        }
        if let DrainStep::Pressed(times) = stage {
            attributes.prepends = attributes.prepends.saturating_add(times);
        }
        attributes.prepends = attributes.prepends.min(PREPENDS_MAX);
        let drains = [&self.drains[at], &self.node_drain].map(DrainState::describe);
        words.extend(
            drains.into_iter().chain([overrides.held.clone()]).filter(|describe| !describe.is_empty()),
        );
        attributes.communities.sort_unstable();
        attributes.communities.dedup();
        attributes.large_communities.sort_unstable();
        attributes.large_communities.dedup();
        Advert { prefix, attributes: Some(attributes), reason: words.join("; ") }
    }

    /// Applies the shed levels of a prefix's slices to its attributes.
    fn shed(&self, prefix: usize, attributes: &mut Attributes, words: &mut Vec<String>) {
        let width = self.settings.slices_of_prefix();
        let slices = &self.shedding.slices[prefix * width..(prefix + 1) * width];
        for (at, slice) in slices.iter().enumerate().filter(|(_, slice)| slice.level > 0) {
            let mildness = usize::from(slice.level) - 1;
            if let Some(provider) = self.settings.providers().get(at) {
                attributes.communities.extend(nth(&provider.levels, mildness));
                attributes.large_communities.extend(nth(&provider.large_levels, mildness));
                words.push(format!("level {} to {}: {}", slice.level, provider.name, slice.reason));
                continue;
            }
            let levels = &self.settings.levels;
            attributes.communities.extend(nth(&levels.communities, mildness));
            if levels.attributes {
                let prepends = slice.level.saturating_sub(u8::from(levels.med_step > 0));
                attributes.prepends = attributes.prepends.saturating_add(prepends);
                let med = levels.med_step.saturating_mul(u32::from(slice.level));
                attributes.med = attributes.med.saturating_add(med);
            }
            words.push(format!("level {}: {}", slice.level, slice.reason));
        }
    }
}

/// Returns the element at `at`, or the last one.
fn nth<T: Copy>(list: &[T], at: usize) -> Option<T> {
    list.get(at).or(list.last()).copied()
}
