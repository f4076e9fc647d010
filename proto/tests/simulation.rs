//! Seeded membership simulations of 200 nodes: healthy nodes stay, and dead ones are detected.
//!
//! A failure names its seed; `STARLING_SEED=N` runs that seed alone. Figures for thousands of nodes are printed
//! by `cargo run --release -p starling-benches --bin mesh-sim`.

use starling_proto::{
    members::Status,
    sim::{
        Micros, Node,
        membership::{ClusterSettings, Errors, SECOND, SimCluster},
    },
};

/// Runs a scenario with one seed, or with three under `STARLING_LONG=1`. The variables are read when the test is built.
fn on_every_seed(story: impl Fn(u64)) {
    let named = option_env!("STARLING_SEED");
    let usual = if option_env!("STARLING_LONG") == Some("1") { vec![1, 2, 3] } else { vec![1] };
    let seeds = named.map_or(usual, |seed| vec![seed.parse().expect("STARLING_SEED is a number")]);
    for seed in seeds {
        let _tells = Repro(seed);
        story(seed);
    }
}

/// Prints how to rerun a failing seed.
struct Repro(u64);

impl Drop for Repro {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let name = std::thread::current().name().unwrap_or_default().to_owned();
            eprintln!("STARLING_SEED={} cargo test -p starling-proto --test simulation {name}", self.0);
        }
    }
}

fn cluster(seed: u64) -> SimCluster {
    SimCluster::settled(seed, &ClusterSettings::default(), &[])
}

fn ms(ms: u64) -> Micros {
    ms * 1_000
}

const NONE: Errors = Errors { dead: 0, suspected: 0 };

/// The timeouts, plus the time for a watcher's report and for each node's own probes.
const PASSED_OVER_WITHIN: Micros = 2_000_000 + 5 * 500_000;
const DEAD_WITHIN: Micros = 6_000_000 + 5 * 500_000;

#[test]
fn all_know_all_a_few_seconds_after_the_start() {
    on_every_seed(|seed| {
        let cluster = cluster(seed);
        assert!(cluster.up().into_iter().all(|node| cluster.sees_the_truth(node)));
        assert_eq!(cluster.errors(0), NONE);
    });
}

#[test]
fn no_healthy_node_is_declared_dead_or_suspected_where_five_percent_is_lost() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let since = cluster.sim.now();
        cluster.network().lose(50_000);
        cluster.run(20);
        assert_eq!(cluster.errors(since), NONE);
        assert!(cluster.up().into_iter().all(|node| cluster.sees_its_pop(node)));
    });
}

#[test]
fn a_node_that_loses_a_third_of_all_is_not_declared_dead() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let since = cluster.sim.now();
        cluster.network().lose_at(4, 330_000);
        cluster.run(20);
        assert_eq!(cluster.errors(since).dead, 0);
        cluster.network().lose_at(4, 0);
        let all_well = |cluster: &SimCluster| cluster.up().into_iter().all(|node| cluster.sees_its_pop(node));
        assert!(cluster.time_until(SECOND, 10, all_well).is_some());
    });
}

#[test]
fn two_nodes_that_cannot_reach_each_other_pass_each_other_over_and_nobody_dies() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let since = cluster.sim.now();
        let cuts = cluster.network().cut(&[0], &[1]);
        cluster.run(20);
        assert_eq!(cluster.status(0, 1), Some(Status::Suspect));
        assert_eq!(cluster.status(1, 0), Some(Status::Suspect));
        let others = |of: Node| cluster.neighbours(of).into_iter().filter(move |by| *by > 1);
        assert!(others(0).all(|by| cluster.status(by, 0) == Some(Status::Alive)));
        assert!(others(1).all(|by| cluster.status(by, 1) == Some(Status::Alive)));
        assert_eq!(cluster.errors(since).dead, 0);
        cuts.into_iter().for_each(|cut| cluster.network().heal(cut));
        cluster.run(6);
        assert_eq!((cluster.status(0, 1), cluster.status(1, 0)), (Some(Status::Alive), Some(Status::Alive)));
    });
}

