use starling_proto::{
    members::{Addresses, Health, Profile},
    ring::Ring,
    ticket::{Claim, Ticket},
    traffic::{PopReport, Pops},
};

use super::*;

const HEALTHY: Health =
    Health { ready: true, draining: false, origins_ok: true, disk_ok: true, fenced: true };

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn member(number: u8, pop: &str, health: Health) -> Member {
    let claim = Claim {
        node: id(number),
        name: format!("{pop}-{number}"),
        region: "eu".into(),
        pop: pop.into(),
        may_shield: true,
        expires_ms: u64::MAX,
    };
    let nowhere = ([127, 0, 0, 1], 1).into();
    let profile = Profile {
        ticket: Ticket { claim, signature: None },
        incarnation: 1,
        addresses: Addresses { mesh: nowhere, link_quic: nowhere },
        weight: 100,
    };
    let mut member = Member { health, ..Member::new(profile, Status::Alive) };
    member.routes.is_announced = true;
    member
}

/// A driver of node 1 in `eu/lon`, which sees these nodes.
fn driver(members: Vec<Member>) -> (Driver, Routes, watch::Receiver<Arc<Vec<Advert>>>) {
    let pops = Pops {
        own: PopReport { nodes: 1, fitness: Fitness::Healthy, ..PopReport::default() },
        ..Pops::default()
    };
    let view = Arc::new(View {
        me: id(1),
        members: members.into_iter().map(|member| (member.profile.node(), member)).collect(),
        ring: Arc::new(Ring::new(&[(id(1), 100)])),
        previous: None,
        hot: Arc::default(),
        pops: Arc::new(pops),
    });
    let mut settings = Settings::default();
    settings.routes.prefixes = vec!["192.0.2.0/24".parse().unwrap()];
    let (adverts, told) = watch::channel(Arc::default());
    let parts = Parts {
        me: id(1),
        pop: PopName::new("eu", "lon"),
        settings,
        view: Arc::new(move || Arc::clone(&view)),
        changes: None,
        clients: Arc::new(Clients::default),
        is_met: Arc::new(|| true),
        is_told: Arc::new(|| true),
        clock: Clock::start(),
        adverts,
        weights: watch::channel(Arc::default()).0,
        catalog: watch::channel(Arc::default()).1,
    };
    let (routes, mailbox) = Routes::channel(parts.clock);
    let driver = Driver::new(parts, mailbox);
    (driver, routes, told)
}

fn is_announced(told: &watch::Receiver<Arc<Vec<Advert>>>) -> bool {
    told.borrow().iter().any(|advert| advert.attributes.is_some())
}

#[test]
fn a_node_that_is_well_announces_and_one_that_leaves_withdraws_everything() {
    let (mut driver, routes, told) = driver(vec![member(1, "lon", HEALTHY)]);
    assert!(routes.now().is_none(), "nothing is told before it is decided");
    driver.decide();
    assert!(is_announced(&told) && routes.now().is_some());
    let (reply, _answer) = oneshot::channel();
    driver.answer(Command::Leave { reply });
    assert!(!is_announced(&told));
    driver.decide();
    assert!(!is_announced(&told), "it stays so");
    assert_eq!(told.borrow().len(), 1, "and is said of each prefix");
}

#[test]
fn a_node_announces_nothing_before_it_knows_the_mesh() {
    let (mut driver, _routes, told) = driver(vec![member(1, "lon", HEALTHY)]);
    driver.parts.is_met = Arc::new(|| false);
    driver.decide();
    assert!(!is_announced(&told) && !driver.parts.weights.borrow().is_decided());
    driver.parts.is_met = Arc::new(|| true);
    driver.decide();
    assert!(is_announced(&told));
}

#[test]
fn a_route_that_no_router_has_is_not_reported_as_announced() {
    let (mut driver, _routes, told) = driver(vec![member(1, "lon", HEALTHY)]);
    assert!(driver.decide().is_told);
    driver.parts.is_told = Arc::new(|| false);
    assert!(!driver.decide().is_told && is_announced(&told), "the others do not rely on it");
}

#[test]
fn a_node_that_is_not_there_yet_announces_nothing() {
    let (mut driver, _routes, told) = driver(vec![member(1, "lon", Health::default())]);
    driver.decide();
    assert!(!is_announced(&told));
}

#[test]
fn a_pop_drain_is_adopted_only_from_nodes_of_that_pop() {
    let drained = |number, pop| {
        let mut other = member(number, pop, HEALTHY);
        other.routes.drain_pop = PopDrain { set_ms: 5, wanted: Some(Drain { force: true }) };
        other
    };
    let (mut driver, ..) = self::driver(vec![member(1, "lon", HEALTHY), drained(2, "par")]);
    assert_eq!(driver.decide().drain_pop.wanted, None);
    let (mut driver, ..) = self::driver(vec![member(1, "lon", HEALTHY), drained(2, "lon")]);
    assert_eq!(driver.decide().drain_pop.wanted, Some(Drain { force: true }));
    let (reply, mut answer) = oneshot::channel();
    driver.answer(Command::Drain { what: DrainScope::Pop, wanted: None, reply });
    assert_eq!(answer.try_recv().unwrap().drain_pop.wanted, None, "the last word counts");
}

#[tokio::test(start_paused = true)]
async fn a_flapping_node_stays_withdrawn_until_its_penalty_has_decayed() {
    let (mut driver, _routes, adverts) = driver(vec![member(1, "lon", HEALTHY), member(2, "lon", HEALTHY)]);
    driver.decide();
    // Returns the seconds until the route follows a change of health.
    let mut change = async |ready: bool| {
        let mut view = View::clone(&(driver.parts.view)());
        view.members.insert(id(1), member(1, "lon", Health { ready, ..HEALTHY }));
        let view = Arc::new(view);
        driver.parts.view = Arc::new(move || Arc::clone(&view));
        for seconds in 0..3_600 {
            driver.decide();
            if is_announced(&adverts) == ready {
                return seconds;
            }
            tokio::time::advance(TICK).await;
        }
        panic!("the route did not follow within an hour");
    };
    let mut withdrawn_s = Vec::new();
    for _ in 0..3 {
        assert!(change(false).await <= 5, "damping never delays a withdrawal");
        withdrawn_s.push(change(true).await);
    }
    // The third flap brings the penalty to almost 3,000, which takes two half-lives of five minutes to fall to 750.
    assert!(matches!(withdrawn_s[..], [..=60, ..=60, 540..=600]), "{withdrawn_s:?}");
    tokio::time::advance(Duration::from_secs(3_600)).await;
    change(false).await;
    assert_eq!(change(true).await, withdrawn_s[0], "the flaps are forgotten");
}

#[test]
fn a_rate_counts_whole_seconds_and_rounds_up() {
    let mut rate = Rate::default();
    assert_eq!(rate.per_s(7, 1_000), 7, "nothing is known yet");
    assert_eq!(rate.per_s(9, 1_500), 7, "too soon");
    assert_eq!(rate.per_s(9, 5_000), 1);
    assert_eq!(rate.per_s(9, 6_000), 0);
}
