//! PoPs are drained, and cut off from a provider.

use std::time::Duration;

use anyhow::Result;

use super::{DRAIN_TIMEOUT, Place, Size, lasts, places, rounds};
use crate::anycast::{Stage, Told, stage::Trial};

pub async fn cut(stage: &Stage, size: &Size, told: &mut Told) -> Result<()> {
    let net = stage.net();
    for Place { number, provider, pop, nodes } in &places(stage) {
        let who = (&nodes[..], Some(*number));
        let carrier = async |has| net.carrier(pop, provider, has).await;
        let trials = rounds(stage, size, who, async || carrier(false).await, async || carrier(true).await);
        told.trials(&format!("{pop} to {provider}, carrier lost"), &trials.await?);
        let swallow = async |swallows| net.swallow(pop, provider, swallows).await;
        let trials = rounds(stage, size, who, async || swallow(true).await, async || swallow(false).await);
        told.trials(&format!("{pop} to {provider}, blackholed"), &trials.await?);
    }
    Ok(())
}

pub async fn drained(stage: &Stage, size: &Size, told: &mut Told) -> Result<()> {
    for Place { number, pop, nodes, .. } in &places(stage) {
        let elsewhere: Vec<String> =
            stage.cluster().running().into_iter().filter(|name| !nodes.contains(name)).collect();
        let (mut away, mut back): (Vec<Trial>, Vec<Trial>) = Default::default();
        for _ in 0..size.rounds {
            let drain = ["drain", "--pop", "--wait", "--timeout", DRAIN_TIMEOUT];
            let cause = stage.starling(&nodes[0], &drain);
            away.push(stage.watch(nodes, Some(*number), Duration::ZERO, cause).await?);
            let cause = stage.starling(&nodes[0], &["undrain", "--pop"]);
            back.push(stage.watch(&elsewhere, Some(*number), lasts(stage), cause).await?);
            stage.is_well().await?;
        }
        for (words, trials) in [("drained", &away), ("and back", &back)] {
            let what = format!("{pop} {words}");
            told.trials(&what, trials);
            told.lossless(&what, trials);
        }
    }
    Ok(())
}
