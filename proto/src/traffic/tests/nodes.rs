//! Several nodes of one PoP.

use super::*;

/// The nodes of one PoP, beside two other PoPs at 30 %.
struct TestPop {
    ribs: Vec<TrafficPolicy>,
    reports: BTreeMap<NodeId, NodeReport>,
    pops: BTreeMap<PopName, PopReport>,
    intents: Intents,
    last: BTreeMap<NodeId, Decision>,
    /// In thousandths; each node sees 4.5 % more than the one before.
    load: u32,
    is_met: bool,
    now: u64,
}

impl TestPop {
    fn new(nodes: u8, settings: &Settings) -> Self {
        Self {
            ribs: (1..=nodes).map(|byte| TrafficPolicy::new(node(byte), name(0), settings.clone())).collect(),
            reports: (1..=nodes).map(|byte| (node(byte), started(byte))).collect(),
            pops: [1, 2].map(|at| (name(at), pop(300, &[0]))).into(),
            intents: Intents::default(),
            last: BTreeMap::new(),
            load: 300,
            is_met: true,
            now: 0,
        }
    }

    /// Runs all live nodes, each deciding from the previous second's reports.
    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += SECOND;
            let told = self.reports.clone();
            for (at, policy) in self.ribs.iter_mut().enumerate() {
                let me = policy.me;
                let Some(own) = told.get(&me) else { continue };
                let others = told.iter().filter(|(other, _)| **other != me);
                let others = others.map(|(other, report)| (*other, report.clone())).collect();
                let report = PopReport {
                    fitness: told.values().map(|node| node.fitness).max().unwrap_or_default(),
                    wants_drain: self.intents.drain_pop.is_some(),
                    nodes: told.len() as u32,
                    capacity: 1_000 * told.len() as u64,
                    ..pop(self.load + 45 * at as u32, &[1, 2])
                };
                let drain_node = own.wants_drain.then(Drain::default);
                let intents = Intents { drain_node, ..self.intents.clone() };
                let inputs = inputs(own, &others, &report, &self.pops, &intents);
                let inputs = Inputs { is_met: self.is_met, ..inputs };
                let decision = policy.decide(&inputs, self.now);
                let Some(said) = self.reports.get_mut(&me) else { continue };
                said.is_announced = decision.is_announced;
                said.pop_decision.clone_from(&decision.pop_decision);
                said.notes.clone_from(&decision.told_notes);
                if decision.drain.is_on() {
                    said.fitness = said.fitness.min(Fitness::Draining);
                }
                self.last.insert(me, decision);
            }
        }
    }

    fn restart(&mut self, byte: u8) {
        let at = usize::from(byte) - 1;
        self.ribs[at] = TrafficPolicy::new(node(byte), name(0), Settings::clone(&self.ribs[at].settings));
        self.reports.insert(node(byte), started(byte));
    }

    /// What each announces.
    fn adverts(&self) -> Vec<Vec<Option<Attributes>>> {
        let living = self.reports.keys().filter_map(|node| self.last.get(node));
        let adverts = living.map(|decision| decision.adverts.iter().map(|advert| advert.attributes.clone()));
        adverts.map(Iterator::collect).collect()
    }

    fn announced(&self) -> usize {
        self.reports.values().filter(|report| report.is_announced).count()
    }

    fn are_alike(&self) -> bool {
        let adverts = self.adverts();
        adverts.iter().all(|other| *other == adverts[0])
    }
}

/// A healthy node without a decision yet.
fn started(byte: u8) -> NodeReport {
    let name = format!("lon-{byte}");
    NodeReport { name, fitness: Fitness::Healthy, capacity: 1_000, ..NodeReport::default() }
}

fn is_shed(adverts: &[Option<Attributes>]) -> bool {
    adverts.iter().flatten().any(|attributes| attributes.med > 0)
}

/// Nodes with slightly different loads announce the same, and a new leader continues from the old one's state. A
/// restarted node adopts that state even if it has the lowest id.
#[test]
fn nodes_of_a_pop_follow_one_of_them_and_take_over_when_it_dies_or_restarts() {
    let mut house = TestPop::new(3, &settings(8));
    house.load = 850;
    house.run(30);
    assert!(!is_shed(&house.adverts()[0]), "the first is not above");
    house.load = 1_100;
    house.run(5);
    house.load = 700;
    house.run(2);
    let shed = house.adverts();
    assert!(is_shed(&shed[0]) && house.are_alike());
    for restarted in [1, 3, 1, 2] {
        house.restart(restarted);
        house.run(5);
        assert_eq!(house.adverts(), shed, "node {restarted} restarted");
    }
    house.reports.remove(&node(1));
    house.run(20);
    assert_eq!(house.adverts(), shed[1..], "the next goes on where the first was");
    (1..=3).for_each(|byte| house.restart(byte));
    house.run(5);
    assert!(house.are_alike() && !is_shed(&house.adverts()[0]), "nobody is left who knew");
    assert_eq!(house.announced(), 3);
}

