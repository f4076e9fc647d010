//! Histograms of what beacons report. They are part of the stored analytics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::CDN;

/// So many buckets cover a doubling, so a percentile is off by 4.5 % at most.
const BUCKETS_PER_DOUBLING: f64 = 8.0;
/// A network may always weigh this much, so that one stray beacon from elsewhere does not equal all of its own.
const WEIGHT_GRANTED: u64 = 10;
/// With so many equal networks, each has less than the quarter above the 75th percentile.
const NETWORKS_MIN: u64 = 5;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timings(pub BTreeMap<Series, Histogram>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Series {
    pub service: String,
    /// One of [`METRICS`](crate::METRICS), or [`CDN`] and a name.
    pub metric: String,
    /// Empty if it is unknown, or too rare to be kept apart.
    pub country: String,
    /// The AS number, [`Self::UNLISTED`], or empty like the country.
    pub network: String,
}

/// The number of values in each bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Histogram(BTreeMap<u8, u64>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Percentiles {
    pub samples: u64,
    /// The samples after the largest network has been limited.
    pub weight: u64,
    /// Whether each network weighs too little to move the 75th percentile beyond what the others report.
    pub is_diverse: bool,
    pub p50: u32,
    pub p75: u32,
    pub p95: u32,
    /// The 75th percentile of all visitors lies between these, within two and within three standard errors.
    pub(crate) likely: (u32, u32),
    pub(crate) possible: (u32, u32),
}

impl Series {
    /// The addresses that a database of networks lacks weigh as one network. No real one has this number (RFC 7607).
    pub const UNLISTED: &str = "0";

    pub fn as_number(&self) -> Option<&str> {
        Some(&*self.network).filter(|network| !matches!(*network, "" | Self::UNLISTED))
    }
}

impl Timings {
    /// The histograms of one stored interval.
    pub const SERIES_MAX: usize = 2_048;

    pub fn samples(&self) -> u64 {
        self.0.values().map(Histogram::samples).sum()
    }

    pub fn record(&mut self, series: Series, value: u32) {
        let bucket =
            if value == 0 { 0 } else { (f64::from(value).log2() * BUCKETS_PER_DOUBLING + 1.0) as u8 };
        *self.0.entry(series).or_default().0.entry(bucket).or_default() += 1;
        self.limit(Self::SERIES_MAX);
    }

    pub fn merge(&mut self, other: &Self, series_max: usize) {
        for (series, histogram) in &other.0 {
            self.0.entry(series.clone()).or_default().merge(histogram);
        }
        self.limit(series_max);
    }

    /// Groups the series by a key, and leaves out those without one.
    pub fn percentiles_by<K: Ord>(&self, key: impl Fn(&Series) -> Option<K>) -> BTreeMap<K, Percentiles> {
        let mut groups = BTreeMap::<K, BTreeMap<&str, Histogram>>::new();
        for (series, histogram) in &self.0 {
            if let Some(key) = key(series) {
                groups.entry(key).or_default().entry(&series.network).or_default().merge(histogram);
            }
        }
        groups.into_iter().map(|(key, networks)| (key, Percentiles::of(&networks))).collect()
    }

    /// The rarest series lose their network, and if that is not enough, their country. No sample is lost. The times of
    /// CDNs are rare, but steer visitors, so they come last.
    fn limit(&mut self, series_max: usize) {
        for keeps_country in [true, false] {
            if self.0.len() <= series_max {
                return;
            }
            let is_finer =
                |series: &Series| !series.network.is_empty() || !(keeps_country || series.country.is_empty());
            let finer = self.0.iter().filter(|(series, _)| is_finer(series));
            let mut rarest: Vec<_> = finer
                .map(|(series, values)| (series.metric.starts_with(CDN), values.samples(), series.clone()))
                .collect();
            rarest.sort_unstable();
            for (_, _, series) in rarest {
                // The margin makes this work rare.
                if self.0.len() <= series_max * 7 / 8 {
                    break;
                }
                let histogram = self.0.remove(&series).unwrap_or_default();
                let country = if keeps_country { series.country } else { String::new() };
                self.0
                    .entry(Series { country, network: String::new(), ..series })
                    .or_default()
                    .merge(&histogram);
            }
        }
    }
}

impl Histogram {
    pub(crate) fn samples(&self) -> u64 {
        self.0.values().sum()
    }

    fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(bucket, count)| *self.0.entry(*bucket).or_default() += count);
    }
}

