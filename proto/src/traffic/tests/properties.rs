//! Properties that hold under any load.

use proptest::{collection::vec, prelude::*};

use super::*;

/// A mesh with arbitrary loads, health, failover PoPs and intents.
fn some_mesh(prefixes: u8) -> impl Strategy<Value = Mesh> {
    let one = (0..4_000_u32, vec((0..6_usize, 1..100_u32), 0..5), 1..5_000_u64);
    vec(one, 2..6).prop_map(move |pops| {
        let report = |(load, failover_pops, capacity): (u32, Vec<(usize, u32)>, u64)| PopReport {
            failover_pops: failover_pops.into_iter().map(|(at, share)| failover(at, share)).collect(),
            capacity,
            ..pop(load, &[])
        };
        Mesh::new(pops.into_iter().map(report).collect(), &settings(prefixes))
    })
}

/// Splits an amount among a PoP's failover PoPs, excluding itself.
fn shift(reports: &[PopReport], from: usize, amount: f64) -> Vec<f64> {
    let lives = |failover: &&FailoverTarget| {
        reports.iter().enumerate().any(|(at, _)| at != from && name(at) == failover.pop)
    };
    let failover_pops = || reports[from].failover_pops.iter().filter(lives);
    let all: u32 = failover_pops().map(|failover| failover.share).sum();
    let to = |at: usize| {
        failover_pops()
            .filter(|failover| failover.pop == name(at))
            .map(|failover| failover.share)
            .sum::<u32>()
    };
    (0..reports.len()).map(|at| amount * f64::from(to(at)) / f64::from(all.max(1))).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Any period, amplitude and middle: a slice changes seldom, and the longer it goes on the more seldom.
    #[test]
    fn oscillating_load_never_makes_routes_flap(
        period_s in 1..900_u64,
        low in 0..1_500_u32,
        amplitude in 0..4_000_u32,
        duty_percent in 5..96_u64,
    ) {
        let minutes = 60;
        let mut mesh = Mesh::new(vec![pop(0, &[1]), PopReport { capacity: 100_000, ..pop(100, &[0]) }], &settings(4));
        let mut before: Vec<u8> = vec![0; 4];
        let (mut changes, mut turns, mut way) = (Vec::new(), Vec::new(), None);
        for second in 0..minutes * 60 {
            let is_up = (second as u64 % period_s) * 100 < period_s * duty_percent;
            mesh.load(0, if is_up { low + amplitude } else { low });
            mesh.step(SECOND);
            let mut changed = 0_u32;
            for (was, is) in before.iter().zip(mesh.levels(0)) {
                if was != is {
                    changed += 1;
                    if way.replace(is > was) == Some(is <= was) {
                        turns.push(second);
                    }
                }
            }
            changes.push(changed);
            before = mesh.levels(0).to_vec();
        }
        // Four slices of four levels: six sheddings in a minute at most, three slices taken back.
        let worst = changes.windows(60).map(|minute| minute.iter().sum::<u32>()).max().unwrap_or(0);
        prop_assert!(worst <= 4 * 4 + 3, "{worst} changes in one minute");
        let after: u32 = changes[20 * 60..].iter().sum();
        // Load that ignores shedding drives all slices through all levels and back, at most five times.
        prop_assert!(after <= 5 * 32, "{after} changes in the last forty minutes");
        prop_assert!(turns.windows(3).all(|three| three[2] - three[0] >= 60), "turned twice in a minute: {turns:?}");
        prop_assert!(turns.len() <= 16, "it turned {} times in an hour: {turns:?}", turns.len());
    }

    /// Whatever is failing, drained, forced and loaded: somebody announces.
    #[test]
    fn somebody_always_announces(
        mut mesh in some_mesh(2),
        events in vec((0..6_usize, 0..5_u8, 0..4_000_u32, any::<bool>(), 1..30_u64), 1..60),
    ) {
        mesh.run(1);
        for (at, fitness, load, force, seconds) in events {
            let at = at % mesh.ribs.len();
            mesh.load(at, load);
            match fitness {
                0 => mesh.reports[at].fitness = Fitness::Failed,
                1 => mesh.reports[at].fitness = Fitness::Degraded,
                2 => mesh.drain(at, None),
                _ => mesh.drain(at, Some(Drain { force })),
            }
            for _ in 0..seconds {
                mesh.step(SECOND);
                prop_assert!((0..mesh.ribs.len()).any(|at| mesh.is_announced(at)));
            }
        }
    }

    /// Even if all PoPs shed, drain or degrade at once, the model overfills none.
    #[test]
    fn shed_traffic_fits_even_if_all_pops_shed_at_once(mut mesh in some_mesh(5), states in vec(0..4_u8, 6)) {
        mesh.run(1);
        let pops = mesh.ribs.len();
        for (at, state) in states.iter().enumerate().take(pops) {
            match state {
                0 => mesh.drain(at, Some(Drain::default())),
                1 => mesh.reports[at].fitness = Fitness::Degraded,
                _ => {}
            }
        }
        let mut before = mesh.reports.clone();
        mesh.run(4);
        let mut gets = vec![0.0; before.len()];
        for at in 0..before.len() {
            // Draining or degraded failover PoPs take nothing, and their share goes to the others.
            let mut by = before.clone();
            by[at].failover_pops.retain(|failover| {
                (0..pops).any(|other| name(other) == failover.pop && headroom::takes(&before[other]))
            });
            let gone = mesh.levels(at).iter().zip(mesh.drains(at));
            let gone = gone.filter(|(level, drain)| **level > 0 || drain.is_on()).count();
            let gone = if mesh.is_announced(at) { gone } else { 5 };
            let amount = before[at].demand() as f64 * gone as f64 / 5.0;
            gets.iter_mut().zip(shift(&by, at, amount)).for_each(|(sum, part)| *sum += part);
        }
        for (at, gets) in gets.iter().enumerate() {
            let report = &mut before[at];
            let is_fine = *gets < 1.0 || report.demand() as f64 + gets <= report.capacity as f64 + 1.0;
            prop_assert!(is_fine, "{at} carries {} of {} and gets {gets}", report.demand(), report.capacity);
        }
    }

    /// Nothing changes between the thresholds, and more load never sheds less.
    #[test]
    fn more_load_never_sheds_less(shed_at in 900..3_000_u32, low in 0..2_000_u32, more in 0..2_000_u32) {
        let levels_after = |load: u32| {
            let mut mesh = Mesh::new(vec![pop(400, &[1]), PopReport { capacity: 100_000, ..pop(100, &[0]) }], &settings(4));
            mesh.run(1);
            mesh.load(0, shed_at);
            mesh.run(5);
            let before: u32 = mesh.levels(0).iter().map(|level| u32::from(*level)).sum();
            mesh.load(0, load);
            mesh.run(600);
            let after: u32 = mesh.levels(0).iter().map(|level| u32::from(*level)).sum();
            (before, after)
        };
        let ((before, less), (_, most)) = (levels_after(low), levels_after(low + more));
        prop_assert!(less <= most, "{less} at {low}, {most} at {}", low + more);
        if (601..900).contains(&low) {
            prop_assert_eq!(before, less, "nothing changes between the bounds");
        }
    }

    /// Reordered inputs at another node give the same decision.
    #[test]
    fn equal_inputs_give_equal_decisions_in_any_order(
        loads in vec(0..3_000_u32, 1..20),
        failover_pops in vec((1..4_usize, 1..100_u32), 1..6),
        turn in 0..6_usize,
    ) {
        let settings = settings(3);
        let one = PopReport {
            failover_pops: failover_pops.iter().map(|(at, share)| failover(*at, *share)).collect(),
            ..pop(0, &[])
        };
        let rest = || vec![pop(300, &[0]), pop(600, &[0]), pop(100, &[0])];
        let mut a = Mesh::new([vec![one.clone()], rest()].concat(), &settings);
        let mut b = Mesh::new([vec![one], rest()].concat(), &settings);
        let count = failover_pops.len();
        b.reports[0].failover_pops.rotate_left(turn % count);
        for load in loads {
            a.load(0, load);
            b.load(0, load);
            a.run(7);
            b.run(7);
            prop_assert_eq!(&a.last, &b.last);
        }
    }

    /// Whatever peers say, nothing panics, and what is adopted stays within this node's settings.
    #[test]
    fn no_word_of_a_peer_panics_or_takes_a_route_away(
        stances in vec((any_pop_decision(), any::<bool>()), 0..4),
        others in vec(any_report(), 0..4),
        own in any_report(),
        fitness in any_fitness(),
        med_step in prop_oneof![Just(0_u32), Just(100), any::<u32>()],
        prepends_max in any::<u8>(),
    ) {
        let mut settings = settings(2);
        (settings.levels.med_step, settings.levels.prepends_max) = (med_step, prepends_max);
        settings.places = (0..6).map(|at| (name(at), Places::default())).collect();
        let mut policy = TrafficPolicy::new(node(9), name(0), settings.clone());
        let hash = pop_decision::hash_of(&settings);
        let nodes: BTreeMap<NodeId, NodeReport> = stances
            .into_iter()
            .enumerate()
            .map(|(at, (pop_decision, fits))| {
                let settings_hash = if fits { hash } else { pop_decision.settings_hash };
                let report = NodeReport {
                    fitness: Fitness::Healthy,
                    capacity: own.capacity,
                    pop_decision: Some(PopDecision { settings_hash, ..pop_decision }),
                    ..NodeReport::default()
                };
                (node(at as u8 + 1), report)
            })
            .collect();
        let me =
            NodeReport { fitness, requests_per_s: u64::MAX, in_flight: u64::MAX, ..NodeReport::default() };
        let pops: BTreeMap<PopName, PopReport> =
            others.into_iter().enumerate().map(|(at, report)| (name(at + 1), report)).collect();
        let intents = Intents {
            manual: vec![Override { prepends: u8::MAX, med: u32::MAX, force: true, ..Override::default() }],
            ..Intents::default()
        };
        let inputs = inputs(&me, &nodes, &own, &pops, &intents);
        let is_alone = !pops.values().any(|pop| pop.is_announced && pop.nodes > 0);
        for at in 1..40 {
            let decision = policy.decide(&inputs, at * SECOND);
            let prepends = decision.adverts.iter().flat_map(|advert| &advert.attributes).map(|a| a.prepends);
            prop_assert!(prepends.max().unwrap_or(0) <= PREPENDS_MAX);
            prop_assert!(decision.is_announced || fitness == Fitness::Failed || !is_alone, "{decision:?}");
            policy.weights(&inputs, at * SECOND);
        }
    }
}

