//! Nodes die, freeze and are upgraded.

use std::time::Duration;

use anyhow::{Context, Result};

use super::{DRAIN_TIMEOUT, Options, Place, lasts, places, rounds};
use crate::anycast::{Fixture, Report, report::losses};

/// This exceeds the time that a node needs to withdraw, drain and exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// For each provider, a node that serves its clients, and a description of it.
fn targets(fixture: &Fixture) -> Vec<(String, String)> {
    let targets = |Place { pop, nodes, .. }: Place| {
        let node = nodes[0].clone();
        let words = match nodes.len() {
            1 => format!("{node} (alone in {pop})"),
            count => format!("{node} (one of {count} in {pop})"),
        };
        (node, words)
    };
    places(fixture).into_iter().map(targets).collect()
}

pub async fn killed(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for (node, words) in targets(fixture) {
        let (names, cluster) = ([node], fixture.cluster());
        let start = async || cluster.start(&names[0]).await;
        let trials =
            rounds(fixture, options, (&names, None), async || cluster.kill(&names).await, start).await?;
        report.trials(&format!("{words}, kill -9"), &trials);
    }
    Ok(())
}

pub async fn frozen(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for (node, words) in targets(fixture) {
        let (names, cluster) = ([node], fixture.cluster());
        let resume = async || cluster.pause(&names[0], false);
        let trials =
            rounds(fixture, options, (&names, None), async || cluster.pause(&names[0], true), resume).await?;
        report.trials(&format!("{words}, SIGSTOP"), &trials);
    }
    Ok(())
}

/// Upgrades one node at a time, and waits for a healthy mesh before the next.
pub async fn upgraded(fixture: &Fixture, report: &mut Report) -> Result<()> {
    let nodes = fixture.cluster().running();
    let mut trials = Vec::new();
    for node in &nodes {
        let all = async {
            fixture.starling(node, &["drain", "--wait", "--timeout", DRAIN_TIMEOUT]).await?;
            fixture.cluster().stop(node, STOP_TIMEOUT).await?;
            fixture.cluster().start(node).await?;
            fixture.wait_healthy().await
        };
        // Clients return before the trial ends, so only losses are checked.
        let trial = fixture.watch(&[], None, lasts(fixture), all).await.with_context(|| node.clone())?;
        report.check_baseline(node, &trial);
        trials.push(trial);
    }
    report.lines.push(format!("{} nodes, one after the other: {}", nodes.len(), losses(&trials)));
    report.lossless("upgrade", &trials);
    Ok(())
}
