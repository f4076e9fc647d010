//! One case on one server or PoP: its preparation, a measurement, and the checks that it measures what it says.

use std::{fmt, net::SocketAddr, thread, time::Duration};

use anyhow::{Context, Result, ensure};

use crate::{
    cases::{Case, Protocol, Work},
    client,
    counts::{Counter, Counts},
    fill::request_each,
    h2load,
    load::{Amount, Visitors},
    origin::Behind,
    pop,
    servers::{Server, Setup},
    wrk::{self, Load, Pressure},
};

/// The rate of the misses beside the hits of [`Work::BesideMisses`], and the visitors that share it.
const MISSES_PER_S: f64 = 500.0;
const MISSING_VISITORS: u32 = 16;

/// A new PoP also asks the previous owners for about this many misses, so they are not measured.
const FIRST_MISSES: u64 = 3000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    Full,
    /// This many requests a second.
    Rate(f64),
    /// A fixed number of requests, for [`Counts`].
    Counted,
}

/// The result of a measurement, or the medians of several.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Figures {
    pub requests_per_s: f64,
    /// CPU time of the server for one request, user and system, in microseconds.
    pub cpu_us: f64,
    /// The p99 latency at a fixed rate, in microseconds.
    pub p99_us: Option<f64>,
    /// How much of its core the generator used, in percent.
    pub generator_percent: f64,
    /// The share of the requests that a PoP served through another node, in percent.
    pub remote_percent: Option<f64>,
    /// The growth of the files, in percent of the missed bodies.
    pub stored_percent: Option<f64>,
    pub counts: Counts,
}

impl fmt::Display for Figures {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.0} requests/s, {:.2} us of CPU each", self.requests_per_s, self.cpu_us)?;
        let more = [
            (self.p99_us, "us at the 99th percentile"),
            (self.stored_percent, "% stored"),
            (self.counts.instructions, "instructions"),
            (self.counts.system_calls, "system calls"),
            (self.counts.allocations, "allocations"),
        ];
        more.into_iter()
            .try_for_each(|(value, unit)| value.map_or(Ok(()), |value| write!(out, ", {value:.1} {unit}")))
    }
}

#[derive(Clone, Copy)]
pub struct Trial<'a> {
    /// One server, or those of a PoP.
    pub group: &'a [Server],
    pub case: Case,
    pub pressure: Pressure,
    pub setup: &'a Setup,
    pub behind: &'a Behind,
}

