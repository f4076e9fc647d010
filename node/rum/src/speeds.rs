//! How fast each CDN is for a group of visitors.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{CDN, Series, Timings};

/// Fewer samples decide nothing.
const SAMPLES_MIN: u64 = 30;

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

/// The speeds by service. Each comes from as few of the latest intervals as have enough samples, so that a change shows soon.
pub fn speeds<'a>(latest_first: impl Iterator<Item = &'a Timings>) -> BTreeMap<String, Speeds> {
    let (mut found, mut sum) = (BTreeMap::<String, Speeds>::new(), Timings::default());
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
                    found
                        .entry(service)
                        .or_default()
                        .entry(scope)
                        .or_default()
                        .entry(cdn)
                        .or_insert(times.p75);
                }
            }
        }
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
