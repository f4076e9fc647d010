//! The share of each CDN: by health first, then by speed, then by price.
//!
//! A healthy CDN with a weight gets just that share.
//! Every other healthy CDN gets the standby share. The fast ones then get the shares that their commitments have paid for, and the
//! cheapest of them gets the rest. What this mesh has no capacity for goes to the next in that order.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use starling_api::steering::{Role, Share};
use starling_rum::{Audience, Scope, Speeds};

use crate::Settings;

const ALL: u32 = 1_000;
/// Visitors do not notice a smaller difference.
const MARGIN_MS: u32 = 10;
/// The limit of this mesh changes at most this often, so that the load can follow it.
const SETTLE_MS: u64 = 60_000;
/// A mesh without a share is limited as if its load came from this one.
const SHARE_ASSUMED: u32 = 50;
/// The most that this mesh takes of one scope has such steps, so that it does not follow each new sample.
const CAP_STEP: usize = 50;

pub(crate) struct Inputs<'a> {
    /// In the order of the settings.
    pub healthy: &'a [bool],
    /// The healthy CDNs whose first check has not ended. They get only the visitors that no other can take.
    pub unchecked: &'a [bool],
    pub speeds: &'a Speeds,
    pub audience: &'a Audience,
    pub load_permille: u64,
    /// The limit of this mesh, if another node has set it.
    pub limit: Option<u32>,
}

/// The shares of each scope, in the order of preference. The world is always among the scopes.
pub(crate) type Shares = BTreeMap<Scope, Vec<Share>>;

#[derive(Default)]
pub(crate) struct Policy {
    /// When each slow CDN was last seen outside half the margin.
    slow: BTreeMap<Scope, BTreeMap<String, u64>>,
    /// The most that this mesh takes of all visitors.
    limit: Option<Limit>,
    /// Its share of all visitors in the last decision.
    own_share: Option<u32>,
    /// Whether the limit lowered that share.
    is_full: bool,
}

#[derive(Clone, Copy)]
struct Limit {
    permille: u32,
    since_ms: u64,
    /// It was set without knowing which share had caused the load.
    is_guess: bool,
}

impl Policy {
    pub fn decide(&mut self, settings: &Settings, inputs: &Inputs<'_>, now_ms: u64) -> Shares {
        let limit = self.follow_load(settings, inputs, now_ms);
        let measured = inputs.speeds.iter().filter(|(_, times)| times.len() > 1).map(|(scope, _)| scope);
        let scopes: BTreeSet<Scope> =
            measured.chain(self.slow.keys()).chain([&Scope::World]).cloned().collect();
        let (mut ranked, mut slow_in_world) = (Vec::new(), vec![false; settings.cdns.len()]);
        // The world comes first, and stands in for what a narrower scope has not measured.
        for scope in scopes {
            let time = |name| inputs.speeds.get(&scope)?.get(name).copied();
            let times: Vec<_> = settings.cdns.iter().map(|cdn| time(&cdn.name)).collect();
            let mut slow = self.slow_in(&scope, settings, inputs.healthy, &times, now_ms);
            (0..slow.len()).for_each(|cdn| slow[cdn] |= times[cdn].is_none() && slow_in_world[cdn]);
            // Without a URL this mesh is never timed, so nothing shows that it is faster than the others.
            let is_timed = |cdn: usize| {
                times[cdn].is_some() || settings.cdns[cdn].url.is_some() || !settings.cdns[cdn].is_own()
            };
            let healthy = || (0..times.len()).filter(|cdn| inputs.healthy[*cdn] && is_timed(*cdn));
            if healthy().all(|cdn| slow[cdn])
                && let Some(fastest) = healthy().min_by_key(|cdn| times[*cdn].unwrap_or(u32::MAX))
            {
                slow[fastest] = false;
                if let Some(held) = self.slow.get_mut(&scope) {
                    held.remove(&settings.cdns[fastest].name);
                }
            }
            if scope == Scope::World {
                slow_in_world.clone_from(&slow);
            }
            ranked.push((scope, slow, times));
        }
        let divide_all = |own_max| -> Shares {
            ranked
                .iter()
                .map(|(scope, slow, times)| (scope.clone(), divide(settings, inputs, slow, times, own_max)))
                .collect()
        };
        let mut shares = divide_all(ALL);
        let wanted = own_shares(settings, &shares, inputs.audience);
        self.is_full = mean(&wanted, ALL) > limit;
        if self.is_full {
            // One scope may have more than the limit while others have less.
            let fitting = (limit..ALL).step_by(CAP_STEP).take_while(|cap| mean(&wanted, *cap) <= limit);
            shares = divide_all(fitting.last().unwrap_or(limit));
        }
        self.own_share = Some(mean(&own_shares(settings, &shares, inputs.audience), ALL));
        shares
    }

