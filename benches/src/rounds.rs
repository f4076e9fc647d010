//! Measures every server in every round, so that noise affects all equally.

use std::{thread, time::Duration};

use anyhow::{Context, Result, ensure};

use crate::{
    client,
    fill::fill,
    h2load,
    origin::{self, Behind},
    servers::{Kind, Server, Setup},
    wrk::{self, Pressure},
};

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Rounds; the median of them counts.
    pub rounds: u32,
    /// The load in each round.
    pub pressure: Pressure,
    /// Objects that are stored to learn what one costs in memory.
    pub objects: u64,
    /// Whether latency at a fixed rate is measured, too.
    pub latency: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1 in clear.
    Http1,
    /// HTTP/1.1 over TLS 1.3.
    Tls,
    /// HTTP/2 over TLS 1.3, with [`h2load::STREAMS`] requests at a time on a connection.
    Http2,
}

impl Protocol {
    pub fn name(self) -> &'static str {
        match self {
            Self::Http1 => "HTTP/1.1",
            Self::Tls => "TLS 1.3",
            Self::Http2 => "HTTP/2",
        }
    }
}

/// One thing that is measured: hits on a body of some length, over some protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub bytes: usize,
    pub protocol: Protocol,
}

impl Case {
    /// The case whose hits can be spread over many objects.
    pub const SMALL: Self = Self { bytes: 1 << 10, protocol: Protocol::Http1 };

    /// All of them, in the order of the tables.
    pub fn all() -> Vec<Self> {
        let sizes = [1 << 10, 64 << 10, 1 << 20];
        let protocols = [Protocol::Http1, Protocol::Tls, Protocol::Http2];
        protocols.into_iter().flat_map(|protocol| sizes.map(|bytes| Self { bytes, protocol })).collect()
    }

    pub fn name(self) -> String {
        let (size, unit) =
            if self.bytes < 1 << 20 { (self.bytes >> 10, "KiB") } else { (self.bytes >> 20, "MiB") };
        format!("{size} {unit}, {}", self.protocol.name())
    }

    pub fn is_tls(self) -> bool {
        self.protocol != Protocol::Http1
    }

    /// The URL of its first object, where the server has such a listener.
    pub fn url(self, server: &Server) -> Option<String> {
        let (scheme, addr) = if self.is_tls() { ("https", server.https?) } else { ("http", server.http) };
        Some(format!("{scheme}://{addr}{}", origin::numbered(self.bytes, 0)))
    }
}

/// Medians of one server in one case.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    pub requests_per_s: f64,
    /// CPU time of the server for one hit, user and system, in microseconds.
    pub cpu_us: f64,
    /// The p99 latency at 70 % of the best peer's rate, in microseconds. `None` if the server does not reach that rate.
    pub p99_us: Option<f64>,
    /// How much of its core the generator used, in percent.
    pub generator_percent: f64,
}

/// One server's result in one case; `None` if it has no such listener.
#[derive(Clone, Copy, Debug)]
pub struct Cell {
    pub case: Case,
    pub kind: Kind,
    /// The medians.
    pub figures: Option<Figures>,
}

#[derive(Clone, Debug)]
pub struct Hits {
    /// Every case of every server.
    pub cells: Vec<Cell>,
    /// The highest resident memory that was seen of each server, in bytes.
    pub resident_max_bytes: Vec<(Kind, u64)>,
    /// The cipher suites that were agreed on, so that like is compared with like.
    pub suites: Vec<(Kind, String)>,
}

/// One server's footprint per small object.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub kind: Kind,
    /// Resident memory that one object added, in bytes.
    pub resident_bytes_per_object: f64,
    /// Files that one object added, in bytes; they want page cache beside the resident memory.
    pub disk_bytes_per_object: f64,
}

