//! The simulation loop: demand, route propagation and decisions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque},
    rc::Rc,
};

use super::{
    super::{
        Advert, Attributes, Drain, Fitness, Inputs, Intents, NodeReport, PopDecision, PopName, PopReport,
        Pressure, Settings, TrafficPolicy,
    },
    Figures, Plan, Sample,
    faults::{Fault, Kind},
    figures::FaultImpact,
    topology::{Installed, Topology, UPLINKS, as_received, uplink},
};
use crate::{
    NodeId,
    sim::{REGIONS, Rng},
};

const TICK_MS: u64 = 500;
/// The interval between a PoP's decisions.
const DECIDE_MS: u64 = 1_000;
/// The summary interval, and how long a dead PoP goes unnoticed.
const SUMMARY_MS: u64 = 2_000;
const BELIEVED_MS: u64 = 10_000;
/// A region's demand in a flash crowd, in percent of normal.
const FLASH_PERCENT: u64 = 170;
/// The time to detect a dead PoP's session (BFD, 100 ms x 3).
const BFD_MS: u64 = 300;

type Reports = Rc<BTreeMap<PopName, PopReport>>;

struct PopState {
    policy: Option<TrafficPolicy>,
    settings: Settings,
    fitness: Fitness,
    is_drained: bool,
    /// The drain has begun.
    is_emptying: bool,
    capacity: u64,
    adverts: Vec<Advert>,
    died_ms: u64,
    /// The delay of other PoPs' reports.
    lag_ms: u64,
    /// Demand by slice, as its routes bring it.
    carried: Vec<u64>,
}

/// A route on its way to a provider's routers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PendingUpdate {
    at_ms: u64,
    seq: u64,
    pop: usize,
    prefix: usize,
    uplink: usize,
    installed: Installed,
}

pub(super) struct Sim {
    plan: Plan,
    rng: Rng,
    topology: Topology,
    now: u64,
    live: Vec<PopState>,
    /// By PoP, prefix and uplink: installed routes, pending updates, and the last arrival time.
    installed: Vec<Installed>,
    coming: BinaryHeap<Reverse<PendingUpdate>>,
    last_coming_ms: Vec<u64>,
    seq: u64,
    /// By client and prefix.
    at: Vec<Option<usize>>,
    demand: Vec<u64>,
    surge_percent: Vec<u64>,
    clients_of: Vec<Vec<usize>>,
    views: VecDeque<(u64, Reports)>,
    faults: Vec<Fault>,
    figures: Figures,
    changes: u32,
}

impl Sim {
    /// The world of this plan; all PoPs have just started.
    pub fn new(plan: &Plan) -> Self {
        let mut rng = Rng::new(plan.seed);
        let topology = Topology::new(plan.pops.max(2), plan.headroom_permille, &mut rng);
        let (pops, clients, prefixes) = (topology.pops.len(), topology.clients.len(), plan.prefixes);
        let live = |pop: usize| {
            let settings = topology.settings(pop, prefixes);
            PopState {
                policy: Some(TrafficPolicy::new(
                    NodeId::default(),
                    topology.pops[pop].name.clone(),
                    settings.clone(),
                )),
                settings,
                fitness: Fitness::Healthy,
                is_drained: false,
                is_emptying: false,
                capacity: topology.pops[pop].capacity,
                adverts: Vec::new(),
                died_ms: 0,
                lag_ms: 300 + rng.below(1_200),
                carried: vec![0; prefixes * UPLINKS],
            }
        };
        let live: Vec<PopState> = (0..pops).map(live).collect();
        let mut clients_of = vec![Vec::new(); pops];
        for (at, client) in topology.clients.iter().enumerate() {
            client.near.iter().for_each(|(pop, _)| clients_of[*pop].push(at));
        }
        let mut sim = Self {
            plan: plan.clone(),
            rng,
            now: 0,
            installed: vec![Some(Attributes::default()); pops * prefixes * UPLINKS],
            coming: BinaryHeap::new(),
            last_coming_ms: vec![0; pops * prefixes * UPLINKS],
            seq: 0,
            at: vec![None; clients * prefixes],
            demand: vec![0; clients],
            surge_percent: vec![100; clients],
            clients_of,
            views: VecDeque::new(),
            faults: Vec::new(),
            figures: Figures {
                names: topology.pops.iter().map(|pop| pop.name.pop.clone()).collect(),
                loads: vec![Vec::new(); pops],
                changes_by_pop: vec![0; pops],
                ..Figures::default()
            },
            changes: 0,
            live,
            topology,
        };
        sim.set_demand();
        for prefix in 0..prefixes {
            (0..clients).for_each(|client| sim.choose(client, prefix));
        }
        sim
    }

