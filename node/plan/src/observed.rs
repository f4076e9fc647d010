//! The inputs that follow from a log or from the analytics.

use std::collections::BTreeMap;

use serde_json::Value;
use starling_analytics::{TopReport, TrafficReport};
use starling_api::plan::report::rounded;

use crate::{Log, Source, places::Place};

#[derive(Default)]
pub struct Observed {
    pub(crate) source: Source,
    pub(crate) inputs: BTreeMap<&'static str, Value>,
    /// Their shares of all requests.
    pub(crate) miss_reasons: BTreeMap<String, f64>,
    pub(crate) log: Option<Log>,
    pub(crate) notes: Vec<String>,
}

impl Observed {
    pub fn of_analytics(traffic: &TrafficReport, top: &TopReport) -> Self {
        let mut observed = Self { source: Source::Analytics, ..Self::default() };
        let total = &traffic.total;
        let (requests, bytes) = (total.requests as f64, total.bytes as f64);
        let absent = traffic
            .coverage
            .missing
            .iter()
            .map(|one| format!("{} is not counted: {}.", one.node, one.reason));
        observed.notes.extend(absent);
        let Some(first) = traffic.series.iter().find(|point| point.figures.requests > 0) else {
            observed.notes.push("The analytics have no request in this range.".into());
            return observed;
        };
        // A mesh that is younger than the range had no traffic before its start.
        let seconds = traffic.to.min(traffic.now_ms / 1000 + 1).saturating_sub(first.time).max(1) as f64;
        let busiest = traffic.series.iter().map(|point| point.figures.requests).max().unwrap_or(0) as f64;
        observed.set("rate", requests / seconds);
        observed.set("peak_factor", (busiest / traffic.step_s as f64 * seconds / requests).max(1.0));
        observed.set("response_size", bytes / requests);
        observed.set("object_size", total.origin.bytes as f64 / total.origin.requests as f64);
        observed.set("hit_ratio", 100.0 * total.hits as f64 / requests);
        observed.set("byte_hit_ratio", 100.0 * (1.0 - total.origin.bytes as f64 / bytes));
        observed.set("origin_time", total.origin.mean_latency_ms.unwrap_or(f64::NAN));
        for row in &top.miss_reasons {
            *observed.miss_reasons.entry(row.reason.clone()).or_default() += row.requests as f64 / requests;
        }
        observed.set_visitors(top.countries.iter().map(|row| (&*row.place, row.requests)));
        observed
    }

    /// Adds the names of the mesh's PoPs, each with its latitude and longitude if those are configured.
    pub fn with_pops(mut self, pops: &BTreeMap<String, Option<(f64, f64)>>) -> Self {
        let written = pops.iter().map(|(name, location)| match location {
            Some((north, east)) => format!("{name}@{north}/{east}"),
            None => name.clone(),
        });
        let known: Vec<_> = written.filter(|text| Place::parse(text).is_ok()).collect();
        self.set("pop_count", pops.len() as f64);
        if !known.is_empty() {
            self.inputs.insert("pops", known.join(",").into());
        }
        if !known.is_empty() && known.len() < pops.len() {
            let count = pops.len() - known.len();
            self.notes.push(format!("{count} PoPs have no known place: set it in [[anycast.pops]]."));
        }
        self
    }

    /// Adds the sizes of a node's tiers.
    pub fn with_cache(mut self, memory_bytes: u64, disk_bytes: u64) -> Self {
        self.set("memory", memory_bytes as f64);
        self.set("disk", disk_bytes as f64);
        self
    }

    pub fn with_notes(mut self, notes: Vec<String>) -> Self {
        self.notes.extend(notes);
        self
    }

    /// A quotient without a value leaves the default.
    pub(crate) fn set(&mut self, name: &'static str, value: f64) {
        if value.is_finite() {
            self.inputs.insert(name, rounded(value));
        }
    }

    pub(crate) fn set_visitors<'a>(&mut self, countries: impl Iterator<Item = (&'a str, u64)>) {
        let is_code = |code: &str| code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphabetic());
        let mut sums = BTreeMap::<_, u64>::new();
        countries
            .filter(|(code, _)| is_code(code))
            .for_each(|(code, count)| *sums.entry(code).or_default() += count);
        if !sums.is_empty() {
            let items: Vec<_> = sums.iter().map(|(code, count)| format!("{code}={count}")).collect();
            self.inputs.insert("visitors", items.join(",").into());
        }
    }
}
