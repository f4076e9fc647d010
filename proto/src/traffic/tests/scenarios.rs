//! Scenarios from an operator's point of view.

use super::*;

/// Three PoPs at 40 %, each taking over from the others alike.
fn three(settings: &Settings) -> Mesh {
    let mut mesh = Mesh::new(vec![pop(400, &[1, 2]), pop(400, &[0, 2]), pop(400, &[0, 1])], settings);
    mesh.run(5);
    mesh
}

#[test]
fn a_pop_that_is_well_announces_as_usual() {
    let mesh = three(&settings(2));
    assert_eq!(mesh.attributes(0), vec![Some(Attributes::default()); 2]);
    assert_eq!(mesh.last[0].adverts[0].reason, "announced");
    assert!(mesh.last[0].notes.is_empty());
}

#[test]
fn a_node_that_does_not_serve_withdraws_and_comes_back_when_it_was_well_for_a_while() {
    let mut mesh = three(&settings(1));
    mesh.reports[0].fitness = Fitness::Failed;
    mesh.step(500);
    assert!(mesh.is_announced(0), "one failed check is none");
    mesh.run(2);
    assert!(!mesh.is_announced(0));
    assert_eq!(mesh.last[0].adverts[0].reason, "withdrawn: it does not serve; other PoPs serve");
    mesh.reports[0].fitness = Fitness::Healthy;
    mesh.run(9);
    assert!(!mesh.is_announced(0));
    mesh.run(5);
    assert!(mesh.is_announced(0));
}

#[test]
fn a_node_that_fails_again_and_again_stays_away_longer() {
    let mut mesh = three(&settings(1));
    let mut away = Vec::new();
    for _ in 0..3 {
        mesh.reports[0].fitness = Fitness::Failed;
        mesh.run(3);
        mesh.reports[0].fitness = Fitness::Healthy;
        let mut seconds = 0;
        while !mesh.is_announced(0) {
            mesh.run(1);
            seconds += 1;
        }
        away.push(seconds);
    }
    assert!(away[0] < 15 && away[2] > 300, "{away:?}");
}

#[test]
fn a_node_that_never_served_announces_nothing() {
    let mut report = pop(0, &[]);
    (report.fitness, report.is_announced) = (Fitness::Failed, false);
    let mut mesh = Mesh::new(vec![report], &settings(1));
    mesh.run(60);
    assert!(!mesh.is_announced(0));
    mesh.reports[0].fitness = Fitness::Healthy;
    mesh.run(1);
    assert!(mesh.is_announced(0));
    mesh.reports[0].fitness = Fitness::Failed;
    mesh.run(60);
    assert!(mesh.is_announced(0), "the last route of all stays");
}

#[test]
fn when_all_ail_nobody_goes_and_when_one_does_its_load_must_fit() {
    let mut mesh = three(&settings(1));
    mesh.reports.iter_mut().for_each(|report| report.fitness = Fitness::Degraded);
    mesh.run(60);
    assert!((0..3).all(|at| mesh.is_announced(at)));
    let mut mesh = three(&settings(1));
    mesh.load(1, 850);
    mesh.reports[0].fitness = Fitness::Degraded;
    mesh.load(1, 800);
    mesh.run(10);
    assert!(mesh.is_announced(0));
    assert_eq!(mesh.last[0].notes, ["this node: it is degraded, but eu/pop1 has room for 50 of 200"]);
    mesh.load(1, 400);
    mesh.run(2);
    assert!(!mesh.is_announced(0));
}

#[test]
fn a_drain_asks_first_then_presses_then_withdraws_when_traffic_is_gone() {
    let mut mesh = three(&settings(1));
    mesh.requests_per_s[0] = 100;
    mesh.drain(0, Some(Drain::default()));
    mesh.run(3);
    assert_eq!(mesh.attributes(0), vec![Some(Attributes::default())], "the other nodes are notified first");
    mesh.run(1);
    let asked = mesh.attributes(0)[0].clone().expect("it is announced");
    assert_eq!(asked.communities, [Community::GRACEFUL_SHUTDOWN]);
    assert_eq!((asked.local_preference, asked.prepends), (0, 0));
    mesh.run(5);
    assert_eq!(mesh.attributes(0)[0].as_ref().map(|pressed| pressed.prepends), Some(1));
    mesh.requests_per_s[0] = 0;
    mesh.run(5);
    assert!(!mesh.is_announced(0));
    assert_eq!(mesh.last[0].adverts[0].reason, "withdrawn: the PoP is drained");
    mesh.drain(0, None);
    mesh.run(1);
    assert_eq!(mesh.attributes(0), vec![Some(Attributes::default())]);
}