    /// The limit of this mesh, if other nodes may adopt it.
    pub fn limit(&self) -> Option<u32> {
        self.limit.filter(|limit| !limit.is_guess).map(|limit| limit.permille)
    }

    /// The load is taken to grow with the share. Just below the highest load, the limit stays as it is.
    fn follow_load(&mut self, settings: &Settings, inputs: &Inputs<'_>, now_ms: u64) -> u32 {
        let load_max = u64::from(settings.load_max_percent) * 10;
        let is_near = (load_max * 85 / 100..=load_max).contains(&inputs.load_permille);
        let limit = match (inputs.limit, self.limit) {
            (Some(permille), _) => Limit { permille: permille.min(ALL), since_ms: now_ms, is_guess: false },
            (None, Some(limit)) if now_ms < limit.since_ms + SETTLE_MS => limit,
            (None, Some(limit)) if is_near && self.is_full => Limit { is_guess: false, ..limit },
            (None, _) => {
                let share =
                    self.own_share.map_or(ALL, |share| if share == 0 { SHARE_ASSUMED } else { share });
                let fitting = (u64::from(share) * load_max / inputs.load_permille.max(1)).min(ALL.into());
                Limit { permille: fitting as u32, since_ms: now_ms, is_guess: self.own_share.is_none() }
            }
        };
        self.limit.insert(limit).permille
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

/// The share of this mesh in each scope, and the weight of that scope. Without samples, only the world counts.
fn own_shares(settings: &Settings, shares: &Shares, audience: &Audience) -> Vec<(u32, u64)> {
    let is_own = |share: &&Share| settings.cdns.iter().any(|cdn| cdn.is_own() && cdn.name == share.cdn);
    let own = |(scope, samples): (&Scope, &u64)| {
        Some((shares.get(scope).or(shares.get(&Scope::World))?.iter().find(is_own)?.permille, *samples))
    };
    audience.iter().chain(audience.is_empty().then_some((&Scope::World, &1))).filter_map(own).collect()
}

/// The weighted mean, if no share is larger than `cap`.
fn mean(shares: &[(u32, u64)], cap: u32) -> u32 {
    let sum: u64 = shares.iter().map(|(share, weight)| u64::from(cap.min(*share)) * weight).sum();
    sum.div_ceil(shares.iter().map(|(_, weight)| weight).sum::<u64>().max(1)) as u32
}

fn divide(
    settings: &Settings,
    &Inputs { healthy, unchecked, .. }: &Inputs<'_>,
    slow: &[bool],
    times: &[Option<u32>],
    own_max: u32,
) -> Vec<Share> {
    let cdns = &settings.cdns;
    let mut order: Vec<usize> = (0..cdns.len()).collect();
    let rank = |cdn: usize| (!healthy[cdn], unchecked[cdn], cdns[cdn].weight().map(Reverse), slow[cdn]);
    order.sort_by(|a, b| {
        rank(*a).cmp(&rank(*b)).then(cdns[*a].price_per_gb.total_cmp(&cdns[*b].price_per_gb))
    });
    let usable = (0..cdns.len()).filter(|cdn| healthy[*cdn] && !unchecked[*cdn]);
    let whole = usable.map(|cdn| cdns[cdn].weight()).sum::<Option<u64>>().unwrap_or(100).max(1);
    let mut left = ALL;
    let mut fixed = vec![None; cdns.len()];
    for &cdn in order.iter().rev().filter(|cdn| healthy[**cdn] && !unchecked[**cdn]) {
        let Some(weight) = cdns[cdn].weight() else { continue };
        let wanted = weight.saturating_mul(ALL.into()).div_ceil(whole).min(left.into()) as u32;
        let (permille, role) = if cdns[cdn].is_own() && own_max < wanted {
            (own_max, Role::Full)
        } else {
            (wanted, Role::Committed)
        };
        fixed[cdn] = Some((permille, role));
        left -= permille;
    }
    let share = |&cdn: &usize| {
        let (permille, role) = match (healthy[cdn], slow[cdn]) {
            (false, _) => (0, Role::Down),
            _ if unchecked[cdn] => (0, Role::Standby),
            _ if let Some(fixed) = fixed[cdn] => fixed,
            (true, is_slow) => {
                let standby = left.min(settings.standby_percent * 10);
                left -= standby;
                (standby, if is_slow { Role::Slow } else { Role::Standby })
            }
        };
        Share { cdn: cdns[cdn].name.clone(), permille, role, p75_ms: times[cdn] }
    };
    let mut shares: Vec<Share> = order.iter().map(share).collect();
    for role in [Role::Committed, Role::Preferred] {
        for (share, &cdn) in shares.iter_mut().zip(&order).filter(|(_, cdn)| healthy[**cdn]) {
            let paid =
                cdns[cdn].commitment_gb.saturating_mul(ALL.into()) / settings.monthly_gb.unwrap_or(u64::MAX);
            let wanted = match role {
                Role::Committed if slow[cdn] || unchecked[cdn] || fixed[cdn].is_some() => 0,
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
    use starling_rum::{Series, Timings, speeds};

    use super::*;
    use crate::CdnSettings;

    /// This mesh costs 3, `a` costs 1 and `b` costs 2.
    struct Fixture {
        settings: Settings,
        policy: Policy,
        healthy: [bool; 3],
        unchecked: [bool; 3],
        audience: Audience,
        limit: Option<u32>,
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
                unchecked: [false; 3],
                audience: Audience::new(),
                limit: None,
                speeds: Speeds::new(),
                load_permille: 0,
            }
        }

        fn measure(&mut self, scope: &Scope, times: [u32; 3]) {
            self.speeds
                .insert(scope.clone(), ["own", "a", "b"].map(str::to_owned).into_iter().zip(times).collect());
        }

        fn shares(&mut self, scope: &Scope, now_s: u64) -> [u32; 3] {
            let inputs = Inputs {
                healthy: &self.healthy,
                unchecked: &self.unchecked,
                audience: &self.audience,
                limit: self.limit,
                speeds: &self.speeds,
                load_permille: self.load_permille,
            };
            let shares = self.policy.decide(&self.settings, &inputs, now_s * 1_000);
            ["own", "a", "b"]
                .map(|name| shares[scope].iter().find(|share| share.cdn == name).unwrap().permille)
        }
    }

    /// The seconds at which `a` loses or regains a network. All times are scattered, and its own double at `slow_s`.
    fn moves(per_minute: u64, slow_s: u64) -> Vec<u64> {
        let (mut fixture, network) = (Fixture::new(), Scope::Network("7".to_owned()));
        let (mut minutes, mut moves) = (BTreeMap::<u64, Timings>::new(), Vec::new());
        let mut state = 7_u64;
        let mut dice = || {
            state = state * 48_271 % 2_147_483_647;
            (state % 256) as f64
        };
        for now_s in (0..slow_s + 600).step_by(5) {
            for sample in 0..per_minute / 4 {
                let cdn = ["own", "a", "b"][sample as usize % 3];
                // Nine in ten lie between 30 and 120 ms.
                let ms = 60.0 * (((0..8).map(|_| dice()).sum::<f64>() - 1_020.0) / 500.0).exp();
                let [service, metric, country, network] =
                    ["shop", &format!("cdn.{cdn}"), "", "7"].map(str::to_owned);
                let ms = if cdn == "a" && now_s >= slow_s { 2.0 * ms } else { ms };
                minutes
                    .entry(now_s / 60)
                    .or_default()
                    .record(Series { service, metric, country, network }, ms as u32);
            }
            fixture.speeds = speeds(minutes.values().rev().take(6)).remove("shop").unwrap_or_default();
            let is_measured = fixture.speeds.get(&network).is_some_and(|times| times.len() > 1);
            if is_measured && (fixture.shares(&network, now_s)[1] < 500) == moves.len().is_multiple_of(2) {
                moves.push(now_s);
            }
        }
        moves
    }

    /// The 75th percentile of the latest 30 samples alone made one of several equal CDNs slow every few minutes.
    #[test]
    fn scattered_times_move_nobody_until_a_cdn_is_really_slower() {
        let all = [12, 60, 240].map(|per_minute| moves(per_minute, 3_620));
        println!("one CDN slows down at 3,620 s, and visitors move at {all:?}");
        for (moves, within_s) in all.iter().zip([240, 40, 40]) {
            assert!(matches!(moves[..], [at] if (3_620..=3_620 + within_s).contains(&at)), "{all:?}");
        }
    }

    #[test]
    fn of_cdns_that_were_slow_in_turn_the_fastest_keeps_the_visitors_from_an_untimed_mesh() {
        let mut fixture = Fixture::new();
        let shares = [(0, 200, 50), (1, 50, 200), (2, 52, 50)].map(|(now_s, a, b)| {
            fixture.speeds.insert(Scope::World, [("a".to_owned(), a), ("b".to_owned(), b)].into());
            fixture.shares(&Scope::World, now_s)
        });
        assert_eq!(shares, [[20, 20, 960], [20, 960, 20], [20, 960, 20]]);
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
    fn a_weight_is_a_share_that_only_health_and_capacity_change() {
        for (weights, healthy, limit, expected) in [
            ([None, Some(10), None], [true; 3], ALL, [20, 100, 880]),
            ([None, Some(1), Some(0)], [true; 3], ALL, [990, 10, 0]),
            ([None, Some(100), None], [true; 3], ALL, [0, 1_000, 0]),
            ([Some(10), None, Some(5)], [true; 3], ALL, [100, 850, 50]),
            ([None, Some(10), Some(0)], [true, false, true], ALL, [1_000, 0, 0]),
            ([None, Some(10), Some(30)], [false, true, true], ALL, [0, 250, 750]),
            ([Some(3), Some(1), Some(0)], [true; 3], ALL, [750, 250, 0]),
            ([Some(3), Some(1), Some(0)], [true; 3], 500, [500, 500, 0]),
            ([Some(3), Some(1), Some(0)], [false, false, true], ALL, [0, 0, 1_000]),
        ] {
            let mut fixture = Fixture { healthy, limit: Some(limit), ..Fixture::new() };
            for (cdn, weight) in fixture.settings.cdns.iter_mut().zip(weights) {
                if let Some(weight) = weight {
                    (cdn.price_per_gb, cdn.commitment_gb) = (f64::INFINITY, weight);
                }
            }
            fixture.measure(&Scope::World, [50, 500, 50]);
            assert_eq!(fixture.shares(&Scope::World, 0), expected, "{weights:?} {healthy:?}");
        }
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

    #[test]
    fn a_failover_brings_no_more_than_the_load_of_all_scopes_leaves_room_for() {
        let (mut fixture, network) = (Fixture::new(), Scope::Network("7".to_owned()));
        (fixture.settings.cdns[0].price_per_gb, fixture.load_permille) = (1.5, 100);
        fixture.shares(&Scope::World, 0);
        fixture.shares(&Scope::World, 60);
        assert_eq!(fixture.policy.limit(), Some(160));
        // A hundredth of the visitors prefers this mesh, and may have it.
        fixture.measure(&network, [10, 100, 100]);
        fixture.audience = [(Scope::World, 990), (network.clone(), 10)].into();
        fixture.load_permille = 150;
        assert_eq!([61, 120].map(|second| fixture.shares(&network, second)), [[960, 20, 20]; 2]);
        fixture.healthy[1] = false;
        assert_eq!(fixture.shares(&Scope::World, 121), [160, 0, 840]);
    }

    #[test]
    fn a_restarted_node_offers_no_limit_adopts_one_and_goes_on_from_it() {
        let mut fixture = Fixture::new();
        (fixture.settings.cdns[0].price_per_gb, fixture.load_permille) = (0.0, 800);
        fixture.shares(&Scope::World, 0);
        assert_eq!(fixture.policy.limit(), None);
        fixture.limit = Some(300);
        assert_eq!(fixture.shares(&Scope::World, 1), [300, 680, 20]);
        fixture.limit = None;
        assert_eq!((fixture.shares(&Scope::World, 100), fixture.policy.limit()), ([300, 680, 20], Some(300)));
    }

    #[test]
    fn an_unchecked_cdn_gets_only_the_visitors_that_no_other_can_take() {
        let mut fixture = Fixture::new();
        fixture.unchecked = [false, true, false];
        assert_eq!(fixture.shares(&Scope::World, 0), [20, 0, 980]);
        fixture.healthy = [false, true, false];
        assert_eq!(fixture.shares(&Scope::World, 1), [0, 1_000, 0]);
    }
}
