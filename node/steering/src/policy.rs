//! The share of each CDN: by health first, then by speed, then by price.
//!
//! Every healthy CDN gets the standby share. The fast ones then get the shares that their commitments have paid for, and the
//! cheapest of them gets the rest. What this mesh has no capacity for goes to the next in that order.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_rum::{Scope, Speeds};

use crate::Settings;

const ALL: u32 = 1_000;
/// Visitors do not notice a smaller difference.
const MARGIN_MS: u32 = 10;
/// The limit of this mesh changes at most this often, so that the load can follow it.
const SETTLE_MS: u64 = 60_000;
/// A mesh without a share is limited as if its load came from this one.
const SHARE_ASSUMED_MIN: u32 = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CdnShare")]
pub struct Share {
    /// The name of the CDN.
    pub cdn: String,
    /// The thousandths of the visitors that it gets.
    pub permille: u32,
    /// Why it gets them.
    pub role: Role,
    /// The 75th percentile of its times for these visitors, if there are enough.
    pub p75_ms: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "CdnRole")]
pub enum Role {
    /// It is the cheapest of the fast CDNs that have room.
    Preferred,
    /// It gets what its commitment has paid for.
    Committed,
    /// It is this mesh, which has no capacity for more.
    Full,
    /// Another CDN is as fast and not dearer.
    Standby,
    /// Another CDN is clearly faster.
    Slow,
    /// It fails its health checks.
    Down,
}

pub(crate) struct Inputs<'a> {
    /// In the order of the settings.
    pub healthy: &'a [bool],
    pub speeds: &'a Speeds,
    pub load_permille: u64,
}

/// The shares of each scope, in the order of preference. The world is always among the scopes.
pub(crate) type Shares = BTreeMap<Scope, Vec<Share>>;

#[derive(Default)]
pub(crate) struct Policy {
    /// When each slow CDN was last seen outside half the margin.
    slow: BTreeMap<Scope, BTreeMap<String, u64>>,
    /// The most that this mesh takes, and since when.
    own_limit: Option<(u32, u64)>,
    /// Its largest share in the last decision.
    own_share: Option<u32>,
}

impl Policy {
    pub fn decide(&mut self, settings: &Settings, inputs: &Inputs<'_>, now_ms: u64) -> Shares {
        let own_max = self.own_max(settings, inputs.load_permille, now_ms);
        let measured = inputs.speeds.iter().filter(|(_, times)| times.len() > 1).map(|(scope, _)| scope);
        let scopes: BTreeSet<Scope> =
            measured.chain(self.slow.keys()).chain([&Scope::World]).cloned().collect();
        let (mut shares, mut slow_in_world) = (Shares::new(), vec![false; settings.cdns.len()]);
        // The world comes first, and stands in for what a narrower scope has not measured.
        for scope in scopes {
            let time = |name| inputs.speeds.get(&scope)?.get(name).copied();
            let times: Vec<_> = settings.cdns.iter().map(|cdn| time(&cdn.name)).collect();
            let mut slow = self.slow_in(&scope, settings, inputs.healthy, &times, now_ms);
            (0..slow.len()).for_each(|cdn| slow[cdn] |= times[cdn].is_none() && slow_in_world[cdn]);
            let healthy = || (0..times.len()).filter(|cdn| inputs.healthy[*cdn]);
            if healthy().all(|cdn| slow[cdn])
                && let Some(fastest) = healthy().min_by_key(|cdn| times[*cdn].unwrap_or(u32::MAX))
            {
                slow[fastest] = false;
            }
            if scope == Scope::World {
                slow_in_world.clone_from(&slow);
            }
            shares.insert(scope, divide(settings, inputs.healthy, &slow, &times, own_max));
        }
        let is_own = |share: &&Share| settings.cdns.iter().any(|cdn| cdn.is_own() && cdn.name == share.cdn);
        self.own_share = shares.values().flatten().filter(is_own).map(|share| share.permille).max();
        shares
    }

