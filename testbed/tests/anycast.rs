//! Tests of anycast with real routers. They are skipped without root, namespaces, BIRD and a node binary.
//! `STARLING_LONG=1` runs all scenarios in several rounds.

mod left;

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum as _;
use starling_testbed::{
    anycast::{Scene, Size, Stage},
    cluster::{Settings, node_binary},
    faults::Faults,
    net::anycast::Anycast,
    topology::Topology,
};
use tokio_util::sync::CancellationToken;

use left::left;

/// The rate is low because other tests share the machine.
const PER_S: u32 = 200;
/// The timeout is long, so that a slow machine loses no request.
const PATIENCE: Duration = Duration::from_secs(30);
/// The BFD interval is long, so that a stalled machine does not look like a failed router.
const BFD_MS: u32 = 2_000;

/// Returns the node binary, or the reason to skip the test.
fn possible() -> anyhow::Result<PathBuf> {
    Anycast::is_possible()?;
    let binary = node_binary(None)?;
    anyhow::ensure!(binary.is_file(), "there is no {}: cargo build -p starling", binary.display());
    Ok(binary)
}

#[tokio::test]
async fn clients_land_elsewhere_a_drain_loses_nothing_and_nothing_is_left() {
    let node_binary = match possible() {
        Ok(binary) => binary,
        Err(why) => return println!("skipped: {why:#}"),
    };
    let (scenes, rounds) = match std::env::var_os("STARLING_LONG") {
        Some(_) => (Scene::value_variants(), 3),
        None => (&[Scene::NodeKilled, Scene::PopDrain][..], 1),
    };
    let home = tempfile::tempdir().unwrap();
    let mut topology = Topology::load("anycast").unwrap();
    topology.anycast.as_mut().unwrap().bfd_ms = BFD_MS;
    let settings = Settings {
        topology,
        dir: home.path().join("bed"),
        node_binary,
        former_binary: None,
        netns: true,
        faulty: false,
        first_port: 0,
        log_level: "info".to_owned(),
        ready_timeout: Duration::from_secs(120),
    };
    let mut tell = |line: &str| println!("{line}");
    let enough = CancellationToken::new();
    let stage = Stage::up(&settings, (PER_S, PATIENCE), &mut tell, &enough).await.unwrap();
    let net = stage.net().clone();
    let size = Size { rounds, out: home.path().join("out") };
    let mut told = Vec::new();
    for scene in scenes {
        match scene.play(&stage, &size).await {
            Ok(all) => {
                println!("{all}");
                told.extend(all.problems);
            }
            Err(error) => told.push(format!("{}: {error:#}", scene.name())),
        }
    }
    let faults = Faults::new(stage.cluster().clone(), 1);
    for fault in ["cable lon transit-a cut", "cable lon transit-b silent", "heal"] {
        told.extend(faults.inflict(&fault.parse().unwrap()).await.err().map(|error| format!("{error:#}")));
    }
    told.extend(stage.is_well().await.err().map(|error| format!("after `heal`: {error:#}")));
    stage.down(&mut tell).await.unwrap();
    assert!(told.is_empty(), "{told:#?}");
    assert_eq!(left(&net), [""; 0]);
    assert!(!settings.dir.exists());
}
