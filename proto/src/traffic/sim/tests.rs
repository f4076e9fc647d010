//! Scenarios on small topologies.

use super::*;

/// Twenty PoPs with eight prefixes and no random faults.
fn calm(seed: u64) -> Plan {
    Plan {
        pops: 20,
        seed,
        prefixes: 8,
        headroom_permille: (4_000, 5_000),
        faults_per_minute: 0,
        day_minutes: 100_000,
        flash_minutes: 0..0,
    }
}

fn changes_since(figures: &Figures, ms: u64) -> u32 {
    figures.samples.iter().filter(|sample| sample.at_ms >= ms).map(|sample| sample.changes).sum()
}

/// A half-loaded PoP gets a threefold surge from one provider.
fn sheds_the_excess(seed: u64) {
    let mut sim = Sim::new(&calm(seed));
    sim.run_for(30_000);
    let mut pops: Vec<usize> = (0..20).collect();
    pops.sort_by_key(|pop| sim.load_permille(*pop));
    let pop = pops[10];
    sim.shrink(pop, 500);
    // Each of the others could take all of it.
    for other in (0..20).filter(|other| *other != pop) {
        sim.resize(other, sim.capacity(pop) * 4 + sim.capacity(other));
    }
    sim.surge(pop, 3_000, 3_600_000);
    sim.run_for(1_000);
    let before = sim.load_permille(pop);
    assert!((2_500..3_500).contains(&before), "seed {seed}: the surge is {before}");
    sim.run_for(240_000);
    let after = sim.load_permille(pop);
    assert!((300..=1_000).contains(&after), "seed {seed}: {after} of 1000 is left of {before}");
    let most = (0..20).map(|pop| sim.load_permille(pop)).max().unwrap_or(0);
    assert!(most <= 1_000, "seed {seed}: some other PoP carries {most}");
    let settled_ms = sim.now_ms();
    sim.run_for(600_000);
    let figures = sim.into_figures();
    assert_eq!(figures.withdrawn, 0, "seed {seed}");
    assert!(figures.shed > 0, "seed {seed}");
    let late = changes_since(&figures, settled_ms);
    assert!(late <= 8, "seed {seed}: {late} changes after it had settled");
}

#[test]
fn overload_at_one_pop_sheds_the_excess_and_not_everything_and_settles() {
    (1..6).for_each(sheds_the_excess);
}

#[test]
fn when_all_are_overloaded_nobody_sheds_and_nobody_withdraws() {
    for seed in 1..6 {
        let mut sim = Sim::new(&calm(seed));
        sim.overload_all(1_500);
        sim.run_for(600_000);
        let figures = sim.into_figures();
        assert_eq!((figures.withdrawn, figures.shed), (0, 0), "seed {seed}");
        assert_eq!(changes_since(&figures, 0), 0, "seed {seed}");
    }
}

#[test]
fn the_dead_lose_their_clients_and_the_seed_is_the_run() {
    let plan = Plan { pops: 40, faults_per_minute: 60, ..Plan::default() };
    let (one, two) = (run(&plan, 20), run(&plan, 20));
    assert_eq!((&one.samples, &one.felt), (&two.samples, &two.felt));
    let deaths: Vec<&FaultImpact> = one.felt.iter().filter(|felt| felt.kind == "death").collect();
    assert!(!deaths.is_empty());
    let landed = deaths.iter().filter_map(|felt| felt.landed_ms);
    assert!(landed.clone().count() + 1 >= deaths.len(), "all but one that began just now: {deaths:?}");
    assert!(landed.clone().all(|ms| ms <= 11_000), "a dead PoP's clients are elsewhere: {deaths:?}");
    assert!(one.text().contains("| death |"));
    assert!(one.csv().lines().count() > 1_000);
    assert!(one.svg(5).ends_with("</svg>\n"));
}
