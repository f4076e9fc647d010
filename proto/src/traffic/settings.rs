//! When load becomes a route, and how often.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Community, DrainStep, LargeCommunity, PopName, Prefix};

/// Service prefixes, at most; further ones are left out.
pub const PREFIXES_MAX: usize = 32;
/// Providers, at most; further ones are left out.
pub const PROVIDERS_MAX: usize = 8;

/// Prepends of one route in all, at most: routers drop paths that are much longer.
pub const PREPENDS_MAX: u8 = 32;

/// What a PoP announces, to whom, and when it changes that.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The service prefixes. The more there are, the finer a PoP can shed: each is shed by itself.
    pub prefixes: Vec<Prefix>,
    /// Providers whose routers (or our own, facing them) act upon communities. With providers, load is told to
    /// each by its communities; without, by MED and prepends to all alike.
    pub providers: Vec<Provider>,
    /// The attributes of a route that nothing is wrong with: communities on all routes, preference, MED.
    pub usual: super::Attributes,
    /// How MED, prepends and communities say how much a prefix is shed.
    pub levels: Levels,
    /// From which load on a PoP sheds, and when it takes back.
    pub load: LoadSettings,
    /// What makes a change of mind dearer.
    pub damping: Damping,
    /// The steps of a drain.
    pub drain: DrainSettings,
    /// A node is unwell for this long before its route goes.
    pub fail_after_ms: u64,
    /// A node whose route went is well for this long before it comes back.
    pub healthy_after_ms: u64,
    /// What DNS answers with, by PoP; a PoP that is not here gets no answers.
    pub places: BTreeMap<PopName, Places>,
    /// Where no PoP can be answered DNS names another CDN. It takes over from a PoP that has no neighbour, if DNS alone
    /// sends clients there.
    pub has_fallback: bool,
}

/// A provider, and how it is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// As takers name it.
    pub name: String,
    /// The communities that say "less to me", mildest first: one is set at a time.
    pub levels: Vec<Community>,
    /// The same as large communities; the longer of both lists counts the levels.
    #[serde(default)]
    pub large_levels: Vec<LargeCommunity>,
}

/// How a prefix is shed, from level 1 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Levels {
    /// Added to the MED with each level; level 1 is MED alone. 0 where MED is not heard: level 1 prepends.
    pub med_step: u32,
    /// Prepends at most; each is a level.
    pub prepends_max: u8,
    /// Set besides MED and prepends, by level, mildest first; may be empty.
    pub communities: Vec<Community>,
    /// False where routers turn the communities into MED and prepends themselves. Then nodes of a PoP that are
    /// told of a new level at slightly different times keep sharing its traffic meanwhile.
    pub attributes: bool,
}

/// Load is in thousandths of a capacity, and may be above 1000.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadSettings {
    /// From here on a PoP sheds.
    pub high_permille: u64,
    /// Down to here it sheds, and up to here it takes back.
    pub target_permille: u64,
    /// Up to here it begins to take back.
    pub low_permille: u64,
    /// Up to here a neighbour may be filled by others: less than `high`, or it would shed what it was sent.
    pub failover_permille: u64,
    /// It is above `high` for this long before it sheds.
    pub shed_after_ms: u64,
    /// Between a change and the next in the same direction: as long as a change takes to show in the load.
    pub settle_ms: u64,
    /// Between the last shedding and the first taking back; it is below `low` for as long.
    pub restore_after_ms: u64,
    /// What was shed is thought to be half as much after this long, so that it is tried again some time.
    pub shed_decay_half_life_ms: u64,
    /// DNS weights change by at least this much, of 1000.
    pub weight_step: u32,
}

/// Penalties as in RFC 2439: each change of mind adds 1000, and time halves the sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damping {
    /// From this penalty on nothing is taken back.
    pub suppress: u32,
    /// Below it, it is again.
    pub reuse: u32,
    /// The penalty halves in this time.
    pub half_life_ms: u64,
    /// It grows no further.
    pub ceiling: u32,
}

/// The steps of a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainSettings {
    /// Says it to our own routers, besides graceful shutdown (RFC 8326).
    pub community: Option<Community>,
    /// Between two steps.
    pub step_ms: u64,
    /// A drain that began ends after this, with traffic or without.
    pub limit_ms: u64,
    /// Traffic is gone when no more requests than this come in a second,
    pub quiet_requests_per_s: u64,
    /// and no more than this are under way.
    pub quiet_in_flight: u64,
}

/// Settings that cannot work, by the name that the configuration has for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Problem {
    /// As in `[anycast]`, with the section before it.
    pub key: &'static str,
    /// What is wrong with it.
    pub message: &'static str,
}

/// Where clients of a PoP are sent by DNS.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Places {
    /// Its addresses.
    pub ipv4: Vec<Ipv4Addr>,
    /// Its addresses.
    pub ipv6: Vec<Ipv6Addr>,
    /// Where it stands: latitude and longitude in degrees.
    pub location: Option<(f64, f64)>,
    /// Clients that it serves best.
    pub clients: Vec<Prefix>,
}

