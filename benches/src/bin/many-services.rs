//! Measures how a node's start, memory and changes grow with the number of its services.

use std::{
    io::{BufReader, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use starling_benches::{client, process::Process};

/// Starts a node on one core with few and with many services that have HTTPS origins, in its file and set at run time.
///
/// Prints Markdown.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The node
    #[arg(long, env = "STARLING_BIN", default_value = "target/release/starling")]
    starling: PathBuf,
    /// Numbers of services
    #[arg(long, value_delimiter = ',', default_value = "10,10000")]
    services: Vec<u32>,
    /// Changes, and purges, over which the mean is taken
    #[arg(long, default_value_t = 2_000)]
    changes: u32,
    /// The core that the node runs on
    #[arg(long, default_value_t = 0)]
    core: usize,
}

struct Node {
    admin: BufReader<TcpStream>,
    process: Process,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    println!("| services | set | ready, s (CPU) | memory, MB | a change, us (CPU) | a purge, us (CPU) |");
    println!("| ---: | --- | ---: | ---: | ---: | ---: |");
    for &count in &arguments.services {
        println!("| {count} | in the file | {} |", measure(&arguments, count, count)?);
        println!("| {count} | at run time | {} |", measure(&arguments, count, 1)?);
    }
    Ok(())
}

fn measure(arguments: &Arguments, count: u32, in_file: u32) -> Result<String> {
    ensure!(count > 0, "a node needs a service");
    let dir = tempfile::tempdir()?;
    let file: String =
        (0..in_file).map(|number| format!("[[services]]\n{}", definition(number, 0))).collect();
    std::fs::write(dir.path().join("node.toml"), file)?;
    if in_file < count {
        let mut node = Node::start(arguments, dir.path())?;
        (0..count).try_for_each(|number| node.set(number, 0))?;
    }
    let began = Instant::now();
    let mut node = Node::start(arguments, dir.path())?;
    let (ready_s, cpu_s) = (began.elapsed().as_secs_f64(), node.process.cpu_us()? / 1e6);
    let megabytes = node.process.resident_bytes() / 1_000_000;
    let change = node.mean(arguments.changes, |node, round| node.set(round % count, round + 1))?;
    let purge = node.mean(arguments.changes, |node, round| {
        node.ask("POST /v1/purge", "json", &format!(r#"{{"urls":["s{}.test/{round}"]}}"#, round % count))
    })?;
    Ok(format!("{ready_s:.2} ({cpu_s:.2}) | {megabytes} | {change} | {purge}"))
}

/// No origin is ever asked.
fn definition(number: u32, version: u32) -> String {
    format!(
        "name = 's{number}'\nhosts = ['s{number}.test']\norigins = ['https://127.0.0.1:1/{number}/{version}']\n"
    )
}

impl Node {
    fn start(arguments: &Arguments, dir: &Path) -> Result<Self> {
        let mut command = Command::new(&arguments.starling);
        command.args(["node", "--http", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
        command.arg("--config").arg(dir.join("node.toml")).arg("--data").arg(dir.join("data"));
        let mut process = Process::start("starling", arguments.core, &command, dir)?;
        let said =
            process.wait_for(|process| Some(process.printed()).filter(|said| said.contains("\nready\n")))?;
        let address = said.lines().find_map(|line| line.strip_prefix("listening admin="));
        let admin = client::connect(address.context("the node names no admin listener")?.parse()?)?;
        Ok(Self { admin: BufReader::new(admin), process })
    }

    /// Wall time and CPU time of one step.
    fn mean(&mut self, rounds: u32, step: impl Fn(&mut Self, u32) -> Result<()>) -> Result<String> {
        let (cpu_us, began) = (self.process.cpu_us()?, Instant::now());
        (0..rounds).try_for_each(|round| step(self, round))?;
        let (wall_us, cpu_us) = (began.elapsed().as_secs_f64() * 1e6, self.process.cpu_us()? - cpu_us);
        Ok(format!("{:.0} ({:.0})", wall_us / f64::from(rounds), cpu_us / f64::from(rounds)))
    }

    fn set(&mut self, number: u32, version: u32) -> Result<()> {
        self.ask(&format!("PUT /v1/services/s{number}"), "toml", &definition(number, version))
    }

    fn ask(&mut self, line: &str, kind: &str, body: &str) -> Result<()> {
        let fields =
            format!("Host: localhost\r\nContent-Type: application/{kind}\r\nContent-Length: {}", body.len());
        self.admin.get_mut().write_all(format!("{line} HTTP/1.1\r\n{fields}\r\n\r\n{body}").as_bytes())?;
        let answer = client::read_answer(&mut self.admin)?;
        ensure!(answer.status < 300, "{line}: {}", String::from_utf8_lossy(&answer.body));
        Ok(())
    }
}