#[test]
fn a_drain_of_the_pop_outlives_a_restart_of_its_decider() {
    let mut house = TestPop::new(2, &settings(4));
    house.run(5);
    (house.intents.drain_pop, house.load) = (Some(Drain::default()), 5);
    house.ribs.iter_mut().for_each(|policy| Arc::make_mut(&mut policy.settings).drain.step_ms = 1_000);
    house.run(60);
    let drained = house.last[&node(2)].pop_decision.clone().expect("it has decided");
    assert!(drained.drains.iter().all(|stage| stage.is_on()), "{drained:?}");
    house.restart(1);
    for _ in 0..20 {
        house.run(1);
        let stances: Vec<_> =
            house.reports.values().filter_map(|report| report.pop_decision.as_ref()).collect();
        assert!(!stances.is_empty());
        assert!(
            stances.iter().all(|pop_decision| pop_decision.drains.iter().all(|stage| stage.is_on())),
            "{stances:?}"
        );
    }
}

#[test]
fn before_the_mesh_is_known_nothing_is_announced_decided_or_weighed() {
    let mut settings = settings(1);
    settings.places = [(name(0), Places::default())].into();
    let mut house = TestPop::new(1, &settings);
    house.is_met = false;
    house.reports.values_mut().for_each(|report| report.fitness = Fitness::Degraded);
    house.run(60);
    let last = &house.last[&node(1)];
    assert!(!last.is_announced && last.pop_decision.is_none(), "{last:?}");
    let own = pop(0, &[]);
    let (me, nodes, pops, intents) =
        (NodeReport::default(), BTreeMap::new(), BTreeMap::new(), Intents::default());
    let inputs = |is_met| Inputs { is_met, ..inputs(&me, &nodes, &own, &pops, &intents) };
    assert!(!house.ribs[0].weights(&inputs(false), house.now).is_decided());
    assert!(house.ribs[0].weights(&inputs(true), house.now).is_decided());
    house.is_met = true;
    house.run(1);
    assert!(!house.last[&node(1)].is_announced, "it ails, and others serve");
    house.pops.clear();
    house.run(1);
    assert!(house.last[&node(1)].is_announced);
}

/// A node that has no routes, or hangs, may be the lowest.
#[test]
fn a_silent_node_is_awaited_only_briefly() {
    let mut house = TestPop::new(3, &settings(1));
    house.ribs.remove(0);
    house.run(2);
    assert_eq!(house.announced(), 0);
    house.run(4);
    assert_eq!(house.announced(), 2);
    assert!(house.last.values().all(|decision| decision.decider == node(2)));
}

/// Regression: a lightly loaded PoP counted as drained while clients remained, and one with peer traffic never did.
#[test]
fn a_pop_is_drained_when_no_clients_come_to_any_of_its_nodes_whatever_its_load_is() {
    let mut house = TestPop::new(2, &settings(1));
    house.run(5);
    (house.intents.drain_pop, house.load) = (Some(Drain::default()), 5);
    house.reports.get_mut(&node(2)).expect("it is there").requests_per_s = 20;
    house.run(60);
    assert_eq!(house.announced(), 2, "clients of the other node still come");
    house.load = 300;
    house.reports.get_mut(&node(2)).expect("it is there").requests_per_s = 0;
    house.run(2);
    assert_eq!(house.announced(), 0);
}

/// Regression: a drain began at once and overloaded the neighbours, and a node's drain never ended because nothing was
/// announced.
#[test]
fn where_dns_alone_sends_clients_drains_wait_for_room_and_end_when_traffic_is_gone() {
    let stages =
        |house: &TestPop, byte| house.last[&node(byte)].pop_decision.clone().expect("it has decided").drains;
    let mut house = TestPop::new(2, &settings(0));
    house.pops.values_mut().for_each(|pop| (pop.is_announced, pop.pressure.queue_permille) = (false, 840));
    house.run(5);
    house.intents.drain_pop = Some(Drain::default());
    house.run(60);
    assert_eq!(stages(&house, 2), [DrainStep::Waiting]);
    let notes = &house.last[&node(1)].notes;
    assert!(notes[0].starts_with("the PoP: drain staged; eu/pop1 has room for 10 of"), "{notes:?}");
    house.pops.values_mut().for_each(|pop| pop.pressure.queue_permille = 100);
    house.reports.get_mut(&node(2)).expect("it is there").requests_per_s = 1;
    house.run(60);
    assert_eq!(stages(&house, 2), [DrainStep::Asked]);
    house.reports.get_mut(&node(2)).expect("it is there").requests_per_s = 0;
    house.run(2);
    assert_eq!(stages(&house, 2), [DrainStep::Withdrawn]);
    house.intents.drain_pop = None;
    house.run(2);
    house.reports.get_mut(&node(2)).expect("it is there").wants_drain = true;
    house.run(15);
    assert_eq!(house.last[&node(2)].drain, DrainStep::Withdrawn);
}

