//! What browsers report. It is stored behind the reasons for the misses of an interval, where earlier releases skip it.

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::members::Status;
use starling_rum::{CDN, Percentiles, Series, Speeds, Timings};

use super::{
    Analytics, Coverage, Filter, Request, Window,
    places::TopAndPlaces,
    query::{Scan, Summary},
};

/// The histograms of one query.
const SERIES_MAX: usize = 4 * Timings::SERIES_MAX;
/// Steering looks this far back.
const SPEEDS_WINDOW_S: u64 = 300;
/// Speeds are gathered at most this often, however many nodes need them.
const SPEEDS_KEPT_MS: u64 = 2_000;

pub(super) type SpeedsByService = BTreeMap<String, Speeds>;

/// What visitors experienced in a time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Timings")]
pub struct TimingsReport {
    /// The start, in Unix seconds.
    pub from: u64,
    /// The end.
    pub to: u64,
    /// By service, those with the most samples first.
    pub services: Vec<TimingGroup>,
    /// By the `region/pop` that received the beacon.
    pub pops: Vec<TimingGroup>,
    /// By country.
    pub countries: Vec<TimingGroup>,
    /// By network, such as `AS64500`.
    pub networks: Vec<TimingGroup>,
    /// Which nodes are counted.
    pub coverage: Coverage,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TimingGroup {
    pub name: String,
    /// By `ttfb`, `fcp`, `lcp`, `inp`, `cls`, or `cdn.` and the name of a CDN.
    pub metrics: BTreeMap<String, Timing>,
}

/// Percentiles in milliseconds; those of `cls` are in thousandths.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Timing {
    /// The values that browsers reported.
    pub samples: u64,
    pub p50: u32,
    pub p75: u32,
    pub p95: u32,
}

/// The times of CDNs, by the start of their interval.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Probes(BTreeMap<u64, Timings>);

impl Analytics {
    /// The timings of the mesh, with up to `limit` rows in each list.
    pub async fn timings(&self, window: Window, filter: Filter, limit: usize) -> TimingsReport {
        let (summaries, coverage) = self.gather::<Timings>(window, filter, Request::Timings).await;
        let (mut all, mut by_pop) = (Timings::default(), BTreeMap::<String, Timings>::new());
        for (source, timings) in summaries.into_values() {
            all.merge(&timings, SERIES_MAX);
            by_pop
                .entry(format!("{}/{}", source.region, source.pop))
                .or_default()
                .merge(&timings, SERIES_MAX);
        }
        let by = |name: fn(&Series) -> Option<String>| {
            groups(all.percentiles_by(|series| Some((name(series)?, series.metric.clone()))), limit)
        };
        let pops = by_pop.iter().flat_map(|(pop, timings)| {
            timings.percentiles_by(|series| Some((pop.clone(), series.metric.clone())))
        });
        TimingsReport {
            from: window.from,
            to: window.to,
            services: by(|series| Some(series.service.clone())),
            pops: groups(pops.collect(), limit),
            countries: by(|series| (!series.country.is_empty()).then(|| series.country.clone())),
            networks: by(|series| (!series.network.is_empty()).then(|| format!("AS{}", series.network))),
            coverage,
        }
    }

    /// The speeds of the CDNs of each service. The live node with the lowest id gathers them for all, if it can.
    pub async fn speeds(&self) -> BTreeMap<String, Speeds> {
        let view = self.0.peers.view();
        let first = view.members.iter().find(|(_, member)| member.status == Status::Alive);
        match self.ask(first.map_or(view.me, |(id, _)| *id), &Request::Speeds).await {
            Ok(speeds) => speeds,
            Err(_) => self.gather_speeds().await,
        }
    }

    /// The future is boxed because it asks this node too.
    pub(super) fn gather_speeds(&self) -> BoxFuture<'_, SpeedsByService> {
        Box::pin(async {
            let (mut known, clock) = (self.0.speeds.lock().await, self.0.clock);
            if let Some((_, speeds)) =
                known.as_ref().filter(|(at_ms, _)| clock.up_ms() < at_ms + SPEEDS_KEPT_MS)
            {
                return speeds.clone();
            }
            let now = clock.now_ms() / 1_000;
            let window = Window::of_top(now.saturating_sub(SPEEDS_WINDOW_S)..now + 1, now);
            let (summaries, _) = self.gather::<Probes>(window, Filter::default(), Request::Probes).await;
            let mut intervals = BTreeMap::<u64, Timings>::new();
            for (start, timings) in summaries.into_values().flat_map(|(_, probes)| probes.0) {
                intervals.entry(start).or_default().merge(&timings, SERIES_MAX);
            }
            known.insert((clock.up_ms(), starling_rum::speeds(intervals.values().rev()))).1.clone()
        })
    }
}

impl Summary for Timings {
    type Block = TopAndPlaces;

    fn add(&mut self, scan: &Scan, _: u64, TopAndPlaces { mut timings, .. }: TopAndPlaces) {
        timings.0.retain(|series, _| scan.filter.allows_service(&series.service));
        self.merge(&timings, SERIES_MAX);
    }

    fn weight(&self) -> u64 {
        self.samples()
    }
}

impl Summary for Probes {
    type Block = TopAndPlaces;

    fn add(&mut self, _: &Scan, start: u64, TopAndPlaces { mut timings, .. }: TopAndPlaces) {
        timings.0.retain(|series, _| series.metric.starts_with(CDN));
        self.0.insert(start, timings);
    }

    fn weight(&self) -> u64 {
        self.0.values().map(Timings::samples).sum()
    }
}

fn groups(by_name_and_metric: BTreeMap<(String, String), Percentiles>, limit: usize) -> Vec<TimingGroup> {
    let mut by_name = BTreeMap::<String, BTreeMap<String, Timing>>::new();
    for ((name, metric), Percentiles { samples, p50, p75, p95, .. }) in by_name_and_metric {
        by_name.entry(name).or_default().insert(metric, Timing { samples, p50, p75, p95 });
    }
    let mut groups: Vec<_> =
        by_name.into_iter().map(|(name, metrics)| TimingGroup { name, metrics }).collect();
    groups.sort_by_key(|group| Reverse(group.metrics.values().map(|timing| timing.samples).max()));
    groups.truncate(limit);
    groups
}
