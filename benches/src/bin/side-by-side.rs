//! Compares a node with nginx, HAProxy and Varnish: CPU per request, requests per second, and memory.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use starling_benches::{
    cases::{Case, Work},
    origin::Behind,
    report::{IDLE, Report},
    rounds::{self, Plan},
    servers::{Kind, Setup},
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
    /// Also draw the CPU for a request in this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Measure only the rows whose name contains this, such as "hit, HTTP/2" or "1 MiB"; may be repeated
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Also measure plain hits of 64 KiB and 1 MiB, and the memory of many objects
    #[arg(long)]
    all: bool,
    /// Also measure this binary of the node, in the column "baseline"
    #[arg(long, value_name = "PATH")]
    against: Option<PathBuf>,
    /// Leave out nginx, HAProxy and Varnish, for example to profile the node
    #[arg(long)]
    no_peers: bool,
    /// Also measure latency at 70 % of the best peer's rate
    #[arg(long)]
    latency: bool,
    /// Have every server write its access log
    #[arg(long)]
    access_log: bool,
    /// Spread the plain 1 KiB HTTP/1.1 hits over this many objects
    #[arg(long, value_name = "OBJECTS", default_value_t = 1)]
    spread: u64,
    /// Rounds, of which the median counts [default: 5, quick: 3]
    #[arg(long)]
    rounds: Option<u32>,
    /// Seconds for each server and row in a round [default: 5, quick: 2]
    #[arg(long)]
    seconds: Option<u32>,
    /// Objects stored to learn what one costs; 0 leaves that out [default: 0, with --all: 500000, quick: 50000]
    #[arg(long)]
    objects: Option<u64>,
    /// Connections of the load generator
    #[arg(long, default_value_t = 64)]
    connections: u32,
}

impl Arguments {
    fn plan(&self, setup: &Setup) -> Plan {
        let (rounds, seconds, objects) = if self.quick { (3, 2, 50_000) } else { (5, 5, 500_000) };
        let takes_part =
            |kind: &Kind| kind.is_available(&setup.programs) && !(self.no_peers && kind.is_peer());
        Plan {
            kinds: Kind::ALL.into_iter().filter(takes_part).collect(),
            rounds: self.rounds.unwrap_or(rounds).max(1),
            pressure: Pressure {
                core: setup.cores.generator,
                connections: self.connections.max(1),
                seconds: self.seconds.unwrap_or(seconds).max(1),
            },
            objects: self.objects.unwrap_or(if self.all { objects } else { 0 }),
            latency: self.latency,
        }
    }

    fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|text| name.contains(text))
    }

    fn cases(&self) -> Vec<Case> {
        let mut cases = Case::all(self.spread.max(1));
        // The PoP is compared with the plain local hit.
        let has_pop = cases.iter().any(|case| case.work == Work::Pop && self.selects(&case.name()));
        cases.retain(|case| self.selects(&case.name()) || (has_pop && case.is_small()));
        cases.retain(|case| !case.is_large() || self.all || !self.only.is_empty());
        cases
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("side-by-side-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let mut setup = Setup { access_log: arguments.access_log, ..Setup::new(behind.addr(), scratch.path())? };
    setup.programs.baseline.clone_from(&arguments.against);
    let (plan, cases, has_idle) = (arguments.plan(&setup), arguments.cases(), arguments.selects(IDLE));
    let names = Case::all(1).into_iter().map(Case::name).collect::<Vec<_>>().join("\n");
    ensure!(
        !cases.is_empty() || has_idle || plan.objects > 0,
        "--only matches none of these rows:\n{names}\n{IDLE}"
    );

    let mut cells = Vec::new();
    for case in cases {
        cells.extend(rounds::measure(case, &setup, &plan, &behind)?);
    }
    let idle = if has_idle { rounds::idle(&setup, &plan, &behind)? } else { Vec::new() };
    let memory = rounds::memory(&setup, &plan, &behind)?;

    let command = std::env::args().skip(1).fold("side-by-side".to_owned(), |line, word| line + " " + &word);
    let report =
        Report { command, versions: setup.programs.versions(), kinds: plan.kinds, cells, idle, memory };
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
