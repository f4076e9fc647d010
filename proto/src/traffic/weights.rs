//! How much DNS sends to each PoP.
//!
//! The weight of a PoP is its capacity, less what its load takes off. Load counts relative to that of all: when
//! the mean is above capacity, a PoP at the mean keeps its whole weight, so that overload everywhere moves nobody.
//!
//! The healthiest PoPs are filled up to their limit first. Only the overflow goes to draining or degraded PoPs,
//! healthier ones first. Failed PoPs get nothing.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Fitness, PopName, PopReport, Prefix, Settings,
    inputs::{permille, sums},
};

/// The full weight.
const FULL: u64 = 1_000;
/// The remaining weight at or above [`NOTHING_ABOVE_PERMILLE`].
const LEAST: u64 = 100;
const NOTHING_ABOVE_PERMILLE: u64 = 1_300;

/// The DNS weights of all PoPs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Weights {
    /// The PoPs by name. Empty until the first decision.
    pub pops: Vec<PopWeight>,
}

/// A PoP, as DNS sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PopWeight {
    /// Its name, with its region.
    pub name: PopName,
    /// The PoP's IPv4 addresses.
    pub ipv4: Vec<Ipv4Addr>,
    /// The PoP's IPv6 addresses.
    pub ipv6: Vec<Ipv6Addr>,
    /// The PoP's relative share of answers; 0 for none.
    pub weight: u32,
    /// The thousandths of its preferred clients that the PoP keeps. The rest go to the next best.
    pub keeps_permille: u32,
    /// The PoP serves, is not drained, and is among the healthiest or needed for overflow. If no PoP is, DNS answers
    /// with the fallback CDN, or else with any PoP.
    pub is_healthy: bool,
    /// Latitude and longitude in degrees.
    pub location: Option<(f64, f64)>,
    /// Clients that it serves best.
    #[schemars(with = "Vec<String>")]
    pub clients: Vec<Prefix>,
    /// A human-readable reason for the weight.
    pub reason: String,
}

impl Weights {
    /// False until the mesh is known, when "all are down" would be a guess.
    pub fn is_decided(&self) -> bool {
        !self.pops.is_empty()
    }
}

impl PopWeight {
    /// Whether it may be the answer to a query.
    pub fn is_usable(&self) -> bool {
        self.is_healthy && self.weight > 0 && !(self.ipv4.is_empty() && self.ipv6.is_empty())
    }
}

/// A PoP's last published load factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PublishedWeight {
    left: u64,
    at_ms: u64,
}

/// The last published weights. They change in steps, with a pause between changes.
#[derive(Clone, Debug, Default)]
pub(super) struct Balance(BTreeMap<PopName, PublishedWeight>);

