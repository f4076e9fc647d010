//! The anycast scenarios. Each starts with a healthy testbed and leaves it healthy.

mod nodes;
mod overload;
mod routes;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::ValueEnum as _;

use super::{Stage, Told, stage::Trial};
use crate::net::anycast::Provider;

/// The longest time that routers need to converge.
const AGREED: Duration = Duration::from_millis(1_400);
const DRAIN_TIMEOUT: &str = "120s";

/// The scenarios, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Scene {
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
pub struct Size {
    pub rounds: usize,
    /// The directory for plots.
    pub out: PathBuf,
}

impl Scene {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("none is hidden").get_name().to_owned()
    }

    /// Runs the scenario. Failed expectations go into the report; an error means that it could not run.
    pub async fn play(self, stage: &Stage, size: &Size) -> Result<Told> {
        let mut told = Told::new(&self.name());
        stage.is_well().await.with_context(|| format!("before {}", self.name()))?;
        match self {
            Self::NodeKilled => nodes::killed(stage, size, &mut told).await,
            Self::NodeFrozen => nodes::frozen(stage, size, &mut told).await,
            Self::LinkCut => routes::cut(stage, size, &mut told).await,
            Self::PopDrain => routes::drained(stage, size, &mut told).await,
            Self::Upgrade => nodes::upgraded(stage, &mut told).await,
            Self::PopOverload => overload::play(stage, size, &mut told).await,
        }
        .with_context(|| self.name())?;
        Ok(told)
    }
}

/// A provider and the PoP that its clients reach.
struct Place {
    number: u8,
    provider: String,
    pop: String,
    nodes: Vec<String>,
}

fn places(stage: &Stage) -> Vec<Place> {
    let place = |(number, provider): (u8, &Provider)| {
        // Validation ensures that `prefers` lists every PoP.
        let pop = provider.prefers[0].clone();
        Place { number, provider: provider.name.clone(), nodes: stage.nodes(&pop), pop }
    };
    stage.providers().map(place).collect()
}

/// How long clients are observed after a fault: twice the BFD detection time, plus route convergence.
fn lasts(stage: &Stage) -> Duration {
    2 * stage.anycast().silence() + AGREED
}

/// Injects and repairs a fault in each round. The clients of the departing nodes must fail over.
async fn rounds(
    stage: &Stage,
    size: &Size,
    (gone, of): (&[String], Option<u8>),
    cause: impl AsyncFn() -> Result<()>,
    mend: impl AsyncFn() -> Result<()>,
) -> Result<Vec<Trial>> {
    let mut trials = Vec::new();
    for _ in 0..size.rounds {
        let trial = stage.watch(gone, of, lasts(stage), cause()).await;
        mend().await?;
        trials.push(trial?);
        stage.is_well().await?;
    }
    Ok(trials)
}
