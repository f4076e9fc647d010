//! Measures a page with ten cached fragments, in a node and in Varnish.

use std::{
    fs,
    io::{Read, Write},
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use starling_benches::{
    client, machine,
    origin::Behind,
    rounds::median,
    servers::{Kind, Server, Setup},
};

const FRAGMENTS: usize = 10;
/// The name of a row, its folder, and its `Accept-Encoding`. Varnish stores the folder `gzip` compressed.
const ROWS: [(&str, &str, &str); 2] =
    [("uncompressed", "plain", "identity"), ("for a browser", "gzip", "gzip, deflate, br, zstd")];

/// Measures the CPU time of a page of 40 KB with ten cached fragments, and prints Markdown.
///
/// The node is STARLING_BIN, or `starling` beside this program.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The length of each round
    #[arg(long, default_value_t = 2)]
    seconds: u32,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("esi-").tempdir()?;
    let behind = Behind::start(scratch.path())?;
    let setup = Setup { memory_bytes: 256 << 20, ..Setup::new(behind.addr(), scratch.path())? };
    let servers = [Server::start(Kind::Starling, &setup)?, Server::start(Kind::Varnish, &setup)?];
    println!("| CPU per page, us | Starling | Varnish |\n|---|---:|---:|");
    for (name, folder, codings) in ROWS {
        let page = write_site(&scratch.path().join("esi").join(folder))?;
        let path = format!("/esi/{folder}/page");
        for server in &servers {
            ensure!(get(server, &path)? == page, "{} sends another page", server.kind.name());
        }
        let (origin_requests, mut costs) = (behind.requests()?, [Vec::new(), Vec::new()]);
        for _ in 0..arguments.rounds {
            for (server, costs) in servers.iter().zip(&mut costs) {
                behind.go_on()?;
                costs.push(cpu_us(server, &setup, &path, codings, arguments.seconds)?);
            }
        }
        ensure!(behind.requests()? == origin_requests, "a request has reached the origin");
        let [starling, varnish] = costs.map(|costs| median(costs).unwrap_or(f64::NAN));
        println!("| {name} | {starling:.1} | {varnish:.1} |");
    }
    println!("\n{}", machine::facts().join("; "));
    Ok(())
}

/// Writes the template and its fragments, and returns the assembled page.
fn write_site(dir: &Path) -> Result<String> {
    let text = |seed: usize| -> String {
        let item =
            |number: usize| format!("<li><a href=\"/products/{0}\">Product {0}</a></li>\n", number * 7_919);
        (40 * seed..40 * seed + 40).map(item).collect()
    };
    fs::create_dir_all(dir)?;
    let (mut template, mut page) = (String::new(), String::new());
    for number in 0..FRAGMENTS {
        let (around, fragment) = (text(number), text(FRAGMENTS + number));
        template += &format!("{around}<esi:include src=\"{number}\"/>");
        page.extend([around.as_str(), &fragment]);
        fs::write(dir.join(number.to_string()), fragment)?;
    }
    fs::write(dir.join("page"), template)?;
    Ok(page)
}

/// Asks over HTTP/1.0, which has no chunks.
fn get(server: &Server, path: &str) -> Result<String> {
    let (mut stream, mut response) = (client::connect(server.http)?, String::new());
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", client::HOST)?;
    stream.read_to_string(&mut response)?;
    Ok(response.split_once("\r\n\r\n").context("the head broke off")?.1.to_owned())
}

fn cpu_us(server: &Server, setup: &Setup, path: &str, codings: &str, seconds: u32) -> Result<f64> {
    let mut wrk = Command::new("taskset");
    wrk.args(["-c", &setup.cores.generator.to_string()]).arg(&setup.programs.wrk);
    wrk.args(["-t1", "-c16", &format!("-d{seconds}"), &format!("http://{}{path}", server.http)]);
    wrk.args(["-H", &format!("Host: {}", client::HOST), "-H", &format!("Accept-Encoding: {codings}")]);
    let before_us = server.process.cpu_us()?;
    let report = String::from_utf8(wrk.output()?.stdout)?;
    ensure!(!report.contains("Non-2xx") && !report.contains("Socket errors"), "requests failed: {report}");
    let requests =
        report.lines().find_map(|line| line.split_once(" requests in")?.0.trim().parse::<f64>().ok());
    Ok((server.process.cpu_us()? - before_us) / requests.with_context(|| format!("wrk printed: {report}"))?)
}
