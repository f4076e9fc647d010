//! Simulates routes and load of many PoPs, and prints how fast they settle and how much is lost meanwhile.

use std::path::PathBuf;

use anyhow::Context;
use clap::Parser;
use starling_proto::traffic::sim::{Plan, run};

/// Simulates load, faults and routes of many PoPs, by a seed: the same seed prints the same figures.
///
/// Prints Markdown. An hour of a thousand PoPs takes about half a minute of one core.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// PoPs, spread over ten regions
    #[arg(long, default_value_t = 1_000)]
    pops: u32,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Simulated minutes
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Service prefixes of each PoP
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=32))]
    prefixes: u8,
    /// Random faults in a minute among a thousand PoPs
    #[arg(long, default_value_t = 6)]
    faults_per_minute: u64,
    /// Write the changes and shares of each second to this file
    #[arg(long)]
    csv: Option<PathBuf>,
    /// Plot the load of the busiest PoPs in this file
    #[arg(long)]
    svg: Option<PathBuf>,
    /// How many PoPs are drawn
    #[arg(long, default_value_t = 8)]
    drawn: usize,
}

fn main() -> anyhow::Result<()> {
    let Arguments { pops, seed, minutes, prefixes, faults_per_minute, csv, svg, drawn } = Arguments::parse();
    let prefixes = usize::from(prefixes);
    let plan =
        Plan { pops: pops.clamp(2, 5_000) as usize, seed, prefixes, faults_per_minute, ..Plan::default() };
    println!("{} PoPs, seed {seed}, {minutes} minutes\n", plan.pops);
    let figures = run(&plan, minutes.max(1));
    println!("{}", figures.text());
    if let Some(path) = csv {
        std::fs::write(&path, figures.csv()).with_context(|| format!("--csv {}", path.display()))?;
    }
    if let Some(path) = svg {
        std::fs::write(&path, figures.svg(drawn)).with_context(|| format!("--svg {}", path.display()))?;
    }
    Ok(())
}