impl Settings {
    /// The usual bounds, for these prefixes.
    pub fn new(prefixes: Vec<Prefix>) -> Self {
        Self {
            prefixes,
            providers: Vec::new(),
            usual: super::Attributes::default(),
            levels: Levels { med_step: 100, prepends_max: 3, communities: Vec::new(), attributes: true },
            load: LoadSettings::default(),
            damping: Damping::default(),
            drain: DrainSettings::default(),
            fail_after_ms: 1_000,
            healthy_after_ms: 10_000,
            places: BTreeMap::new(),
            has_fallback: false,
        }
    }

    /// What cannot work, of what the values alone do not show.
    pub fn problems(&self) -> Vec<Problem> {
        let load = &self.load;
        let is_rising = load.low_permille < load.target_permille && load.target_permille < load.high_permille;
        let has_levels = match self.levels.attributes {
            true => self.levels.med_step > 0 || self.levels.prepends_max > 0,
            false => !self.levels.communities.is_empty(),
        };
        let all = [
            (is_rising, "load.target_percent", "is not between `low_percent` and `high_percent`"),
            (
                load.failover_permille <= load.high_permille,
                "load.taker_percent",
                "is above `high_percent`: who takes over would shed what it is sent",
            ),
            (load.settle_ms > 0, "load.settle_ms", "0 sheds again before it shows what the last time did"),
            (
                has_levels || !self.providers.is_empty(),
                "med_step",
                "there is nothing to shed with: set `med_step`, `prepends_max`, `level_communities` or providers",
            ),
        ];
        let wrong = all.into_iter().filter(|(is_fine, ..)| !is_fine);
        wrong.map(|(_, key, message)| Problem { key, message }).collect()
    }

    pub(super) fn prefixes(&self) -> &[Prefix] {
        &self.prefixes[..self.prefixes.len().min(PREFIXES_MAX)]
    }

    pub(super) fn providers(&self) -> &[Provider] {
        &self.providers[..self.providers.len().min(PROVIDERS_MAX)]
    }

    /// Drains of a PoP that go each by itself: by prefix, and one where DNS alone sends clients.
    pub(super) fn drains(&self) -> usize {
        self.prefixes().len().max(1)
    }

    /// Slices of one prefix: one for each provider, or one.
    pub(super) fn slices_of_prefix(&self) -> usize {
        self.providers().len().max(1)
    }

    /// The stage of a drain before the route goes; DNS is not pressed.
    pub(super) fn pressed_most(&self) -> DrainStep {
        match self.prefixes() {
            [] => DrainStep::Asked,
            _ => DrainStep::Pressed(self.levels.prepends_max.min(PREPENDS_MAX)),
        }
    }

    /// The highest level of a slice; slices are counted prefix by prefix.
    pub(super) fn top(&self, slice: usize) -> u8 {
        let top = match self.providers().get(slice % self.slices_of_prefix()) {
            Some(provider) => provider.levels.len().max(provider.large_levels.len()),
            None if self.levels.attributes => {
                usize::from(self.levels.prepends_max.min(PREPENDS_MAX))
                    + usize::from(self.levels.med_step > 0)
            }
            None => self.levels.communities.len(),
        };
        u8::try_from(top).unwrap_or(u8::MAX)
    }
}

impl Default for LoadSettings {
    fn default() -> Self {
        Self {
            high_permille: 900,
            target_permille: 800,
            low_permille: 600,
            failover_permille: 850,
            shed_after_ms: 3_000,
            settle_ms: 10_000,
            restore_after_ms: 60_000,
            shed_decay_half_life_ms: 300_000,
            weight_step: 100,
        }
    }
}

impl Default for Damping {
    fn default() -> Self {
        Self { suppress: 2_000, reuse: 750, half_life_ms: 300_000, ceiling: 12_000 }
    }
}

impl Default for DrainSettings {
    fn default() -> Self {
        Self {
            community: None,
            step_ms: 5_000,
            limit_ms: 300_000,
            quiet_requests_per_s: 0,
            quiet_in_flight: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_cannot_work_are_told_and_the_usual_can() {
        let told = |change: &dyn Fn(&mut Settings)| {
            let mut settings = Settings::new(Vec::new());
            change(&mut settings);
            settings.problems().into_iter().map(|problem| problem.key).collect::<Vec<_>>()
        };
        assert_eq!(told(&|_| ()), [""; 0]);
        assert_eq!(told(&|settings| settings.load.failover_permille = 910), ["load.taker_percent"]);
        assert_eq!(told(&|settings| settings.load.low_permille = 800), ["load.target_percent"]);
        assert_eq!(told(&|settings| settings.load.settle_ms = 0), ["load.settle_ms"]);
        let nothing = |settings: &mut Settings| {
            (settings.levels.med_step, settings.levels.prepends_max) = (0, 0);
        };
        assert_eq!(told(&nothing), ["med_step"]);
        assert_eq!(told(&|settings| settings.levels.attributes = false), ["med_step"]);
    }
}
