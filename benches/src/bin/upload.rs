//! Measures the cost of a `PUT` upload to nginx, a single node, and a mesh that keeps two copies.

use std::{
    fs,
    io::Write,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Result, ensure};
use clap::Parser;
use starling_benches::{
    process::Process,
    servers::{free_addr, is_root, wait_until_listening},
};
use starling_testbed::cluster::start_mesh;

/// Measures the CPU time and the memory of an upload.
#[derive(Parser)]
struct Options {
    /// The binary of the node
    #[arg(long, env = "STARLING_BIN", default_value = "target/release/starling")]
    starling: PathBuf,
    /// The binary of nginx, with its DAV module
    #[arg(long, default_value = "/usr/sbin/nginx")]
    nginx: PathBuf,
    /// The length of an upload, in MiB
    #[arg(long, default_value_t = 1024)]
    mib: u64,
    /// The number of uploads to each setup; the one with the median CPU time is shown
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// A directory on the disk that is written to
    #[arg(long, default_value = "target")]
    dir: PathBuf,
}

/// The name of each setup, and the PoP of each of its nodes.
const SETUPS: [(&str, &[&str]); 4] = [
    ("nginx", &[]),
    ("one node", &["a"]),
    ("two nodes of one PoP", &["a", "a"]),
    ("two nodes of two PoPs", &["a", "b"]),
];

struct Cost {
    /// CPU time per copy.
    cpu_s: f64,
    wall_s: f64,
    /// The largest memory growth of any process.
    grown_bytes: u64,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let mut costs = SETUPS.map(|_| Vec::new());
    for round in 1..=options.rounds {
        for ((name, pops), costs) in SETUPS.iter().zip(&mut costs) {
            let dir = tempfile::tempdir_in(options.dir.canonicalize()?)?;
            let (servers, address) = if pops.is_empty() {
                nginx(&options, dir.path())?
            } else {
                nodes(&options, dir.path(), pops)?
            };
            let cost = measure(&servers, address, options.mib)?;
            eprintln!("round {round}, {name}: {:.2} s of CPU for each copy", cost.cpu_s);
            costs.push(cost);
        }
    }
    let medians = costs.map(|mut costs| {
        costs.sort_by(|a, b| a.cpu_s.total_cmp(&b.cpu_s));
        costs.swap_remove(costs.len() / 2)
    });
    println!("| {} MiB to | CPU for each copy | against nginx | time | memory grows by |", options.mib);
    println!("| --- | --- | --- | --- | --- |");
    for ((name, _), Cost { cpu_s, wall_s, grown_bytes }) in SETUPS.iter().zip(&medians) {
        println!(
            "| {name} | {cpu_s:.2} s | {:.2} | {wall_s:.1} s | {} MiB |",
            cpu_s / medians[0].cpu_s,
            grown_bytes >> 20
        );
    }
    Ok(())
}

fn measure(servers: &[Process], address: SocketAddr, mib: u64) -> Result<Cost> {
    let cpu_us = || servers.iter().map(Process::cpu_us).sum::<Result<f64>>();
    let idle: Vec<u64> = servers.iter().map(Process::resident_bytes).collect();
    let (before_us, began, mut grown_bytes) = (cpu_us()?, Instant::now(), 0);
    put(address, mib, || {
        let grown =
            servers.iter().zip(&idle).map(|(server, idle)| server.resident_bytes().saturating_sub(*idle));
        grown_bytes = grown.fold(grown_bytes, u64::max);
    })?;
    let cpu_s = (cpu_us()? - before_us) / 1e6 / servers.len() as f64;
    Ok(Cost { cpu_s, wall_s: began.elapsed().as_secs_f64(), grown_bytes })
}

/// Uploads a file, calls `sample` now and then, and returns the response.
fn put(address: SocketAddr, mib: u64, mut sample: impl FnMut()) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    let fields = format!("host: localhost\r\nconnection: close\r\ncontent-length: {}", mib << 20);
    stream.write_all(format!("PUT /v1/buckets/site/files/{mib} HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes())?;
    let mut piece = vec![0xa5; 1 << 20];
    for number in 0..mib {
        // Equal blocks would be stored once.
        piece[..8].copy_from_slice(&number.to_le_bytes());
        stream.write_all(&piece)?;
        if number % 64 == 63 {
            sample();
        }
    }
    let response = std::io::read_to_string(stream)?;
    ensure!(response.starts_with("HTTP/1.1 20"), "the upload failed: {response}");
    Ok(response)
}

fn nginx(options: &Options, dir: &Path) -> Result<(Vec<Process>, SocketAddr)> {
    let (address, user) = (free_addr()?, if is_root() { "user root;" } else { "" });
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .concat();
    let config = format!(
        "{user} daemon off; pid nginx.pid; events {{}} http {{ access_log off; {paths} client_max_body_size 0; \
         server {{ listen {address}; root files; dav_methods PUT; create_full_put_path on; }} }}"
    );
    fs::write(dir.join("nginx.conf"), config)?;
    let mut command = Command::new(&options.nginx);
    command.arg("-p").arg(dir).args(["-c", "nginx.conf", "-e", "error.log"]);
    let mut process = Process::start("nginx", 0, &command, dir)?;
    wait_until_listening(&mut process, address)?;
    Ok((vec![process], address))
}

fn nodes(options: &Options, dir: &Path, pops: &[&str]) -> Result<(Vec<Process>, SocketAddr)> {
    let config = dir.join("starling.toml");
    fs::write(&config, "[[services]]\nname = \"site\"\nhosts = [\"*\"]\nbucket = {}\n")?;
    let spawn = |name: &str, flags: Vec<String>| {
        let dir = dir.join(name);
        fs::create_dir_all(&dir)?;
        let mut command = Command::new(&options.starling);
        command.arg("node").arg("--config").arg(&config).arg("--data").arg(dir.join("data")).args(flags);
        Process::start("starling", 0, &command, &dir)
    };
    let (admin, mut nodes) = if pops.len() > 1 {
        let locations = pops.iter().map(|pop| ("eu", *pop));
        let (mesh, nodes) = start_mesh(locations, |node, peers| spawn(&node.name, node.flags(peers)))?;
        (mesh[0].admin, nodes)
    } else {
        let admin = free_addr()?;
        (admin, vec![spawn("alone", vec!["--http=127.0.0.1:0".to_owned(), format!("--admin={admin}")])?])
    };
    let copies = format!("\"copies\":{}", pops.len());
    nodes[0].wait_for(|_| put(admin, 1, || ()).ok().filter(|receipt| receipt.contains(&copies)))?;
    Ok((nodes, admin))
}
