//! The report of a load run, as text and as JSON.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
};

use hdrhistogram::Histogram;
use serde::Serialize;

use super::{
    source::ReadSoFar,
    tally::{Counts, Failure},
    tiers::Tier,
    units::{micros, percent, size, thousands},
};

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub what: String,
    pub is_interrupted: bool,
    /// The error that ended the input early.
    pub torn: Option<String>,
    pub seconds: f64,
    /// All other figures exclude the warm-up.
    pub warm_s: f64,
    pub warm_requests: u64,
    pub requests: u64,
    pub asked_per_s: f64,
    /// Successful responses.
    pub answered: u64,
    pub answered_per_s: f64,
    pub body_bytes: u64,
    pub failed: u64,
    pub failures: BTreeMap<&'static str, u64>,
    pub first_failures: BTreeMap<&'static str, String>,
    /// Requests whose client asked more than one node.
    pub moved: u64,
    /// Retries at another node.
    pub moves: u64,
    /// Latencies count from when a request was due, and cover successful responses.
    pub first_byte_us: Percentiles,
    pub whole_us: Percentiles,
    /// The generator's own send delay, which the latencies include.
    pub late_us: Percentiles,
    pub tiers: Vec<TierReport>,
    pub hit_ratio: Option<f64>,
    pub hit_ratio_bytes: Option<f64>,
    pub origin: Option<OriginReport>,
    pub nodes: Vec<NodeReport>,
    /// CPU time of this program, the warm-up included.
    pub client_cpu_s: f64,
    pub client_cpu_us_per_request: f64,
    pub read: Option<ReadSoFar>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Percentiles {
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
    pub max: u64,
}

#[derive(Clone, Debug, Serialize)]
pub struct TierReport {
    pub tier: Tier,
    pub requests: u64,
    pub bytes: u64,
    pub whole_us: Percentiles,
}

/// The origin's traffic after the warm-up.
#[derive(Clone, Debug, Serialize)]
pub struct OriginReport {
    pub requests: u64,
    pub body_bytes: u64,
    /// One minus origin requests per client request. It can be negative.
    pub offload: Option<f64>,
    pub offload_bytes: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct NodeReport {
    pub name: String,
    pub requests: u64,
    pub failures: u64,
    /// Requests that arrived after another node had failed.
    pub moved_here: u64,
}

/// The facts of a run besides its counts.
pub struct About {
    pub what: String,
    pub nodes: Vec<String>,
    pub is_interrupted: bool,
    pub torn: Option<String>,
    pub warm_s: f64,
    /// The time from the warm-up's end until the last request was due.
    pub asked_s: f64,
    /// The time from the warm-up's end until the last successful response.
    pub answered_s: f64,
    /// The origin's requests and bytes after the warm-up.
    pub origin: Option<(u64, u64)>,
    pub client_cpu_s: f64,
    pub read: Option<ReadSoFar>,
}

impl Report {
    pub fn new(counts: &Counts, about: About) -> Self {
        let (answered, body_bytes) = counts.answered();
        let hits = counts.tiers.iter().zip(Tier::ALL).filter(|(_, tier)| tier.is_hit());
        let (hit, hit_bytes) =
            hits.fold((0, 0), |sum, (tier, _)| (sum.0 + tier.requests, sum.1 + tier.bytes));
        let sent = counts.due - counts.failures.get(&Failure::Overload).copied().unwrap_or(0);
        let names = |failure: &Failure| failure.as_str();
        let nodes = about.nodes.into_iter().zip(&counts.nodes);
        Self {
            what: about.what,
            is_interrupted: about.is_interrupted,
            torn: about.torn,
            seconds: about.asked_s,
            warm_s: about.warm_s,
            warm_requests: counts.warm,
            requests: counts.due,
            asked_per_s: per(counts.due as f64, about.asked_s),
            answered,
            answered_per_s: per(answered as f64, about.answered_s.max(about.asked_s)),
            body_bytes,
            failed: counts.failed(),
            failures: counts.failures.iter().map(|(failure, number)| (names(failure), *number)).collect(),
            first_failures: counts
                .first_failures
                .iter()
                .map(|(failure, what)| (names(failure), what.clone()))
                .collect(),
            moved: counts.moved,
            moves: counts.moves,
            first_byte_us: Percentiles::of(&counts.head),
            whole_us: Percentiles::of(&counts.whole),
            late_us: Percentiles::of(&counts.late),
            tiers: Tier::ALL
                .into_iter()
                .zip(&counts.tiers)
                .map(|(tier, counts)| TierReport {
                    tier,
                    requests: counts.requests,
                    bytes: counts.bytes,
                    whole_us: Percentiles::of(&counts.whole),
                })
                .collect(),
            hit_ratio: share(hit, answered),
            hit_ratio_bytes: share(hit_bytes, body_bytes),
            origin: about.origin.map(|(requests, bytes)| OriginReport {
                requests,
                body_bytes: bytes,
                offload: share(requests, sent).map(|share| 1.0 - share),
                offload_bytes: share(bytes, body_bytes).map(|share| 1.0 - share),
            }),
            nodes: nodes
                .map(|(name, counts)| NodeReport {
                    name,
                    requests: counts.requests,
                    failures: counts.failures,
                    moved_here: counts.moved_here,
                })
                .collect(),
            client_cpu_s: about.client_cpu_s,
            client_cpu_us_per_request: per(about.client_cpu_s * 1e6, (counts.due + counts.warm) as f64),
            read: about.read,
        }
    }

