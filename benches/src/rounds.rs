//! Measures every server in every round, so that noise affects all equally.

use std::{net::SocketAddr, thread, time::Duration};

use anyhow::{Context, Result, ensure};

use crate::{
    cases::{Case, Protocol, Work},
    client,
    fill::{fill, request_each},
    h2load,
    origin::{self, Behind},
    pop,
    servers::{Kind, Server, Setup},
    versions::{Version, idle_bytes},
    wrk::{self, Pressure},
};

/// This many objects are requested again to verify that they are hits.
const SAMPLE: u64 = 500;

#[derive(Clone, Debug)]
pub struct Plan {
    /// The servers that take part.
    pub kinds: Vec<Kind>,
    /// Rounds; the median of them counts.
    pub rounds: u32,
    /// The load in each round.
    pub pressure: Pressure,
    /// Objects that are stored to learn what one costs in memory.
    pub objects: u64,
    /// Whether latency at a fixed rate is measured, too.
    pub latency: bool,
}

/// Medians of one server in one case.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    pub requests_per_s: f64,
    /// CPU time of the server for one request, user and system, in microseconds.
    pub cpu_us: f64,
    /// The p99 latency at 70 % of the best peer's rate, in microseconds. `None` if the server does not reach that rate.
    pub p99_us: Option<f64>,
    /// How much of its core the generator used, in percent.
    pub generator_percent: f64,
    /// The share of the requests that a PoP served through another node, in percent.
    pub remote_percent: Option<f64>,
}