impl Percentiles {
    /// No network weighs more than the second largest, nor more than a fifth of all if the others allow that. The samples
    /// without a network are of many, and count in full.
    fn of(networks: &BTreeMap<&str, Histogram>) -> Self {
        let mut sizes: Vec<_> =
            networks.iter().map(|(network, values)| (values.samples(), !network.is_empty())).collect();
        sizes.sort_unstable();
        let total = |max: u64| {
            sizes.iter().map(|&(size, is_one)| if is_one { size.min(max) } else { size }).sum::<u64>()
        };
        let largest = sizes.iter().rfind(|(_, is_one)| *is_one).map_or(0, |(size, _)| *size);
        let is_diverse = |max: u64| largest.min(max) * NETWORKS_MIN <= total(max);
        let second = sizes.iter().nth_back(1).map_or(0, |(size, _)| *size).max(WEIGHT_GRANTED);
        let lower = |max: &u64| {
            (*max > WEIGHT_GRANTED).then(|| (total(*max) / NETWORKS_MIN).clamp(WEIGHT_GRANTED, max - 1))
        };
        let diverse_max = std::iter::successors(Some(second), lower).find(|max| is_diverse(*max));
        let weight_max = diverse_max.unwrap_or(second);
        let (mut buckets, mut weight, mut squares) = (BTreeMap::<u8, f64>::new(), 0, 0.0_f64);
        for (network, histogram) in networks {
            let samples = histogram.samples().max(1);
            let counted = if network.is_empty() { samples } else { samples.min(weight_max) };
            weight += counted;
            squares += (counted as f64).powi(2) / samples as f64;
            for (bucket, count) in &histogram.0 {
                *buckets.entry(*bucket).or_default() += *count as f64 * counted as f64 / samples as f64;
            }
        }
        let at = |share: f64| {
            let mut below = 0.0;
            let found = buckets.iter().find(|(_, count)| {
                below += **count;
                below >= share * weight as f64
            });
            match found {
                Some((0, _)) | None => 0,
                Some((bucket, _)) => {
                    ((f64::from(*bucket) - 0.5) / BUCKETS_PER_DOUBLING).exp2().round() as u32
                }
            }
        };
        // The error of a weighted share. A network whose weight is limited still gains precision from all its samples.
        let error = (0.75 * 0.25 * squares).sqrt() / weight.max(1) as f64;
        let within = |errors: f64| (at(0.75 - errors * error), at((0.75 + errors * error).min(0.99)));
        Self {
            samples: total(u64::MAX),
            weight,
            is_diverse: diverse_max.is_some(),
            p50: at(0.5),
            p75: at(0.75),
            p95: at(0.95),
            likely: within(2.0),
            possible: within(3.0),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn series(metric: &str, network: u32) -> Series {
        let [service, metric, country] = ["shop", metric, "DE"].map(str::to_owned);
        Series { service, metric, country, network: network.to_string() }
    }

    fn overall(timings: &Timings) -> Percentiles {
        timings.percentiles_by(|_| Some(()))[&()]
    }

    #[test]
    fn percentiles_are_within_a_twentieth() {
        let mut timings = Timings::default();
        (1..=1_000).for_each(|value| timings.record(series("ttfb", 1), value));
        let Percentiles { p50, p75, p95, .. } = overall(&timings);
        for (found, exact) in [(p50, 500), (p75, 750), (p95, 950)] {
            assert!(found.abs_diff(exact) * 20 <= exact, "{found} for {exact}");
        }
    }

    #[test]
    fn one_network_does_not_outvote_four_small_ones() {
        let mut timings = Timings::default();
        (0..80).for_each(|number| timings.record(series("ttfb", number % 4), 100));
        let honest = overall(&timings).p75;
        (0..100_000).for_each(|_| timings.record(series("ttfb", 666), 9_000));
        let found = overall(&timings);
        assert_eq!((found.p75, found.weight, found.samples), (honest, 100, 100_080));
    }

    #[test]
    fn two_large_networks_are_limited_to_a_fifth_each_once_enough_others_report() {
        let mut timings = Timings::default();
        (0..1_000).for_each(|_| timings.record(series("ttfb", 1), 9_000));
        (0..1_000).for_each(|_| timings.record(series("ttfb", 2), 2));
        assert!(!overall(&timings).is_diverse);
        (0..300).for_each(|number| timings.record(series("ttfb", 3 + number % 10), 2));
        let found = overall(&timings);
        assert_eq!((found.is_diverse, found.weight, found.p75), (true, 500, 2));
    }

    #[test]
    fn rare_networks_are_joined_and_a_frequent_one_stays_apart() {
        let mut timings = Timings::default();
        (0..10_000).for_each(|number| timings.record(series("ttfb", number * (number % 2)), 100));
        assert!(timings.0.len() <= Timings::SERIES_MAX);
        assert_eq!((timings.samples(), timings.0[&series("ttfb", 0)].samples()), (10_000, 5_000));
    }

    #[test]
    fn the_times_of_cdns_keep_their_network_longest() {
        let mut timings = Timings::default();
        timings.record(series("cdn.a", 1), 100);
        (0..10_000).for_each(|number| timings.record(series("ttfb", number / 2), 100));
        assert!(timings.0.contains_key(&series("cdn.a", 1)));
    }
}
