//! The scenarios of this repository.

use std::{collections::BTreeSet, path::Path};

use crate::scenario::{Scenario, parse};

fn all() -> Vec<Scenario> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    Scenario::load_all(&dir).unwrap_or_else(|error| panic!("{error:#}"))
}

#[test]
fn every_scenario_parses_and_asks_only_for_what_its_topology_has() {
    let scenarios = all();
    assert!(scenarios.len() >= 20, "{} scenarios", scenarios.len());
    for scenario in scenarios {
        let text = scenario.to_string();
        let again = parse::scenario(&scenario.name, &text).map(|(scenario, _)| scenario);
        assert_eq!(again, Ok(scenario), "{text}");
    }
}

#[test]
fn the_scenarios_that_there_must_be_are_there() {
    let names: BTreeSet<String> = all().into_iter().map(|scenario| scenario.name).collect();
    let due = [
        "owner-killed",
        "leader-killed",
        "shields-killed",
        "pop-killed",
        "region-cut-off",
        "region-split",
        "quorum-lost",
        "slow-origin",
        "dead-origin",
        "rolling-restart",
        "clock-step",
        "full-disk",
        "power-cut",
        "old-disk",
        "purge-storm",
        "purge-storm-partition",
        "hot-key",
        "random-node-killed",
        "non-transitive-cut",
        "lossy-links",
    ];
    let missing: Vec<&str> = due.into_iter().filter(|name| !names.contains(*name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn the_default_set_needs_no_root_and_is_short() {
    for scenario in all() {
        let needs_little = !scenario.fixture.network && scenario.lasts.as_secs() < 30;
        assert_eq!(scenario.is_default(), needs_little, "{}", scenario.name);
    }
    assert!(all().iter().filter(|scenario| scenario.is_default()).count() >= 12);
}