/// Measures hits, after checking that each server serves them correctly.
pub fn hits(setup: &Setup, plan: Plan, cases: &[Case], behind: &Behind) -> Result<Hits> {
    let servers = Kind::ALL.into_iter().map(|kind| Server::start(kind, setup)).collect::<Result<Vec<_>>>()?;
    let mut suites = Vec::new();
    for server in &servers {
        fill(server.http, Case::SMALL.bytes, 0..setup.objects)?;
        for case in cases {
            let suite = warm(server, *case, setup, behind)
                .with_context(|| format!("{} does not hit: {}", server.kind.name(), case.name()))?;
            suites.extend(suite.map(|suite| (server.kind, suite)));
        }
    }
    suites.dedup();
    let mut resident = Kind::ALL.map(|kind| (kind, 0));
    let mut cells = Vec::new();
    for &case in cases {
        let mut measure = |rate: Option<f64>| -> Result<Vec<Option<Figures>>> {
            let mut runs = vec![Vec::new(); servers.len()];
            for turn in 0..plan.rounds as usize * servers.len() {
                // Another server goes first in each round: none always profits from a cool machine.
                let at = (turn + turn / servers.len()) % servers.len();
                let (server, what) = (&servers[at], format!("{}, {}", servers[at].kind.name(), case.name()));
                behind.go_on()?;
                let run =
                    run(server, case, rate, plan.pressure, setup, behind).with_context(|| what.clone())?;
                let Some(run) = run else { continue };
                eprintln!("{what}: {:.0} hits/s, {:.2} us of CPU each", run.requests_per_s, run.cpu_us);
                runs[at].push(run);
                resident[at].1 = server.process.resident_bytes().max(resident[at].1);
            }
            Ok(runs.iter().map(|runs| medians(runs)).collect())
        };
        let full = measure(None)?;
        let rate = 0.7 * full[1..].iter().flatten().map(|peer| peer.requests_per_s).fold(0.0, f64::max);
        let paced = if plan.latency { measure(Some(rate))? } else { vec![None; servers.len()] };
        for ((kind, full), paced) in Kind::ALL.into_iter().zip(full).zip(paced) {
            let p99_us =
                paced.filter(|paced| paced.requests_per_s > 0.9 * rate).and_then(|paced| paced.p99_us);
            cells.push(Cell { case, kind, figures: full.map(|full| Figures { p99_us, ..full }) });
        }
    }
    Ok(Hits { cells, resident_max_bytes: resident.to_vec(), suites })
}

fn medians(runs: &[Figures]) -> Option<Figures> {
    let of = |figure: fn(&Figures) -> f64| median(runs.iter().map(figure).collect());
    Some(Figures {
        requests_per_s: of(|run| run.requests_per_s)?,
        cpu_us: of(|run| run.cpu_us)?,
        p99_us: median(runs.iter().filter_map(|run| run.p99_us).collect()),
        generator_percent: of(|run| run.generator_percent)?,
    })
}

/// Measures what many 1 KiB objects cost, in a fresh server of each kind, one after the other.
pub fn memory(setup: &Setup, plan: Plan, behind: &Behind) -> Result<Vec<Memory>> {
    Kind::ALL
        .iter()
        .filter(|kind| kind.grows() && plan.objects > 0)
        .map(|kind| {
            behind.go_on()?;
            let server = Server::start(*kind, setup)?;
            let memory = fill_and_weigh(&server, plan.objects, behind);
            let memory = memory.with_context(|| format!("{}: many objects", kind.name()))?;
            eprintln!("{}: {:.0} bytes for an object", kind.name(), memory.resident_bytes_per_object);
            Ok(memory)
        })
        .collect()
}