    /// How many requests failed for this reason.
    pub fn failures_of(&self, failure: Failure) -> u64 {
        self.failures.get(failure.as_str()).copied().unwrap_or(0)
    }
}

impl Percentiles {
    /// An empty histogram gives zeros.
    pub fn of(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| histogram.value_at_quantile(quantile);
        if histogram.is_empty() {
            return Self::default();
        }
        Self { p50: at(0.5), p90: at(0.9), p99: at(0.99), p99_9: at(0.999), max: histogram.max() }
    }

    fn row(self) -> String {
        [self.p50, self.p90, self.p99, self.p99_9, self.max].iter().fold(String::new(), |mut row, value| {
            write!(row, "{:>11}", micros(*value)).expect("writing to a string cannot fail");
            row
        })
    }
}

fn per(number: f64, of: f64) -> f64 {
    if of > 0.0 { number / of } else { 0.0 }
}

fn share(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

impl fmt::Display for Report {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(to, "{}", self.what)?;
        if self.is_interrupted {
            writeln!(to, "  the run was interrupted, so this report is partial")?;
        }
        if let Some(torn) = &self.torn {
            writeln!(to, "  reading ended before the end: {torn}")?;
        }
        writeln!(
            to,
            "  {} requests in {:.1} s: {:.1}/s were due, {:.1}/s answered; {} after a warm-up of {:.1} s ({} left out)",
            thousands(self.requests),
            self.seconds,
            self.asked_per_s,
            self.answered_per_s,
            size(self.body_bytes),
            self.warm_s,
            thousands(self.warm_requests),
        )?;
        self.write_failures(to)?;
        writeln!(to)?;
        writeln!(
            to,
            "  {:<16}{:>11}{:>11}{:>11}{:>11}{:>11}",
            "since due", "p50", "p90", "p99", "p99.9", "max"
        )?;
        writeln!(to, "  {:<16}{}", "first byte", self.first_byte_us.row())?;
        writeln!(to, "  {:<16}{}", "whole answer", self.whole_us.row())?;
        writeln!(to, "  {:<16}{}", "of that, unsent", self.late_us.row())?;
        self.write_tiers(to)?;
        self.write_nodes(to)?;
        writeln!(
            to,
            "  this client used {:.2} s of CPU, {:.0} us a request",
            self.client_cpu_s, self.client_cpu_us_per_request
        )
    }
}

impl Report {
    fn write_failures(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut kinds = String::new();
        for (kind, number) in &self.failures {
            write!(kinds, "{}{kind} {}", if kinds.is_empty() { ": " } else { ", " }, thousands(*number))?;
        }
        let failed = share(self.failed, self.requests);
        let failed = failed.map_or_else(String::new, |share| format!(" ({:.3} %)", share * 100.0));
        writeln!(to, "  {} failed{failed}{kinds}", thousands(self.failed))?;
        for (kind, what) in &self.first_failures {
            writeln!(to, "    the first {kind}: {what}")?;
        }
        if self.moves > 0 {
            let (moved, moves) = (thousands(self.moved), thousands(self.moves));
            writeln!(to, "  {moved} clients asked another node, {moves} times")?;
        }
        let Some(read) = &self.read else { return Ok(()) };
        if let Some(first) = &read.first_malformed {
            writeln!(to, "  malformed lines: {}; the first: {first}", thousands(read.malformed))?;
        }
        if read.skipped > 0 {
            writeln!(
                to,
                "  lines that are not replayed: {} (other methods, or no requests)",
                thousands(read.skipped)
            )?;
        }
        if read.sizes_made_up > 0 {
            writeln!(to, "  sizes that were made up: {}", thousands(read.sizes_made_up))?;
        }
        Ok(())
    }

    fn write_tiers(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(to)?;
        let heads = ["answers", "share", "bytes", "share", "p50", "p99"];
        write!(to, "  {:<16}", "it came from")?;
        for head in heads {
            write!(to, "{head:>11}")?;
        }
        writeln!(to)?;
        for tier in self.tiers.iter().filter(|tier| tier.requests > 0) {
            writeln!(
                to,
                "  {:<16}{:>11}{:>11}{:>11}{:>11}{:>11}{:>11}",
                tier.tier.as_str(),
                thousands(tier.requests),
                percent(share(tier.requests, self.answered)),
                size(tier.bytes),
                percent(share(tier.bytes, self.body_bytes)),
                micros(tier.whole_us.p50),
                micros(tier.whole_us.p99),
            )?;
        }
        let (requests, bytes) = (percent(self.hit_ratio), percent(self.hit_ratio_bytes));
        writeln!(to, "  hit ratio {requests} of answers, {bytes} of bytes")?;
        if let Some(origin) = &self.origin {
            writeln!(
                to,
                "  the origin saw {} requests and sent {}: offload {} of requests, {} of bytes",
                thousands(origin.requests),
                size(origin.body_bytes),
                percent(origin.offload),
                percent(origin.offload_bytes),
            )?;
        }
        writeln!(to)
    }

    fn write_nodes(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(to, "  {:<16}{:>11}{:>11}{:>11}", "node", "requests", "failed", "moved here")?;
        for node in &self.nodes {
            writeln!(
                to,
                "  {:<16}{:>11}{:>11}{:>11}",
                node.name,
                thousands(node.requests),
                thousands(node.failures),
                thousands(node.moved_here)
            )?;
        }
        writeln!(to)
    }
}