    /// Advances the simulation by `ms`.
    pub fn run_for(&mut self, ms: u64) {
        let until_ms = self.now + ms;
        while self.now < until_ms {
            self.tick();
            self.now += TICK_MS;
        }
    }

    /// What a PoP carries, in thousandths of its capacity.
    pub fn load_permille(&self, pop: usize) -> u64 {
        let live = &self.live[pop];
        live.carried.iter().sum::<u64>() * 1_000 / live.capacity.max(1)
    }

    /// What was measured so far.
    pub fn into_figures(mut self) -> Figures {
        let alive = self.live.iter().filter(|live| live.policy.is_some());
        let adverts = || alive.clone().flat_map(|live| &live.adverts);
        self.figures.withdrawn = adverts().filter(|advert| advert.attributes.is_none()).count();
        self.figures.shed = adverts().filter(|advert| advert.reason.contains("level ")).count();
        let faults = std::mem::take(&mut self.faults);
        faults.into_iter().for_each(|fault| self.note(&fault));
        self.figures
    }

    fn tick(&mut self) {
        if self.now.is_multiple_of(10_000) {
            self.set_demand();
        }
        if self.now.is_multiple_of(1_000) {
            self.go_wrong();
        }
        self.arrive();
        if self.now.is_multiple_of(SUMMARY_MS) {
            self.publish_reports();
        }
        for pop in 0..self.live.len() {
            if (self.now / TICK_MS + pop as u64).is_multiple_of(DECIDE_MS / TICK_MS) {
                self.decide(pop);
            }
        }
        if self.now.is_multiple_of(1_000) {
            self.sample();
        }
    }

    /// Sets the demand of all clients by the time of day and what surges, and counts what PoPs carry anew.
    fn set_demand(&mut self) {
        let has_flash = self.plan.flash_minutes.contains(&(self.now / 60_000));
        let flash = has_flash.then_some((self.plan.seed % REGIONS.len() as u64) as u8);
        let day_permille = self.now * 1_000 / (self.plan.day_minutes.max(1) * 60_000);
        for (at, client) in self.topology.clients.iter().enumerate() {
            let usual = client.demand * self.topology.daytime_permille(client, day_permille) / 1_000;
            let percent = if flash == Some(self.topology.region(client)) { FLASH_PERCENT } else { 100 };
            self.demand[at] = usual * self.surge_percent[at] / 100 * percent / 100;
        }
        self.live.iter_mut().for_each(|live| live.carried.fill(0));
        for at in 0..self.at.len() {
            self.carry(at / self.plan.prefixes, at % self.plan.prefixes, true);
        }
    }

    /// Adds what a client wants of a prefix to what its PoP carries, or takes it off.
    fn carry(&mut self, client: usize, prefix: usize, is_more: bool) {
        let Some(pop) = self.at[client * self.plan.prefixes + prefix] else { return };
        let by = uplink(&self.topology.pops[pop], self.topology.clients[client].provider);
        let by = self.topology.pops[pop].uplinks.iter().position(|uplink| *uplink == by).unwrap_or(0);
        let carried = &mut self.live[pop].carried[prefix * UPLINKS + by];
        let demand = self.demand[client] / self.plan.prefixes as u64;
        *carried = if is_more { *carried + demand } else { *carried - demand };
    }

    /// The place of a PoP's route to a prefix at one of its providers.
    fn route(&self, pop: usize, prefix: usize, uplink: usize) -> usize {
        (pop * self.plan.prefixes + prefix) * UPLINKS + uplink
    }

