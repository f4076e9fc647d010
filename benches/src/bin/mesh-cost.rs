//! Measures a mesh of real nodes: hits through the owner, purges, and idle gossip.

use std::{
    io::{BufReader, Write},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use starling_benches::{
    client,
    fill::{fill, in_parallel},
    machine,
    origin::Behind,
    pop::{self, metric},
    servers::{Kind, Server, Setup},
};

/// Measures nodes of one PoP on loopback. The node is STARLING_BIN, or `starling` beside this program.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Objects of 1 KiB that are asked for at two nodes; 0 leaves that out
    #[arg(long, default_value_t = 50_000)]
    objects: u64,
    /// Purges that are sent to three nodes; 0 leaves that out
    #[arg(long, default_value_t = 12_800)]
    purges: usize,
    /// Sizes of idle PoPs. Their bytes are all bytes on loopback, so nothing else should use it
    #[arg(long, value_delimiter = ',', num_args = 0.., default_value = "10,20")]
    gossip: Vec<usize>,
}

/// Concurrent purges.
const PURGERS: usize = 64;
/// How long an idle PoP is measured.
const IDLE: Duration = Duration::from_secs(10);

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("mesh-cost-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let setup = Setup::new(behind.addr(), scratch.path())?;
    if arguments.objects > 0 {
        through_the_owner(&setup, arguments.objects, &behind)?;
    }
    if arguments.purges > 0 {
        purges(&pop::start(Kind::Starling, &setup, 3, true)?, arguments.purges)?;
    }
    for size in arguments.gossip {
        behind.go_on()?;
        gossip(&pop::start(Kind::Starling, &setup, size, true)?)?;
    }
    println!("{}", machine::facts().join("; "));
    Ok(())
}

/// The CPU time that the nodes take while `work` is done, in microseconds.
fn cpu_us(nodes: &[Server], work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let now = || nodes.iter().map(|node| node.process.cpu_us()).sum::<Result<f64>>();
    let before = now()?;
    work()?;
    Ok(now()? - before)
}

/// Either node may be the shield, which has all objects. The other owns about half, and gets the rest from their owner each time.
fn through_the_owner(setup: &Setup, objects: u64, behind: &Behind) -> Result<()> {
    let nodes = pop::start(Kind::Starling, setup, 2, false)?;
    fill(nodes[1].http, 1024, 0..objects)?;
    let from_origin = |nodes| metric(nodes, "starling_origin_requests_total");
    let other = &nodes[usize::from(from_origin(&nodes[..1])? > from_origin(&nodes[1..])?)];
    let fetches = || metric(&nodes, "starling_peer_fetches_total");
    let (asked, fetched) = (behind.requests()?, fetches()?);
    let mixed_us = cpu_us(&nodes, || fill(other.http, 1024, 0..objects))?;
    let remote = fetches()? - fetched;
    let missed = behind.requests()? - asked;
    ensure!(
        remote > 0.0 && missed <= objects / 100,
        "of {objects} objects, {remote} came from the owner and {missed} from the origin"
    );
    let hot = std::iter::repeat_n(0, objects as usize);
    let local_us = cpu_us(&nodes, || fill(other.http, 1024, hot))? / objects as f64;
    let remote_us = (mixed_us - local_us * (objects as f64 - remote)) / remote;
    println!(
        "a hit: {local_us:.1} us at one node, {remote_us:.1} us through the owner ({:.1} times)",
        remote_us / local_us
    );
    Ok(())
}

fn purges(nodes: &[Server], count: usize) -> Result<()> {
    let purger = |first: usize| {
        let mut connection = BufReader::new(client::connect(nodes[first % nodes.len()].listener("admin")?)?);
        for number in (first..count).step_by(PURGERS) {
            let body = format!(r#"{{"tags":["tag-{number}"],"wait":"applied"}}"#);
            let head = "POST /v1/purge HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n";
            let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
            connection.get_mut().write_all(request.as_bytes())?;
            let answer = client::read_answer(&mut connection)?;
            ensure!(answer.status == 200, "a purge failed: {}", String::from_utf8_lossy(&answer.body));
        }
        Ok(())
    };
    let begun = Instant::now();
    let each_us = cpu_us(nodes, || in_parallel(0..PURGERS, purger))? / count as f64;
    let rate = count as f64 / begun.elapsed().as_secs_f64();
    println!("purges applied by {} nodes: {rate:.0} a second, {each_us:.0} us of CPU each", nodes.len());
    Ok(())
}

fn gossip(nodes: &[Server]) -> Result<()> {
    let (begun, before) = (Instant::now(), loopback_bytes()?);
    let cpu_us = cpu_us(nodes, || {
        thread::sleep(IDLE);
        Ok(())
    })?;
    let node_seconds = begun.elapsed().as_secs_f64() * nodes.len() as f64;
    let (kilobytes, percent) =
        ((loopback_bytes()? - before) / 1e3 / node_seconds, cpu_us / 1e4 / node_seconds);
    println!(
        "an idle PoP of {}: each node sends {kilobytes:.0} kB/s and takes {percent:.1} % of a core",
        nodes.len()
    );
    Ok(())
}

fn loopback_bytes() -> Result<f64> {
    let devices = std::fs::read_to_string("/proc/net/dev")?;
    let counters = devices.lines().find_map(|line| line.trim().strip_prefix("lo:"));
    counters
        .and_then(|counters| counters.split_whitespace().next()?.parse().ok())
        .context("no counters of loopback")
}
