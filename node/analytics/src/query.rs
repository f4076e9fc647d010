//! A query of the whole mesh.
//!
//! Each live node sums up its own history, and its copies of nodes that are not asked. If a node fails to answer, the
//! others are asked again for their copies of it. Of several copies the one with the most requests counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_api::{
    analytics::{Coverage, TopReport, TrafficReport},
    mesh::Missing,
};
use starling_proto::{NodeId, members::Status};

use super::{
    Analytics, DATABASE_TIMEOUT, Error, Request, blocking, codec,
    counts::{Block, ByService, Counts, column},
    database::{Database, Source},
    report,
    table::Window,
    top::Top,
};

/// A query waits this long for the latest counts to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A query names so many of the nodes that it asks.
const NAMED_MAX: usize = 64;

/// Which traffic a query counts. An absent field allows all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Filter {
    /// Names of services.
    pub services: Option<Vec<String>>,
    /// `pop` or `region/pop`.
    pub pop: Option<String>,
    /// The name of a node.
    pub node: Option<String>,
}

/// The query sent to one node.
#[derive(Serialize, Deserialize)]
pub(super) struct Scan {
    pub window: Window,
    pub filter: Filter,
    /// These nodes answer for themselves.
    pub asked: BTreeSet<NodeId>,
    /// This service counts only if the filter names it. Earlier releases skip the field.
    #[serde(deserialize_with = "codec::unless_ended")]
    pub hidden: Option<String>,
    /// In a large mesh this replaces `asked`: all live members but these answer for themselves. An earlier release skips the
    /// field, and sends copies that are not needed.
    #[serde(deserialize_with = "codec::unless_ended")]
    pub unasked: Option<BTreeSet<NodeId>>,
}

/// The sum of one node's blocks.
pub(super) trait Summary: Default + Serialize + DeserializeOwned {
    type Block: Block;

    fn add(&mut self, scan: &Scan, start: u64, block: Self::Block);

    /// Of two copies, the one with the greater weight is more complete.
    fn weight(&self) -> u64;
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Traffic {
    /// By the start of the step.
    pub series: BTreeMap<u64, Counts>,
    pub services: ByService,
}

pub(super) type Summaries<S> = BTreeMap<NodeId, (Source, S)>;

impl Analytics {
    /// The time series and totals of the mesh.
    #[starling_base::boxed]
    pub async fn traffic(&self, window: Window, filter: Filter) -> TrafficReport {
        let now_ms = self.0.clock.now_ms();
        let (summaries, coverage) = self.gather(window, filter, Request::Traffic).await;
        report::traffic(window, now_ms, summaries, coverage)
    }

    /// The top lists of the mesh, with up to `limit` rows each.
    #[starling_base::boxed]
    pub async fn top(&self, window: Window, filter: Filter, limit: usize) -> TopReport {
        let ((summaries, coverage), (places, _), (reasons, _)) = tokio::join!(
            self.gather(window, filter.clone(), Request::Top),
            self.gather(window, filter.clone(), Request::Places),
            self.gather(window, filter, Request::Reasons)
        );
        report::top(window, limit, summaries, places, reasons, coverage)
    }

    pub(super) async fn gather<S: Summary>(
        &self,
        window: Window,
        filter: Filter,
        request: fn(Scan) -> Request,
    ) -> (Summaries<S>, Coverage) {
        let view = self.0.peers.view();
        let alive =
            view.members.iter().filter(|(id, member)| member.status == Status::Alive || **id == view.me);
        let mut asked: BTreeSet<NodeId> = alive.map(|(id, _)| *id).collect();
        let (mut best, mut failures) = (Summaries::<S>::new(), BTreeMap::new());
        for _ in 0..2 {
            let hidden = self.hidden_service().map(str::to_owned);
            let mut scan =
                Scan { window, filter: filter.clone(), asked: BTreeSet::new(), hidden, unasked: None };
            if asked.len() <= NAMED_MAX {
                scan.asked = asked.clone();
            } else {
                scan.unasked = Some(view.members.keys().filter(|id| !asked.contains(id)).copied().collect());
            }
            for (node, answer) in
                self.ask_all::<Summaries<S>>(Vec::from_iter(asked.clone()), &request(scan)).await
            {
                match answer {
                    Ok(summaries) => keep_best(&mut best, summaries),
                    Err(error) => {
                        asked.remove(&node);
                        failures.insert(node, error.to_string());
                    }
                }
            }
            if failures.is_empty() {
                break;
            }
        }
        best.retain(|_, (_, summary)| summary.weight() > 0);
        let mut coverage = Coverage { answered: asked.len(), ..Coverage::default() };
        for (id, member) in view.expected() {
            if !asked.contains(id) && !best.contains_key(id) && filter.allows_source(&member.into()) {
                let reason = failures
                    .remove(id)
                    .unwrap_or_else(|| "it is not alive, and no replica has data for this query".to_owned());
                coverage.missing.push(Missing { node: view.name_of(id), reason });
            }
        }
        let copies = best.iter().filter(|(id, _)| !asked.contains(id));
        coverage.from_replicas = copies.map(|(_, (source, _))| source.name.clone()).collect();
        coverage.from_replicas.sort();
        (best, coverage)
    }