    fn choose(&mut self, client: usize, prefix: usize) {
        let installed = |pop: usize, provider: usize| {
            let uplinks = &self.topology.pops[pop].uplinks;
            let by = uplinks.iter().position(|uplink| *uplink == provider)?;
            self.installed[self.route(pop, prefix, by)].as_ref()
        };
        let chosen = self.topology.choose(&self.topology.clients[client], installed);
        let at = client * self.plan.prefixes + prefix;
        if chosen != self.at[at] {
            self.carry(client, prefix, false);
            self.at[at] = chosen;
            self.carry(client, prefix, true);
        }
    }

    /// Installs due routes and reroutes clients.
    fn arrive(&mut self) {
        let mut touched: BTreeSet<(usize, usize)> = BTreeSet::new();
        while let Some(Reverse(coming)) = self.coming.peek() {
            if coming.at_ms > self.now {
                break;
            }
            let Some(Reverse(PendingUpdate { pop, prefix, uplink, installed, .. })) = self.coming.pop()
            else {
                break;
            };
            let route = self.route(pop, prefix, uplink);
            self.installed[route] = installed;
            touched.extend(self.clients_of[pop].iter().map(|client| (*client, prefix)));
        }
        for (client, prefix) in touched {
            self.choose(client, prefix);
        }
        for fault in
            self.faults.iter_mut().filter(|fault| fault.kind == Kind::Death && fault.landed_ms.is_none())
        {
            if self.live[fault.pop].carried.iter().all(|carried| *carried == 0) {
                fault.landed_ms = Some(self.now - fault.began_ms);
            }
        }
    }

    /// Sends a PoP's advert to its providers' routers.
    fn send(&mut self, pop: usize, prefix: usize, installed: &Installed, after_ms: u64) {
        for uplink in 0..UPLINKS {
            let slow_ms = if self.rng.happens(100_000) { 10_000 } else { 2_000 };
            let route = self.route(pop, prefix, uplink);
            let at_ms = self.now + after_ms + 100 + self.rng.below(slow_ms);
            // Updates arrive in order.
            let at_ms = at_ms.max(self.last_coming_ms[route]);
            self.last_coming_ms[route] = at_ms;
            self.seq += 1;
            let provider = self.topology.pops[pop].uplinks[uplink];
            let installed = installed.as_ref().map(|attributes| as_received(attributes, provider));
            self.coming.push(Reverse(PendingUpdate { at_ms, seq: self.seq, pop, prefix, uplink, installed }));
        }
    }

    fn report(&mut self, pop: usize) -> PopReport {
        let noise = 950 + self.rng.below(101);
        let load = (self.load_permille(pop) * noise / 1_000).min(10_000) as u32;
        let live = &self.live[pop];
        let pressure = Pressure {
            cpu_permille: load.min(1_000),
            queue_permille: if load > 1_000 { load } else { load / 10 },
            ..Pressure::default()
        };
        PopReport {
            fitness: if live.is_emptying { live.fitness.min(Fitness::Draining) } else { live.fitness },
            wants_drain: live.is_drained,
            is_announced: live.adverts.iter().any(|advert| advert.attributes.is_some()),
            nodes: 1,
            capacity: live.capacity,
            pressure,
            failover_pops: self.topology.pops[pop].failover_pops.clone(),
        }
    }

    /// Publishes all live PoPs' reports. A dead PoP's last report lingers for a while.
    fn publish_reports(&mut self) {
        let before = self.views.back().map(|(_, view)| Rc::clone(view)).unwrap_or_default();
        let mut reports = BTreeMap::new();
        for pop in 0..self.live.len() {
            let name = self.topology.pops[pop].name.clone();
            if self.live[pop].policy.is_some() {
                reports.insert(name, self.report(pop));
            } else if self.now - self.live[pop].died_ms < BELIEVED_MS
                && let Some(report) = before.get(&name)
            {
                reports.insert(name, report.clone());
            }
        }
        self.views.push_back((self.now, Rc::new(reports)));
        while self.views.len() > 3 {
            self.views.pop_front();
        }
    }

