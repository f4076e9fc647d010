//! Nodes are upgraded one at a time. The mesh is healthy again before the next.

use std::{slice, time::Duration};

use anyhow::{Context, Result};

use super::{AGREED, DRAIN_TIMEOUT, Options, hold_everywhere, lasts};
use crate::anycast::{
    Fixture, Report,
    held::{Renew, Tally},
    report::losses,
};

/// This exceeds the time that a node needs to withdraw, drain and exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// Drains, stops and starts each node. Only the connections of the stopped node may end.
pub async fn stopped(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    let cluster = fixture.cluster();
    let mut held = hold_everywhere(fixture, options).await?;
    let mut trials = Vec::new();
    let (mut drained, mut others) = (Tally::default(), Tally::default());
    for node in fixture.names() {
        let all = async {
            // `--wait` also waits for the node's connections, and held ones never end.
            if held.nodes().any(|holder| holder == node) {
                fixture.starling(node, &["drain"]).await?;
                held.until_routed_away(slice::from_ref(node)).await?;
            } else {
                held.during(fixture.starling(node, &["drain", "--wait", "--timeout", DRAIN_TIMEOUT])).await?;
            }
            drained.add(held.tally().await?);
            held.renew(Renew::Ended).await?;

            let restart = async {
                cluster.stop(node, STOP_TIMEOUT).await?;
                cluster.start(node).await?;
                fixture.wait_healthy().await
            };
            held.during(restart).await
        };
        // Clients return before the trial ends, so only losses are checked.
        let trial = fixture.watch(&[], None, lasts(fixture), all).await.with_context(|| node.clone())?;
        report.check_baseline(node, &trial);
        trials.push(trial);

        let mut tally = held.tally().await?;
        tally.take_those_of(node);
        others.add(tally);
        held.renew(Renew::Ended).await?;
    }
    report.lines.push(format!("{} nodes, one after the other: {}", trials.len(), losses(&trials)));
    report.lossless("upgrade", &trials);
    report.unbroken("while a node is drained", &drained);
    report.undisturbed("at the other nodes while one stops and starts", &others);
    Ok(())
}

/// Lets each node hand over to a new process. In the second pass, restarted nodes have the connections and pass packets on.
pub async fn handed_over(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    let mut held = hold_everywhere(fixture, options).await?;
    for pass in ["first pass", "second pass"] {
        let mut trials = Vec::new();
        for node in fixture.names() {
            let restart = async {
                fixture.cluster().hand_over(node).await?;
                fixture.wait_healthy().await
            };
            let trial =
                held.during(fixture.watch(&[], None, AGREED, restart)).await.with_context(|| node.clone())?;
            report.check_baseline(node, &trial);
            trials.push(trial);
        }
        report.lines.push(format!("{pass} over {} nodes: {}", trials.len(), losses(&trials)));
        report.lossless(pass, &trials);
        report.unbroken(pass, &held.tally().await?);
        // The other half stays with the first processes, which a second restart must not end either.
        held.renew(Renew::Half).await?;
    }
    Ok(())
}
