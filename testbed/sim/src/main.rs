#![doc = include_str!("../README.md")]

mod campaign;
mod chance;
mod clients;
mod cpu;
mod disk;
mod edge;
mod geography;
mod incidents;
mod lifetimes;
mod link;
mod measure;
mod network;
mod node;
mod overlay;
mod plan;
mod process;
mod replay;
mod revocations;
mod run;
mod rush;
mod schedule;
mod script;
mod settle;
mod story;
mod team;
mod world;
mod writes;

use std::{num::NonZeroUsize, ops::Range, path::PathBuf, process::ExitCode, time::Duration};

use clap::Parser;
use starling_allocator as _;
use starling_base::simulation::InjectedBug;

use self::{
    plan::{Plan, Shape},
    schedule::Schedule,
};

const BUGS: &[InjectedBug] = &[
    InjectedBug::GapsAreAppliedOver,
    InjectedBug::FloorIsNotSet,
    InjectedBug::RestartForgetsPurges,
    InjectedBug::EpochsAreNotCompared,
    InjectedBug::BatchesAreAppliedTwice,
    InjectedBug::ServesBeforeItCaughtUp,
    InjectedBug::RebirthIsNotNoticed,
    InjectedBug::NobodyCompares,
    InjectedBug::SilentPopsAreNotDialled,
    InjectedBug::OrphansAreDropped,
    InjectedBug::RevocationsOnlyDelete,
    InjectedBug::HungDisksAreAwaited,
    InjectedBug::SlowRegionsKeepOrdering,
    InjectedBug::StoredTimesAreTrusted,
    InjectedBug::TrustsBeforeEntering,
    InjectedBug::TrustsAfterLeaving,
    InjectedBug::TokensAreAlwaysTrusted,
    InjectedBug::AuthorsAreNotChecked,
    InjectedBug::NoticesGoOnlyDirectly,
    InjectedBug::FarLeadersStay,
    InjectedBug::DeposedLeadersDeclareLoss,
    InjectedBug::HandshakesAreNotRationed,
    InjectedBug::UnheardNodesAreDead,
];
/// A run that takes longer for each of its nodes is in a loop in which no simulated time passes.
const REAL_TIME_MAX: Duration = Duration::from_secs(60);

/// Runs the real cluster code on a simulated network, disks and clocks, and checks its guarantees.
#[derive(Parser)]
#[command(bin_name = "testbed/simulate")]
struct Options {
    /// Replay this seed, and tell its story.
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "keep_going", "jobs"])]
    seed: Option<u64>,
    /// Play this written schedule instead of drawing a mesh and its faults.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["without", "measure", "Shape"])]
    schedule: Option<PathBuf>,
    /// Leave out the incidents with these numbers.
    #[arg(long, value_name = "N,N", value_delimiter = ',', requires = "seed")]
    without: Vec<usize>,
    /// Print only the verdict, as JSON.
    #[arg(long, requires = "seed")]
    json: bool,
    /// Instead of the seed's faults, measure idle nodes, purges and the loss of PoPs, with the default limits.
    #[arg(long, requires = "seed", conflicts_with = "json")]
    measure: bool,
    /// Add so many PoPs of `--pop-size` nodes that run no code. Real PoPs but the first then have one node.
    #[arg(long, value_name = "N", requires_all = ["measure", "pop_size"], value_parser = clap::value_parser!(u16).range(1..=1000))]
    replayed_pops: Option<u16>,
    /// Run so many seeds from 0, or those of a range such as 500..1000.
    #[arg(long, default_value = "50", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Report every failing seed, instead of shrinking the first.
    #[arg(long)]
    keep_going: bool,
    /// Run so many seeds at once. The default is one for each core.
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Plant this bug, such as NobodyCompares, to see the checker find it.
    #[arg(long, value_parser = parse_bug)]
    bug: Option<InjectedBug>,
    #[command(flatten)]
    shape: Shape,
}

impl Options {
    fn schedule(&self) -> Option<Schedule> {
        Schedule::read(self.schedule.as_ref()?).inspect_err(|why| fail(&format!("{why:#}"))).ok()
    }

    fn plan(&self, seed: u64) -> Plan {
        self.schedule().map_or_else(|| Plan::draw(seed, self.shape), |schedule| schedule.plan(seed))
    }

    /// The arguments that replay one seed.
    fn arguments(&self, seed: u64, without: &[usize]) -> Vec<String> {
        let without = Vec::from_iter(without.iter().map(usize::to_string)).join(",");
        let all = [
            ("--seed", Some(seed.to_string())),
            ("--without", Some(without).filter(|numbers| !numbers.is_empty())),
            ("--schedule", self.schedule.as_ref().map(|file| file.display().to_string())),
            ("--nodes-per-core", self.shape.nodes_per_core.map(|nodes| nodes.to_string())),
            ("--bug", self.bug.map(|bug| format!("{bug:?}"))),
            ("--nodes", self.shape.nodes.map(|nodes| nodes.to_string())),
            ("--regions", self.shape.regions.map(|regions| regions.to_string())),
            ("--pop-size", self.shape.pop_size.map(|nodes| nodes.to_string())),
        ];
        all.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten().collect()
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    // A schedule that cannot be read is reported once, and not for each seed.
    options.schedule();
    let has_passed = match options.seed {
        Some(seed) => replay(&options, seed),
        None => campaign::run(&options, options.seeds.clone()),
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn replay(options: &Options, seed: u64) -> bool {
    let mut plan = options.plan(seed);
    plan.drop_incidents(&options.without);
    // Tokio would keep the panic of a task to itself.
    std::panic::set_hook(Box::new(|panic| fail(&panic.to_string())));
    if options.measure {
        let missed =
            run::measure(plan.for_measuring(options.shape, options.replayed_pops.map_or(0, usize::from)));
        missed.iter().for_each(|aim| println!("missed: {aim}"));
        return missed.is_empty();
    }
    if options.json {
        let limit = REAL_TIME_MAX * plan.sites.len() as u32;
        std::thread::spawn(move || {
            std::thread::sleep(limit);
            fail("the run does not end");
        });
    } else {
        println!("seed {seed}\n{plan}");
    }
    let verdict = run::run(plan, options.schedule(), options.bug, !options.json);
    if options.json {
        println!("{}", serde_json::to_string(&verdict).expect("a verdict is JSON"));
    } else {
        campaign::print_violations(seed, &verdict);
        println!("{} rules are broken; the trace is {}", verdict.violations.len(), verdict.trace);
    }
    verdict.violations.is_empty()
}

fn fail(why: &str) {
    eprintln!("{why}");
    std::process::exit(1);
}

fn parse_seeds(text: &str) -> Result<Range<u64>, &'static str> {
    let (first, end) = text.split_once("..").unwrap_or(("0", text));
    let seeds = first.parse().ok().zip(end.parse().ok()).map(|(first, end)| first..end);
    seeds.filter(|seeds| !seeds.is_empty()).ok_or("give a number above 0, or a range such as 500..1000")
}

fn parse_bug(text: &str) -> Result<InjectedBug, String> {
    BUGS.iter()
        .copied()
        .find(|bug| format!("{bug:?}") == text)
        .ok_or_else(|| format!("the bugs are {BUGS:?}"))
}
