//! Judges recorded requests by the settings and exclusions that a service has now, or is about to get.

use std::sync::Arc;

use crate::{Event, Exclusion, Firewall, Match, Set, Settings, exclusion::Effect, policy};

/// What a service lets pass although its rules match: by its exclusions, its four lists and its threshold.
#[derive(Clone, Default)]
pub struct Exemptions {
    settings: Arc<Settings>,
    set: Option<Arc<Set>>,
    /// Their `rules` include those that their `tags` stand for.
    exclusions: Vec<Exclusion>,
}

impl Firewall {
    /// The exemptions of a service with these settings, including the exclusions that were added at run time.
    pub fn exemptions(&self, service: &str, settings: Arc<Settings>) -> Exemptions {
        let stored = self.0.stored.load();
        let added = stored.exclusions.get(service).into_iter().flatten();
        let lists = Exemptions { set: self.set_of(&settings), settings, exclusions: Vec::new() };
        lists.with(lists.settings.exclusions.iter().chain(added))
    }
}

impl Exemptions {
    /// These exemptions, and more exclusions.
    pub(crate) fn with<'a>(&self, exclusions: impl IntoIterator<Item = &'a Exclusion>) -> Self {
        let mut wider = self.clone();
        for exclusion in exclusions {
            let mut resolved = exclusion.clone();
            resolved.rules.extend(exclusion.tags.iter().flat_map(|tag| self.rules_with_tag(tag)));
            wider.exclusions.push(resolved);
        }
        wider
    }

    pub(crate) fn rules_with_tag(&self, tag: &str) -> impl Iterator<Item = u32> {
        self.set.iter().flat_map(|set| set.engine.ids_with_tag(tag))
    }

    /// The matches that the request would still have.
    pub(crate) fn remaining<'a>(&self, event: &'a Event) -> Vec<&'a Match> {
        let is_prevented = |found: &Match| {
            policy::allows(&self.settings, event, found)
                || self.exclusions.iter().any(|exclusion| exclusion.prevents(event, found))
        };
        event.matches.iter().filter(|found| !is_prevented(found)).collect()
    }

    /// Whether the request would no longer reach the threshold.
    pub(crate) fn frees(&self, event: &Event) -> bool {
        let remaining = self.remaining(event);
        // An event keeps only so many matches, and the others keep their scores.
        let unrecorded = event.score.saturating_sub(event.matches.iter().map(|found| found.score).sum());
        let score = unrecorded + remaining.iter().map(|found| found.score).sum::<u32>();
        let blocks_by_itself = event.matches.is_empty() || remaining.iter().any(|found| found.score == 0);
        score < self.settings.threshold && !blocks_by_itself
    }
}
