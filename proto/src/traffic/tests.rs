//! Scenario and property tests of one PoP among others.

mod nodes;
mod properties;
mod scenarios;

use std::collections::BTreeMap;

use super::*;

const SECOND: u64 = 1_000;

fn node(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

fn name(at: usize) -> PopName {
    PopName::new("eu", format!("pop{at}"))
}

fn settings(prefixes: u8) -> Settings {
    let prefix = |at| format!("192.0.2.{at}/32").parse().expect("it is a prefix");
    Settings::new((0..prefixes).map(prefix).collect())
}

fn failover(at: usize, share: u32) -> FailoverTarget {
    FailoverTarget { pop: name(at), provider: None, share }
}

/// Builds the inputs of a node that knows the mesh.
fn inputs<'a>(
    me: &'a NodeReport,
    nodes: &'a BTreeMap<NodeId, NodeReport>,
    pop: &'a PopReport,
    pops: &'a BTreeMap<PopName, PopReport>,
    intents: &'a Intents,
) -> Inputs<'a> {
    Inputs { me, nodes, pop, pops, intents, is_met: true }
}

/// A healthy PoP at this load, with equal shares for its `failover_pops`.
fn pop(load_permille: u32, failover_pops: &[usize]) -> PopReport {
    PopReport {
        fitness: Fitness::Healthy,
        wants_drain: false,
        is_announced: true,
        nodes: 1,
        capacity: 1_000,
        pressure: Pressure { queue_permille: load_permille, ..Pressure::default() },
        failover_pops: failover_pops.iter().map(|at| failover(*at, 1)).collect(),
    }
}

/// PoPs of one node each, all of which decide by the same reports.
#[derive(Debug)]
struct Mesh {
    ribs: Vec<TrafficPolicy>,
    reports: Vec<PopReport>,
    intents: Vec<Intents>,
    /// Requests of clients in the last second, by PoP.
    requests_per_s: Vec<u64>,
    last: Vec<Decision>,
    now: u64,
}

impl Mesh {
    fn new(reports: Vec<PopReport>, settings: &Settings) -> Self {
        let policy = |at| TrafficPolicy::new(node(1), name(at), settings.clone());
        Self {
            ribs: (0..reports.len()).map(policy).collect(),
            intents: vec![Intents::default(); reports.len()],
            requests_per_s: vec![0; reports.len()],
            last: vec![Decision::default(); reports.len()],
            now: 0,
            reports,
        }
    }

    /// Runs one decision at every PoP, from the previous reports.
    fn step(&mut self, ms: u64) {
        self.now += ms;
        let pops = self.pops();
        for at in 0..self.ribs.len() {
            let (fitness, requests_per_s) = (self.reports[at].fitness, self.requests_per_s[at]);
            let me = NodeReport { fitness, requests_per_s, ..NodeReport::default() };
            let nodes = BTreeMap::new();
            let inputs = inputs(&me, &nodes, &self.reports[at], &pops, &self.intents[at]);
            self.last[at] = self.ribs[at].decide(&inputs, self.now);
        }
        for at in 0..self.ribs.len() {
            let is_emptying =
                self.drains(at).iter().any(|stage| stage.is_on()) || self.last[at].drain.is_on();
            let (report, intents) = (&mut self.reports[at], &self.intents[at]);
            report.is_announced = self.last[at].is_announced;
            report.wants_drain = intents.drain_pop.is_some() || intents.drain_node.is_some();
            if is_emptying {
                report.fitness = report.fitness.min(Fitness::Draining);
            }
        }
    }

    fn pops(&self) -> BTreeMap<PopName, PopReport> {
        self.reports.iter().enumerate().map(|(at, report)| (name(at), report.clone())).collect()
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.step(SECOND));
    }

    fn load(&mut self, at: usize, permille: u32) {
        self.reports[at].pressure.queue_permille = permille;
    }

    fn drain(&mut self, at: usize, drain: Option<Drain>) {
        self.intents[at].drain_pop = drain;
        self.reports[at].wants_drain = drain.is_some();
        if drain.is_none() {
            self.reports[at].fitness = Fitness::Healthy;
        }
    }

    /// How much DNS sends to each, as the first sees it.
    fn weights(&self) -> Weights {
        let (me, nodes, intents) = (NodeReport::default(), BTreeMap::new(), Intents::default());
        let pops = self.pops();
        let inputs = inputs(&me, &nodes, &self.reports[0], &pops, &intents);
        self.ribs[0].clone().weights(&inputs, self.now)
    }

    fn drains(&self, at: usize) -> &[DrainStep] {
        self.last[at].pop_decision.as_ref().map_or(&[], |pop_decision| &pop_decision.drains)
    }

    fn levels(&self, at: usize) -> &[u8] {
        self.last[at].pop_decision.as_ref().map_or(&[], |pop_decision| &pop_decision.levels)
    }

    fn attributes(&self, at: usize) -> Vec<Option<Attributes>> {
        self.last[at].adverts.iter().map(|advert| advert.attributes.clone()).collect()
    }

    fn is_announced(&self, at: usize) -> bool {
        self.last[at].is_announced
    }

    fn shed(&self, at: usize) -> usize {
        self.levels(at).iter().filter(|level| **level > 0).count()
    }
}
