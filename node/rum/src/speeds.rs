//! How fast each CDN is for a group of visitors.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{CDN, Percentiles, Series, Timings};

/// Fewer samples decide nothing.
const SAMPLES_MIN: u64 = 30;
/// Times that differ by this factor do not differ by chance.
const CLEAR_FACTOR: u32 = 2;

/// A group of visitors.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    World,
    Country(String),
    Network(String),
}

/// The 75th percentile in milliseconds, by the name of the CDN.
pub type Speeds = BTreeMap<Scope, BTreeMap<String, u32>>;

/// The samples of the visitors for whom each scope decides.
pub type Audience = BTreeMap<Scope, u64>;

/// What one node tells the others, by service. It is sent between releases, so new members go at the end.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    pub speeds: BTreeMap<String, Speeds>,
    pub audiences: BTreeMap<String, Audience>,
    /// The thousandths of all visitors that the mesh has capacity for.
    pub limits: BTreeMap<String, u32>,
}

/// The scopes of a series, the widest first.
const SCOPES: [fn(&Series) -> Option<Scope>; 3] = [
    |_| Some(Scope::World),
    |series| (!matches!(&*series.country, "" | "XX")).then(|| Scope::Country(series.country.clone())),
    |series| Some(Scope::Network(series.as_number()?.to_owned())),
];

/// The time of one CDN in one scope, while older and older samples are added.
struct Estimate {
    times: Percentiles,
    /// The times that all shorter windows allow. `None` once a longer one has contradicted them.
    allowed: Option<(u32, u32)>,
}

/// The speeds by service. Older intervals count as long as the later ones agree with them, so a steady time has little noise
/// and a change still shows soon. A time is left out if chance may explain why it is behind the best.
pub fn speeds<'a>(latest_first: impl Iterator<Item = &'a Timings>) -> BTreeMap<String, Speeds> {
    let (mut estimates, mut sum) = (BTreeMap::<_, BTreeMap<String, Estimate>>::new(), Timings::default());
    for timings in latest_first {
        sum.merge(timings, 4 * Timings::SERIES_MAX);
        for scope in SCOPES {
            let key = |series: &Series| {
                Some((series.metric.strip_prefix(CDN)?.to_owned(), series.service.clone(), scope(series)?))
            };
            for ((cdn, service, scope), times) in sum.percentiles_by(key) {
                let is_enough = match scope {
                    Scope::Network(_) => times.samples >= SAMPLES_MIN,
                    _ => times.is_diverse && times.weight >= SAMPLES_MIN,
                };
                if is_enough {
                    let first = Estimate { times, allowed: Some((0, u32::MAX)) };
                    estimates.entry((service, scope)).or_default().entry(cdn).or_insert(first).extend(times);
                }
            }
        }
    }
    let mut found = BTreeMap::<String, Speeds>::new();
    for ((service, scope), cdns) in estimates {
        let Some(best) = cdns.values().map(|cdn| cdn.times).min_by_key(|times| times.p75) else { continue };
        let is_clear = |times: Percentiles| {
            times.p75 <= best.p75 + best.p75 / 5
                || times.likely.0 > best.likely.1
                || times.p75 > CLEAR_FACTOR * best.p75
        };
        let clear = cdns.into_iter().filter(|(_, cdn)| is_clear(cdn.times));
        found
            .entry(service)
            .or_default()
            .insert(scope, clear.map(|(name, cdn)| (name, cdn.times.p75)).collect());
    }
    found
}

/// The audiences by service. A sample counts for the narrowest of its scopes that has the times of two CDNs.
pub fn audiences<'a>(
    intervals: impl Iterator<Item = &'a Timings>,
    speeds: &BTreeMap<String, Speeds>,
) -> BTreeMap<String, Audience> {
    let mut found = BTreeMap::<String, Audience>::new();
    for (series, histogram) in intervals.flat_map(|timings| &timings.0) {
        let Some(speeds) = speeds.get(&series.service).filter(|_| series.metric.starts_with(CDN)) else {
            continue;
        };
        let decides = |scope: &Scope| speeds.get(scope).is_some_and(|times| times.len() > 1);
        let scope = SCOPES.iter().filter_map(|scope| scope(series)).rfind(decides).unwrap_or(Scope::World);
        *found.entry(series.service.clone()).or_default().entry(scope).or_default() += histogram.samples();
    }
    found
}

impl Estimate {
    fn extend(&mut self, longer: Percentiles) {
        self.allowed = self.allowed.filter(|(low, high)| (*low..=*high).contains(&longer.p75));
        if let Some((low, high)) = &mut self.allowed {
            *low = longer.possible.0.max(longer.p75 / CLEAR_FACTOR).max(*low);
            *high = longer.possible.1.min(*high);
            self.times = longer;
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::World => f.write_str("world"),
            Self::Country(code) => f.write_str(code),
            Self::Network(number) => write!(f, "AS{number}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timings::tests::series;

    #[test]
    fn the_latest_interval_decides_once_it_has_enough_samples_and_one_network_only_for_itself() {
        let interval = |samples, ms| {
            let mut timings = Timings::default();
            (0..samples).for_each(|_| timings.record(series("cdn.a", 7), ms));
            timings
        };
        let of = |latest| speeds([&interval(latest, 8), &interval(500, 2)].into_iter()).remove("shop");
        let only = |ms| Some([(Scope::Network("7".to_owned()), [("a".to_owned(), ms)].into())].into());
        assert_eq!([of(29), of(30)], [only(2), only(8)]);
    }

    #[test]
    fn unlisted_addresses_are_no_scope_and_belong_to_a_wider_audience() {
        let mut timings = Timings::default();
        for (metric, network) in [("cdn.a", 0), ("cdn.b", 0), ("cdn.a", 7), ("cdn.b", 7)] {
            (0..40).for_each(|_| timings.record(series(metric, network), 8));
        }
        let (found, network) = (speeds([&timings].into_iter()), Scope::Network("7".to_owned()));
        assert_eq!(Vec::from_iter(found["shop"].keys()), [&network]);
        assert_eq!(
            audiences([&timings].into_iter(), &found)["shop"],
            [(Scope::World, 80), (network, 80)].into()
        );
    }
}
