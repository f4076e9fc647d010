//! Runs a sample of the scenarios, and all of them in long runs.

use starling_testbed::scenario::Scenario;

use super::*;

#[tokio::test]
async fn the_scenarios_hold() {
    run(&["--default", "--sample", "1"]).await;
}

#[tokio::test]
#[ignore = "needs the previous release in STARLING_FORMER_BINARY"]
async fn upgrade_scenarios_hold() {
    assert!(std::env::var_os("STARLING_FORMER_BINARY").is_some(), "STARLING_FORMER_BINARY is not set");
    run_all(Scenario::needs_former).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn loopback_scenarios_hold() {
        run_all(|scenario| !scenario.fixture.network && !scenario.needs_former()).await;
    }

    #[tokio::test]
    async fn network_scenarios_hold() {
        require("namespaces");
        require("cgroup2");
        run_all(|scenario| scenario.fixture.network && !scenario.needs_former()).await;
    }
}

async fn run_all(is_wanted: impl Fn(&Scenario) -> bool) {
    let all = Scenario::load_all(&workspace().join("testbed/scenarios")).expect("the scenarios are valid");
    let wanted = all.iter().filter(|scenario| is_wanted(scenario));
    run(&wanted.map(|scenario| scenario.name.as_str()).collect::<Vec<_>>()).await;
}

async fn run(selection: &[&str]) {
    let bed = Testbed::new(11_500);
    let port = bed.first_port.to_string();
    let seed = sample().to_string();
    let out = bed.logs.display().to_string();
    let how = ["--seed", &seed, "--first-port", &port, "--out", &out];
    let output = bed.done(&[&["scenario", "run"], selection, &how].concat()).await;
    println!("{output}");
    assert!(!output.contains("skipped: "), "a scenario did not run");
    assert_eq!(bed.processes(), Vec::<String>::new());
}
