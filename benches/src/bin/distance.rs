//! Compares large transfers over long links with nginx.

use std::{path::PathBuf, thread};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use starling_benches::{
    distance::{Programs, Row, Trial, measure, rows},
    interrupt::Interrupt,
    machine,
    rounds::median,
};

/// This many trials start at once.
const TOGETHER: usize = 6;

/// Measures downloads and uploads over a link of 100 ms, in network namespaces, and prints Markdown.
///
/// It needs root, nginx, and `starling-testbed` beside this program.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The node; the default is STARLING_BIN, or `starling` beside this program
    binary: Option<PathBuf>,
    /// Selects the rows whose name contains all these words; may be repeated
    #[arg(long, value_name = "WORDS")]
    only: Vec<String>,
    /// Each figure is the median of this many rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Prints the names of the rows
    #[arg(long)]
    list: bool,
    /// More of each node's file, after the keys of its service
    #[arg(long, value_name = "TOML", default_value = "")]
    more: String,
    /// Prints the servers' logs
    #[arg(long)]
    logs: bool,
}

fn main() -> Result<()> {
    let Arguments { binary, only, rounds, list, more, logs } = Arguments::parse();
    let mut rows = rows();
    rows.retain(|row| {
        only.is_empty() || only.iter().any(|words| words.split(' ').all(|word| row.name.contains(word)))
    });
    ensure!(!rows.is_empty(), "no row has these words: see --list");
    if list {
        rows.iter().for_each(|row| println!("{}", row.name));
        return Ok(());
    }
    let starling = binary.map_or_else(machine::starling, Ok)?.canonicalize().context("the node's binary")?;
    let nginx = machine::which("nginx").context("needs nginx: testbed/setup nginx-light")?;
    let (programs, interrupt) = (Programs { starling, nginx, more, shows_logs: logs }, Interrupt::listen()?);
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;

    let (mut light, mut heavy, mut figures) = (Vec::new(), Vec::new(), Vec::new());
    for trial in rows.iter().flat_map(Row::trials) {
        let trials = if trial.is_light() { &mut light } else { &mut heavy };
        if !trials.contains(&trial) {
            trials.push(trial);
        }
    }
    for batch in (0..rounds).flat_map(|_| light.chunks(TOGETHER).chain(heavy.chunks(TOGETHER))) {
        interrupt.go_on()?;
        thread::scope(|scope| {
            let running =
                Vec::from_iter(batch.iter().map(|trial| scope.spawn(|| (*trial, run(*trial, &programs)))));
            figures.extend(running.into_iter().map(|thread| thread.join().expect("a trial does not panic")));
        });
    }

    let figure = |wanted| {
        let of_rounds = figures.iter().filter(|(trial, _)| *trial == wanted).map(|(_, figure)| *figure);
        of_rounds.collect::<Option<_>>().and_then(median).unwrap_or(f64::NAN)
    };
    println!("{}", Row::HEAD);
    rows.iter().for_each(|row| println!("{}", row.line(figure)));
    println!("\n{}", machine::facts().join("; "));
    ensure!(figures.iter().all(|(_, figure)| figure.is_some()), "some trials failed");
    Ok(())
}

fn run(trial: Trial, programs: &Programs) -> Option<f64> {
    measure(trial, programs)
        .inspect(|figure| eprintln!("{trial:?}: {figure:.2}"))
        .inspect_err(|error| eprintln!("{trial:?}: {error:#}"))
        .ok()
}