    /// The load is taken to grow with the share. Just below the highest load, the limit stays as it is.
    fn own_max(&mut self, settings: &Settings, load_permille: u64, now_ms: u64) -> u32 {
        let load_max = u64::from(settings.load_max_percent) * 10;
        let is_near = (load_max * 85 / 100..=load_max).contains(&load_permille);
        let share = self.own_share.unwrap_or(ALL).max(SHARE_ASSUMED_MIN);
        let fitting = (u64::from(share) * load_max / load_permille.max(1)).min(ALL.into()) as u32;
        match self.own_limit {
            Some((limit, since_ms)) if now_ms < since_ms + SETTLE_MS || (is_near && share >= limit) => limit,
            _ => self.own_limit.insert((fitting, now_ms)).0,
        }
    }

    fn slow_in(
        &mut self,
        scope: &Scope,
        settings: &Settings,
        healthy: &[bool],
        times: &[Option<u32>],
        now_ms: u64,
    ) -> Vec<bool> {
        let before = self.slow.remove(scope).unwrap_or_default();
        let best =
            times.iter().zip(healthy).filter_map(|(time, is_healthy)| time.filter(|_| *is_healthy)).min();
        let mut slow = BTreeMap::new();
        for (cdn, time) in settings.cdns.iter().zip(times) {
            let known = before.get(&cdn.name).copied();
            let is_behind = time.zip(best).is_some_and(|(time, best)| {
                let margin = best * settings.margin_percent / 100 + MARGIN_MS;
                time > best + if known.is_some() { margin / 2 } else { margin }
            });
            let held = known.filter(|seen_ms| now_ms - seen_ms < settings.hold_ms);
            slow.extend(is_behind.then_some(now_ms).or(held).map(|seen_ms| (cdn.name.clone(), seen_ms)));
        }
        let flags = settings.cdns.iter().map(|cdn| slow.contains_key(&cdn.name)).collect();
        if !slow.is_empty() {
            self.slow.insert(scope.clone(), slow);
        }
        flags
    }
}