#[test]
fn a_drain_ends_at_its_limit_even_with_traffic() {
    let mut mesh = three(&settings(1));
    mesh.requests_per_s[0] = 100;
    mesh.drain(0, Some(Drain::default()));
    mesh.run(300);
    assert!(mesh.is_announced(0));
    mesh.run(10);
    assert!(!mesh.is_announced(0));
}

#[test]
fn a_drain_waits_for_room_and_goes_prefix_by_prefix_as_there_is() {
    let mut mesh = three(&settings(4));
    mesh.load(1, 840);
    mesh.drain(0, Some(Drain::default()));
    mesh.run(10);
    assert_eq!(mesh.drains(0), [DrainStep::Waiting; 4]);
    assert!(
        mesh.last[0].notes[0].contains("drain staged; eu/pop1 has room for 10 of 50"),
        "{:?}",
        mesh.last[0].notes
    );
    mesh.load(1, 730);
    mesh.run(1);
    let stages = mesh.drains(0);
    assert_eq!(stages.iter().filter(|stage| stage.is_on()).count(), 2, "{stages:?}");
    mesh.drain(0, Some(Drain { force: true }));
    mesh.run(1);
    assert!(mesh.drains(0).iter().all(|stage| stage.is_on()));
}

#[test]
fn when_all_are_drained_the_last_stay_even_by_force_and_a_drained_pop_comes_back_when_the_rest_dies() {
    let mut mesh = three(&settings(1));
    mesh.load(0, 0);
    mesh.drain(0, Some(Drain { force: true }));
    mesh.run(10);
    assert!(!mesh.is_announced(0));
    (1..3).for_each(|at| mesh.drain(at, Some(Drain { force: true })));
    (0..3).for_each(|at| mesh.load(at, 0));
    mesh.run(1_000);
    assert!(mesh.is_announced(1) && mesh.is_announced(2) && !mesh.is_announced(0));
    (1..3).for_each(|at| mesh.reports[at].nodes = 0);
    mesh.run(1);
    // Their nodes are dead: what they decide does not matter, and this one sees that.
    assert!(mesh.is_announced(0));
}

#[test]
fn load_becomes_med_first_then_prepends_and_only_of_the_excess() {
    let mut mesh = three(&settings(8));
    mesh.load(0, 1_200);
    mesh.run(4);
    assert_eq!(mesh.shed(0), 3, "400 of 1200, in slices of 150");
    let shed = mesh.attributes(0).into_iter().flatten().find(|attributes| attributes.med > 0);
    assert_eq!(shed.as_ref().map(|shed| (shed.med, shed.prepends)), Some((100, 0)));
    // Shedding had no effect, so the load remains.
    mesh.run(60);
    let levels = mesh.levels(0);
    assert!(levels.contains(&2), "{levels:?}");
    let pressed = mesh.attributes(0).into_iter().flatten().find(|attributes| attributes.prepends > 0);
    assert_eq!(pressed.map(|pressed| (pressed.med, pressed.prepends)), Some((200, 1)));
}

/// Each swing is slow enough to shed and restore, so only damping limits the changes.
#[test]
fn load_that_swings_for_an_hour_is_taken_back_ever_more_seldom() {
    let mut mesh = Mesh::new(vec![pop(0, &[1]), pop(0, &[0])], &settings(4));
    let mut turns = Vec::new();
    for second in 0..3_600 {
        mesh.load(0, if second % 150 < 30 { 950 } else { 0 });
        let before = mesh.shed(0);
        mesh.run(1);
        turns.extend((mesh.shed(0) != before).then_some(second));
    }
    assert!(
        turns.iter().filter(|second| **second < 150).count() == 4,
        "the first swing is followed: {turns:?}"
    );
    assert!(turns.len() <= 32, "24 swings are not: {turns:?}");
}

