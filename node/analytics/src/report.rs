//! The JSON of `/v1/analytics` and `/v1/analytics/top`.

use std::{cmp::Reverse, collections::BTreeMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::access_log::timestamp;
use starling_edge::Advice;
use starling_proto::UnixMs;

use super::{
    counts::{Block, ByService, Counts, FEATURES, OUTCOMES, column},
    places::Places,
    query::{Summaries, Traffic},
    reasons::Reasons,
    table::Window,
    top::{Sketch, Top},
};

/// The traffic of a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Traffic")]
pub struct TrafficReport {
    /// The start of the first step, in Unix seconds.
    pub from: u64,
    /// The end of the last step.
    pub to: u64,
    /// The length of a step.
    pub step_s: u64,
    /// The time of the query. The step around it is not complete.
    pub now_ms: UnixMs,
    /// The sum of all steps.
    pub total: Figures,
    /// Every step, the oldest first.
    pub series: Vec<Point>,
    /// The totals by service, the busiest first.
    pub services: Vec<Group>,
    /// The totals by `region/pop`.
    pub pops: Vec<Group>,
    /// The totals by node.
    pub nodes: Vec<Group>,
    /// Which nodes are counted.
    pub coverage: Coverage,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TrafficPoint")]
pub struct Point {
    /// The start of the step, in Unix seconds.
    pub time: u64,
    #[serde(flatten)]
    pub figures: Figures,
}

/// The traffic of a service, PoP or node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TrafficGroup")]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Its traffic.
    #[serde(flatten)]
    pub figures: Figures,
}

/// Statistics for a set of requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Figures {
    /// Finished requests of clients.
    pub requests: u64,
    /// Body bytes sent to clients.
    pub bytes: u64,
    /// Requests that the cache of any node answered.
    pub hits: u64,
    /// `hits / requests`.
    pub hit_ratio: Option<f64>,
    /// Requests by class of status, `1xx` to `5xx`.
    pub status: BTreeMap<String, u64>,
    /// Requests by cache result at the node that the client asked.
    pub cache: BTreeMap<String, u64>,
    /// The time from the request's head to the response's end.
    pub latency_ms: Percentiles,
    /// The load on the origins.
    pub origin: OriginFigures,
    /// Those of `images`, `esi`, `html` and `dictionaries` that made responses.
    #[serde(default)]
    pub content: BTreeMap<String, ContentFigures>,
}