#[test]
fn a_path_cut_one_way_kills_nobody() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let since = cluster.sim.now();
        let cut = cluster.network().cut_one_way(&[0, 1, 2], &[3]);
        cluster.run(20);
        assert_eq!(cluster.errors(since).dead, 0);
        cluster.network().heal(cut);
        cluster.run(6);
        assert!(cluster.up().into_iter().all(|node| cluster.sees_its_pop(node)));
    });
}

#[test]
fn the_dead_are_passed_over_and_dead_to_their_whole_pop_within_the_bounds() {
    on_every_seed(|seed| {
        for (node, dies) in [
            (3, SimCluster::kill as fn(&mut SimCluster, Node)),
            (23, SimCluster::unplug),
            (43, SimCluster::pause),
        ] {
            let mut cluster = cluster(seed);
            let since = cluster.sim.now();
            dies(&mut cluster, node);
            cluster.run(9);
            let within = |status, bound: Micros| {
                cluster
                    .times_to(status, node, since)
                    .iter()
                    .all(|took| took.is_some_and(|took| took <= bound))
            };
            assert!(
                within(Status::Suspect, PASSED_OVER_WITHIN),
                "{:?}",
                cluster.times_to(Status::Suspect, node, since)
            );
            assert!(within(Status::Dead, DEAD_WITHIN), "{:?}", cluster.times_to(Status::Dead, node, since));
            let too_soon = |took: &Option<Micros>| took.is_some_and(|took| took < ms(6_000 - 1_000));
            assert!(!cluster.times_to(Status::Dead, node, since).iter().any(too_soon));
            assert_eq!(cluster.errors(since), NONE, "and nobody else is");
        }
    });
}

#[test]
fn a_departing_node_leaves_the_ring_at_once() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        cluster.stop(7);
        cluster.run(1);
        assert!(cluster.neighbours(7).into_iter().all(|by| cluster.status(by, 7) == Some(Status::Left)));
    });
}

#[test]
fn a_paused_node_is_taken_back_at_once_and_blames_nobody_for_its_pause() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        cluster.pause(5);
        cluster.run(15);
        cluster.resume(5);
        let resumed_at = cluster.sim.now();
        cluster.run(2);
        assert!(cluster.neighbours(5).into_iter().all(|by| cluster.status(by, 5) == Some(Status::Alive)));
        let turns = cluster.sim.machine(5).expect("it runs").turns();
        let blamed = turns.iter().filter(|turn| turn.at >= resumed_at && turn.to == Status::Dead).count();
        assert_eq!(blamed, 0);
    });
}

#[test]
fn a_region_that_was_parted_is_seen_by_all_again() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let since = cluster.sim.now();
        let region = cluster.world().region(1);
        let cuts = cluster.network().part(&region);
        cluster.run(40);
        assert_eq!(cluster.errors(since), NONE, "no PoP was parted");
        assert!(
            !cluster.sees_the_truth(0) && !cluster.sees_the_truth(region[0]),
            "the region is gone to the others"
        );
        cuts.into_iter().for_each(|cut| cluster.network().heal(cut));
        let all_see_all =
            |cluster: &SimCluster| cluster.up().into_iter().all(|node| cluster.sees_the_truth(node));
        assert!(cluster.time_until(SECOND, 60, all_see_all).is_some());
    });
}

#[test]
fn two_halves_of_a_pop_become_one_again() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let cuts =
            cluster.network().cut(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9], &[10, 11, 12, 13, 14, 15, 16, 17, 18, 19]);
        // The rest of the world carries no heartbeats of this PoP: to each other, the halves are dead.
        cluster.run(12);
        assert_eq!((cluster.status(0, 10), cluster.status(10, 0)), (Some(Status::Dead), Some(Status::Dead)));
        assert_eq!(
            (cluster.status(0, 9), cluster.status(10, 19)),
            (Some(Status::Alive), Some(Status::Alive))
        );
        cuts.into_iter().for_each(|cut| cluster.network().heal(cut));
        let all_see_all =
            |cluster: &SimCluster| cluster.up().into_iter().all(|node| cluster.sees_the_truth(node));
        assert!(cluster.time_until(SECOND, 60, all_see_all).is_some());
    });
}