#[test]
fn a_provider_is_signalled_by_its_communities() {
    let mut settings = settings(1);
    settings.providers = [64_501, 64_502]
        .map(|asn| Provider {
            name: format!("as{asn}"),
            levels: vec![Community(asn, 1), Community(asn, 2)],
            large_levels: Vec::new(),
        })
        .into();
    let mut mesh = three(&settings);
    mesh.load(0, 1_200);
    mesh.run(4);
    let attributes = mesh.attributes(0)[0].clone().expect("it is announced");
    assert_eq!(attributes.communities.len(), 1, "not both, since half is enough: {attributes:?}");
    assert_eq!((attributes.med, attributes.prepends), (0, 0));
}

#[test]
fn a_prepend_by_hand_waits_for_room_too() {
    let mut mesh = three(&settings(1));
    mesh.load(1, 850);
    mesh.intents[0].manual = vec![Override { prepends: 2, ..Override::default() }];
    mesh.run(5);
    assert_eq!(mesh.attributes(0)[0].as_ref().map(|attributes| attributes.prepends), Some(0));
    assert_eq!(mesh.last[0].notes.len(), 1, "{:?}", mesh.last[0].notes);
    mesh.load(1, 400);
    mesh.run(1);
    assert_eq!(mesh.attributes(0)[0].as_ref().map(|attributes| attributes.prepends), Some(2));
}

#[test]
fn dns_sends_less_to_the_loaded_nothing_to_the_drained_and_as_usual_when_all_are_overloaded() {
    let mut settings = settings(1);
    let place = Places { ipv4: vec![[192, 0, 2, 1].into()], ..Places::default() };
    settings.places = (0..3).map(|at| (name(at), place.clone())).collect();
    let mut mesh = three(&settings);
    let weights = |mesh: &Mesh| mesh.weights().pops.iter().map(|pop| pop.weight).collect::<Vec<u32>>();
    assert_eq!(weights(&mesh), [1_000; 3]);
    mesh.load(0, 1_000);
    let loaded = weights(&mesh);
    assert!(loaded[0] < 600 && loaded[1..] == [1_000; 2], "{loaded:?}");
    mesh.load(0, 400);
    mesh.reports[2].fitness = Fitness::Draining;
    assert_eq!(weights(&mesh), [1_000, 1_000, 0]);
    mesh.reports[2].fitness = Fitness::Healthy;
    (0..3).for_each(|at| mesh.load(at, 3_000));
    let all = weights(&mesh);
    assert!(all[0] == all[1] && all[1] == all[2] && all[0] > 0, "{all:?}");
    mesh.reports.iter_mut().for_each(|report| report.fitness = Fitness::Draining);
    let drained = mesh.weights().pops;
    assert!(drained.iter().all(|pop| pop.weight > 0 && !pop.is_usable()), "they serve, and are to be left");
    mesh.reports.iter_mut().for_each(|report| report.fitness = Fitness::Degraded);
    assert!(mesh.weights().pops.iter().all(PopWeight::is_usable), "when all ail all answer");
    mesh.reports[2].fitness = Fitness::Draining;
    assert_eq!(weights(&mesh)[2], 0, "who ails serves better than who is to be left");
    mesh.reports[2].fitness = Fitness::Degraded;
    mesh.reports[0].fitness = Fitness::Failed;
    let usable = mesh.weights().pops.iter().map(PopWeight::is_usable).collect::<Vec<_>>();
    assert_eq!(usable, [false, true, true]);
    mesh.reports.iter_mut().for_each(|report| report.fitness = Fitness::Failed);
    assert!(!mesh.weights().pops.iter().any(PopWeight::is_usable), "who does not serve is no answer");
}

/// Regression: a waiting drain, or degradation, removed all DNS answers at once.
#[test]
fn dns_leaves_to_the_less_fit_what_the_others_have_no_room_for() {
    let mut settings = settings(1);
    settings.places = (0..3).map(|at| (name(at), Places::default())).collect();
    let mut mesh = Mesh::new(vec![pop(800, &[1, 2]), pop(830, &[0, 2]), pop(830, &[0, 1])], &settings);
    mesh.run(5);
    let before = mesh.weights();
    mesh.drain(0, Some(Drain::default()));
    mesh.run(10);
    assert_eq!(mesh.drains(0), [DrainStep::Waiting]);
    assert_eq!(mesh.weights().pops[0].weight, before.pops[0].weight, "it has not begun");
    mesh.reports[0].fitness = Fitness::Degraded;
    let full = mesh.weights().pops[0].weight;
    assert!(full > 0, "2460 are wanted, and the two may be filled with 1700");
    mesh.reports[0].capacity = 100;
    mesh.load(0, 500);
    let less = mesh.weights().pops[0].weight;
    assert!(less < full, "{less} of {full}: only 10 are left over");
    (0..3).for_each(|at| mesh.load(at, 300));
    assert_eq!(mesh.weights().pops[0].weight, 0);
}

