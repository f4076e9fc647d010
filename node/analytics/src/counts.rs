//! The counters of one service in one interval.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_edge::{Increase, latency};

/// The numbers of the counters. They are stored, so they never change; a release ignores those that it does not know.
pub(super) mod column {
    /// Plus the first digit of the status; plus 0 for a status above 599.
    pub const STATUS: u8 = 0;
    pub const BYTES: u8 = 6;
    pub const UPSTREAM_HITS: u8 = 7;
    pub const ORIGIN_REQUESTS: u8 = 8;
    pub const ORIGIN_FAILURES: u8 = 9;
    pub const ORIGIN_BYTES: u8 = 10;
    pub const ORIGIN_RESPONSES: u8 = 11;
    pub const ORIGIN_MICROS: u8 = 12;
    /// Plus the place in [`FEATURES`](super::FEATURES).
    pub const CONTENT_RESPONSES: u8 = 16;
    /// Plus the same place.
    pub const CONTENT_SAVED_BYTES: u8 = 24;
    /// Plus the place in [`OUTCOMES`](super::OUTCOMES).
    pub const OUTCOME: u8 = 32;
    /// Plus the latency bucket.
    pub const LATENCY: u8 = 128;
}

/// The cache results, in the order of their columns.
pub(super) const OUTCOMES: [&str; 7] =
    ["hit", "stale", "revalidated", "miss", "uncacheable", "pass", "answered"];
/// The features that make content, in the order of their columns.
pub(super) const FEATURES: [&str; 4] = ["images", "esi", "html", "dictionaries"];
/// Services that come and go can exceed the edge's limit within one interval.
const SERVICES_MAX: usize = 2_000;

/// A table's value for one interval.
pub(super) trait Block: Default + Serialize + DeserializeOwned {
    fn merge(&mut self, other: &Self);
}

/// The counters that are not zero, ordered by column.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Counts(Vec<(u8, u64)>);

/// The counters of the services that had traffic.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ByService(pub BTreeMap<String, Counts>);

impl Counts {
    pub fn get(&self, column: u8) -> u64 {
        self.find(column).map_or(0, |at| self.0[at].1)
    }

    pub fn add(&mut self, column: u8, amount: u64) {
        match self.find(column) {
            Ok(at) => self.0[at].1 = self.0[at].1.saturating_add(amount),
            Err(at) if amount > 0 => self.0.insert(at, (column, amount)),
            Err(_) => {}
        }
    }

    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(column, amount)| self.add(*column, *amount));
    }

    pub fn requests(&self) -> u64 {
        (0..6).map(|class| self.get(column::STATUS + class)).sum()
    }

    /// The latency that this share of the requests did not exceed, interpolated within its bucket.
    pub fn percentile_ms(&self, share: f64) -> Option<f64> {
        let buckets = self.0.iter().filter_map(|(column, count)| {
            let bucket = usize::from(column.checked_sub(column::LATENCY)?);
            (bucket < latency::BUCKETS).then_some((bucket, *count as f64))
        });
        let mut rank = share * buckets.clone().map(|(_, count)| count).sum::<f64>();
        for (bucket, count) in buckets {
            if rank <= count {
                let [low, high] = [bucket, bucket + 1].map(|bucket| latency::lower_bound(bucket) as f64);
                return Some((low + (high - low) * rank / count).round() / 1_000.0);
            }
            rank -= count;
        }
        None
    }

    fn find(&self, column: u8) -> Result<usize, usize> {
        self.0.binary_search_by_key(&column, |(column, _)| *column)
    }
}

impl From<&Increase> for Counts {
    fn from(increase: &Increase) -> Self {
        let mut counts = Self::default();
        for (outcome, class, requests) in &increase.requests {
            counts.add(column::STATUS + class, *requests);
            if let Some(place) = OUTCOMES.iter().position(|known| known == outcome) {
                counts.add(column::OUTCOME + place as u8, *requests);
            }
        }
        for (bucket, requests) in &increase.latency {
            counts.add(column::LATENCY + bucket, *requests);
        }
        for (feature, responses, saved_bytes) in &increase.content {
            if let Some(place) = FEATURES.iter().position(|known| known == feature) {
                counts.add(column::CONTENT_RESPONSES + place as u8, *responses);
                counts.add(column::CONTENT_SAVED_BYTES + place as u8, *saved_bytes);
            }
        }
        counts.add(column::BYTES, increase.body_bytes);
        counts.add(column::UPSTREAM_HITS, increase.upstream_hits);
        counts.add(column::ORIGIN_REQUESTS, increase.origin.requests);
        counts.add(column::ORIGIN_FAILURES, increase.origin.failures);
        counts.add(column::ORIGIN_BYTES, increase.origin.body_bytes);
        counts.add(column::ORIGIN_RESPONSES, increase.origin.responses);
        counts.add(column::ORIGIN_MICROS, increase.origin.latency_us);
        counts
    }
}

impl ByService {
    pub fn add(&mut self, service: &str, counts: &Counts) {
        if let Some(known) = self.0.get_mut(service) {
            return known.merge(counts);
        }
        let name = if self.0.len() < SERVICES_MAX { service } else { starling_edge::OTHERS };
        self.0.entry(name.to_owned()).or_default().merge(counts);
    }
}

impl Block for ByService {
    fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(service, counts)| self.add(service, counts));
    }
}
