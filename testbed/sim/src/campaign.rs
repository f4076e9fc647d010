//! Runs many seeds, each in a process of its own, and shrinks the schedules of those that fail.

use std::{
    collections::BTreeMap,
    ops::Range,
    process::Command,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    Options,
    run::{Verdict, Violation},
};

const PROGRESS_EVERY: Duration = Duration::from_secs(15);

#[derive(Default)]
struct Totals {
    seeds: u64,
    failed: u64,
    simulated_ms: u64,
    /// The number of seeds that reached each rare branch.
    reached: BTreeMap<String, u64>,
}

/// Returns whether all passed.
pub fn run(options: &Options, seeds: Range<u64>) -> bool {
    let (seeds, totals, told) = (Mutex::new(seeds), Mutex::<Totals>::default(), Mutex::new(Instant::now()));
    let next = || seeds.lock().next().filter(|_| options.keep_going || totals.lock().failed == 0);
    let work = || {
        while let Some(seed) = next() {
            let verdict = judge(options, seed, &[]);
            totals.lock().add(&verdict);
            if let Some(first) = verdict.violations.first() {
                let (without, shrunk) =
                    if options.keep_going { (Vec::new(), None) } else { shrink(options, seed, &first.rule) };
                report(options, seed, &without, &shrunk.unwrap_or(verdict));
            }
            if told.lock().elapsed() >= PROGRESS_EVERY {
                *told.lock() = Instant::now();
                eprintln!("so far {}", totals.lock().line());
            }
        }
    };
    let jobs = options.jobs.or(std::thread::available_parallelism().ok()).map_or(1, usize::from);
    std::thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(work))));

    let totals = totals.into_inner();
    for (branch, seeds) in &totals.reached {
        println!("{seeds:6} reached {branch}");
    }
    println!("{}", totals.line());
    totals.failed == 0
}

impl Totals {
    fn add(&mut self, verdict: &Verdict) {
        self.seeds += 1;
        self.failed += u64::from(!verdict.violations.is_empty());
        self.simulated_ms += verdict.simulated_ms;
        verdict.reached.iter().for_each(|branch| *self.reached.entry(branch.clone()).or_default() += 1);
    }

    fn line(&self) -> String {
        format!(
            "{} seeds, {:.1} simulated hours, {} with violations",
            self.seeds,
            self.simulated_ms as f64 / 3.6e6,
            self.failed
        )
    }
}

fn judge(options: &Options, seed: u64, without: &[usize]) -> Verdict {
    // This is the same program even if its file is built anew meanwhile.
    let output = Command::new("/proc/self/exe").args(options.arguments(seed, without)).arg("--json").output();
    let verdict = output.map_err(|error| error.to_string()).and_then(|output| {
        serde_json::from_slice(&output.stdout)
            .map_err(|_| format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))
    });
    verdict.unwrap_or_else(|what| Verdict {
        violations: vec![Violation { rule: "crash".to_owned(), what }],
        ..Verdict::default()
    })
}

/// Drops each incident without which the rule is still broken. Returns these, and the verdict without them.
fn shrink(options: &Options, seed: u64, rule: &str) -> (Vec<usize>, Option<Verdict>) {
    let (mut without, mut shrunk) = (Vec::new(), None);
    for number in (0..options.plan(seed).incidents().count()).rev() {
        let fewer = [&[number], &without[..]].concat();
        let verdict = judge(options, seed, &fewer);
        if verdict.violations.iter().any(|found| found.rule == rule) {
            (without, shrunk) = (fewer, Some(verdict));
        }
    }
    (without, shrunk)
}

fn report(options: &Options, seed: u64, without: &[usize], verdict: &Verdict) {
    let mut plan = options.plan(seed);
    plan.drop_incidents(without);
    let _in_one_piece = std::io::stdout().lock();
    print_violations(seed, verdict);
    println!("{plan}  again: testbed/simulate {}\n", options.arguments(seed, without).join(" "));
}

pub fn print_violations(seed: u64, verdict: &Verdict) {
    for Violation { rule, what } in &verdict.violations {
        println!("seed {seed} breaks `{rule}` {what}");
    }
}