    fn decide(&mut self, pop: usize) {
        if self.live[pop].policy.is_none() {
            return;
        }
        let heard_ms = self.now.saturating_sub(self.live[pop].lag_ms);
        let view = self.views.iter().rev().find(|(at_ms, _)| *at_ms <= heard_ms).or(self.views.front());
        let Some(view) = view.map(|(_, view)| Rc::clone(view)) else { return };
        let report = self.report(pop);
        let live = &mut self.live[pop];
        let me = NodeReport {
            fitness: report.fitness,
            requests_per_s: live.carried.iter().sum(),
            ..NodeReport::default()
        };
        let drain_pop = live.is_drained.then(Drain::default);
        let intents = Intents { drain_pop, ..Intents::default() };
        let nodes = BTreeMap::new();
        let inputs =
            Inputs { me: &me, nodes: &nodes, pop: &report, pops: &view, intents: &intents, is_met: true };
        let Some(policy) = &mut live.policy else { return };
        let decision = policy.decide(&inputs, self.now);
        live.is_emptying = decision.pop_decision.as_ref().is_some_and(PopDecision::is_draining);
        let adverts = decision.adverts;
        let is_first = live.adverts.is_empty() && self.now < SUMMARY_MS;
        let before = std::mem::replace(&mut live.adverts, adverts.clone());
        for (prefix, advert) in adverts.iter().enumerate() {
            let was = before.get(prefix).and_then(|before| before.attributes.as_ref());
            if was != advert.attributes.as_ref() && !is_first {
                self.changes += 1;
                self.figures.changes_by_pop[pop] += 1;
                self.send(pop, prefix, &advert.attributes, 0);
            }
        }
    }

    /// Faults begin and end.
    fn go_wrong(&mut self) {
        let (over, going) =
            std::mem::take(&mut self.faults).into_iter().partition(|fault: &Fault| fault.ends_ms <= self.now);
        self.faults = going;
        let over: Vec<Fault> = over;
        over.iter().for_each(|fault| self.end(fault));
        let pops = self.live.len();
        let per_million = self.plan.faults_per_minute * pops as u64 * 1_000 / 60;
        // The first minute has no faults.
        if self.now < 60_000 || !self.rng.happens(per_million as u32) {
            return;
        }
        let fault = Fault::random(pops, self.now, &mut self.rng);
        if self.faults.iter().all(|other| other.pop != fault.pop) {
            self.begin(fault);
        }
    }

    fn begin(&mut self, mut fault: Fault) {
        let pop = fault.pop;
        match fault.kind {
            Kind::Death => {
                let live = &mut self.live[pop];
                (live.policy, live.died_ms) = (None, self.now);
                live.adverts.clear();
                (0..self.plan.prefixes).for_each(|prefix| self.send(pop, prefix, &None, BFD_MS));
            }
            Kind::Half => self.live[pop].capacity = self.topology.pops[pop].capacity / 2,
            Kind::Degradation => self.live[pop].fitness = Fitness::Degraded,
            Kind::Surge => {
                fault.surging = self.by_busier_provider(pop);
                let percent = 300 + self.rng.below(400);
                self.set_surge(&fault.surging, percent);
            }
            Kind::Drain => self.live[pop].is_drained = true,
        }
        self.faults.push(fault);
    }

    fn end(&mut self, fault: &Fault) {
        let name = self.topology.pops[fault.pop].name.clone();
        let live = &mut self.live[fault.pop];
        live.capacity = self.topology.pops[fault.pop].capacity;
        (live.fitness, live.is_drained) = (Fitness::Healthy, false);
        if live.policy.is_none() {
            live.policy = Some(TrafficPolicy::new(NodeId::default(), name, live.settings.clone()));
        }
        self.set_surge(&fault.surging, 100);
        self.note(fault);
    }

    fn note(&mut self, fault: &Fault) {
        let Fault { landed_ms, settled_ms, .. } = *fault;
        self.figures.felt.push(FaultImpact { kind: fault.kind.name(), landed_ms, settled_ms });
    }

    /// The clients of the busier of a PoP's providers that come to it for any prefix.
    fn by_busier_provider(&self, pop: usize) -> Vec<usize> {
        let carried = |by: usize| self.live[pop].carried.iter().skip(by).step_by(UPLINKS).sum::<u64>();
        let by = (0..UPLINKS).max_by_key(|by| carried(*by)).unwrap_or(0);
        let prefixes = self.plan.prefixes;
        let comes = |client: &usize| {
            let at = &self.at[client * prefixes..(client + 1) * prefixes];
            let provider = uplink(&self.topology.pops[pop], self.topology.clients[*client].provider);
            at.contains(&Some(pop)) && provider == self.topology.pops[pop].uplinks[by]
        };
        (0..self.topology.clients.len()).filter(comes).collect()
    }