    /// This node's encoded answer.
    pub(super) async fn scan<S: Summary>(&self, mut scan: Scan) -> Result<Vec<u8>, Error> {
        if let Some(unasked) = &scan.unasked {
            let view = self.0.peers.view();
            scan.asked = view
                .members
                .with_status(Status::Alive)
                .map(|(id, _)| *id)
                .filter(|id| !unasked.contains(id))
                .collect();
        }
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.flush()).await;
        let inner = Arc::clone(&self.0);
        let work = move || codec::encode(&scan.run::<S>(&inner.database, inner.peers.me)?);
        blocking(&self.0.query_threads, work).await
    }
}

pub(super) fn keep_best<S: Summary>(best: &mut Summaries<S>, more: Summaries<S>) {
    for (node, (source, summary)) in more {
        if best.get(&node).is_none_or(|(_, known)| known.weight() < summary.weight()) {
            best.insert(node, (source, summary));
        }
    }
}

impl Scan {
    pub fn allows_service(&self, service: &str) -> bool {
        self.filter.allows_service(service, self.hidden.as_deref())
    }

    pub fn run<S: Summary>(&self, database: &Database, me: NodeId) -> Result<Summaries<S>, Error> {
        let (Window { table, from, to, .. }, begun) = (self.window, Instant::now());
        let mut summaries = Summaries::new();
        for (node, source) in database.sources()? {
            if (node != me && self.asked.contains(&node)) || !self.filter.allows_source(&source) {
                continue;
            }
            let mut summary = S::default();
            database.scan(node, table, from..to, |start, block| {
                if begun.elapsed() > DATABASE_TIMEOUT {
                    return Err(Error::Timeout);
                }
                summary.add(self, start, codec::decode(block)?);
                Ok(ControlFlow::Continue(()))
            })?;
            summaries.insert(node, (source, summary));
        }
        Ok(summaries)
    }
}

impl Filter {
    pub(super) fn allows_service(&self, service: &str, hidden: Option<&str>) -> bool {
        match &self.services {
            Some(names) => names.iter().any(|name| name == service),
            None => hidden != Some(service),
        }
    }

    fn allows_source(&self, Source { name, region, pop }: &Source) -> bool {
        let is_its_pop = |wanted: &String| wanted == pop || wanted.split_once('/') == Some((region, pop));
        self.pop.as_ref().is_none_or(is_its_pop) && self.node.as_ref().is_none_or(|node| node == name)
    }
}

impl Summary for Traffic {
    type Block = ByService;

    fn add(&mut self, scan: &Scan, start: u64, block: ByService) {
        let point = self.series.entry(start - start % scan.window.step.max(1)).or_default();
        for (service, counts) in block.0.iter().filter(|(service, _)| scan.allows_service(service)) {
            point.merge(counts);
            self.services.add(service, counts);
        }
    }

    fn weight(&self) -> u64 {
        let of_origins = [column::ORIGIN_REQUESTS, column::ORIGIN_FAILURES, column::ORIGIN_BYTES];
        let weight =
            |counts: &Counts| counts.requests() + of_origins.map(|one| counts.get(one)).iter().sum::<u64>();
        self.services.0.values().map(weight).sum()
    }
}

impl Summary for Top {
    type Block = Self;

    fn add(&mut self, scan: &Scan, _: u64, mut block: Self) {
        block.retain(|service| scan.allows_service(service));
        self.merge(&block);
    }

    fn weight(&self) -> u64 {
        self.weight
    }
}