/// One server's result in one case.
#[derive(Clone, Debug)]
pub struct Cell {
    pub case: Case,
    pub kind: Kind,
    /// The medians.
    pub figures: Figures,
    /// The highest resident memory after a round, in bytes.
    pub resident_max_bytes: u64,
    /// The cipher suite that was agreed on, so that like is compared with like.
    pub suite: Option<String>,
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

/// Measures one case on fresh servers, after checking that each serves it correctly.
pub fn measure(case: Case, setup: &Setup, plan: &Plan, behind: &Behind) -> Result<Vec<Cell>> {
    let setup = &case.setup(setup);
    let what = |kind: Kind| format!("{}, {}", kind.name(), case.name());
    // A group is one server, or the nodes of a PoP.
    let (mut groups, mut suites) = (Vec::new(), Vec::new());
    for &kind in plan.kinds.iter().filter(|kind| case.is_possible_for(**kind)) {
        behind.go_on()?;
        let group = match case.work {
            Work::Pop => pop::start(kind, setup, 3, false)?,
            _ => vec![Server::start(kind, setup)?],
        };
        suites.push(warm(&group, case, plan.pressure, setup, behind).with_context(|| what(kind))?);
        let ids: Vec<String> = group.iter().map(|server| server.process.id().to_string()).collect();
        eprintln!("{}: ready, pid {}", what(kind), ids.join(","));
        groups.push(group);
    }
    let mut resident = vec![0; groups.len()];
    let mut rounds = |rate: Option<f64>| -> Result<Vec<Figures>> {
        let mut runs = vec![Vec::new(); groups.len()];
        for turn in 0..plan.rounds as usize * groups.len() {
            // Another server goes first in each round: none always profits from a cool machine.
            let at = (turn + turn / groups.len()) % groups.len();
            let (group, what) = (&groups[at], what(groups[at][0].kind));
            behind.go_on()?;
            let run = run(group, case, rate, plan.pressure, setup, behind).with_context(|| what.clone())?;
            eprintln!("{what}: {:.0} requests/s, {:.2} us of CPU each", run.requests_per_s, run.cpu_us);
            runs[at].push(run);
            resident[at] = resident[at].max(group.iter().map(|server| server.process.resident_bytes()).sum());
        }
        runs.iter().map(|runs| medians(runs).context("nothing was measured")).collect()
    };
    let full = rounds(None)?;
    let peers = groups.iter().zip(&full).filter(|(group, _)| group[0].kind.is_peer());
    let rate = 0.7 * peers.map(|(_, peer)| peer.requests_per_s).fold(0.0, f64::max);
    // h2load can name no new objects, and takes a 304 for a redirect.
    let is_paced = plan.latency && rate > 0.0 && !matches!(case.work, Work::Miss | Work::NotModified);
    let paced = if is_paced { rounds(Some(rate))? } else { Vec::new() };
    let cell = |(at, suite): (usize, Option<String>)| {
        let p99_us =
            paced.get(at).filter(|paced| paced.requests_per_s > 0.9 * rate).and_then(|paced| paced.p99_us);
        let figures = Figures { p99_us, ..full[at] };
        Cell { case, kind: groups[at][0].kind, figures, resident_max_bytes: resident[at], suite }
    };
    Ok(suites.into_iter().enumerate().map(cell).collect())
}

fn medians(runs: &[Figures]) -> Option<Figures> {
    let of = |figure: fn(&Figures) -> f64| median(runs.iter().map(figure).collect());
    Some(Figures {
        requests_per_s: of(|run| run.requests_per_s)?,
        cpu_us: of(|run| run.cpu_us)?,
        p99_us: median(runs.iter().filter_map(|run| run.p99_us).collect()),
        generator_percent: of(|run| run.generator_percent)?,
        remote_percent: median(runs.iter().filter_map(|run| run.remote_percent).collect()),
    })
}

/// Measures the resident bytes of an idle HTTP/2 connection, in the nodes and in nginx.
pub fn idle(setup: &Setup, plan: &Plan, behind: &Behind) -> Result<Vec<(Kind, f64)>> {
    let kinds = plan.kinds.iter().filter(|kind| !kind.is_peer() || **kind == Kind::Nginx);
    kinds
        .map(|&kind| {
            behind.go_on()?;
            Ok((kind, idle_bytes(kind, setup, Version::Two, 2000)?))
        })
        .collect()
}

/// Measures what many 1 KiB objects cost, in a fresh server of each kind, one after the other.
pub fn memory(setup: &Setup, plan: &Plan, behind: &Behind) -> Result<Vec<Memory>> {
    plan.kinds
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
    let asked = behind.requests()?;
    let sample = (0..objects).step_by((objects / 1000).max(1) as usize);
    let sampled = sample.clone().count();
    let expected = origin::body(BYTES);
    for number in sample {
        let answer = client::get(server.http, &origin::numbered(BYTES, number))?;
        ensure!(answer.body == expected, "object {number} came back wrong");
    }
    let missed = behind.requests()? - asked;
    ensure!(missed == 0, "{missed} of {sampled} sampled objects were not kept");
    Ok(memory)
}

/// Time for background work to end, such as the return of freed memory.
fn settle() {
    thread::sleep(Duration::from_secs(3));
}

/// Stores the case's objects, and verifies the responses and where they come from. Returns the cipher suite.
fn warm(
    group: &[Server],
    case: Case,
    pressure: Pressure,
    setup: &Setup,
    behind: &Behind,
) -> Result<Option<String>> {
    let addrs = addrs(group, case)?;
    let connect_tls = |addr| client::connect_tls(addr, &setup.identity.certificate);
    // Returns how many of the requests reached the origin.
    let request = |addr, case: Case, objects| -> Result<u64> {
        let before = behind.requests()?;
        match case.is_tls() {
            true => request_each(|| connect_tls(addr), case, 0..objects)?,
            false => request_each(|| client::connect(addr), case, 0..objects)?,
        }
        Ok(behind.requests()? - before)
    };
    request(addrs[0], case.whole(), case.objects)?;
    let sample = case.objects.min(SAMPLE);
    let expected = if matches!(case.work, Work::Pass | Work::Bypass) { sample } else { 0 };
    for &addr in &addrs {
        // An object may be findable only a moment after its last byte was sent.
        let mut attempts = 1..10;
        while let fetched = request(addr, case, sample)?
            && fetched != expected
        {
            ensure!(
                attempts.next().is_some(),
                "{fetched} of {sample} requests reached the origin, not {expected}"
            );
            thread::sleep(Duration::from_millis(50));
        }
    }
    if case.protocol == Protocol::Http2 {
        case.verify_head(&h2load::head(&setup.programs.h2load, addrs[0], case, pressure)?)?;
    }
    ensure!(peer_fetches(group)? != Some(0.0), "no object came from another node");
    cpu_us_at_rest(group)?;
    let tls = case.is_tls().then(|| connect_tls(addrs[0])).transpose()?;
    Ok(tls.and_then(|tls| tls.conn.negotiated_cipher_suite()).map(|suite| format!("{:?}", suite.suite())))
}

/// One run at full load, or at `rate` requests a second, against one server or the nodes of a PoP.
pub fn run(
    group: &[Server],
    case: Case,
    rate: Option<f64>,
    pressure: Pressure,
    setup: &Setup,
    behind: &Behind,
) -> Result<Figures> {
    let addrs = addrs(group, case)?;
    // The handshakes would be a large part of a shorter run.
    let seconds = if case.protocol == Protocol::Tls { pressure.seconds.max(3) } else { pressure.seconds };
    let pressure = Pressure { seconds, ..pressure };
    let disk_bytes = || if case.work == Work::Miss { group[0].disk_bytes() } else { 0 };
    let (origin_before, remote_before, disk_before) =
        (behind.requests()?, peer_fetches(group)?, disk_bytes());
    let before_us = cpu_us(group)?;
    let load = match case.protocol == Protocol::Http2 || rate.is_some() {
        true => h2load::run(&setup.programs.h2load, addrs[0], case, rate, pressure)?,
        // Each earlier miss reached the origin, so no server has seen a number this high.
        false => wrk::run(&setup.programs.wrk, &addrs, case, 2 * origin_before, pressure)?,
    };
    // A server may write to its disk after it has responded.
    let after_us = if case.work == Work::Miss { cpu_us_at_rest(group)? } else { cpu_us(group)? };
    let wrk::Load { requests, requests_per_s, p99_us, generator_percent } = load;

    let fetched = behind.requests()? - origin_before;
    let is_right = match case.is_hit() {
        // HAProxy misses about one request in ten thousand among a million objects, although it has room for all.
        true => fetched <= if case.objects > SAMPLE { requests / 1000 } else { 0 },
        false => fetched >= requests,
    };
    ensure!(is_right, "{fetched} of {requests} requests reached the origin");
    if case.work == Work::Miss {
        let (written, bodies) = (disk_bytes().saturating_sub(disk_before), requests * case.bytes as u64);
        ensure!(written >= bodies / 10 * 9, "the files grew by {written} bytes for {bodies} bytes of bodies");
    }
    let remote = peer_fetches(group)?.zip(remote_before).map(|(after, before)| after - before);
    let remote_percent = remote.map(|remote| 100.0 * remote / requests as f64);
    let cpu_us = (after_us - before_us) / requests as f64;
    Ok(Figures { requests_per_s, cpu_us, p99_us, generator_percent, remote_percent })
}

fn addrs(group: &[Server], case: Case) -> Result<Vec<SocketAddr>> {
    let addr = |server: &Server| if case.is_tls() { server.https } else { Some(server.http) };
    group.iter().map(|server| addr(server).context("it has no TLS")).collect()
}

/// How many requests the nodes of a PoP have served for each other.
fn peer_fetches(group: &[Server]) -> Result<Option<f64>> {
    (group.len() > 1).then(|| pop::metric(group, "starling_peer_fetches_total")).transpose()
}

fn cpu_us(group: &[Server]) -> Result<f64> {
    group.iter().map(|server| server.process.cpu_us()).sum()
}

/// The CPU time once the servers use at most a tenth of a core each, or after ten seconds.
fn cpu_us_at_rest(group: &[Server]) -> Result<f64> {
    let mut now_us = cpu_us(group)?;
    for _ in 0..50 {
        thread::sleep(Duration::from_millis(200));
        let before_us = std::mem::replace(&mut now_us, cpu_us(group)?);
        if now_us - before_us <= 20_000.0 * group.len() as f64 {
            break;
        }
    }
    Ok(now_us)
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
