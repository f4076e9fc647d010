//! Compares a node with other caches: CPU per request, requests per second, and memory.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use starling_benches::{
    cases::{CONTENT_BYTES, Case, Work},
    machine::schedule_thread,
    origin::Behind,
    report::{IDLE, Report},
    rounds::{Plan, Rounds},
    servers::{Kind, Setup},
    wrk::Pressure,
};
use starling_testbed::load::units;

/// With less, the memory tier would not hold two large objects.
const CONTENT_BYTES_MIN: u64 = 50_000_000;

/// Measures Starling, nginx, HAProxy, Varnish and Traffic Server side by side, each on one core, with the load on another.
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
    /// Measure only the rows with a target, HTTP/3, and 5,000 connections
    #[arg(long)]
    main: bool,
    /// Count instructions, system calls and allocations instead of measuring times; needs perf and valgrind
    #[arg(long, conflicts_with_all = ["svg", "latency"])]
    counts: bool,
    /// Keep the profiles of --counts here, for callgrind_annotate
    #[arg(long, value_name = "DIR", requires = "counts")]
    profiles: Option<PathBuf>,
    /// The content for disk hits, of which the memory holds a twelfth [default: 800MB, quick or counts: 50MB]
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    content: Option<u64>,
    /// Compare only with these [default: all that are installed]
    #[arg(long, value_delimiter = ',', conflicts_with = "no_peers")]
    peers: Vec<Kind>,
    /// Also measure this binary of nginx, in the column "current nginx"
    #[arg(long, value_name = "PATH")]
    current_nginx: Option<PathBuf>,
    /// Also measure plain hits of 64 KiB and 1 MiB, and the memory of many objects
    #[arg(long)]
    all: bool,
    /// Also measure this binary of the node, in the column "baseline"
    #[arg(long, value_name = "PATH")]
    against: Option<PathBuf>,
    /// Leave out the other products, for example to profile the node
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
    /// Rounds, of which the median counts [default: 5, quick: 3, counts: 1]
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
        let takes_part = |kind: &Kind| match kind.is_peer() && (self.no_peers || !self.peers.is_empty()) {
            true => self.peers.contains(kind),
            false => kind.program(&setup.programs).is_some(),
        };
        Plan {
            kinds: Kind::ALL.into_iter().filter(takes_part).collect(),
            rounds: self.rounds.unwrap_or(if self.counts { 1 } else { rounds }).max(1),
            pressure: Pressure {
                core: setup.cores.generator,
                connections: self.connections.max(1),
                seconds: self.seconds.unwrap_or(seconds).max(1),
            },
            objects: self.objects.unwrap_or(if self.all { objects } else { 0 }),
            latency: self.latency,
            profiles: self.profiles.clone(),
        }
    }

    fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|text| name.contains(text))
    }

    fn cases(&self) -> Vec<Case> {
        let content = if self.quick || self.counts { CONTENT_BYTES_MIN } else { CONTENT_BYTES };
        let mut cases = Case::all(self.spread.max(1), self.content.unwrap_or(content));
        cases.retain(|case| case.is_main() || !self.main);
        cases.retain(|case| case.work != Work::BesideMisses || !self.counts);
        // The PoP is compared with the plain local hit.
        let has_pop = cases.iter().any(|case| case.in_pop && !case.at_edge && self.selects(&case.name()));
        cases.retain(|case| self.selects(&case.name()) || (has_pop && case.is_small()));
        cases.retain(|case| !case.is_large() || self.all || !self.only.is_empty());
        cases
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(
        arguments.content.is_none_or(|bytes| bytes >= CONTENT_BYTES_MIN),
        "--content must be at least 50MB"
    );
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    let scratch = tempfile::Builder::new().prefix("side-by-side-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let mut setup = Setup { access_log: arguments.access_log, ..Setup::new(behind.addr(), scratch.path())? };
    setup.programs.baseline.clone_from(&arguments.against);
    setup.programs.current_nginx.clone_from(&arguments.current_nginx);
    let (plan, cases) = (arguments.plan(&setup), arguments.cases());
    let has_idle = arguments.selects(IDLE) && !arguments.main && !arguments.counts;
    let names = Case::all(1, CONTENT_BYTES).into_iter().map(Case::name).collect::<Vec<_>>().join("\n");
    ensure!(
        !cases.is_empty() || has_idle || plan.objects > 0,
        "--only matches none of these rows:\n{names}\n{IDLE}"
    );

    schedule_thread("taskset", &["-pc", &setup.cores.generator.to_string()])?;
    let command = std::env::args().skip(1).fold("side-by-side".to_owned(), |line, word| line + " " + &word);
    let (versions, kinds) = (setup.programs.versions(), plan.kinds.clone());
    let mut report = Report { command, versions, kinds, cases, ..Report::default() };
    let mut rounds = Rounds::new(&plan, &setup, &behind);
    let cases = report.cases.iter().copied();
    if arguments.counts {
        report.counts.extend(cases.clone().flat_map(|case| rounds.count(case, &setup)));
        // Callgrind is too slow for 5,000 handshakes, and for the timeouts between a PoP's nodes.
        let cases = cases.filter(|case| case.work != Work::Crowd && !case.in_pop);
        let setup = Setup { under_callgrind: true, ..setup.clone() };
        report.counts.extend(cases.flat_map(|case| rounds.count(case, &setup)));
    } else {
        report.cells.extend(cases.flat_map(|case| rounds.time(case, &setup)));
    }
    if has_idle {
        report.idle = rounds.idle(&setup);
    }
    report.memory = rounds.memory(&setup);
    report.failures = rounds.finish();

    println!("{}", report.markdown());
    if let Some(file) = &arguments.svg {
        report.plot(file)?;
    }
    if let Some(file) = &arguments.json {
        let text = format!("{:#}\n", report.json());
        std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    ensure!(report.failures.is_empty(), "some measurements failed");
    behind.go_on()
}