#[test]
fn a_pop_that_restarts_as_a_whole_knows_itself_again() {
    on_every_seed(|seed| {
        let mut cluster = cluster(seed);
        let pop = cluster.world().pop(2);
        pop.iter().for_each(|node| cluster.kill(*node));
        cluster.run(3);
        pop.iter().for_each(|node| cluster.start(*node));
        let all_see_all =
            |cluster: &SimCluster| cluster.up().into_iter().all(|node| cluster.sees_the_truth(node));
        assert!(cluster.time_until(SECOND / 2, 15, all_see_all).is_some());
    });
}

#[test]
fn a_newcomer_is_known_to_its_pop_in_a_second_and_to_the_world_in_a_few() {
    on_every_seed(|seed| {
        let settings = ClusterSettings::default();
        // A node with a high id is not a speaker, so others must report it to the mesh.
        let unborn = SimCluster::new(seed, &settings);
        let pop = unborn.world().pop(0);
        let joiner =
            pop.into_iter().max_by_key(|node| unborn.directory().id(*node)).expect("a PoP has nodes");
        let mut cluster = SimCluster::settled(seed, &settings, &[joiner]);
        cluster.start(joiner);
        let neighbours = cluster.neighbours(joiner);
        let pop_knows = |cluster: &SimCluster| {
            neighbours.iter().all(|by| cluster.status(*by, joiner) == Some(Status::Alive))
        };
        assert!(cluster.time_until(SECOND / 10, 1, pop_knows).is_some());
        let others: Vec<Node> = cluster.up().into_iter().filter(|by| *by != joiner).collect();
        let world_knows = |cluster: &SimCluster| others.iter().all(|by| cluster.knows(*by, joiner));
        assert!(cluster.time_until(SECOND / 2, 5, world_knows).is_some());
        assert!(cluster.time_until(SECOND / 2, 5, |cluster| cluster.sees_the_truth(joiner)).is_some());
    });
}

#[test]
fn the_dead_are_forgotten_everywhere() {
    on_every_seed(|seed| {
        let mut settings = ClusterSettings::default();
        settings.peer.members.forget_after_ms = 5_000;
        let mut cluster = SimCluster::settled(seed, &settings, &[]);
        cluster.unplug(3);
        cluster.run(7);
        assert!(cluster.neighbours(3).into_iter().all(|by| cluster.status(by, 3) == Some(Status::Dead)));
        let is_forgotten = |cluster: &SimCluster| cluster.up().into_iter().all(|by| !cluster.knows(by, 3));
        let took = cluster.time_until(SECOND, 60, is_forgotten);
        assert!(took.is_some_and(|took| took <= 20 * SECOND), "forgotten after {took:?}");
    });
}

#[test]
fn one_seed_is_one_run() {
    let run = || {
        let mut cluster = cluster(9);
        cluster.network().lose(20_000);
        cluster.kill(3);
        cluster.run(5);
        (cluster.sim.trace(), cluster.sim.events())
    };
    assert_eq!(run(), run());
}

#[test]
fn in_a_pop_of_100_a_node_sends_little_and_a_death_is_known_within_ten_seconds() {
    let settings = ClusterSettings { nodes: 100, pop_size: 100, regions: 1, ..ClusterSettings::default() };
    let mut cluster = SimCluster::settled(1, &settings, &[]);
    // The greetings of so many nodes take longer.
    cluster.run(5);
    cluster.sim.traffic_mut().clear();
    cluster.run(5);
    let sent = cluster.sim.traffic().spread(|second| second.bytes_out);
    assert!(sent.mean < 60_000.0, "{sent:?}");

    let since = cluster.sim.now();
    cluster.unplug(7);
    cluster.run(10);
    let times = cluster.times_to(Status::Dead, 7, since);
    assert!(times.iter().all(Option::is_some), "{times:?}");
    assert_eq!(cluster.errors(since), NONE);
}
