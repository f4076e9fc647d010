//! Runs the load generator `h2load`, for HTTP/2.

use std::{net::SocketAddr, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use crate::{
    cases::Case,
    client::HOST,
    wrk::{Load, Pressure},
};

/// Requests cycle through at most this many objects, whose URLs are arguments.
const OBJECTS_MAX: u64 = 1000;

/// Sends the case's requests as fast as the server responds. Any status but 2xx is an error.
pub fn run(h2load: &Path, addr: SocketAddr, case: Case, pressure: Pressure) -> Result<Load> {
    let streams = case.protocol.streams();
    let connections = pressure.connections.div_ceil(streams);
    let mut command = command(h2load, addr, case, pressure);
    command.args([format!("-c{connections}"), format!("-m{streams}"), format!("-D{}", pressure.seconds)]);
    let (text, generator_percent) = pressure.output(command)?;
    let requests = answered(&text).with_context(|| format!("h2load said:\n{text}"))?;
    let requests_per_s = requests as f64 / f64::from(pressure.seconds);
    Ok(Load { requests, requests_per_s, p99_us: None, generator_percent })
}

/// Sends one request over HTTP/2, and returns a text that has the response's headers.
pub fn head(h2load: &Path, addr: SocketAddr, case: Case, pressure: Pressure) -> Result<String> {
    let mut command = command(h2load, addr, case, pressure);
    command.args(["-n1", "--verbose"]);
    let (text, _) = pressure.output(command)?;
    ensure!(text.contains("Application protocol: h2"), "the server does not use HTTP/2:\n{text}");
    Ok(text)
}

fn command(h2load: &Path, addr: SocketAddr, case: Case, pressure: Pressure) -> Command {
    let mut command = pressure.command(h2load);
    command.args(["-H", &format!(":authority: {HOST}")]);
    command.args(case.headers().iter().flat_map(|header| ["-H", header]));
    command.args((0..case.objects.min(OBJECTS_MAX)).map(|number| case.base_url(addr) + &case.path(number)));
    command
}

fn answered(text: &str) -> Result<u64> {
    ensure!(
        text.contains(" 0 failed, 0 errored") && text.contains(" 0 3xx, 0 4xx, 0 5xx"),
        "some requests failed"
    );
    let before = text.split_once(" succeeded").context("no count of requests")?.0;
    let requests = before.rsplit(' ').next().and_then(|count| count.parse().ok());
    requests.filter(|requests| *requests > 0).context("no request was answered")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_counts_only_without_failures() {
        let said = "requests: 90 total, 98 started, 90 done, 90 succeeded, 0 failed, 0 errored, 0 timeout\n\
                    status codes: 90 2xx, 0 3xx, 0 4xx, 0 5xx";
        assert_eq!(answered(said).expect("is read"), 90);
        assert!(answered(&said.replace("0 failed", "10 failed")).is_err());
        assert!(answered(&said.replace("0 3xx", "10 3xx")).is_err());
    }
}
