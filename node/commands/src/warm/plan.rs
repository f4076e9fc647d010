//! Ranks URLs by expected popularity and cuts the ranking at a budget.
//!
//! An object costs its size and saves its size once per download, so the best order for the byte hit ratio is by
//! downloads, whatever the sizes are.

use std::{cmp::Reverse, collections::HashMap};

use anyhow::{Result, ensure};
use serde::Serialize;
use starling_inputs::urls::{TargetUrl, target_url};

/// Distinct URLs in memory. At this number the least requested URLs of the logs are forgotten.
const URLS_MAX: usize = if cfg!(test) { 100 } else { 2_000_000 };

/// Why a URL is a candidate.
#[derive(Clone, Copy)]
pub(super) enum Demand {
    /// The command line names it. It is pinned, and its result is printed.
    Argument,
    /// It comes before everything that is ranked.
    Pinned,
    /// The publisher expects so many requests.
    Expected(u64),
    /// An access log has one request for it.
    Logged { sent_bytes: u64 },
}

/// All URLs of all sources, each once.
#[derive(Default)]
pub(super) struct Candidates {
    by_url: HashMap<String, Candidate>,
    added: u64,
    logged_bytes: f64,
}

#[derive(Default)]
struct Candidate {
    /// Its spelling on the command line.
    argument: Option<String>,
    is_pinned: bool,
    /// Its position among the entries that are not from logs.
    listed_at: Option<u64>,
    last_logged_at: u64,
    expected: u64,
    requests: u64,
    sent_bytes: u64,
    bytes: Option<u64>,
}

/// The objects to fetch, in order.
#[derive(Default, Serialize)]
pub(super) struct Plan {
    pub objects: Vec<Planned>,
    /// The sum of the known sizes.
    pub bytes: u64,
    pub unknown_sizes: usize,
    pub over_budget: usize,
    /// The share of bytes that the planned objects alone would serve of traffic like that in the logs.
    pub expected_byte_hit_ratio: Option<f64>,
}

#[derive(Serialize)]
pub(super) struct Planned {
    pub url: String,
    /// Absent for a pinned URL.
    pub requests: Option<u64>,
    pub bytes: Option<u64>,
    #[serde(skip)]
    pub is_argument: bool,
}

impl Candidates {
    pub fn is_empty(&self) -> bool {
        self.by_url.is_empty()
    }

    pub fn add(&mut self, url: &str, demand: Demand, bytes: Option<u64>) -> Result<()> {
        self.add_target(target_url(url).map_err(anyhow::Error::msg)?, demand, bytes)
    }

    pub fn add_target(&mut self, target: TargetUrl, demand: Demand, bytes: Option<u64>) -> Result<()> {
        if self.by_url.len() >= URLS_MAX {
            self.forget_least_requested()?;
        }
        self.added += 1;
        let url = format!("{}://{}{}", target.scheme, target.authority, target.path_and_query);
        let candidate = self.by_url.entry(url).or_default();
        candidate.bytes = candidate.bytes.max(bytes);
        match demand {
            Demand::Argument => (candidate.is_pinned, candidate.argument) = (true, Some(target.url)),
            Demand::Pinned => candidate.is_pinned = true,
            Demand::Expected(requests) => candidate.expected = candidate.expected.saturating_add(requests),
            Demand::Logged { sent_bytes } => {
                candidate.requests += 1;
                candidate.sent_bytes = candidate.sent_bytes.saturating_add(sent_bytes);
                candidate.last_logged_at = self.added;
                self.logged_bytes += sent_bytes as f64;
                return Ok(());
            }
        }
        candidate.listed_at.get_or_insert(self.added);
        Ok(())
    }

    /// Frees a quarter of the table.
    fn forget_least_requested(&mut self) -> Result<()> {
        let rank = |candidate: &Candidate| (candidate.requests, candidate.last_logged_at);
        let logged = self.by_url.values().filter(|candidate| candidate.listed_at.is_none());
        let mut ranks: Vec<_> = logged.map(rank).collect();
        ensure!(ranks.len() > URLS_MAX / 4, "the sources name more than {URLS_MAX} URLs: split them");
        let lowest_kept = *ranks.select_nth_unstable(URLS_MAX / 4).1;
        self.by_url.retain(|_, candidate| candidate.listed_at.is_some() || rank(candidate) >= lowest_kept);
        Ok(())
    }

