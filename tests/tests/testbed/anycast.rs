//! Tests of anycast with real routers. `STARLING_LONG=1` runs all scenarios in several rounds.

use std::time::Duration;

use clap::ValueEnum as _;
use starling_testbed::{
    anycast::{Fixture, Options, Scenario},
    cluster::Settings,
    faults::Faults,
    topology::Topology,
};
use starling_tests::{binary, long_mode, require};
use tokio_util::sync::CancellationToken;

use super::{Testbed, left::left};

/// The rate is low because other tests share the machine.
const PER_S: u32 = 200;
/// The timeout is long, so that a slow machine loses no request.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The BFD interval is long, so that a stalled machine does not look like a failed router.
const BFD_MS: u32 = 2_000;

#[tokio::test]
async fn clients_land_elsewhere_a_drain_loses_nothing_and_nothing_is_left() {
    require("namespaces");
    require("bird");
    let (scenarios, rounds, held) = if long_mode() {
        require("nftables");
        (Scenario::value_variants(), 3, 200)
    } else {
        (&[Scenario::PopDrain][..], 1, 16)
    };
    let bed = Testbed::new(0);
    let mut topology = Topology::load("anycast").unwrap();
    topology.anycast.as_mut().unwrap().bfd_ms = BFD_MS;
    // A node whose leases expire during an election or a slow sync is degraded, and may withdraw.
    topology.node["region"]["fence_ms"] = "10s".into();
    if !scenarios.contains(&Scenario::PopOverload) {
        // Three stalls of the machine would otherwise keep a healthy node withdrawn for seven minutes or more.
        let anycast = topology.node["anycast"].as_table_mut().unwrap();
        anycast.insert("damping".to_owned(), toml::toml! { half_life_ms = "5s" }.into());
    }
    let settings = Settings {
        topology,
        dir: bed.dir(),
        node_binary: binary(),
        former_binary: None,
        netns: true,
        faulty: false,
        first_port: bed.first_port,
        log_level: "info".to_owned(),
        ready_timeout: Duration::from_secs(120),
    };
    let mut tell = |line: &str| println!("{line}");
    let cancel = CancellationToken::new();
    let fixture = Fixture::up(&settings, (PER_S, TEST_TIMEOUT), &mut tell, &cancel).await.unwrap();
    let net = fixture.net().clone();
    let options = Options { rounds, held, out: bed.logs.clone(), may_stall: true };
    let mut report = Vec::new();
    for scenario in scenarios {
        match scenario.play(&fixture, &options).await {
            Ok(all) => {
                println!("{all}");
                report.extend(all.problems);
            }
            Err(error) => report.push(format!("{}: {error:#}", scenario.name())),
        }
    }
    let faults = Faults::new(fixture.cluster().clone(), 1);
    for fault in ["uplink lon transit-a cut", "uplink lon transit-b silent", "heal"] {
        report.extend(faults.inflict(&fault.parse().unwrap()).await.err().map(|error| format!("{error:#}")));
    }
    report.extend(fixture.wait_healthy().await.err().map(|error| format!("after `heal`: {error:#}")));
    bed.keep_logs();
    fixture.down(&mut tell).await.unwrap();
    assert!(report.is_empty(), "{report:#?}");
    assert_eq!(left(&net), [""; 0]);
    assert!(!settings.dir.exists());
}
