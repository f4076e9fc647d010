//! Replays traces through the memory tier's policy, beside LRU, SIEVE, S3-FIFO and Belady's rule.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Parser;
use starling::store::{
    Settings,
    eviction::{BoundedCache, Cached},
};
use starling_benches::{
    plot,
    policies::{self, Trace},
};

/// Prints the share of requests that miss, in caches of five sizes.
#[derive(Parser)]
struct Arguments {
    /// Files with a line `OBJECT [BYTES]` for each request; an object without a size has 4 KiB
    traces: Vec<PathBuf>,
    /// Also draw the figures in this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Cargo passes this.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Sizes of caches, in percent of the bytes of all objects.
const PERCENTS: [u64; 5] = [1, 2, 5, 10, 25];
const NAMES: [&str; 5] = ["Starling", "LRU", "SIEVE", "S3-FIFO", "Belady"];
const POLICIES: [fn(&Trace, u64) -> usize; 5] =
    [starling, policies::lru, policies::sieve, policies::s3_fifo, policies::belady];

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let mut groups = Vec::new();
    println!("| trace, size of the cache | {} |\n|---|---:|---:|---:|---:|---:|", NAMES.join(" | "));
    for file in &arguments.traces {
        let text =
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let trace = Trace::parse(&text, 4 << 10).with_context(|| file.display().to_string())?;
        for percent in PERCENTS {
            let capacity = trace.sizes.iter().sum::<u64>() * percent / 100;
            let ratios =
                POLICIES.map(|policy| 100.0 * policy(&trace, capacity) as f64 / trace.requests.len() as f64);
            let name = format!("{} {percent} %", file.file_stem().unwrap_or_default().display());
            println!("| {name} | {} |", ratios.map(|ratio| format!("{ratio:.1}")).join(" | "));
            groups.push((name, ratios.map(Some).to_vec()));
        }
    }
    let note = "The size of the cache is a share of the bytes of all objects in the trace.";
    arguments
        .svg
        .map_or(Ok(()), |file| plot::bars(&file, "Requests that miss, in percent", note, &NAMES, &groups))
}

#[derive(Clone)]
struct Slice(u64);

impl Cached for Slice {
    fn weight(&self) -> u64 {
        self.0
    }
}

/// As in the store, a long body is cached slice by slice, and is a hit when all of them are there.
fn starling(trace: &Trace, capacity: u64) -> usize {
    let slice_bytes = u64::from(Settings::default().slice_bytes);
    let cache = BoundedCache::new(capacity, slice_bytes);
    let mut is_on_disk = vec![false; trace.sizes.len()];
    trace.misses(capacity, |_, object, bytes| {
        let is_admitted =
            std::mem::replace(&mut is_on_disk[object], true) || bytes <= slice_bytes || cache.admits(bytes);
        let mut is_hit = true;
        for start in (0..bytes.max(1)).step_by(slice_bytes as usize) {
            if cache.get(&(object, start)).is_none() {
                is_hit = false;
                if is_admitted {
                    cache.put((object, start), Slice(slice_bytes.min(bytes - start)));
                }
            }
        }
        is_hit
    })
}