fn fill_and_weigh(server: &Server, objects: u64, behind: &Behind) -> Result<Memory> {
    const BYTES: usize = 1 << 10;
    // Keep one-time allocations out of the per-object cost.
    fill(server.http, BYTES / 2, 0..1000)?;
    settle();
    let (resident, disk) = (server.process.resident_bytes(), server.disk_bytes());
    fill(server.http, BYTES, 0..objects)?;
    // An object that was hit may take more than one that was only stored.
    fill(server.http, BYTES, 0..objects)?;
    settle();
    let grown = |now: u64, before: u64| (now as f64 - before as f64) / objects as f64;
    let memory = Memory {
        kind: server.kind,
        resident_bytes_per_object: grown(server.process.resident_bytes(), resident),
        disk_bytes_per_object: grown(server.disk_bytes(), disk),
    };
    // Objects that were not stored would understate the mean cost.
    let asked = behind.requests();
    let sample = (0..objects).step_by((objects / 1000).max(1) as usize);
    let sampled = sample.clone().count();
    let expected = origin::body(BYTES);
    for number in sample {
        let answer = client::get(server.http, &origin::numbered(BYTES, number))?;
        ensure!(answer.body == expected, "object {number} came back wrong");
    }
    let missed = behind.requests() - asked;
    ensure!(missed == 0, "{missed} of {sampled} sampled objects were not kept");
    Ok(memory)
}

/// Time for background work to end, such as the return of freed memory.
fn settle() {
    thread::sleep(Duration::from_secs(3));
}

/// Asks until an answer comes without the origin, and compares it with what the origin serves.
fn warm(server: &Server, case: Case, setup: &Setup, behind: &Behind) -> Result<Option<String>> {
    let (path, expected) = (origin::numbered(case.bytes, 0), origin::body(case.bytes));
    let addr = if case.is_tls() { server.https } else { Some(server.http) };
    let Some(addr) = addr else { return Ok(None) };
    for _ in 0..10 {
        let asked = behind.requests();
        let (answer, suite) = match case.is_tls() {
            true => client::get_tls(addr, &path, &setup.identity.certificate)
                .map(|(answer, suite)| (answer, Some(suite)))?,
            false => (client::get(addr, &path)?, None),
        };
        ensure!(answer.status == 200, "status {}", answer.status);
        ensure!(answer.body == expected, "the body is not what the origin sent");
        if behind.requests() == asked {
            return Ok(suite);
        }
        // An object may be findable only a moment after its last byte was sent.
        thread::sleep(Duration::from_millis(50));
    }
    anyhow::bail!("ten requests in a row went to the origin")
}

/// One run at full load, or at `rate` requests a second; none where the server has no listener for the case. Hits of
/// [`Case::SMALL`] at full load are spread over all objects of the setup.
pub fn run(
    server: &Server,
    case: Case,
    rate: Option<f64>,
    pressure: Pressure,
    setup: &Setup,
    behind: &Behind,
) -> Result<Option<Figures>> {
    let Some(url) = case.url(server) else { return Ok(None) };
    let (asked, before_us) = (behind.requests(), server.process.cpu_us()?);
    let is_http2 = case.protocol == Protocol::Http2;
    let load = match is_http2 || rate.is_some() {
        true => h2load::run(&setup.programs.h2load, &url, is_http2, rate, pressure)?,
        false => wrk::run(
            &setup.programs.wrk,
            &url,
            if case == Case::SMALL { setup.objects } else { 1 },
            pressure,
        )?,
    };
    let cpu_us = (server.process.cpu_us()? - before_us) / load.requests as f64;
    // HAProxy misses about one request in ten thousand among a million objects, although it has room for all.
    let misses_max = if setup.objects > 1 { load.requests as f64 / 1_000.0 } else { 0.0 };
    let misses = behind.requests() - asked;
    ensure!(misses as f64 <= misses_max, "{misses} of {} answers were misses", load.requests);
    let wrk::Load { requests_per_s, p99_us, generator_percent, .. } = load;
    Ok(Some(Figures { requests_per_s, cpu_us, p99_us, generator_percent }))
}

/// The middle one; of two middle ones their mean.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.get(values.len().checked_sub(1)? / 2)?, values.get(values.len() / 2)?);
    Some((low + high) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_does_not_care_for_outliers() {
        assert_eq!(median(vec![3.0, 1000.0, 1.0]), Some(3.0));
        assert_eq!(median(vec![4.0, 1.0, 3.0, 2.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }
}
