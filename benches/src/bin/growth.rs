//! Fills one node with ever more objects, and measures what a miss, a hit and a start cost at each size.

use std::time::Instant;

use anyhow::{Context, Result};
use clap::Parser;
use starling_benches::{
    cases::Case,
    fill::fill,
    machine,
    origin::Behind,
    rounds,
    servers::{Kind, Server, Setup},
    trial::{Pace, Trial},
    wrk::Pressure,
};

/// Measures one node on one core at 10^4, 10^5, ... objects of 1 KiB, and prints Markdown.
///
/// The node is STARLING_BIN, or `starling` beside this program.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The last size; 10000000 takes 13 GB of disk
    #[arg(long, default_value_t = 1_000_000)]
    objects: u64,
    /// The node's memory budget in MiB; by default most hits come from disk at every size
    #[arg(long, default_value_t = 4)]
    memory: u64,
    /// The node's disk cap in GiB; 0 keeps objects in memory only
    #[arg(long, default_value_t = 32)]
    disk: u64,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("growth-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let (memory_bytes, disk_bytes) = (arguments.memory << 20, arguments.disk << 30);
    let mut setup =
        Setup { memory_bytes, disk_bytes, objects: 0, ..Setup::new(behind.addr(), scratch.path())? };
    let pressure = Pressure { core: setup.cores.generator, connections: 64, seconds: 2 };
    let mut node = Server::start(Kind::Starling, &setup)?;
    println!(
        "| objects | miss, us | hit over all, us | resident, MiB | disk, MiB | written ÷ bodies | start, ms |"
    );
    println!("|---:|---:|---:|---:|---:|---:|---:|");
    for objects in (4..12).map(|power| 10_u64.pow(power)).take_while(|objects| *objects <= arguments.objects)
    {
        let (added, before_us) = ((objects - setup.objects) as f64, node.process.cpu_us()?);
        while setup.objects < objects {
            behind.go_on()?;
            let until = objects.min(setup.objects + 250_000);
            fill(node.http, Case::SMALL.bytes, setup.objects..until)?;
            setup.objects = until;
            eprintln!("{until} objects are stored");
        }
        let miss_us = (node.process.cpu_us()? - before_us) / added;
        let (case, mut hits) = (Case { objects, ..Case::SMALL }, Vec::new());
        let trial =
            Trial { group: std::slice::from_ref(&node), case, pressure, setup: &setup, behind: &behind };
        for _ in 0..3 {
            hits.push(trial.run(Pace::Full)?.cpu_us);
        }
        let hit_us = rounds::median(hits).context("nothing was measured")?;
        print!("| {objects} | {miss_us:.0} | {hit_us:.1} | {} ", node.process.resident_bytes() >> 20);
        if disk_bytes == 0 {
            println!("| – | – | – |");
            continue;
        }
        let written = node.process.written_bytes().map_or(f64::NAN, |bytes| bytes as f64);
        let amplification = written / (added * Case::SMALL.bytes as f64);
        let start = node.stop();
        let begun = Instant::now();
        node = start(&setup)?;
        let start_ms = begun.elapsed().as_millis();
        println!("| {} | {amplification:.1} | {start_ms} |", node.disk_bytes() >> 20);
    }
    println!("\n{}", machine::facts().join("; "));
    Ok(())
}
