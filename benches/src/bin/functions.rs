//! Measures the CPU time of a request to a script, in a node with its worker and in `workerd`.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use starling_benches::{
    client, machine,
    process::Process,
    rounds::median,
    servers::{Kind, Server, Setup, free_addr, wait_until_listening},
};

const PLAIN: &str = "export default { fetch: (request) => new Response('Hello, world') };";
const BROWSER: [&str; 4] = [
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36",
    "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
    "Accept-Encoding: gzip, deflate, br, zstd",
    "Accept-Language: en-GB,en;q=0.9",
];

/// Runs modules that answer `GET /` by themselves, with each server on one core, and prints Markdown.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The program, as the npm package `workerd` installs it
    workerd: PathBuf,
    /// Further scripts, beside a plain one
    scripts: Vec<PathBuf>,
    #[arg(long, default_value_t = 9)]
    rounds: usize,
}

fn main() -> Result<()> {
    let Arguments { workerd, scripts, rounds } = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("functions-").tempdir()?;
    let (dir, plain) = (scratch.path(), scratch.path().join("plain.js"));
    fs::write(&plain, PLAIN)?;
    let setup = Setup::new(free_addr()?, dir)?;
    let node = Server::start(Kind::Starling, &setup)?;
    println!(
        "| script | connections | Starling, µs | of that, the worker | workerd, µs |\n| --- | ---: | ---: | ---: | ---: |"
    );
    for script in [plain].iter().chain(&scripts) {
        let worker = deploy(&setup, &node, script)?;
        let (peer, address) = start_workerd(&workerd, &setup, script, dir)?;
        let [ours, theirs] = [node.http, address].map(|address| client::get(address, "/"));
        ensure!(ours?.body == theirs?.body, "the servers answer differently");
        for connections in [32, 1] {
            let mut figures = [const { Vec::new() }; 3];
            for _ in 0..rounds {
                let ours = cpu_us(&setup, node.http, connections, &[node.process.id(), worker])?;
                let theirs = cpu_us(&setup, address, connections, &[peer.id()])?;
                figures
                    .iter_mut()
                    .zip([ours[0] + ours[1], ours[1], theirs[0]])
                    .for_each(|(all, one)| all.push(one));
            }
            let [ours, in_worker, theirs] = figures.map(|all| median(all).unwrap_or(f64::NAN));
            let name = script.file_name().unwrap_or_default().display();
            println!("| {name} | {connections} | {ours:.1} | {in_worker:.1} | {theirs:.1} |");
        }
    }
    println!("\n{}", machine::facts().join("; "));
    Ok(())
}

/// Returns the process id of the worker.
fn deploy(setup: &Setup, node: &Server, script: &Path) -> Result<u32> {
    let functions = |arguments: &[&str]| {
        let admin = format!("http://{}", node.listener("admin")?);
        output(
            Command::new(&setup.programs.starling).arg("functions").args(arguments).args(["--admin", &admin]),
        )
    };
    functions(&["set", "main", &script.display().to_string()])?;
    let function: serde_json::Value = serde_json::from_str(&functions(&["show", "main", "--json"])?)?;
    let pid = function["nodes"].as_object().and_then(|nodes| nodes.values().next()?["pid"].as_u64());
    Ok(pid.context("the function has no worker")?.try_into()?)
}

fn start_workerd(program: &Path, setup: &Setup, script: &Path, dir: &Path) -> Result<(Process, SocketAddr)> {
    let (address, config) = (free_addr()?, dir.join("workerd.capnp"));
    fs::copy(script, dir.join("module.js"))?;
    let worker =
        r#"(modules = [(name = "main", esModule = embed "module.js")], compatibilityDate = "2026-06-01")"#;
    let text = format!(
        r#"using Workerd = import "/workerd/workerd.capnp";
        const config :Workerd.Config = (services = [(name = "main", worker = {worker})],
            sockets = [(name = "http", address = "{address}", http = (), service = "main")]);"#
    );
    fs::write(&config, text)?;
    let mut command = Command::new(fs::canonicalize(program)?);
    let mut process = Process::start("workerd", setup.cores.server, command.arg("serve").arg(config), dir)?;
    wait_until_listening(&mut process, address)?;
    Ok((process, address))
}

/// The CPU time of each process for one request, during a second of load.
fn cpu_us(setup: &Setup, address: SocketAddr, connections: usize, pids: &[u32]) -> Result<Vec<f64>> {
    let used_ns = || pids.iter().map(|pid| threads_cpu_ns(*pid)).collect::<Result<Vec<_>>>();
    let (mut wrk, before) = (Command::new("taskset"), used_ns()?);
    wrk.args(["-c", &setup.cores.generator.to_string()]).arg(&setup.programs.wrk);
    wrk.args(["-t1", "-d1s", &format!("-c{connections}"), &format!("http://{address}/")]);
    let report = output(wrk.args(BROWSER.iter().flat_map(|header| ["-H", header])))?;
    ensure!(!report.contains("Non-2xx") && !report.contains("Socket errors"), "requests failed: {report}");
    let requests = report.split_once(" requests in").and_then(|(head, _)| head.split_whitespace().last());
    let requests: f64 = requests.context("wrk has counted no requests")?.parse()?;
    Ok(used_ns()?.iter().zip(before).map(|(after, before)| (after - before) / 1e3 / requests).collect())
}

fn threads_cpu_ns(pid: u32) -> Result<f64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let times = threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
    Ok(times.filter_map(|text| text.split(' ').next()?.parse::<f64>().ok()).sum())
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?} does not start"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
