//! Samples of requested URLs, and the last errors, for the analytics.
//!
//! Every request is sampled while there are few. Under load the rate falls by powers of two, and a sample counts for the
//! requests that were skipped. A skipped request costs a random number: no lock, no allocation, no shared write.

use std::{
    cell::Cell,
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use starling_proto::FieldList;
use starling_rules::geo;

use crate::{
    cache_result::{CacheResult, Outcome},
    cookies::SetCookieLog,
    service_counters::ServiceCounters,
};

/// The rate halves after this many samples, until they are taken.
const SAMPLES_PER_RATE: usize = 256;
/// Errors that wait to be taken; the oldest are dropped.
const ERRORS_MAX: usize = 100;
const URL_BYTES_MAX: usize = 256;

/// A request that stands for `weight` requests.
pub struct Sample {
    pub service: Arc<str>,
    /// Host and path. The query is left out, since it may hold secrets.
    pub url: String,
    /// The inverse of the sampling rate.
    pub weight: u64,
}

/// A request that was answered with a 5xx.
pub struct ErrorSample {
    pub request: Sample,
    pub status: u16,
    /// The reason, as in the access log.
    pub reason: &'static str,
}

/// Samples since the last collection.
pub struct Samples {
    pub requests: Vec<Sample>,
    /// Requests that missed at every tier.
    pub misses: Vec<Sample>,
    /// The last errors, oldest first.
    pub errors: VecDeque<ErrorSample>,
}

#[derive(Default)]
pub struct Sampler {
    requests: Stream,
    misses: Stream,
    miss_reasons: Stream,
    places: Stream,
    costly_cookies: Stream,
    pub set_cookies: SetCookieLog,
    errors: Mutex<VecDeque<ErrorSample>>,
}

#[derive(Default)]
struct Stream {
    /// One of `mask + 1` requests is sampled.
    mask: AtomicU32,
    samples: Mutex<Vec<Sample>>,
}

impl Sampler {
    /// Notes a request whose response begins. It is not inlined, so that a profile shows its cost.
    #[inline(never)]
    pub fn observe(
        &self,
        service: &Arc<str>,
        counters: &ServiceCounters,
        url: &str,
        status: u16,
        result: &CacheResult,
    ) {
        self.requests.offer(service, url);
        if !matches!(result.outcome, Outcome::Hit | Outcome::Stale | Outcome::Answered) {
            if result.outcome_in_mesh() == Outcome::Hit {
                counters.count_upstream_hit();
            } else {
                self.misses.offer(service, url);
                if let Some(weight) = self.miss_reasons.pick() {
                    self.miss_reasons.keep(Sample::new(service, result.miss_reason(), weight));
                }
            }
        }
        if (500..600).contains(&status) {
            let request = Sample::new(service, url, 1);
            let reason = result.detail.or(result.fwd).unwrap_or_default();
            let mut errors = self.errors.lock();
            if errors.len() == ERRORS_MAX {
                errors.pop_front();
            }
            errors.push_back(ErrorSample { request, status, reason });
        }
    }

    /// Notes the place of a client.
    #[inline]
    pub fn observe_place(&self, service: &Arc<str>, fields: &FieldList) {
        let Some(country) = fields.get(geo::COUNTRY) else { return };
        if let Some(weight) = self.places.pick() {
            let place = [country, b" ", fields.get(geo::ASN).unwrap_or_default()].concat();
            self.places.keep(Sample::new(service, &String::from_utf8_lossy(&place), weight));
        }
    }

    /// Notes the cookies that have kept a request from a hit.
    pub fn observe_cookies(&self, service: &Arc<str>, names: impl FnOnce() -> BTreeSet<String>) {
        if let Some(weight) = self.costly_cookies.pick() {
            for name in names() {
                self.costly_cookies.keep(Sample { service: Arc::clone(service), url: name, weight });
            }
        }
    }

    /// Each sample has the name of a cookie in place of a URL.
    pub fn take_costly_cookies(&self) -> Vec<Sample> {
        self.costly_cookies.take()
    }

    /// Each sample has the country, a space and the AS number in place of a URL.
    pub fn take_places(&self) -> Vec<Sample> {
        self.places.take()
    }

    pub fn take_miss_reasons(&self) -> Vec<Sample> {
        self.miss_reasons.take()
    }

    pub fn take(&self) -> Samples {
        let errors = std::mem::take(&mut *self.errors.lock());
        Samples { requests: self.requests.take(), misses: self.misses.take(), errors }
    }
}

impl Stream {
    fn offer(&self, service: &Arc<str>, url: &str) {
        if let Some(weight) = self.pick().filter(|_| !url.is_empty()) {
            self.keep(Sample::new(service, url, weight));
        }
    }

    /// The weight of this request, if it is sampled.
    fn pick(&self) -> Option<u64> {
        let mask = self.mask.load(Relaxed);
        (random() & mask == 0).then(|| u64::from(mask) + 1)
    }

    #[cold]
    fn keep(&self, sample: Sample) {
        let mut samples = self.samples.lock();
        samples.push(sample);
        if samples.len().is_multiple_of(SAMPLES_PER_RATE) {
            self.mask.store(self.mask.load(Relaxed) << 1 | 1, Relaxed);
        }
    }

    fn take(&self) -> Vec<Sample> {
        let mut samples = self.samples.lock();
        if samples.len() < SAMPLES_PER_RATE / 2 {
            self.mask.store(self.mask.load(Relaxed) >> 1, Relaxed);
        }
        std::mem::take(&mut *samples)
    }
}

impl Sample {
    fn new(service: &Arc<str>, url: &str, weight: u64) -> Self {
        let path = url.split_once('?').map_or(url, |(path, _)| path);
        let url = path[..path.floor_char_boundary(URL_BYTES_MAX)].to_owned();
        Self { service: Arc::clone(service), url, weight }
    }
}

/// Xorshift. A counter would always pick the same URL from clients that repeat a sequence.
pub fn random() -> u32 {
    thread_local!(static STATE: Cell<u64> = const { Cell::new(0x9e37_79b9_7f4a_7c15) });
    let mut state = STATE.get();
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    STATE.set(state);
    (state >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_estimate_a_flood_and_the_rate_recovers_after_it() {
        let (stream, service) = (Stream::default(), Arc::from("shop"));
        let mut samples = Vec::new();
        for _ in 0..40 {
            for url in ["h/a?secret", "h/b"].iter().cycle().take(25_000) {
                stream.offer(&service, url);
            }
            samples.extend(stream.take());
        }
        assert!(samples.len() < 15_000, "{} samples of a million requests", samples.len());
        let of_a: u64 = samples.iter().filter(|one| one.url == "h/a").map(|one| one.weight).sum();
        assert!(of_a.abs_diff(500_000) < 25_000, "{of_a}");
        (0..10).for_each(|_| drop(stream.take()));
        stream.offer(&service, &"€".repeat(200));
        let last = stream.take().pop().expect("every request is sampled again");
        assert_eq!((last.weight, last.url.len()), (1, 255));
    }
}