impl Balance {
    pub fn weigh<'a>(
        &mut self,
        pops: impl Iterator<Item = (&'a PopName, &'a PopReport)>,
        settings: &Settings,
        now: u64,
    ) -> Weights {
        let pops: BTreeMap<&PopName, &PopReport> = pops.filter(|(_, report)| report.nodes > 0).collect();
        let fittest = pops.values().map(|report| report.fitness).max().unwrap_or_default();
        let parts = parts(pops.values().copied(), settings);
        let part_of = |report: &PopReport| parts.get(&report.fitness).copied().unwrap_or(0);
        let serving = || pops.values().filter(|report| part_of(report) > 0);
        let most = serving().map(|report| report.capacity).max().unwrap_or(0).max(1);
        let (demand, capacity) = sums(serving().copied());
        let mean_permille = permille(demand, capacity);
        self.0.retain(|name, _| settings.places.contains_key(name));
        let weigh = |(name, places): (&PopName, &super::Places)| {
            let report = pops.get(name).copied();
            let (weight, left, reason) = match report {
                None => (0, 0, "dead".to_owned()),
                Some(report) if report.fitness == Fitness::Failed => (0, 0, "it does not serve".to_owned()),
                Some(report) if part_of(report) == 0 => {
                    (0, 0, format!("{:?}; others are fitter", report.fitness))
                }
                Some(report) => {
                    let load = report.utilization_permille() * 1_000 / mean_permille.max(1_000);
                    let left = self.left(name, left_at(load, settings.load.low_permille), settings, now);
                    let left = left * part_of(report) / FULL;
                    let weight = u128::from(left) * u128::from(report.capacity.max(1)) / u128::from(most);
                    let of_all = if mean_permille > 1_000 { " of all that are overloaded" } else { "" };
                    let mut reason = match left {
                        FULL => format!("capacity {}{of_all}", report.capacity),
                        _ => format!(
                            "capacity {}, {} % of it for its load{of_all}",
                            report.capacity,
                            left / 10
                        ),
                    };
                    if report.fitness < fittest {
                        reason.push_str("; healthier PoPs lack the capacity for all traffic");
                    }
                    (u32::try_from(weight).unwrap_or(u32::MAX).max(1), left as u32, reason)
                }
            };
            PopWeight {
                name: name.clone(),
                ipv4: places.ipv4.clone(),
                ipv6: places.ipv6.clone(),
                weight,
                keeps_permille: left,
                is_healthy: weight > 0 && report.is_some_and(|report| report.fitness != Fitness::Draining),
                location: places.location,
                clients: places.clients.clone(),
                reason,
            }
        };
        Weights { pops: settings.places.iter().map(weigh).collect() }
    }

    fn left(&mut self, name: &PopName, wanted: u64, settings: &Settings, now: u64) -> u64 {
        let said = self.0.entry(name.clone()).or_insert(PublishedWeight { left: wanted, at_ms: now });
        let is_other = wanted.abs_diff(said.left) >= u64::from(settings.load.weight_step);
        let is_end = wanted != said.left && (wanted == FULL || wanted == LEAST);
        if (is_other || is_end) && now.saturating_sub(said.at_ms) >= settings.load.settle_ms {
            // Move halfway to avoid overshoot, and all the way in the last step.
            let half = said.left.midpoint(wanted);
            let left =
                if half.abs_diff(wanted) < u64::from(settings.load.weight_step) { wanted } else { half };
            *said = PublishedWeight { left, at_ms: now };
        }
        said.left
    }
}

/// Returns the weight factor for each health level, out of [`FULL`].
///
/// It depends only on total demand and capacity, so it is stable while clients move.
fn parts<'a>(
    pops: impl Iterator<Item = &'a PopReport> + Clone,
    settings: &Settings,
) -> BTreeMap<Fitness, u64> {
    let (mut rest, _) = sums(pops.clone());
    let mut parts = BTreeMap::new();
    for fitness in [Fitness::Healthy, Fitness::Degraded, Fitness::Draining] {
        if fitness == Fitness::Draining && !parts.is_empty() {
            break;
        }
        let mut of_it = pops.clone().filter(|report| report.fitness == fitness).peekable();
        if of_it.peek().is_none() {
            continue;
        }
        let (_, capacity) = sums(of_it);
        let room = capacity * u128::from(settings.load.failover_permille) / 1_000;
        let part = match rest {
            _ if parts.is_empty() => FULL,
            0 => 0,
            rest => (rest * u128::from(FULL) / room.max(1)).clamp(1, u128::from(FULL)) as u64,
        };
        parts.insert(fitness, part);
        rest = rest.saturating_sub(room);
    }
    parts
}

/// Returns the full weight up to the low threshold, falling linearly above it.
fn left_at(load_permille: u64, low_permille: u64) -> u64 {
    let low = low_permille.min(NOTHING_ABOVE_PERMILLE - 1);
    let over = load_permille.clamp(low, NOTHING_ABOVE_PERMILLE) - low;
    FULL - (FULL - LEAST) * over / (NOTHING_ABOVE_PERMILLE - low)
}