fn divide(
    settings: &Settings,
    healthy: &[bool],
    slow: &[bool],
    times: &[Option<u32>],
    own_max: u32,
) -> Vec<Share> {
    let cdns = &settings.cdns;
    let mut order: Vec<usize> = (0..cdns.len()).collect();
    let rank = |cdn: usize| (!healthy[cdn], slow[cdn]);
    order.sort_by(|a, b| {
        rank(*a).cmp(&rank(*b)).then(cdns[*a].price_per_gb.total_cmp(&cdns[*b].price_per_gb))
    });
    let share = |&cdn: &usize| {
        let (permille, role) = match (healthy[cdn], slow[cdn]) {
            (false, _) => (0, Role::Down),
            (true, is_slow) => {
                (settings.standby_percent * 10, if is_slow { Role::Slow } else { Role::Standby })
            }
        };
        Share { cdn: cdns[cdn].name.clone(), permille, role, p75_ms: times[cdn] }
    };
    let mut shares: Vec<Share> = order.iter().map(share).collect();
    let mut left = ALL.saturating_sub(shares.iter().map(|share| share.permille).sum());
    for role in [Role::Committed, Role::Preferred] {
        for (share, &cdn) in shares.iter_mut().zip(&order).filter(|(_, cdn)| healthy[**cdn]) {
            let paid =
                cdns[cdn].commitment_gb.saturating_mul(ALL.into()) / settings.monthly_gb.unwrap_or(u64::MAX);
            let wanted = match role {
                Role::Committed if slow[cdn] => 0,
                Role::Committed => paid.min(ALL.into()) as u32,
                _ => ALL,
            };
            let wanted = wanted.saturating_sub(share.permille).min(left);
            let room = if cdns[cdn].is_own() { own_max.saturating_sub(share.permille) } else { ALL };
            if wanted > 0 {
                share.role = if room < wanted { Role::Full } else { role };
                share.permille += wanted.min(room);
                left -= wanted.min(room);
            }
        }
    }
    // With no other CDN to take them, visitors are better off here than nowhere.
    if let Some(own) = order.iter().position(|cdn| cdns[*cdn].is_own()) {
        shares[own].permille += left;
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CdnSettings;

    /// This mesh costs 3, `a` costs 1 and `b` costs 2.
    struct Fixture {
        settings: Settings,
        policy: Policy,
        healthy: [bool; 3],
        speeds: Speeds,
        load_permille: u64,
    }

    impl Fixture {
        fn new() -> Self {
            let cdn = |(name, price_per_gb): (&str, f64)| CdnSettings {
                name: name.to_owned(),
                cname: (name != "own").then(|| format!("{name}.test")),
                price_per_gb,
                ..CdnSettings::default()
            };
            let settings = Settings {
                cdns: [("own", 3.0), ("a", 1.0), ("b", 2.0)].map(cdn).into(),
                ..Settings::default()
            };
            Self {
                settings,
                policy: Policy::default(),
                healthy: [true; 3],
                speeds: Speeds::new(),
                load_permille: 0,
            }
        }

        fn measure(&mut self, scope: &Scope, times: [u32; 3]) {
            self.speeds
                .insert(scope.clone(), ["own", "a", "b"].map(str::to_owned).into_iter().zip(times).collect());
        }

        fn shares(&mut self, scope: &Scope, now_s: u64) -> [u32; 3] {
            let inputs =
                Inputs { healthy: &self.healthy, speeds: &self.speeds, load_permille: self.load_permille };
            let shares = self.policy.decide(&self.settings, &inputs, now_s * 1_000);
            ["own", "a", "b"]
                .map(|name| shares[scope].iter().find(|share| share.cdn == name).unwrap().permille)
        }
    }

    #[test]
    fn commitments_are_used_first_and_the_cheapest_healthy_cdn_gets_the_rest() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.shares(&Scope::World, 0), [20, 960, 20]);
        (fixture.settings.monthly_gb, fixture.settings.cdns[2].commitment_gb) = (Some(1_000), 300);
        assert_eq!(fixture.shares(&Scope::World, 1), [20, 680, 300]);
        fixture.healthy[1] = false;
        assert_eq!(fixture.shares(&Scope::World, 2), [20, 0, 980]);
        fixture.healthy = [false; 3];
        assert_eq!(fixture.shares(&Scope::World, 3), [1_000, 0, 0]);
    }

    #[test]
    fn a_cdn_that_wavers_around_the_margin_loses_one_network_once() {
        let (mut fixture, network) = (Fixture::new(), Scope::Network("7".to_owned()));
        fixture.measure(&network, [100, 130, 100]);
        assert_eq!(fixture.shares(&network, 0), [20, 960, 20]);
        for second in 1..1_000 {
            fixture.measure(&network, [100, [90, 131, 120][second as usize % 3], 100]);
            assert_eq!(fixture.shares(&network, second), [20, 20, 960], "{second}");
        }
        assert_eq!(fixture.shares(&Scope::World, 1_000), [20, 960, 20]);
        assert_eq!(fixture.shares(&network, 1_117), [20, 20, 960]);
        assert_eq!(fixture.shares(&network, 1_118), [20, 960, 20]);
    }

    #[test]
    fn this_mesh_takes_what_it_has_capacity_for_and_all_if_nobody_else_can() {
        let mut fixture = Fixture::new();
        fixture.settings.cdns[0].price_per_gb = 0.0;
        fixture.load_permille = 1_600;
        let mut all = Vec::new();
        for minute in 0..10 {
            all.push(fixture.shares(&Scope::World, minute * 60));
            // All visitors would be twice the limit.
            fixture.load_permille = u64::from(all[all.len() - 1][0]) * 1_600 / 1_000;
        }
        assert_eq!(all, [[500, 480, 20]; 10]);
        fixture.healthy = [true, false, false];
        assert_eq!(fixture.shares(&Scope::World, 601), [1_000, 0, 0]);
    }
}