fn any_fitness() -> impl Strategy<Value = Fitness> {
    prop_oneof![
        Just(Fitness::Failed),
        Just(Fitness::Degraded),
        Just(Fitness::Draining),
        Just(Fitness::Healthy)
    ]
}

fn any_pop_decision() -> impl Strategy<Value = PopDecision> {
    let stage = prop_oneof![
        Just(DrainStep::Off),
        any::<u8>().prop_map(DrainStep::Pressed),
        Just(DrainStep::Withdrawn)
    ];
    let fitting = (vec(any::<u8>(), 2), vec(stage.clone(), 2), vec(any::<(u8, u32)>(), 2));
    let any_length = (vec(any::<u8>(), 0..300), vec(stage, 0..50), vec(any::<(u8, u32)>(), 0..50));
    prop_oneof![fitting, any_length].prop_map(|(levels, drains, overrides)| PopDecision {
        settings_hash: 0,
        levels,
        drains,
        overrides,
    })
}

fn any_report() -> impl Strategy<Value = PopReport> {
    let number = || prop_oneof![0..5_000_u64, Just(u64::MAX), any::<u64>()];
    let share = (0..6_usize, prop_oneof![0..100_u32, Just(u32::MAX)]);
    (any_fitness(), any::<[bool; 2]>(), any::<u32>(), number(), any::<u32>(), vec(share, 0..20)).prop_map(
        |(fitness, [wants_drain, is_announced], nodes, capacity, load, failover_pops)| PopReport {
            fitness,
            wants_drain,
            is_announced,
            nodes: nodes % 3,
            capacity,
            failover_pops: failover_pops.into_iter().map(|(at, share)| failover(at, share)).collect(),
            ..pop(load, &[])
        },
    )
}
