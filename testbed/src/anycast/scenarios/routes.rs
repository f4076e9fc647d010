//! PoPs are drained, and cut off from a provider.

use std::time::Duration;

use anyhow::Result;

use super::{DRAIN_TIMEOUT, Options, Place, lasts, places, rounds};
use crate::anycast::{Fixture, Report, fixture::Trial};

pub async fn cut(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    let net = fixture.net();
    for Place { number, provider, pop, nodes } in &places(fixture) {
        let who = (&nodes[..], Some(*number));
        let carrier = async |has| net.carrier(pop, provider, has).await;
        let trials =
            rounds(fixture, options, who, async || carrier(false).await, async || carrier(true).await);
        report.trials(&format!("{pop} to {provider}, carrier lost"), &trials.await?);
        let blackhole = async |drops| net.blackhole(pop, provider, drops).await;
        let trials =
            rounds(fixture, options, who, async || blackhole(true).await, async || blackhole(false).await);
        report.trials(&format!("{pop} to {provider}, blackholed"), &trials.await?);
    }
    Ok(())
}

pub async fn drained(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for Place { number, pop, nodes, .. } in &places(fixture) {
        let elsewhere: Vec<String> =
            fixture.cluster().running().into_iter().filter(|name| !nodes.contains(name)).collect();
        let (mut away, mut back): (Vec<Trial>, Vec<Trial>) = Default::default();
        for _ in 0..options.rounds {
            let drain = ["drain", "--pop", "--wait", "--timeout", DRAIN_TIMEOUT];
            let cause = fixture.starling(&nodes[0], &drain);
            away.push(fixture.watch(nodes, Some(*number), Duration::ZERO, cause).await?);
            let cause = fixture.starling(&nodes[0], &["undrain", "--pop"]);
            back.push(fixture.watch(&elsewhere, Some(*number), lasts(fixture), cause).await?);
            fixture.wait_healthy().await?;
        }

        let what = format!("{pop} drained");
        report.trials(&what, &away);
        report.lossless(&what, &away);

        let what = format!("{pop} and back");
        report.trials(&what, &back);
        // The nodes of a PoP return one after the other, and each return moves connections.
        if options.may_stall && nodes.len() > 1 {
            report.lossless_but_for_two_breaks(&what, &back);
        } else {
            report.lossless(&what, &back);
        }
    }
    Ok(())
}