impl Trial<'_> {
    /// Stores the case's objects, and verifies the responses and where they come from. Returns the cipher suite.
    pub fn warm(self) -> Result<Option<String>> {
        let (Self { case, setup, behind, .. }, addrs) = (self, self.addrs()?);
        let objects = if case.work == Work::Miss { case.objects.min(FIRST_MISSES) } else { case.objects };
        let connect_tls = |addr| client::connect_tls(addr, &setup.identity.certificate);
        // Returns how many of the requests reached the origin.
        let request = |case: Case| -> Result<u64> {
            let before = behind.requests()?;
            for (first, &addr) in (0..).zip(&addrs) {
                let numbers = (first..objects).step_by(addrs.len());
                match case.is_tls() {
                    true => request_each(|| connect_tls(addr), case, numbers)?,
                    false => request_each(|| client::connect(addr), case, numbers)?,
                }
            }
            Ok(behind.requests()? - before)
        };
        if case.whole() != case {
            request(case.whole())?;
        }
        let expected = if matches!(case.work, Work::Pass | Work::Bypass) { objects } else { 0 };
        // A busy disk may skip an object, and one may be findable only a moment after its last byte was sent.
        let mut attempts = 1..8;
        while let fetched = request(case)?
            && fetched.abs_diff(expected) > case.strays_max(objects)
        {
            ensure!(
                attempts.next().is_some(),
                "{fetched} of {objects} requests reached the origin, not {expected}"
            );
            behind.go_on()?;
            self.cpu_us_at_rest()?;
        }
        if case.protocol == Protocol::Http2 {
            case.verify_head(&h2load::head(&setup.programs.h2load, addrs[0], case, self.pressure)?)?;
        }
        ensure!(self.peer_fetches()? != Some(0.0), "no object came from another node");
        self.cpu_us_at_rest()?;
        let tls = case.is_tls().then(|| connect_tls(addrs[0])).transpose()?;
        Ok(tls.and_then(|tls| tls.conn.negotiated_cipher_suite()).map(|suite| format!("{:?}", suite.suite())))
    }

    /// Measures once. The calling thread should be on the generator's core.
    pub fn run(self, pace: Pace) -> Result<Figures> {
        let (Self { case, setup, pressure, .. }, addrs) = (self, self.addrs()?);
        if pace == Pace::Full && case.protocol == Protocol::Http2 {
            return self
                .observe(pace, |_| Ok((h2load::run(&setup.programs.h2load, addrs[0], case, pressure)?, 0)));
        }
        if pace == Pace::Full && case.suits_wrk() {
            // The handshakes would be a large part of a shorter run.
            let pressure =
                Pressure { seconds: pressure.seconds.max(if case.is_tls() { 3 } else { 1 }), ..pressure };
            return self.observe(pace, |first| {
                Ok((wrk::run(&setup.programs.wrk, &addrs, case, first, pressure)?, 0))
            });
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let connect = |case, count| runtime.block_on(Visitors::connect(case, count, &addrs, &setup.identity));
        let visitors = connect(case, case.visitors(pressure.connections))?;
        let time = Duration::from_secs(pressure.seconds.into());
        let amount = match pace {
            Pace::Full => Amount::During(time),
            Pace::Rate(rate) => Amount::AtRate(rate, time.max(Duration::from_secs(3))),
            Pace::Counted => Amount::Requests(case.counted_requests()),
        };
        let figures = if let (Work::BesideMisses, Amount::AtRate(_, time)) = (case.work, amount) {
            let others = connect(Case::MISS, MISSING_VISITORS)?;
            self.observe(pace, |first| {
                let misses = others.ask(Amount::AtRate(MISSES_PER_S, time), first);
                let (hits, misses) =
                    runtime.block_on(async { tokio::try_join!(visitors.ask(amount, 0), misses) })?;
                Ok((hits, misses.requests))
            })
        } else {
            self.observe(pace, |first| Ok((runtime.block_on(visitors.ask(amount, first))?, 0)))
        };
        // QUIC closes only while the runtime runs, and the closing must not take from the next server's time.
        drop(visitors);
        runtime.block_on(tokio::task::yield_now());
        self.cpu_us_at_rest()?;
        figures
    }

    /// `load` takes the number of the first new object. It also returns how many of [`Case::MISS`] it sent beside the case.
    fn observe(self, pace: Pace, load: impl FnOnce(u64) -> Result<(Load, u64)>) -> Result<Figures> {
        let Self { group, case, behind, .. } = self;
        let writes = matches!(case.work, Work::Miss | Work::BesideMisses);
        let disk_bytes = || if writes { group.iter().map(Server::disk_bytes).sum() } else { 0_u64 };
        let (origin_before, remote_before, disk_before) =
            (behind.requests()?, self.peer_fetches()?, disk_bytes());
        let counter = match pace {
            Pace::Counted if self.setup.under_callgrind => Some(Counter::callgrind(&group[0])?),
            Pace::Counted => Some(Counter::perf(group)?),
            Pace::Full | Pace::Rate(_) => None,
        };
        let before_us = self.cpu_us()?;
        // Each earlier miss reached the origin, so no server has seen a number this high.
        let (Load { requests, requests_per_s, p99_us, generator_percent }, beside) = load(2 * origin_before)?;
        // A server may write to its disk after it has responded.
        let after_us = if writes { self.cpu_us_at_rest()? } else { self.cpu_us()? };
        let counts = counter.map(|counter| counter.finish(requests)).transpose()?.unwrap_or_default();

        let fetched = behind.requests()? - origin_before;
        let right =
            if case.is_hit() { beside..=beside + case.strays_max(requests) } else { requests..=u64::MAX };
        ensure!(right.contains(&fetched), "{fetched} of {} requests reached the origin", requests + beside);
        let missed_bytes = match case.work {
            Work::Miss => requests * case.bytes as u64,
            _ => beside * Case::MISS.bytes as u64,
        };
        let remote = self.peer_fetches()?.zip(remote_before).map(|(after, before)| after - before);
        Ok(Figures {
            requests_per_s,
            cpu_us: (after_us - before_us) / requests as f64,
            p99_us: p99_us.filter(|_| matches!(pace, Pace::Rate(_))),
            generator_percent,
            remote_percent: remote.map(|remote| 100.0 * remote / requests as f64),
            stored_percent: (missed_bytes > 0)
                .then(|| 100.0 * disk_bytes().saturating_sub(disk_before) as f64 / missed_bytes as f64),
            counts,
        })
    }

    fn addrs(self) -> Result<Vec<SocketAddr>> {
        let addr = |server: &Server| if self.case.is_tls() { server.https } else { Some(server.http) };
        self.group.iter().map(|server| addr(server).context("it has no TLS")).collect()
    }

    /// How many requests the nodes of a PoP have served for each other.
    fn peer_fetches(self) -> Result<Option<f64>> {
        let has_nodes = self.case.in_pop && !self.group[0].kind.is_peer();
        has_nodes.then(|| pop::metric(self.group, "starling_peer_fetches_total")).transpose()
    }

    fn cpu_us(self) -> Result<f64> {
        self.group.iter().map(|server| server.process.cpu_us()).sum()
    }

    /// The CPU time once the servers use at most a tenth of a core each, or after ten seconds.
    fn cpu_us_at_rest(self) -> Result<f64> {
        let mut now_us = self.cpu_us()?;
        for _ in 0..100 {
            thread::sleep(Duration::from_millis(100));
            let before_us = std::mem::replace(&mut now_us, self.cpu_us()?);
            if now_us - before_us <= 10_000.0 * self.group.len() as f64 {
                break;
            }
        }
        Ok(now_us)
    }
}
