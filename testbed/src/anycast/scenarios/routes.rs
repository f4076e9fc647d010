//! PoPs are drained, and cut off from a provider.

use std::time::Duration;

use anyhow::Result;

use super::{DRAIN_TIMEOUT, Options, Place, hold, lasts, places, rounds};
use crate::anycast::{
    Fixture, Report,
    held::{Renew, Tally},
};

pub async fn cut(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    let net = fixture.net();
    for Place { number, provider, pop, nodes } in &places(fixture) {
        let who = (&nodes[..], Some(*number));
        let mut held = hold(fixture, options, &[*number]).await?;
        for is_silent in [false, true] {
            let set = async |is_cut: bool| {
                if is_silent {
                    net.blackhole(pop, provider, is_cut).await
                } else {
                    net.carrier(pop, provider, !is_cut).await
                }
            };
            let trials = rounds(fixture, options, who, async || set(true).await, async || set(false).await);
            let what =
                format!("{pop} to {provider}, {}", if is_silent { "blackholed" } else { "carrier lost" });
            report.trials(&what, &held.during(trials).await?);

            // Connections pause until the routers have noticed the cut, so only breaks count.
            let tally = held.tally().await?;
            report.survived(&what, &tally);
            report.demand_move(&what, &tally);
            held.renew(Renew::Ended).await?;
        }
    }
    Ok(())
}

pub async fn drained(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for place in &places(fixture) {
        let Place { number, pop, nodes, .. } = place;
        let elsewhere = place.others(fixture);
        let (mut away, mut back) = (Vec::new(), Vec::new());
        let (mut held_away, mut held_back) = (Tally::default(), Tally::default());
        for _ in 0..options.rounds {
            let mut held = hold(fixture, options, &[*number]).await?;
            let drain = async {
                fixture.starling(&nodes[0], &["drain", "--pop"]).await?;
                held.until_routed_away(nodes).await?;
                held_away.add(held.tally().await?);
                // `--wait` also waits for the PoP's connections. The new ones are at other PoPs, and move when this one returns.
                held.renew(Renew::All).await?;
                fixture.starling(&nodes[0], &["drain", "--pop", "--wait", "--timeout", DRAIN_TIMEOUT]).await
            };
            away.push(fixture.watch(nodes, Some(*number), Duration::ZERO, drain).await?);

            let undrain = fixture.starling(&nodes[0], &["undrain", "--pop"]);
            back.push(held.during(fixture.watch(&elsewhere, Some(*number), lasts(fixture), undrain)).await?);
            fixture.wait_healthy().await?;
            held_back.add(held.tally().await?);
        }
        report.harmless(&format!("{pop} drained"), &away, &held_away);
        report.harmless(&format!("{pop} and back"), &back, &held_back);
    }
    Ok(())
}
