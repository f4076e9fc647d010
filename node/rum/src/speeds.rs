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

/// The speeds by service. Each comes from as few of the latest intervals as have enough samples, so that a change shows soon.
pub fn speeds<'a>(latest_first: impl Iterator<Item = &'a Timings>) -> BTreeMap<String, Speeds> {
    let scopes: [fn(&Series) -> Option<Scope>; 3] = [
        |_| Some(Scope::World),
        |series| (!matches!(&*series.country, "" | "XX")).then(|| Scope::Country(series.country.clone())),
        |series| (!series.network.is_empty()).then(|| Scope::Network(series.network.clone())),
    ];
    let (mut found, mut sum) = (BTreeMap::<String, Speeds>::new(), Timings::default());
    for timings in latest_first {
        sum.merge(timings, 4 * Timings::SERIES_MAX);
        for scope in scopes {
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
}
