//! Replays a trace against a node with and without prefill, and prints the byte hit ratio of its peak.

use std::{
    fs,
    io::{BufReader, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use starling_benches::{
    client,
    interrupt::Interrupt,
    machine::{self, Cores},
    origin,
    process::Process,
    servers::listening,
    trace,
};
use starling_testbed::{
    load::units::{self, percent, size},
    origin::{Origin, Settings},
};
use tempfile::TempDir;

/// Measures what `starling warm --log` gains. The end of the trace is the peak; the plan is made from the access log
/// of the part before it. STARLING_BIN names the node's binary.
///
/// Prints Markdown.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Lines of `ID` or `ID SIZE`; plain, .gz or .xz
    trace: PathBuf,
    /// The node's disk tier; its memory tier is an eighth of that
    #[arg(long, default_value = "64MiB", value_parser = units::bytes)]
    cache: u64,
    /// The plan's budget
    #[arg(long, default_value = "32MiB", value_parser = units::bytes)]
    budget: u64,
    /// The share of the requests that make the peak hour
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..100))]
    peak_percent: u8,
    /// Sample one object in this many, and replay all its requests
    #[arg(long, default_value_t = 1)]
    sample: u64,
    /// The size of objects for which the trace has none
    #[arg(long, default_value = "16KiB", value_parser = units::bytes)]
    object_bytes: u64,
}

struct Node {
    http: SocketAddr,
    admin: SocketAddr,
    process: Process,
    dir: TempDir,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let requests = trace::read(&arguments.trace, arguments.sample, arguments.object_bytes)?;
    let paths: Vec<_> =
        requests.into_iter().map(|(id, bytes)| origin::numbered(bytes as usize, id)).collect();
    let (before, peak) = paths.split_at(paths.len() * usize::from(100 - arguments.peak_percent) / 100);
    ensure!(!before.is_empty(), "the trace is too short");
    let scratch = tempfile::tempdir()?;
    let interrupt = Interrupt::listen()?;
    // A trace needs bodies of any length, which the testbed's origin generates.
    let settings = Settings { root: scratch.path().to_owned(), ..Settings::default() };
    let origin = interrupt.runtime.block_on(Origin::start(settings))?;
    let log = scratch.path().join("before.log");
    println!("{} requests before the peak, {} in it.\n", before.len(), peak.len());
    println!("| cache | prefill | peak byte hit ratio | from the origin: prefill | peak |");
    println!("| --- | --- | --- | --- | --- |");
    for (is_running, prefills) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut node = Node::start(arguments.cache, &origin)?;
        if is_running {
            node.replay(before, &interrupt)?;
            fs::write(&log, node.access_log(before.len())?)?;
        }
        let at_start = origin.stats().body_bytes;
        if prefills {
            warm(&log, arguments.budget, &format!("--admin={}", node.admin))?;
        }
        let at_peak = origin.stats().body_bytes;
        let served = node.replay(peak, &interrupt)?;
        let missed = origin.stats().body_bytes - at_peak;
        println!(
            "| {} | {} | {} | {} | {} |",
            if is_running { "running" } else { "empty" },
            if prefills { "yes" } else { "no" },
            percent(Some(1.0 - missed as f64 / served as f64)),
            size(at_peak - at_start),
            size(missed),
        );
    }
    let plan = warm(&log, arguments.budget, "--dry-run")?;
    let summary: Vec<_> = plan.lines().filter_map(|line| line.strip_prefix("# ")).collect();
    println!("\n`--dry-run`: {}", summary.join("; "));
    Ok(())
}

fn warm(log: &Path, budget: u64, option: &str) -> Result<String> {
    let mut command = Command::new(machine::starling()?);
    command.args(["warm", option, "--min-requests=2", "--bytes", &budget.to_string(), "--log"]).arg(log);
    let output = command.output()?;
    ensure!(output.status.success(), "starling warm: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

impl Node {
    fn start(cache_bytes: u64, origin: &Origin) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let config = dir.path().join("starling.toml");
        let text = format!(
            "limits.requests_per_connection_max = 1_000_000_000\n\
             store = {{ disk_bytes_max = {cache_bytes}, memory_bytes_max = {} }}\n\
             log = {{ access = \"full\", access_file = {:?} }}\n",
            cache_bytes / 8,
            dir.path().join("access.log"),
        );
        fs::write(&config, text)?;
        let mut command = Command::new(machine::starling()?);
        command.args(["node", "--http=127.0.0.1:0", "--admin=127.0.0.1:0", "--config"]).arg(config);
        command.arg(format!("--origin=http://{}", origin.addr())).arg("--data").arg(dir.path().join("data"));
        let mut process = Process::start("starling", Cores::choose()?.server, &command, dir.path())?;
        let (http, admin) = process.wait_for(|process| {
            let said = process.printed();
            listening(&said, "http").zip(listening(&said, "admin"))
        })?;
        Ok(Self { http, admin, process, dir })
    }

    /// Sends the requests one after the other, and returns the bytes of the responses' bodies.
    fn replay(&self, paths: &[String], interrupt: &Interrupt) -> Result<u64> {
        let mut connection = BufReader::new(client::connect(self.http)?);
        let mut bytes = 0;
        for path in paths {
            interrupt.go_on()?;
            connection.get_mut().write_all(client::request(path).as_bytes())?;
            let answer = client::read_answer(&mut connection).with_context(|| path.clone())?;
            ensure!(answer.status == 200, "{path}: status {}", answer.status);
            bytes += answer.body.len() as u64;
        }
        Ok(bytes)
    }

    fn access_log(&mut self, requests: usize) -> Result<String> {
        let file = self.dir.path().join("access.log");
        let is_complete = |text: &String| text.matches('\n').count() >= requests;
        self.process.wait_for(|_| fs::read_to_string(&file).ok().filter(is_complete))
    }
}
