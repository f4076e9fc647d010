//! Compares a node with nginx, HAProxy and Varnish: hits per second, CPU per hit, memory per object.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Parser;
use starling_benches::{
    machine::Cores,
    origin::Behind,
    report::Report,
    rounds::{self, Case, Plan},
    servers::Setup,
    wrk::Pressure,
};

/// Measures Starling, nginx, HAProxy and Varnish side by side, each on one core, with the load on another.
///
/// Prints Markdown. The node is STARLING_BIN, or `starling` beside this program.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Few and short rounds, to see that all of it works
    #[arg(long)]
    quick: bool,
    /// Also write the figures to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also draw the CPU for a hit in this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Measure only the cases whose name contains this, such as "1 KiB" or "HTTP/2"
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Also measure latency at 70 % of the best peer's rate
    #[arg(long)]
    latency: bool,
    /// Have every server write its access log
    #[arg(long)]
    access_log: bool,
    /// Store this many objects first, and spread the 1 KiB HTTP/1.1 hits over them
    #[arg(long, value_name = "OBJECTS", default_value_t = 1)]
    spread: u64,
    /// Rounds, of which the median counts [default: 5, quick: 3]
    #[arg(long)]
    rounds: Option<u32>,
    /// Seconds for each server and case in a round [default: 5, quick: 2]
    #[arg(long)]
    seconds: Option<u32>,
    /// Objects stored to learn what one costs; 0 leaves that out [default: 500000, quick: 50000]
    #[arg(long)]
    objects: Option<u64>,
    /// Connections of the load generator
    #[arg(long, default_value_t = 64)]
    connections: u32,
}

impl Arguments {
    fn plan(&self, cores: Cores) -> Plan {
        let (rounds, seconds, objects) = if self.quick { (3, 2, 50_000) } else { (5, 5, 500_000) };
        Plan {
            rounds: self.rounds.unwrap_or(rounds).max(1),
            pressure: Pressure {
                core: cores.generator,
                connections: self.connections.max(1),
                seconds: self.seconds.unwrap_or(seconds).max(1),
            },
            objects: self.objects.unwrap_or(objects),
            latency: self.latency,
        }
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("side-by-side-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let Arguments { access_log, spread, .. } = arguments;
    let setup = Setup { access_log, objects: spread, ..Setup::new(behind.addr(), scratch.path())? };
    let plan = arguments.plan(setup.cores);
    let mut cases = Case::all();
    cases.retain(|case| case.name().contains(&arguments.only));

    let hits = rounds::hits(&setup, plan, &cases, &behind)?;
    let memory = rounds::memory(&setup, plan, &behind)?;

    let command = std::env::args().skip(1).fold("side-by-side".to_owned(), |line, word| line + " " + &word);
    let report = Report { command, versions: setup.programs.versions(), hits, memory };
    println!("{}", report.markdown());
    if let Some(file) = &arguments.svg {
        report.plot(file)?;
    }
    if let Some(file) = &arguments.json {
        let text = format!("{:#}\n", report.json());
        std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}
