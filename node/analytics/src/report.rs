//! The JSON of `/v1/analytics` and `/v1/analytics/top`.

use std::{cmp::Reverse, collections::BTreeMap};

use starling_api::analytics::{
    ContentFigures, Coverage, Figures, Group, LastError, MissReason, OriginFigures, Percentiles, Point,
    TopPlace, TopReport, TopUrl, TrafficReport,
};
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

pub(super) fn traffic(
    window: Window,
    now_ms: UnixMs,
    all: Summaries<Traffic>,
    coverage: Coverage,
) -> TrafficReport {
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
    TrafficReport {
        from,
        to,
        step_s: step,
        now_ms,
        total: figures_of(&total),
        series: series.iter().map(|(&time, counts)| Point { time, figures: figures_of(counts) }).collect(),
        services: ranked(services.0),
        pops: ranked(pops),
        nodes: ranked(nodes),
        coverage,
    }
}

pub(super) fn top(
    window: Window,
    limit: usize,
    all: Summaries<Top>,
    of_places: Summaries<Places>,
    of_reasons: Summaries<Reasons>,
    coverage: Coverage,
) -> TopReport {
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
        let advice = Advice::of_label(&reason).map(|advice| (advice.meaning.into(), advice.remedy.into()));
        let (meaning, remedy) = advice.unzip();
        MissReason { service, reason, requests, meaning, remedy }
    });
    TopReport {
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

fn figures_of(counts: &Counts) -> Figures {
    let ratio = |part: u64, whole: u64| (whole > 0).then(|| part as f64 / whole as f64);
    let cache: BTreeMap<_, _> =
        OUTCOMES.iter().zip(column::OUTCOME..).map(|(&name, at)| (name.to_owned(), counts.get(at))).collect();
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
    Figures {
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

fn ranked(groups: BTreeMap<String, Counts>) -> Vec<Group> {
    let mut groups: Vec<_> =
        groups.into_iter().map(|(name, counts)| Group { name, figures: figures_of(&counts) }).collect();
    groups.sort_by_key(|group| Reverse(group.figures.requests));
    groups
}
