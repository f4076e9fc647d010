//! Nodes die, freeze and are upgraded.

use std::time::Duration;

use anyhow::{Context, Result};

use super::{DRAIN_TIMEOUT, Place, Size, lasts, places, rounds};
use crate::anycast::{Stage, Told, told::losses};

/// This exceeds the time that a node needs to withdraw, drain and exit.
const STOP_PATIENCE: Duration = Duration::from_secs(40);

/// For each provider, a node that serves its clients, and a description of it.
fn struck(stage: &Stage) -> Vec<(String, String)> {
    let struck = |Place { pop, nodes, .. }: Place| {
        let node = nodes[0].clone();
        let words = match nodes.len() {
            1 => format!("{node} (alone in {pop})"),
            count => format!("{node} (one of {count} in {pop})"),
        };
        (node, words)
    };
    places(stage).into_iter().map(struck).collect()
}

pub async fn killed(stage: &Stage, size: &Size, told: &mut Told) -> Result<()> {
    for (node, words) in struck(stage) {
        let (names, cluster) = ([node], stage.cluster());
        let start = async || cluster.start(&names[0]).await;
        let trials = rounds(stage, size, (&names, None), async || cluster.kill(&names).await, start).await?;
        told.trials(&format!("{words}, kill -9"), &trials);
    }
    Ok(())
}

pub async fn frozen(stage: &Stage, size: &Size, told: &mut Told) -> Result<()> {
    for (node, words) in struck(stage) {
        let (names, cluster) = ([node], stage.cluster());
        let resume = async || cluster.pause(&names[0], false);
        let trials =
            rounds(stage, size, (&names, None), async || cluster.pause(&names[0], true), resume).await?;
        told.trials(&format!("{words}, SIGSTOP"), &trials);
    }
    Ok(())
}

/// Upgrades one node at a time, and waits for a healthy mesh before the next.
pub async fn upgraded(stage: &Stage, told: &mut Told) -> Result<()> {
    let nodes = stage.cluster().running();
    let mut trials = Vec::new();
    for node in &nodes {
        let all = async {
            stage.starling(node, &["drain", "--wait", "--timeout", DRAIN_TIMEOUT]).await?;
            stage.cluster().stop(node, STOP_PATIENCE).await?;
            stage.cluster().start(node).await?;
            stage.is_well().await
        };
        // Clients return before the trial ends, so only losses are checked.
        let trial = stage.watch(&[], None, lasts(stage), all).await.with_context(|| node.clone())?;
        told.calm(node, &trial);
        trials.push(trial);
    }
    told.lines.push(format!("{} nodes, one after the other: {}", nodes.len(), losses(&trials)));
    told.lossless("upgrade", &trials);
    Ok(())
}
