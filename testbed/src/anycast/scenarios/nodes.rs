//! Nodes die, freeze and are drained.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use super::{AGREED, Options, Place, hold, hold_everywhere, lasts, places, rounds};
use crate::anycast::{
    Fixture, Report,
    held::{Cause, Renew, Tally},
    report::losses,
};

/// The clients of a killed node learn within this time that their connections have ended.
const LEARNT_WITHIN: Duration = Duration::from_secs(2);

/// A node that serves a provider's clients.
struct Target {
    node: String,
    provider: u8,
    description: String,
}

/// One node for each provider.
fn targets(fixture: &Fixture) -> Vec<Target> {
    let target = |Place { number, pop, nodes, .. }: Place| {
        let node = nodes[0].clone();
        let description = match nodes.len() {
            1 => format!("{node} (alone in {pop})"),
            count => format!("{node} (one of {count} in {pop})"),
        };
        Target { node, provider: number, description }
    };
    places(fixture).into_iter().map(target).collect()
}

pub async fn killed(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for Target { node, description, .. } in targets(fixture) {
        let what = format!("{description}, kill -9");
        let names = [node.clone()];
        let mut trials = Vec::new();
        let (mut others, mut back) = (Tally::default(), Tally::default());
        for _ in 0..options.rounds {
            let mut held = hold_everywhere(fixture, options).await?;
            let mut killed_at = Instant::now();
            let kill = async {
                killed_at = Instant::now();
                fixture.cluster().kill(&names).await
            };
            let observed = async {
                trials.push(held.during(fixture.watch(&names, None, lasts(fixture), kill)).await?);
                let tally = held.tally().await?;
                held.renew(Renew::Ended).await.map(|()| tally)
            };
            let tally = observed.await;
            fixture.cluster().start(&node).await?;
            let mut tally = tally?;
            judge_the_killed(&what, &tally.take_those_of(&node), killed_at, report);
            others.add(tally);

            held.during(fixture.wait_healthy()).await?;
            back.add(held.tally().await?);
        }
        report.trials(&what, &trials);
        report.undisturbed(&format!("{what}, at the other nodes"), &others);
        report.unbroken(&format!("{description}, started again"), &back);
    }
    Ok(())
}

/// The clients of a killed node must be told of their connections' end.
fn judge_the_killed(what: &str, own: &Tally, killed_at: Instant, report: &mut Report) {
    let told = own.ends().filter(|end| matches!(end.cause, Cause::Broken(_)));
    let mut after: Vec<Duration> = told.filter_map(|end| end.at.checked_duration_since(killed_at)).collect();
    after.sort_unstable();
    let (count, told) = (own.fates.len(), after.len());
    let median = after.get(told / 2).copied().unwrap_or_default();
    let last = after.last().copied().unwrap_or_default();
    report.lines.push(format!(
        "{what}: the clients of {told} of its {count} connections learnt of their end, after {} / {} ms (median, last)",
        median.as_millis(),
        last.as_millis()
    ));
    if count == 0 {
        report.problems.push(format!("{what}: it had no held connection, so nothing is shown"));
    }
    if told < count {
        report.problems.push(format!("{what}: {} clients were not told of the kill", count - told));
    }
    if last > LEARNT_WITHIN {
        report.too_slow(format!("{what}: a client learnt of it after {last:.1?}, over {LEARNT_WITHIN:?}"));
    }
}

pub async fn frozen(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for Target { node, description, .. } in targets(fixture) {
        let (names, cluster) = ([node], fixture.cluster());
        let resume = async || cluster.pause(&names[0], false);
        let trials =
            rounds(fixture, options, (&names, None), async || cluster.pause(&names[0], true), resume).await?;
        report.trials(&format!("{description}, SIGSTOP"), &trials);
    }
    Ok(())
}

/// A node keeps its connections until it has withdrawn its routes. It returns to half of them, and to others that its neighbours have.
pub async fn drained(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for Target { node, provider, description } in targets(fixture) {
        let names = [node.clone()];
        let (mut away, mut back) = (Vec::new(), Vec::new());
        let (mut held_away, mut held_back) = (Tally::default(), Tally::default());
        for _ in 0..options.rounds {
            let mut held = hold(fixture, options, &[provider]).await?;
            let drain = async {
                fixture.starling(&node, &["drain"]).await?;
                fixture.wait_withdrawn(&node).await
            };
            away.push(held.during(fixture.watch(&names, Some(provider), AGREED, drain)).await?);
            held_away.add(held.tally().await?);

            held.renew(Renew::Half).await?;
            let undrain = async {
                fixture.starling(&node, &["undrain"]).await?;
                fixture.wait_healthy().await
            };
            // A neighbour in the same PoP keeps some clients, so no node departs.
            back.push(held.during(fixture.watch(&[], None, AGREED, undrain)).await?);
            held_back.add(held.tally().await?);
        }
        report.harmless(&format!("{description} drained"), &away, &held_away);

        let what = format!("{description} and back");
        report.lines.push(format!("{what}: {}", losses(&back)));
        report.lossless(&what, &back);
        report.unbroken(&what, &held_back);
    }
    Ok(())
}