/// Regression: a non-deciding node reported no reason for a waiting drain, or a stale one.
#[test]
fn every_node_reports_why_the_pop_waits_and_which_node_decides_its_shedding() {
    let mut house = TestPop::new(2, &settings(1));
    let first = house.reports.remove(&node(1)).expect("it is there");
    house.run(5);
    house.intents.drain_pop = Some(Drain::default());
    for load in [840, 830] {
        house.pops.values_mut().for_each(|pop| pop.pressure.queue_permille = load);
        // A new node decides only after traffic has settled.
        house.run(60);
        let room = format!("192.0.2.0/32: drain staged; eu/pop1 has room for {} of", 850 - load);
        for (node, last) in &house.last {
            assert!(last.notes.len() == 1 && last.notes[0].starts_with(&room), "{node}: {:?}", last.notes);
        }
        house.reports.entry(node(1)).or_insert_with(|| first.clone());
    }
    assert_eq!(house.last.len(), 2);
    (house.intents.drain_pop, house.load) = (None, 1_100);
    house.pops.values_mut().for_each(|pop| (pop.capacity, pop.pressure.queue_permille) = (9_000, 100));
    house.run(10);
    let reason = &house.last[&node(2)].adverts[0].reason;
    assert_eq!(reason, "announced; level 1: shed, as lon-1 decided");
}

/// Regression: each node counted on the other staying, or on nodes that carried no traffic.
#[test]
fn of_nodes_that_leave_at_once_only_so_many_go_as_the_rest_can_carry() {
    let is_on = |house: &TestPop| house.last.values().filter(|last| last.drain.is_on()).count();
    let mut house = TestPop::new(4, &settings(1));
    house.load = 550;
    house.run(5);
    let drain = |house: &mut TestPop, byte| {
        house.reports.get_mut(&node(byte)).expect("it is there").wants_drain = true;
    };
    drain(&mut house, 1);
    drain(&mut house, 2);
    house.run(20);
    assert_eq!(is_on(&house), 1, "2200 would be at two of 1000");
    assert!(house.last[&node(2)].notes.iter().any(|note| note.contains("load")), "{:?}", house.last);
    let mut house = TestPop::new(4, &settings(1));
    house.load = 550;
    house.run(5);
    for byte in [2, 3] {
        house.reports.get_mut(&node(byte)).expect("it is there").fitness = Fitness::Degraded;
    }
    house.run(20);
    assert_eq!(house.announced(), 3);
    let mut house = TestPop::new(4, &settings(1));
    house.load = 400;
    house.run(5);
    for byte in [3, 4] {
        let idle = house.reports.get_mut(&node(byte)).expect("it is there");
        (idle.fitness, idle.wants_drain) = (Fitness::Draining, true);
    }
    drain(&mut house, 1);
    house.run(20);
    assert!(!house.last[&node(1)].drain.is_on(), "1600 would be at one of 1000");
}

/// Regression: adopted decisions went unchecked, allowing out-of-range levels and uncovered withdrawals.
#[test]
fn an_adopted_decision_is_bounded_and_never_withdraws_the_last_route() {
    let mut settings = settings(1);
    settings.levels.med_step = 20_000_000;
    let mut house = TestPop::new(2, &settings);
    house.ribs.remove(0);
    house.pops.clear();
    let hostile = PopDecision {
        settings_hash: pop_decision::hash_of(&settings),
        levels: vec![255],
        drains: vec![DrainStep::Withdrawn],
        overrides: vec![(255, u32::MAX)],
    };
    house.reports.get_mut(&node(1)).expect("it is there").pop_decision = Some(hostile.clone());
    house.run(5);
    let adverts = house.adverts();
    let attributes = adverts[0][0].clone().expect("the last route of all stays");
    assert_eq!((attributes.prepends, attributes.med), (PREPENDS_MAX, u32::MAX));
    let adopted = house.last[&node(2)].pop_decision.clone().expect("it adopted");
    assert_eq!((adopted.levels, adopted.drains), (vec![4], vec![DrainStep::Pressed(3)]));
    house.pops.insert(name(1), pop(300, &[]));
    house.run(1);
    assert_eq!(
        house.last[&node(2)].pop_decision.as_ref().map(|pop_decision| &pop_decision.drains),
        Some(&hostile.drains)
    );
}

/// Regression: levels for a different prefix list of equal length were adopted.
#[test]
fn a_decision_made_with_other_settings_is_reported_and_not_followed() {
    let mut other = settings(2);
    other.levels.prepends_max = 5;
    assert_ne!(pop_decision::hash_of(&other), pop_decision::hash_of(&settings(2)));
    other.levels.prepends_max = 3;
    other.load.high_permille = 950;
    assert_eq!(
        pop_decision::hash_of(&other),
        pop_decision::hash_of(&settings(2)),
        "bounds of load mean nothing to others"
    );
    other.prefixes.reverse();
    let mut house = TestPop::new(2, &settings(2));
    house.ribs[0] = TrafficPolicy::new(node(1), name(0), other);
    house.run(5);
    assert_eq!(house.last[&node(2)].decider, node(2));
    let note = "these nodes have different route settings and decide independently: lon-1";
    assert_eq!(house.last[&node(2)].notes, [note]);
}
