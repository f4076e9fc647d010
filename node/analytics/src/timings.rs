//! What browsers report. It is stored behind the reasons for the misses of an interval, where earlier releases skip it.

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use starling_api::analytics::{Timing, TimingGroup, TimingsReport};
use starling_proto::{NodeId, members::Status};
use starling_rum::{CDN, Measured, Percentiles, Series, Timings};

use super::{
    Analytics, Error, Filter, Request, Window,
    places::TopAndPlaces,
    query::{Scan, Summary},
};

/// The histograms of one query.
const SERIES_MAX: usize = 4 * Timings::SERIES_MAX;
/// Steering looks this far back.
const SPEEDS_WINDOW_S: u64 = 300;
/// Speeds are gathered at most this often, however many nodes need them.
const SPEEDS_KEPT_MS: u64 = 2_000;

/// The times of CDNs, by the start of their interval.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Probes(BTreeMap<u64, Timings>);

impl Analytics {
    /// The timings of the mesh, with up to `limit` rows in each list.
    #[starling_base::boxed]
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
            networks: by(|series| Some(format!("AS{}", series.as_number()?))),
            coverage,
        }
    }

    /// The speeds of the CDNs of each service, and the limits that this node is to adopt. The live node with the lowest id
    /// provides them for all, if it can.
    #[starling_base::boxed]
    pub async fn speeds(&self) -> Measured {
        let view = self.0.peers.view();
        let mut alive =
            view.members.iter().filter(|(_, member)| member.status == Status::Alive).map(|(id, _)| *id);
        let (first, second) = (alive.next().unwrap_or(view.me), alive.next());
        if first != view.me {
            return match self.ask_speeds(first).await {
                Ok(measured) => measured,
                Err(_) => self.gather_speeds().await,
            };
        }
        let (mut measured, own) = (self.gather_speeds().await, self.0.edge.steering().limits());
        // After a restart, it goes on from the limits that the others still have.
        if let Some(second) = second.filter(|_| own.values().any(Option::is_none))
            && let Ok(Measured { mut limits, .. }) = self.ask_speeds(second).await
        {
            limits.retain(|service, _| own.get(service) == Some(&None));
            measured.limits = limits;
        }
        measured
    }

    async fn ask_speeds(&self, node: NodeId) -> Result<Measured, Error> {
        match self.ask(node, &Request::Speeds).await {
            // An earlier release sends the speeds alone.
            Err(Error::Format(_)) => {
                Ok(Measured { speeds: self.ask(node, &Request::Speeds).await?, ..Measured::default() })
            }
            answer => answer,
        }
    }

    pub(super) async fn speeds_and_limits(&self) -> Measured {
        let measured = self.gather_speeds().await;
        let limits = self.0.edge.steering().limits().into_iter();
        Measured {
            limits: limits.filter_map(|(service, limit)| Some((service, limit?))).collect(),
            ..measured
        }
    }

    /// The result has no limits. The future is boxed because it asks this node too.
    fn gather_speeds(&self) -> BoxFuture<'_, Measured> {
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
            let speeds = starling_rum::speeds(intervals.values().rev());
            let audiences = starling_rum::audiences(intervals.values(), &speeds);
            known.insert((clock.up_ms(), Measured { speeds, audiences, limits: BTreeMap::new() })).1.clone()
        })
    }
}

impl Summary for Timings {
    type Block = TopAndPlaces;

    fn add(&mut self, scan: &Scan, _: u64, TopAndPlaces { mut timings, .. }: TopAndPlaces) {
        timings.0.retain(|series, _| scan.allows_service(&series.service));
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

#[cfg(test)]
mod tests {
    use starling_rum::{Scope, Speeds};

    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn an_earlier_release_reads_the_speeds_and_its_own_answer_is_recognised() {
        let speeds: BTreeMap<String, Speeds> =
            [("shop".to_owned(), [(Scope::World, [("a".to_owned(), 9)].into())].into())].into();
        let measured = Measured {
            speeds: speeds.clone(),
            limits: [("shop".to_owned(), 5)].into(),
            ..Measured::default()
        };
        assert_eq!(decode::<BTreeMap<String, Speeds>>(&encode(&measured).unwrap()).unwrap(), speeds);
        assert!(matches!(decode::<Measured>(&encode(&speeds).unwrap()), Err(Error::Format(_))));
    }
}