/// The effect of a feature that makes content.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ContentFigures {
    pub responses: u64,
    pub saved_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Percentiles {
    pub p50: Option<f64>,
    pub p95: Option<f64>,
    pub p99: Option<f64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OriginFigures {
    pub requests: u64,
    pub failures: u64,
    pub bytes: u64,
    pub mean_latency_ms: Option<f64>,
}

/// Which nodes an answer counts.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Coverage {
    /// The number of nodes that answered for themselves.
    pub answered: usize,
    /// The nodes that are counted from a replica.
    pub from_replicas: Vec<String>,
    /// The nodes that did not answer, and of which no replica was found.
    pub missing: Vec<Missing>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MissingNode")]
pub struct Missing {
    pub node: String,
    pub reason: String,
}

/// The top lists of a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TopLists")]
pub struct TopReport {
    /// The start, in Unix seconds.
    pub from: u64,
    /// The end.
    pub to: u64,
    /// The most requested URLs.
    pub urls: Vec<TopUrl>,
    /// The URLs that no cache answered most often.
    pub misses: Vec<TopUrl>,
    /// The last responses with a 5xx, the latest first.
    pub errors: Vec<LastError>,
    /// The countries with the most requests, at nodes with `geo.files`.
    #[serde(default)]
    pub countries: Vec<TopPlace>,
    /// The same for autonomous systems.
    #[serde(default)]
    pub networks: Vec<TopPlace>,
    /// The most frequent reasons why no cache answered.
    #[serde(default)]
    pub miss_reasons: Vec<MissReason>,
    /// Which nodes are counted.
    pub coverage: Coverage,
}

/// A row of a top list.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopUrl {
    /// The service.
    pub service: String,
    /// Host and path.
    pub url: String,
    /// An estimate.
    pub requests: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopPlace {
    pub service: String,
    /// The code of a country, or the number of an autonomous system.
    pub place: String,
    /// An estimate.
    pub requests: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MissReason {
    pub service: String,
    /// The `detail` or `fwd` of `Cache-Status`.
    pub reason: String,
    /// An estimate.
    pub requests: u64,
    pub meaning: Option<String>,
    pub remedy: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LastError {
    pub at: String,
    pub node: String,
    pub service: String,
    pub url: String,
    pub status: u16,
    pub reason: String,
}

impl TrafficReport {
    pub(super) fn new(window: Window, now_ms: UnixMs, all: Summaries<Traffic>, coverage: Coverage) -> Self {
        let Window { from, to, step, .. } = window;
        let mut series: BTreeMap<_, _> =
            (from..to).step_by(step as usize).map(|time| (time, Counts::default())).collect();
        let (mut total, mut services) = (Counts::default(), ByService::default());
        let [mut pops, mut nodes] = <[BTreeMap<String, Counts>; 2]>::default();
        for (source, traffic) in all.into_values() {
            let mut of_node = Counts::default();
            for (time, counts) in &traffic.series {
                series.entry(*time).or_default().merge(counts);
                of_node.merge(counts);
            }
            total.merge(&of_node);
            services.merge(&traffic.services);
            pops.entry(format!("{}/{}", source.region, source.pop)).or_default().merge(&of_node);
            nodes.entry(source.name).or_default().merge(&of_node);
        }
        Self {
            from,
            to,
            step_s: step,
            now_ms,
            total: Figures::of(&total),
            series: series
                .iter()
                .map(|(&time, counts)| Point { time, figures: Figures::of(counts) })
                .collect(),
            services: ranked(services.0),
            pops: ranked(pops),
            nodes: ranked(nodes),
            coverage,
        }
    }
}

impl TopReport {
    pub(super) fn new(
        window: Window,
        limit: usize,
        all: Summaries<Top>,
        of_places: Summaries<Places>,
        of_reasons: Summaries<Reasons>,
        coverage: Coverage,
    ) -> Self {
        let (mut urls, mut misses, mut errors) = (Sketch::default(), Sketch::default(), Vec::new());
        for (source, top) in all.into_values() {
            urls.merge(&top.urls);
            misses.merge(&top.misses);
            errors.extend(top.errors.into_iter().take(limit).map(|error| LastError {
                at: timestamp(error.at_ms),
                node: source.name.clone(),
                service: error.service,
                url: error.url,
                status: error.status,
                reason: error.reason,
            }));
        }
        errors.sort_by(|one, other| other.at.cmp(&one.at));
        errors.truncate(limit);
        let rows = |sketch: Sketch| {
            let first = sketch.ranked().into_iter().take(limit);
            first.map(|(service, url, requests)| TopUrl { service, url, requests }).collect()
        };
        let mut places = Places::default();
        of_places.values().for_each(|(_, more)| places.merge(more));
        let [countries, networks] = [places.countries, places.networks].map(|sketch| {
            let first = sketch.ranked().into_iter().take(limit);
            first.map(|(service, place, requests)| TopPlace { service, place, requests }).collect()
        });
        let mut reasons = Reasons::default();
        of_reasons.values().for_each(|(_, more)| reasons.merge(more));
        let reasons = reasons.misses.ranked().into_iter().take(limit).map(|(service, reason, requests)| {
            let advice =
                Advice::of_label(&reason).map(|advice| (advice.meaning.into(), advice.remedy.into()));
            let (meaning, remedy) = advice.unzip();
            MissReason { service, reason, requests, meaning, remedy }
        });
        Self {
            miss_reasons: reasons.collect(),
            from: window.from,
            to: window.to,
            urls: rows(urls),
            misses: rows(misses),
            errors,
            countries,
            networks,
            coverage,
        }
    }
}

impl Figures {
    fn of(counts: &Counts) -> Self {
        let ratio = |part: u64, whole: u64| (whole > 0).then(|| part as f64 / whole as f64);
        let cache: BTreeMap<_, _> = OUTCOMES
            .iter()
            .zip(column::OUTCOME..)
            .map(|(&name, at)| (name.to_owned(), counts.get(at)))
            .collect();
        let requests = counts.requests();
        // A hit at another node counts when its response begins, which may be a step before it ends.
        let hits = requests.min(cache["hit"] + cache["stale"] + counts.get(column::UPSTREAM_HITS));
        let [p50, p95, p99] = [0.5, 0.95, 0.99].map(|share| counts.percentile_ms(share));
        let origin_us = ratio(counts.get(column::ORIGIN_MICROS), counts.get(column::ORIGIN_RESPONSES));
        let content = FEATURES.iter().zip(0..).map(|(&name, place)| {
            let responses = counts.get(column::CONTENT_RESPONSES + place);
            let saved_bytes = counts.get(column::CONTENT_SAVED_BYTES + place);
            (name.to_owned(), ContentFigures { responses, saved_bytes })
        });
        Self {
            content: content.filter(|(_, figures)| figures.responses > 0).collect(),
            requests,
            bytes: counts.get(column::BYTES),
            hits,
            hit_ratio: ratio(hits, requests),
            status: (1..=5).map(|class| (format!("{class}xx"), counts.get(column::STATUS + class))).collect(),
            cache,
            latency_ms: Percentiles { p50, p95, p99 },
            origin: OriginFigures {
                requests: counts.get(column::ORIGIN_REQUESTS),
                failures: counts.get(column::ORIGIN_FAILURES),
                bytes: counts.get(column::ORIGIN_BYTES),
                mean_latency_ms: origin_us.map(|micros| micros.round() / 1_000.0),
            },
        }
    }
}

fn ranked(groups: BTreeMap<String, Counts>) -> Vec<Group> {
    let mut groups: Vec<_> =
        groups.into_iter().map(|(name, counts)| Group { name, figures: Figures::of(&counts) }).collect();
    groups.sort_by_key(|group| Reverse(group.figures.requests));
    groups
}
