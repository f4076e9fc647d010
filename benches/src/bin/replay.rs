//! Replays a trace against a node, nginx and Traffic Server, and compares their misses and the bytes that they write.

use std::{
    collections::HashMap,
    fs,
    io::{BufReader, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use starling_benches::{
    client,
    interrupt::Interrupt,
    machine::{self, Cores},
    origin,
    process::Process,
    servers::{free_addr, nginx, trafficserver, tree_bytes, wait_until_listening},
    trace,
};
use starling_testbed::{
    load::units::{self, size},
    origin::{Origin, Settings},
};

/// Each server gets a disk for a tenth of the trace's objects. STARLING_BIN names the node's binary. TMPDIR must be on
/// a disk, since the kernel does not count writes to memory.
///
/// Prints Markdown. Fails unless the node misses least, and writes at most half as much as any other server.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Lines of `ID` or `ID SIZE`; plain, .gz or .xz
    trace: PathBuf,
    /// Sample one object in this many, and replay all its requests
    #[arg(long, default_value_t = 1)]
    sample: u64,
    /// Interleave this many copies of the trace, each with its own objects
    #[arg(long, default_value_t = 1)]
    copies: u64,
    /// The size of objects for which the trace has none
    #[arg(long, default_value = "8KiB", value_parser = units::bytes)]
    object_bytes: u64,
    /// Multiply all sizes by this
    #[arg(long, default_value_t = 1)]
    scale: u64,
    /// The servers to measure
    #[arg(long, value_delimiter = ',', default_value = "starling,nginx,trafficserver")]
    servers: Vec<Server>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Server {
    Starling,
    Nginx,
    Trafficserver,
}

fn main() -> Result<()> {
    let Arguments { trace, sample, copies, object_bytes, scale, servers } = Arguments::parse();
    let requests = trace::read(&trace, sample, object_bytes)?;
    let sizes: HashMap<_, _> = requests.iter().map(|(id, bytes)| (*id, bytes * scale)).collect();
    let (count, disk) = (requests.len() as u64 * copies, sizes.values().sum::<u64>() * copies / 10);
    ensure!(
        disk >= trafficserver::DISK_BYTES_MIN || !servers.contains(&Server::Trafficserver),
        "a disk of {} is too small for Traffic Server: raise --scale",
        size(disk)
    );
    let (scratch, interrupt) = (tempfile::tempdir()?, Interrupt::listen()?);
    let settings = Settings { root: scratch.path().to_owned(), ..Settings::default() };
    let origin = interrupt.runtime.block_on(Origin::start(settings))?;
    println!("{count} requests for {} objects, and a disk of {}.\n", sizes.len() as u64 * copies, size(disk));
    println!("| server | misses | from the origin | written | on disk at the end |");
    println!("| --- | ---: | ---: | ---: | ---: |");
    let (mut ours, mut theirs) = (None, Vec::new());
    for server in servers {
        let (dir, http, before) = (tempfile::tempdir()?, free_addr()?, origin.stats());
        let process = server.start(dir.path(), (http, origin.addr()), disk)?;
        let mut connection = BufReader::new(client::connect(http)?);
        let mut due = Instant::now();
        for (id, copy) in requests.iter().flat_map(|(id, _)| (0..copies).map(move |copy| (id, copy))) {
            interrupt.go_on()?;
            let bytes = sizes[id].try_into()?;
            let path = origin::numbered(bytes, id.wrapping_add(copy << 48));
            connection.get_mut().write_all(client::request(&path).as_bytes())?;
            let answer = client::read_answer(&mut connection).with_context(|| path.clone())?;
            ensure!((answer.status, answer.body.len()) == (200, bytes), "{path}: {}", answer.head);
            if server == Server::Nginx {
                // A quarter of the disk a second lets the manager keep the cache near its size.
                due += Duration::from_secs_f64(4.0 * bytes as f64 / disk as f64);
                thread::sleep(due.saturating_duration_since(Instant::now()));
                due = due.max(Instant::now() - Duration::from_millis(100));
            }
        }
        let written = process.written_bytes().filter(|bytes| *bytes > 0).context("no writes were counted")?;
        let misses = origin.stats().requests - before.requests;
        println!(
            "| {server:?} | {:.2} % | {} | {} | {} |",
            100.0 * misses as f64 / count as f64,
            size(origin.stats().body_bytes - before.body_bytes),
            size(written),
            size(tree_bytes(dir.path())),
        );
        match server {
            Server::Starling => ours = Some((misses, written)),
            _ => theirs.push((server, misses, written)),
        }
    }
    for (server, misses, written) in theirs {
        ensure!(ours.is_none_or(|ours| ours.0 < misses), "the node misses no less than {server:?}");
        ensure!(
            ours.is_none_or(|ours| ours.1 <= written / 2),
            "the node writes over half as much as {server:?}"
        );
    }
    Ok(())
}

impl Server {
    fn start(self, dir: &Path, (http, origin): (SocketAddr, SocketAddr), disk: u64) -> Result<Process> {
        let (core, memory) = (Cores::choose()?.server, (disk / 50).max(1 << 20));
        match self {
            Self::Trafficserver => trafficserver::run(core, dir, (http, origin), (disk, memory)),
            Self::Nginx => {
                let program =
                    machine::which("nginx").context("needs `nginx`: apt-get install nginx-light")?;
                // The manager sleeps for up to ten seconds, in which a replay overfills the cache many times. So
                // another cache has an entry that expires in each second.
                let directives = format!(
                    r#"proxy_cache_path {dir}/cache keys_zone=objects:256m max_size={disk} inactive=1d
                        use_temp_path=off manager_files=100000 manager_sleep=1ms loader_sleep=1ms;
                    proxy_cache_path {dir}/alarm keys_zone=alarm:1m inactive=3s;
                    upstream origin {{ server {origin}; keepalive 8; }}
                    server {{
                        listen {http};
                        open_file_cache off;
                        proxy_http_version 1.1;
                        proxy_set_header Connection "";
                        location / {{ proxy_cache objects; proxy_pass http://origin; }}
                        location = /alarm {{
                            proxy_cache alarm; proxy_cache_key $time_iso8601; proxy_cache_valid 1d;
                            proxy_pass http://{http}/ok;
                        }}
                        location = /ok {{ return 200 ok; }}
                    }}"#,
                    dir = dir.display()
                );
                let process = nginx::run(&program, core, dir, &directives, http)?;
                thread::spawn(move || {
                    while client::get(http, "/alarm").is_ok() {
                        thread::sleep(Duration::from_millis(100));
                    }
                });
                thread::sleep(Duration::from_secs(10));
                Ok(process)
            }
            Self::Starling => {
                let config = dir.join("starling.toml");
                let text = format!(
                    "limits.requests_per_connection_max = 1_000_000_000\n\
                     store = {{ disk_bytes_max = {disk}, memory_bytes_max = {memory} }}\n"
                );
                fs::write(&config, text)?;
                let mut command = Command::new(machine::starling()?);
                command
                    .args(["node", &format!("--http={http}"), "--admin=127.0.0.1:0", "--config"])
                    .arg(config);
                command.arg(format!("--origin=http://{origin}")).arg("--data").arg(dir.join("data"));
                let mut process = Process::start("starling", core, &command, dir)?;
                wait_until_listening(&mut process, http)?;
                Ok(process)
            }
        }
    }
}
