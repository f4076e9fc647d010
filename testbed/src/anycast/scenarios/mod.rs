//! The anycast scenarios. Each starts with a healthy testbed and leaves it healthy.

mod nodes;
mod overload;
mod routes;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::ValueEnum as _;

use super::{Fixture, Report, fixture::Trial};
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
    /// Drain and undrain a PoP without losing a request
    PopDrain,
    /// Drain and restart each node in turn without losing a request
    Upgrade,
    /// Offer a PoP three times its capacity; it must shed the excess and settle
    PopOverload,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub rounds: usize,
    /// The directory for plots.
    pub out: PathBuf,
    /// The machine may stall, so that one request lasts through the return of two nodes, and is broken by each.
    pub may_stall: bool,
}

impl Scenario {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("none is hidden").get_name().to_owned()
    }

    /// Runs the scenario. Failed expectations go into the report; an error means that it could not run.
    pub async fn play(self, fixture: &Fixture, options: &Options) -> Result<Report> {
        let mut report = Report::new(&self.name());
        fixture.wait_healthy().await.with_context(|| format!("before {}", self.name()))?;
        match self {
            Self::NodeKilled => nodes::killed(fixture, options, &mut report).await,
            Self::NodeFrozen => nodes::frozen(fixture, options, &mut report).await,
            Self::LinkCut => routes::cut(fixture, options, &mut report).await,
            Self::PopDrain => routes::drained(fixture, options, &mut report).await,
            Self::Upgrade => nodes::upgraded(fixture, &mut report).await,
            Self::PopOverload => overload::play(fixture, options, &mut report).await,
        }
        .with_context(|| self.name())?;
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

fn places(fixture: &Fixture) -> Vec<Place> {
    let place = |(number, provider): (u8, &Provider)| {
        // Validation ensures that `prefers` lists every PoP.
        let pop = provider.prefers[0].clone();
        Place { number, provider: provider.name.clone(), nodes: fixture.nodes(&pop), pop }
    };
    fixture.providers().map(place).collect()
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
