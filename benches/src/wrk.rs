//! Runs the load generator `wrk` and parses its output.

use std::{net::SocketAddr, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use crate::{
    cases::{Case, Work},
    process,
};

/// No response of these benchmarks has a longer head.
const HEAD_BYTES_MAX: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Load {
    /// Answers received.
    pub requests: u64,
    pub requests_per_s: f64,
    /// The p99 latency, if recorded.
    pub p99_us: Option<f64>,
    /// How much of its core the generator used, in percent: near 100 it was the bottleneck, not the server.
    pub generator_percent: f64,
}

/// Load generator settings.
#[derive(Clone, Copy, Debug)]
pub struct Pressure {
    /// The core that the generator is bound to.
    pub core: usize,
    /// Connections, each with one request in flight.
    pub connections: u32,
    pub seconds: u32,
}

impl Pressure {
    /// A command that runs a load generator on its core.
    pub(crate) fn command(self, program: &Path) -> Command {
        let mut command = Command::new("taskset");
        command.args(["-c", &self.core.to_string()]).arg(program);
        command
    }

    /// Runs it to its end. Returns what it printed, and how much of its core it used in percent.
    pub(crate) fn output(self, mut command: Command) -> Result<(String, f64)> {
        let before_us = process::ended_children_cpu_us();
        let output = command.output().context("cannot start the load generator")?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "the load generator failed: {}{text}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok((text, (process::ended_children_cpu_us() - before_us) / (f64::from(self.seconds) * 1e4)))
    }
}

/// Sends the case's requests as fast as the servers at `addrs` respond, with an equal share of the connections for
/// each. Misses name the objects from number `first` on. An error status, a broken connection and a wrong mean
/// length of the responses are errors.
pub fn run(wrk: &Path, addrs: &[SocketAddr], case: Case, first: u64, pressure: Pressure) -> Result<Load> {
    let request = case.request(0);
    let (start, rest) = request.split_once("0 HTTP/1.1").context("the path does not end with the number")?;
    let number = match case.work {
        Work::Miss => "number + 1".to_owned(),
        _ => format!("math.random(0, {})", case.objects - 1),
    };
    let ports: Vec<String> = addrs.iter().map(|addr| addr.port().to_string()).collect();
    let lua = format!(
        r#"local ports, number = {{ {ports} }}, {first} - 1
        function setup(thread)
            local port = table.remove(ports)
            thread.addr = wrk.lookup(wrk.host, port)[1]
            thread:set("port", port)
        end
        function init() math.randomseed(os.time() + port) end
        function request()
            number = {number}
            return {start:?} .. number .. {rest:?}
        end
        function done(summary) print("Bytes: " .. summary.bytes) end"#,
        ports = ports.join(", "),
        rest = format!(" HTTP/1.1{rest}"),
    );
    let script = tempfile::NamedTempFile::new()?;
    std::fs::write(&script, lua)?;
    let (threads, connections) = (addrs.len(), addrs.len().max(pressure.connections as usize));
    let mut command = pressure.command(wrk);
    command.args([format!("-t{threads}"), format!("-c{connections}"), format!("-d{}s", pressure.seconds)]);
    command.args(["--latency", "--timeout", "30s", "-s"]).arg(script.path()).arg(case.base_url(addrs[0]));
    let (text, generator_percent) = pressure.output(command)?;
    let load = parse(&text).with_context(|| format!("cannot read what wrk said:\n{text}"))?;

    // wrk does not distinguish 200, 206 and 304, but their lengths do. It also counts unfinished responses.
    let bytes = text.lines().find_map(|line| line.strip_prefix("Bytes: ")?.parse::<u64>().ok());
    let (bytes, body) = (bytes.context("no count of bytes")?, case.response().1.len() as u64);
    let right = load.requests * body..=(load.requests + connections as u64) * (body + HEAD_BYTES_MAX);
    ensure!(right.contains(&bytes), "a response has {} bytes for a body of {body}", bytes / load.requests);
    Ok(Load { generator_percent, ..load })
}

fn parse(text: &str) -> Result<Load> {
    let lines = || text.lines().map(str::trim);
    let trouble = lines().find(|line| line.starts_with("Socket errors") || line.starts_with("Non-2xx"));
    ensure!(trouble.is_none(), "not all answers were good: {}", trouble.unwrap_or_default());
    let requests = lines()
        .find_map(|line| line.split_once(" requests in "))
        .context("no count of requests")?
        .0
        .parse()
        .context("the count of requests is no number")?;
    let after = |name: &str| lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let requests_per_s =
        after("Requests/sec:").context("no rate")?.parse().context("the rate is no number")?;
    let p99_us = after("99%").and_then(micros);
    ensure!(requests > 0, "no request was answered");
    Ok(Load { requests, requests_per_s, p99_us, generator_percent: 0.0 })
}

/// `812.00us`, `1.25ms`, `2.00s`.
fn micros(text: &str) -> Option<f64> {
    let units = [("us", 1.0), ("ms", 1e3), ("s", 1e6), ("m", 6e7)];
    units.iter().find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRK_OUTPUT: &str = "Running 1s test @ http://127.0.0.1:1/\n  1 threads and 64 connections\n  \
        Thread Stats   Avg      Stdev     Max   +/- Stdev\n    Latency     1.20ms  300.00us   9.00ms   90.00%\n    \
        Req/Sec    50.00k     1.00k   52.00k    80.00%\n  Latency Distribution\n     50%    1.10ms\n     \
        75%    1.30ms\n     90%    1.50ms\n     99%    2.50ms\n  50123 requests in 1.00s, 60.00MB read\n\
        Requests/sec:  50001.25\nTransfer/sec:     60.00MB\n";

    #[test]
    fn the_output_of_wrk_is_parsed() {
        let load = parse(WRK_OUTPUT).expect("is read");
        assert_eq!((load.requests, load.requests_per_s, load.p99_us), (50123, 50001.25, Some(2500.0)));
        assert_eq!(micros("812.00us"), Some(812.0));
        assert_eq!(micros("2.00s"), Some(2e6));
    }

    #[test]
    fn a_bad_answer_spoils_the_run() {
        assert!(parse(&format!("{WRK_OUTPUT}  Non-2xx or 3xx responses: 3\n")).is_err());
        let broken = "  Socket errors: connect 0, read 3, write 0, timeout 0\n";
        assert!(parse(&format!("{WRK_OUTPUT}{broken}")).is_err());
    }
}
