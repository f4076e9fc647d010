//! The most frequent URLs and the last errors of an interval, in bounded space.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use starling_edge::{Sample, Samples};
use starling_proto::UnixMs;

use super::counts::Block;

/// URLs that a sketch keeps.
const URLS_MAX: usize = 200;
const ERRORS_MAX: usize = 100;
/// Requests share the thread, and wait for so many samples at most.
const SAMPLES_PER_STEP: usize = 64;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Top {
    /// The requests that were added. Of two copies, the one with more is more complete.
    pub weight: u64,
    pub urls: Sketch,
    pub misses: Sketch,
    /// The latest first.
    pub errors: Vec<Failure>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Failure {
    pub at_ms: UnixMs,
    pub service: String,
    pub url: String,
    pub status: u16,
    pub reason: String,
}

/// A Misra-Gries summary, by service and URL. It keeps each URL with more than a share of `1 / URLS_MAX` of the requests,
/// and a count is short by that share at most. Both hold after merging, too.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Sketch(BTreeMap<(String, String), Counter>);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Counter {
    /// The requests since the URL entered the sketch.
    requests: u64,
    /// The requests less all decrements; the lowest leave.
    score: u64,
}

impl Top {
    pub async fn add_samples(&mut self, samples: Samples, at_ms: UnixMs) {
        let errors = samples.errors.into_iter().rev().map(|error| Failure {
            at_ms,
            service: error.request.service.to_string(),
            url: error.request.url,
            status: error.status,
            reason: error.reason.to_owned(),
        });
        let sampled = samples.requests.iter().chain(&samples.misses);
        self.weight += sampled.map(|sample| sample.weight).sum::<u64>() + errors.len() as u64;
        self.add_errors(errors);
        self.urls.add_samples(samples.requests).await;
        self.misses.add_samples(samples.misses).await;
    }

    pub fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.urls.retain(&is_wanted);
        self.misses.retain(&is_wanted);
        self.errors.retain(|error| is_wanted(&error.service));
    }

    fn add_errors(&mut self, errors: impl Iterator<Item = Failure>) {
        self.errors.extend(errors);
        self.errors.sort_by_key(|error| Reverse(error.at_ms));
        self.errors.truncate(ERRORS_MAX);
    }
}

impl Block for Top {
    fn merge(&mut self, other: &Self) {
        self.weight += other.weight;
        self.urls.merge(&other.urls);
        self.misses.merge(&other.misses);
        self.add_errors(other.errors.iter().cloned());
    }
}

impl Sketch {
    pub fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.0.retain(|(service, _), _| is_wanted(service));
    }

    pub fn of(samples: Vec<Sample>) -> Self {
        let mut sketch = Self::default();
        samples.into_iter().for_each(|sample| sketch.add_sample(sample));
        sketch
    }

    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(key, counter)| self.add(key.clone(), *counter));
        self.trim();
    }

    /// Service, URL and requests, the most frequent first.
    pub fn ranked(self) -> Vec<(String, String, u64)> {
        let mut all: Vec<_> =
            self.0.into_iter().map(|((service, url), counter)| (service, url, counter.requests)).collect();
        all.sort_by_key(|(.., requests)| Reverse(*requests));
        all
    }

    async fn add_samples(&mut self, samples: Vec<Sample>) {
        for (index, sample) in samples.into_iter().enumerate() {
            if index.is_multiple_of(SAMPLES_PER_STEP) {
                tokio::task::yield_now().await;
            }
            self.add_sample(sample);
        }
        self.trim();
    }

    fn add_sample(&mut self, Sample { service, url, weight }: Sample) {
        self.add((service.to_string(), url), Counter { requests: weight, score: weight });
    }

    fn trim(&mut self) {
        if self.0.len() > URLS_MAX {
            let mut all: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
            all.select_nth_unstable_by_key(URLS_MAX, |(_, one)| Reverse((one.score, one.requests)));
            let decrement = all[URLS_MAX].1.score;
            all.truncate(URLS_MAX);
            all.iter_mut().for_each(|(_, counter)| counter.score -= decrement);
            self.0 = all.into_iter().collect();
        }
    }

    fn add(&mut self, key: (String, String), more: Counter) {
        let counter = self.0.entry(key).or_default();
        counter.requests += more.requests;
        counter.score += more.score;
    }
}
