//! Measures CPU per hit and memory per idle connection for each HTTP version over TLS.

use std::{path::PathBuf, process::Command, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use starling_benches::{
    cases::Case,
    load::{Amount, Visitors},
    machine::{self, Cores},
    origin::Behind,
    process::Process,
    servers::{Identity, Kind, Server, Setup},
    versions::{Client, Version, idle_bytes, serve_quic},
};

/// Measures HTTP/1.1, HTTP/2 and HTTP/3 side by side: the server on one core, the clients on another.
///
/// Prints Markdown. The node is STARLING_BIN, or `starling` beside this program.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Rounds, of which the median counts
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds for each version in a round
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Connections that are left open, to learn what one costs
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    /// Only serve QUIC, with the identity in this directory and responses of this many bytes
    #[arg(long, num_args = 2, value_names = ["DIR", "BYTES"], hide = true)]
    serve: Option<Vec<String>>,
}

const SIZES: [(&str, usize, usize); 2] = [("1 KiB", 1 << 10, 8), ("1 MiB", 1 << 20, 1)];
const CONNECTIONS: usize = 8;

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Some(serve) = &arguments.serve {
        let identity = Identity::read(serve[0].as_ref())?;
        return runtime.block_on(serve_quic(&identity, serve[1].parse()?));
    }
    let scratch = tempfile::Builder::new().prefix("versions-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let setup = Setup { memory_bytes: 1 << 30, ..Setup::new(behind.addr(), scratch.path())? };
    let cores = setup.cores;
    // From here on this process is the clients.
    let pinned = Command::new("taskset")
        .args(["-pc", &cores.generator.to_string(), &std::process::id().to_string()])
        .output()?;
    ensure!(pinned.status.success(), "taskset: {}", String::from_utf8_lossy(&pinned.stderr));

    println!("| CPU of the server for a hit | {} |", Version::ALL.map(Version::name).join(" | "));
    println!("|---|{}", "---:|".repeat(Version::ALL.len()));
    for (name, bytes, at_a_time) in SIZES {
        let node = Server::start(Kind::Starling, &setup)?;
        let (quic, address) = quic_alone(scratch.path().to_owned(), bytes, cores)?;
        let mut costs = vec![Vec::new(); Version::ALL.len()];
        for round in 0..arguments.rounds {
            for at in 0..Version::ALL.len() {
                // Rotate the order in each round.
                let which = (at + round) % Version::ALL.len();
                let version = Version::ALL[which];
                let (process, server) = match version {
                    Version::Quic => (&quic, address),
                    _ => (&node.process, node.https.context("the node speaks TLS")?),
                };
                let client = Client::new(version, server, &setup.identity)?;
                let (case, time) = (Case { bytes, ..Case::SMALL }, Duration::from_secs(arguments.seconds));
                behind.go_on()?;
                // HTTP/1.1 has connections where others have streams.
                let (connections, at_a_time) = match version {
                    Version::One => (CONNECTIONS * at_a_time, 1),
                    _ => (CONNECTIONS, at_a_time),
                };
                let open = runtime.block_on(client.open(connections, &case.path(0)))?;
                let visitors = Visitors { case, connections: vec![open; at_a_time].concat() };
                let before = process.cpu_us()?;
                let answered = runtime.block_on(visitors.ask(Amount::During(time), 0))?.requests;
                costs[which].push((process.cpu_us()? - before) / answered as f64);
            }
        }
        let medians = costs.into_iter().map(|mut costs| {
            costs.sort_by(f64::total_cmp);
            format!("{:.1} us", costs[costs.len() / 2])
        });
        println!("| {name} | {} |", medians.collect::<Vec<_>>().join(" | "));
    }

    println!("\n| memory for a connection that waits | HTTP/1.1 | HTTP/2 | HTTP/3 |\n|---|---:|---:|---:|");
    for kind in [Kind::Starling, Kind::Nginx] {
        let mut cells = Vec::new();
        for version in [Version::One, Version::Two, Version::Three] {
            if version == Version::Three && kind == Kind::Nginx {
                cells.push("-".to_owned());
                continue;
            }
            behind.go_on()?;
            let bytes = idle_bytes(kind, &setup, version, arguments.idle)?;
            cells.push(format!("{:.1} KiB", bytes / 1024.0));
        }
        println!("| {} | {} |", kind.name(), cells.join(" | "));
    }
    println!("\n{}", machine::facts().join("\n"));
    Ok(())
}

/// A server that speaks QUIC and no HTTP, to see what of the cost is the transport's.
fn quic_alone(dir: PathBuf, bytes: usize, cores: Cores) -> Result<(Process, std::net::SocketAddr)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("--serve").arg(&dir).arg(bytes.to_string());
    let mut process = Process::start("quic", cores.server, &command, &dir)?;
    let address =
        process.wait_for(|process| process.printed().strip_prefix("listening ")?.trim().parse().ok());
    match address {
        Ok(address) => Ok((process, address)),
        Err(error) => bail!(error),
    }
}
