//! Applies new settings to a running policy.
//!
//! A prefix that remains keeps its level, drain and overrides, so its route is unchanged. A new prefix joins any drain
//! of the PoP, since it would otherwise attract the clients being moved away.

use std::sync::Arc;

use super::{
    OverrideState, Prefix, Settings, TrafficPolicy, drain::DrainState, pop_decision::hash_of, shed::Slice,
};

impl TrafficPolicy {
    pub fn renew(&mut self, settings: Settings) {
        let before = Arc::clone(&self.settings);
        let old = |prefix: &Prefix| before.prefixes().iter().position(|known| known == prefix);
        let furthest = self.drains.iter().max_by_key(|drain| drain.stage).cloned().unwrap_or_default();
        let drains: Vec<DrainState> = match settings.prefixes() {
            // DNS-only steering has a single drain.
            [] => vec![furthest],
            prefixes => {
                let drain = |at: usize| self.drains.get(at).cloned();
                prefixes
                    .iter()
                    .map(|prefix| old(prefix).and_then(drain).unwrap_or(furthest.clone()))
                    .collect()
            }
        };
        let overrides =
            |prefix| old(prefix).and_then(|at| self.overrides.get(at).cloned()).unwrap_or_default();
        let overrides: Vec<OverrideState> = settings.prefixes().iter().map(overrides).collect();
        let width = (before.slices_of_prefix(), settings.slices_of_prefix());
        let slice = |at: usize| -> Option<Slice> {
            let prefix = old(settings.prefixes().get(at / width.1)?)?;
            let provider = settings.providers().get(at % width.1).map(|provider| &provider.name);
            let same = |known: usize| before.providers().get(known).map(|known| &known.name) == provider;
            let provider = (0..width.0).find(|known| same(*known))?;
            let mut slice = self.shedding.slices.get(prefix * width.0 + provider)?.clone();
            slice.level = slice.level.min(settings.top(at));
            Some(slice)
        };
        let slices = settings.prefixes().len() * width.1;
        self.shedding.slices = (0..slices).map(|at| slice(at).unwrap_or_default()).collect();
        (self.drains, self.overrides) = (drains, overrides);
        self.settings_hash = hash_of(&settings);
        self.settings = Arc::new(settings);
    }
}
