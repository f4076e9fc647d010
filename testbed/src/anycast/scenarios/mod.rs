//! The anycast scenarios. Each starts with a healthy testbed and leaves it healthy.

mod flood;
mod moves;
mod nodes;
mod overload;
mod routes;
mod upgrades;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::ValueEnum as _;

use super::{
    Fixture, Report,
    fixture::Trial,
    held::{Held, Plan},
};
use crate::net::anycast::Provider;

/// The longest time that routers need to converge.
const AGREED: Duration = Duration::from_millis(1_400);
const DRAIN_TIMEOUT: &str = "120s";

/// The scenarios, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Scenario {
    /// Kill a node that is alone in its PoP, and one that is not
    NodeKilled,
    /// Pause a node with SIGSTOP, which BFD detects
    NodeFrozen,
    /// The uplink from a PoP to a provider loses its carrier, or silently drops all packets
    LinkCut,
    /// Drain and undrain a node without losing a request or a connection
    NodeDrain,
    /// Drain and undrain a PoP without losing a request or a connection
    PopDrain,
    /// A provider prefers another PoP, and then the first again
    ProviderChange,
    /// Measure the rate of a moved download, and lower the MTU of its path
    MovedDownload,
    /// HTTP/3 clients change their address, and reach another node
    Migration,
    /// Drain, stop and start each node in turn without losing a request
    Upgrade,
    /// Run `starling restart` at each node in turn, twice, without losing a request or a connection
    HandOver,
    /// Flood a PoP with SYNs and stray ACKs, and then from banned addresses
    Flood,
    /// Offer a PoP three times its capacity; it must shed the excess and settle
    PopOverload,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub rounds: usize,
    /// The directory for plots.
    pub out: PathBuf,
    /// The number of held connections of each kind.
    pub held: usize,
    /// The machine may stall, so times and rates are reported but not judged.
    pub may_stall: bool,
}

impl Scenario {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("none is hidden").get_name().to_owned()
    }

    /// Runs the scenario. Failed expectations go into the report; an error means that it could not go on, and has the report so far.
    pub async fn play(self, fixture: &Fixture, options: &Options) -> Result<Report> {
        let mut report = Report::new(&self.name());
        report.may_stall = options.may_stall;
        fixture.wait_healthy().await.with_context(|| format!("before {}", self.name()))?;
        match self {
            Self::NodeKilled => nodes::killed(fixture, options, &mut report).await,
            Self::NodeFrozen => nodes::frozen(fixture, options, &mut report).await,
            Self::LinkCut => routes::cut(fixture, options, &mut report).await,
            Self::NodeDrain => nodes::drained(fixture, options, &mut report).await,
            Self::PopDrain => routes::drained(fixture, options, &mut report).await,
            Self::ProviderChange => moves::preferred(fixture, options, &mut report).await,
            Self::MovedDownload => moves::downloads(fixture, &mut report).await,
            Self::Migration => moves::migrated(fixture, options, &mut report).await,
            Self::Upgrade => upgrades::stopped(fixture, options, &mut report).await,
            Self::HandOver => upgrades::handed_over(fixture, options, &mut report).await,
            Self::Flood => flood::play(fixture, &mut report).await,
            Self::PopOverload => overload::play(fixture, options, &mut report).await,
        }
        .with_context(|| {
            let so_far = report.lines.iter().chain(&report.problems).map(|line| format!("  {line}\n"));
            format!("{}{} could not go on", so_far.collect::<String>(), self.name())
        })?;
        Ok(report)
    }
}

/// A provider and the PoP that its clients reach.
struct Place {
    number: u8,
    provider: String,
    pop: String,
    nodes: Vec<String>,
}

impl Place {
    /// The nodes of all other PoPs.
    fn others(&self, fixture: &Fixture) -> Vec<String> {
        fixture.names().iter().filter(|name| !self.nodes.contains(name)).cloned().collect()
    }
}

fn places(fixture: &Fixture) -> Vec<Place> {
    let place = |(number, provider): (u8, &Provider)| {
        // Validation ensures that `prefers` lists every PoP.
        let pop = provider.prefers[0].clone();
        Place { number, provider: provider.name.clone(), nodes: fixture.nodes(&pop), pop }
    };
    fixture.providers().map(place).collect()
}

/// Opens connections of each kind from the clients of these providers.
async fn hold<'a>(fixture: &'a Fixture, options: &Options, providers: &[u8]) -> Result<Held<'a>> {
    let providers: Vec<usize> = providers.iter().copied().map(usize::from).collect();
    Held::open(fixture, Plan::of_each_kind(options.held, &fixture.anycast().vips(), &providers)).await
}

/// Opens connections of each kind from the clients of all providers.
async fn hold_everywhere<'a>(fixture: &'a Fixture, options: &Options) -> Result<Held<'a>> {
    let providers: Vec<u8> = fixture.providers().map(|(number, _)| number).collect();
    hold(fixture, options, &providers).await
}

/// How long clients are observed after a fault: twice the BFD detection time, plus route convergence.
fn lasts(fixture: &Fixture) -> Duration {
    2 * fixture.anycast().silence() + AGREED
}

/// Injects and repairs a fault in each round. The clients of the departing nodes must fail over.
async fn rounds(
    fixture: &Fixture,
    options: &Options,
    (gone, of): (&[String], Option<u8>),
    cause: impl AsyncFn() -> Result<()>,
    mend: impl AsyncFn() -> Result<()>,
) -> Result<Vec<Trial>> {
    let mut trials = Vec::new();
    for _ in 0..options.rounds {
        let trial = fixture.watch(gone, of, lasts(fixture), cause()).await;
        mend().await?;
        trials.push(trial?);
        fixture.wait_healthy().await?;
    }
    Ok(trials)
}