/// Regression: when nine of ten PoPs at 40 % degraded, all nine withdrew and left the last with ten times its load.
#[test]
fn of_many_that_ail_at_once_only_so_many_go_as_the_well_have_room_for_and_they_come_back_when_needed() {
    let failover_pops = |me: usize| (0..10).filter(|at| *at != me).collect::<Vec<_>>();
    let mut mesh = Mesh::new((0..10).map(|at| pop(400, &failover_pops(at))).collect(), &settings(1));
    mesh.run(5);
    (1..10).for_each(|at| mesh.reports[at].fitness = Fitness::Degraded);
    mesh.run(60);
    let gone = |mesh: &Mesh| (0..10).filter(|at| !mesh.is_announced(*at)).collect::<Vec<_>>();
    assert_eq!(gone(&mesh), [1], "there is room for 450");
    mesh.load(0, 800);
    mesh.load(1, 0);
    mesh.run(60);
    assert_eq!(gone(&mesh), [1]);
    mesh.load(0, 950);
    mesh.run(3);
    assert_eq!(gone(&mesh), [1], "not for a moment of load");
    mesh.run(2);
    assert_eq!(gone(&mesh), [0; 0], "the well are overloaded");
    mesh.load(1, 400);
    let mut changes = 0;
    for second in 0..3_600 {
        // Withdrawn traffic moves to the other PoP.
        let away = u32::from(!mesh.is_announced(1));
        mesh.load(0, 420 + 500 * away * u32::from(second % 600 > 300));
        let before = mesh.is_announced(1);
        mesh.run(1);
        changes += usize::from(mesh.is_announced(1) != before);
    }
    assert!(changes <= 16, "{changes} changes in an hour");
}

/// Regression: both reserved the same headroom.
#[test]
fn of_two_that_begin_to_drain_at_once_with_room_for_one_the_first_goes() {
    let failover_pops = |me: usize| if me == 0 { vec![] } else { vec![0] };
    let mut mesh = Mesh::new((0..3).map(|at| pop(400, &failover_pops(at))).collect(), &settings(1));
    mesh.run(5);
    (1..3).for_each(|at| mesh.drain(at, Some(Drain::default())));
    mesh.run(5);
    assert_eq!((mesh.drains(1), mesh.drains(2)), (&[DrainStep::Asked][..], &[DrainStep::Waiting][..]));
    let mut mesh = Mesh::new((0..3).map(|at| pop(400, &failover_pops(at))).collect(), &settings(1));
    mesh.run(5);
    (1..3).for_each(|at| mesh.intents[at].drain_node = Some(Drain::default()));
    mesh.run(5);
    assert_eq!((mesh.last[1].drain, mesh.last[2].drain), (DrainStep::Asked, DrainStep::Waiting));
}

/// Traffic shed to a neighbour must not make it shed in turn.
#[test]
fn a_neighbour_is_not_filled_up_to_where_it_sheds_itself() {
    let mut mesh = Mesh::new(vec![pop(950, &[1]), pop(800, &[0])], &settings(100));
    mesh.run(10);
    let moved = mesh.shed(0) as u64 * 950 / 32;
    assert!(moved > 0 && 800 + moved <= 850 + 30, "{moved} of 950 go to the other");
}

/// Regression: a PoP shed into unclaimed headroom that another used for its drain.
#[test]
fn a_degraded_and_overloaded_pop_sheds_into_its_own_share_of_the_headroom() {
    let report = |capacity, load, failover_pops: &[usize]| PopReport { capacity, ..pop(load, failover_pops) };
    let reports = vec![report(827, 1_335, &[2]), report(4_082, 183, &[2]), report(743, 553, &[])];
    let mut mesh = Mesh::new(reports, &settings(5));
    mesh.run(1);
    mesh.reports[0].fitness = Fitness::Degraded;
    mesh.drain(1, Some(Drain::default()));
    let demands = [mesh.reports[0].demand(), mesh.reports[1].demand()];
    mesh.run(4);
    let moved = |at: usize| {
        let slices = mesh.levels(at).iter().zip(mesh.drains(at));
        demands[at] * slices.filter(|(level, drain)| **level > 0 || drain.is_on()).count() as u64 / 5
    };
    let room = mesh.reports[2].capacity - mesh.reports[2].demand();
    assert!(moved(0) > 0 && moved(0) + moved(1) <= room, "{} and {} of {room}", moved(0), moved(1));
}