    /// An object that does not fit the budget is passed over, and smaller ones after it are still taken.
    pub fn into_plan(self, budget: Option<u64>, min_requests: u64) -> Plan {
        let mut ranked: Vec<_> = self.by_url.into_iter().collect();
        ranked.retain(|(_, candidate)| candidate.listed_at.is_some() || candidate.requests >= min_requests);
        ranked.sort_unstable_by_key(|(_, candidate)| {
            if candidate.is_pinned {
                (Reverse((u64::MAX, u64::MAX)), candidate.listed_at)
            } else {
                (Reverse((candidate.downloads(), candidate.last_logged_at)), candidate.listed_at)
            }
        });
        let mut plan = Plan::default();
        let mut taken = Vec::new();
        // The popularity at which the budget runs out.
        let mut cutoff = None;
        for (url, mut candidate) in ranked {
            let total = plan.bytes.saturating_add(candidate.bytes.unwrap_or(0));
            if let Some(budget) = budget.filter(|budget| total > *budget) {
                plan.over_budget += 1;
                if !candidate.is_pinned && candidate.bytes <= Some(budget) {
                    cutoff.get_or_insert(candidate.downloads());
                }
                continue;
            }
            plan.bytes = total;
            plan.unknown_sizes += usize::from(candidate.bytes.is_none());
            plan.objects.push(Planned {
                is_argument: candidate.argument.is_some(),
                url: candidate.argument.take().unwrap_or(url),
                requests: (!candidate.is_pinned).then(|| candidate.downloads()),
                bytes: candidate.bytes,
            });
            taken.push(candidate);
        }
        // Leave-one-out: a logged request counts as a hit only if its object would be planned without that request.
        // Counting all of them would promise hits for URLs that nobody requests twice.
        let hits = taken.iter().filter(|candidate| {
            let is_eligible = candidate.listed_at.is_some() || candidate.requests > min_requests.max(1);
            candidate.is_pinned || (is_eligible && cutoff < Some(candidate.downloads()))
        });
        let hit_bytes = hits.fold(0.0, |sum, candidate| sum + candidate.sent_bytes as f64);
        plan.expected_byte_hit_ratio = (self.logged_bytes > 0.0).then(|| hit_bytes / self.logged_bytes);
        plan
    }
}

impl Candidate {
    /// The ranges of a film add up to whole downloads, if its size is known.
    fn downloads(&self) -> u64 {
        let logged = match self.bytes {
            Some(bytes @ 1..) => self.sent_bytes.div_ceil(bytes),
            _ => self.requests,
        };
        logged.saturating_add(self.expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(candidates: &mut Candidates, name: &str, requests: u64, bytes: u64) {
        for _ in 0..requests {
            candidates.add(&format!("a/{name}"), Demand::Logged { sent_bytes: bytes }, Some(bytes)).unwrap();
        }
    }

    fn names(plan: &Plan) -> Vec<&str> {
        plan.objects.iter().map(|object| object.url.trim_start_matches("http://a/")).collect()
    }

    #[test]
    fn pinned_urls_come_first_and_then_the_popular_ones_that_fit() {
        let mut candidates = Candidates::default();
        candidates.add("a/unseen", Demand::Expected(0), Some(10)).unwrap();
        candidates.add("a/premiere", Demand::Pinned, Some(10)).unwrap();
        for (name, requests, bytes) in [("old", 2, 10), ("large", 5, 90), ("top", 9, 10), ("new", 2, 10)] {
            log(&mut candidates, name, requests, bytes);
        }
        let plan = candidates.into_plan(Some(45), 1);
        assert_eq!(names(&plan), ["premiere", "top", "new", "old"]);
        assert_eq!((plan.bytes, plan.over_budget), (40, 2));
    }

    #[test]
    fn ranges_add_up_to_downloads() {
        let mut candidates = Candidates::default();
        candidates.add("a/film", Demand::Expected(0), Some(1000)).unwrap();
        log(&mut candidates, "film", 20, 100);
        log(&mut candidates, "poster", 3, 10);
        assert_eq!(names(&candidates.into_plan(None, 1)), ["poster", "film"]);
    }

    #[test]
    fn urls_that_were_requested_once_promise_no_hits() {
        let mut candidates = Candidates::default();
        log(&mut candidates, "often", 3, 10);
        log(&mut candidates, "once", 1, 10);
        assert_eq!(candidates.into_plan(None, 1).expected_byte_hit_ratio, Some(0.75));
    }

    #[test]
    fn a_long_log_keeps_its_popular_urls_and_a_long_list_is_refused() {
        let mut candidates = Candidates::default();
        log(&mut candidates, "top", 2, 1);
        (0..10 * URLS_MAX).for_each(|number| log(&mut candidates, &number.to_string(), 1, 1));
        assert!(candidates.by_url.len() <= URLS_MAX);
        assert_eq!(names(&candidates.into_plan(None, 2)), ["top"]);

        let mut list = Candidates::default();
        let refused = (0..).find(|number| list.add(&format!("a/{number}"), Demand::Pinned, None).is_err());
        assert_eq!(refused, Some(URLS_MAX));
    }
}