    fn set_surge(&mut self, clients: &[usize], percent: u64) {
        clients.iter().for_each(|client| self.surge_percent[*client] = percent);
    }

    fn sample(&mut self) {
        let loads: Vec<u64> = (0..self.live.len()).map(|pop| self.load_permille(pop)).collect();
        let (mut all, mut dead, mut over, mut excess) = (0_u64, 0_u64, 0_u64, 0_u64);
        for (live, load) in self.live.iter().zip(&loads) {
            let carried: u64 = live.carried.iter().sum();
            all += carried;
            match live.policy {
                None => dead += carried,
                Some(_) if *load > 1_000 => {
                    over += carried;
                    excess += carried - live.capacity;
                }
                Some(_) => {}
            }
        }
        let ppm = |part: u64| (part * 1_000_000 / all.max(1)) as u32;
        self.figures.samples.push(Sample {
            at_ms: self.now,
            changes: std::mem::take(&mut self.changes),
            dead_ppm: ppm(dead),
            overloaded_ppm: ppm(over),
            excess_ppm: ppm(excess),
        });
        if self.now.is_multiple_of(Figures::LOAD_EVERY_MS) {
            for (pop, load) in loads.iter().enumerate() {
                let load = self.live[pop].policy.as_ref().map(|_| *load as u32);
                self.figures.loads[pop].push(load);
            }
        }
        self.settle(&loads);
    }

    /// Marks faults as settled, once they have had time to take effect.
    fn settle(&mut self, loads: &[u64]) {
        let place: BTreeMap<&PopName, usize> =
            self.topology.pops.iter().enumerate().map(|(at, pop)| (&pop.name, at)).collect();
        for fault in self.faults.iter_mut() {
            let failover_pops = self.topology.pops[fault.pop]
                .failover_pops
                .iter()
                .filter_map(|failover| place.get(&failover.pop));
            let is_alive = self.live[fault.pop].policy.is_some();
            let is_over =
                failover_pops.copied().chain(is_alive.then_some(fault.pop)).any(|pop| loads[pop] > 1_000);
            let is_landed = fault.kind != Kind::Death || fault.landed_ms.is_some();
            match fault.settled_ms {
                // Overload that comes later counts as well: the fault was not settled.
                Some(_) if is_over => fault.settled_ms = None,
                None if !is_over && is_landed => fault.settled_ms = Some(self.now - fault.began_ms),
                _ => {}
            }
        }
    }
}

/// Controls for test scenarios.
#[cfg(test)]
impl Sim {
    pub fn now_ms(&self) -> u64 {
        self.now
    }

    /// Raises demand from a PoP's busier provider until its total load is `load_permille`.
    pub fn surge(&mut self, pop: usize, load_permille: u64, lasts_ms: u64) {
        let clients = self.by_busier_provider(pop);
        let surging: u64 = clients.iter().map(|client| self.demand[*client]).sum();
        let rest = self.live[pop].carried.iter().sum::<u64>().saturating_sub(surging);
        let wanted = (self.live[pop].capacity * load_permille / 1_000).saturating_sub(rest);
        let mut fault = Fault::new(Kind::Surge, pop, self.now, lasts_ms);
        fault.surging = clients;
        self.set_surge(&fault.surging, wanted * 100 / surging.max(1));
        self.faults.push(fault);
        self.set_demand();
    }

    /// Reduces a PoP's capacity until its load is `load_permille`.
    pub fn shrink(&mut self, pop: usize, load_permille: u64) {
        let live = &mut self.live[pop];
        live.capacity = live.carried.iter().sum::<u64>() * 1_000 / load_permille.max(1);
    }

    /// Sets a PoP's capacity.
    pub fn resize(&mut self, pop: usize, capacity: u64) {
        self.live[pop].capacity = capacity;
    }

    pub fn capacity(&self, pop: usize) -> u64 {
        self.live[pop].capacity
    }

    /// Reduces every PoP's capacity until its load is `load_permille`.
    pub fn overload_all(&mut self, load_permille: u64) {
        (0..self.live.len()).for_each(|pop| self.shrink(pop, load_permille));
    }
}