/// Regression: the load timers were not updated while waiting to drain or following another node, so an old condition
/// counted as continuous.
#[test]
fn how_long_a_pop_is_hot_counts_from_now_and_not_from_before_it_was_to_be_drained() {
    let mut mesh = three(&settings(8));
    mesh.load(0, 950);
    mesh.run(1);
    (1..3).for_each(|at| mesh.load(at, 850));
    mesh.drain(0, Some(Drain::default()));
    mesh.load(0, 400);
    mesh.run(30);
    assert!(mesh.drains(0).iter().all(|stage| *stage == DrainStep::Waiting), "there is no room");
    mesh.drain(0, None);
    (1..3).for_each(|at| mesh.load(at, 400));
    mesh.load(0, 950);
    mesh.run(3);
    assert_eq!(mesh.shed(0), 0, "not for a moment of load");
    mesh.run(1);
    assert!(mesh.shed(0) > 0);
}

/// A new prefix cost a restart, which took all routes of the node away for seconds.
#[test]
fn new_settings_leave_the_routes_that_stay_as_they_are() {
    let mut mesh = three(&settings(3));
    mesh.load(0, 950);
    mesh.run(5);
    let before = mesh.attributes(0);
    assert_eq!(mesh.shed(0), 1, "{:?}", mesh.levels(0));
    // Remove the first prefix, add one, and reorder.
    let mut after = settings(4);
    after.prefixes.remove(0);
    after.prefixes.reverse();
    mesh.ribs[0].renew(after);
    mesh.step(1);
    let now = mesh.attributes(0);
    assert_eq!(now.len(), 3);
    assert_eq!((&now[1], &now[2]), (&before[2], &before[1]));
    assert_eq!(now[0], Some(Attributes::default()), "the new one");
}

#[test]
fn a_new_prefix_joins_the_drain_of_its_pop() {
    let mut mesh = three(&settings(1));
    mesh.drain(0, Some(Drain { force: true }));
    mesh.run(60);
    assert!(!mesh.is_announced(0));
    mesh.ribs[0].renew(settings(2));
    mesh.step(1);
    assert_eq!(mesh.attributes(0), [None, None]);
    mesh.ribs[0].renew(settings(0));
    mesh.step(1);
    assert_eq!(mesh.drains(0), [DrainStep::Withdrawn], "DNS alone sends clients from now on");
}

/// Regression: the drain waited forever for a neighbour, although the fallback CDN could take over.
#[test]
fn a_lone_pop_drains_into_another_cdn_where_dns_alone_sends_clients() {
    for (prefixes, has_fallback, stage) in
        [(0, true, DrainStep::Withdrawn), (0, false, DrainStep::Waiting), (1, true, DrainStep::Waiting)]
    {
        let settings = Settings { has_fallback, ..settings(prefixes) };
        let mut mesh = Mesh::new(vec![pop(400, &[])], &settings);
        mesh.run(5);
        mesh.drain(0, Some(Drain { force: false }));
        mesh.run(60);
        assert_eq!(mesh.drains(0), [stage], "{prefixes} prefixes, {has_fallback}");
    }
}

#[test]
fn the_last_pop_to_recover_from_a_shared_fault_keeps_its_routes_unless_it_stays_degraded() {
    let mut mesh = Mesh::new(vec![pop(100, &[1]), pop(100, &[0])], &settings(1));
    mesh.run(20);
    for (later_s, stays) in [(2, true), (2, true), (2, true), (5, false)] {
        mesh.reports.iter_mut().for_each(|report| report.fitness = Fitness::Degraded);
        mesh.run(10);
        mesh.reports[0].fitness = Fitness::Healthy;
        mesh.run(later_s);
        assert_eq!(mesh.is_announced(1), stays, "after {later_s} s");
        mesh.reports[1].fitness = Fitness::Healthy;
        mesh.run(20);
        assert!(mesh.is_announced(1));
    }
}
