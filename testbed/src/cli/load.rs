//! `starling-testbed load`.

use std::{
    collections::HashSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use http::Method;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::Cluster,
    load::{
        self, Plan,
        arrivals::{Timing, arrivals},
        player::{Balancing, Node, Settings},
        report::Report,
        source::{self, LogShape, ReadSoFar, Shape, Source},
        tally::Failure,
        units::{self, Span},
    },
    versioned::{Host, VersionedOrigin},
};

/// The default requests per second.
const RATE: f64 = 200.0;
/// The default duration of a synthetic mix.
const MIX_FOR: Duration = Duration::from_secs(30);
/// The largest response that `--as-is` accepts.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// Replay a log, a trace or a synthetic mix against the testbed or any addresses
///
/// Requests are sent in an open loop, and latency counts from when a request was due. Bodies of the testbed's objects
/// are verified. Ctrl-C prints the report so far.
#[derive(clap::Args)]
pub struct Load {
    #[command(flatten)]
    options: Box<Options>,
}

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("source").required(true))]
pub struct Options {
    /// A log in JSON, common or combined format; `-` is standard input, `.xz` and `.gz` are unpacked
    #[arg(long, group = "source", value_name = "FILE")]
    log: Option<PathBuf>,
    /// A trace with an `id size` or an `id` on each line, as with `--log`
    #[arg(long, group = "source", value_name = "FILE")]
    trace: Option<PathBuf>,
    /// A synthetic mix in which the k-th object has popularity 1 / k^EXPONENT
    #[arg(long, group = "source", value_name = "EXPONENT", value_parser = units::positive)]
    zipf: Option<f64>,

    /// Objects of the mix
    #[arg(long, default_value_t = 10_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    objects: u64,
    /// The size of objects whose size is not given, log-uniform over MIN..MAX
    #[arg(long, default_value = "1KiB..100KiB", value_name = "MIN..MAX", value_parser = units::span)]
    bytes: Span,
    /// The maximum object size
    #[arg(long, default_value = "1MiB", value_name = "BYTES", value_parser = units::bytes)]
    bytes_max: u64,
    /// The share of requests over HTTP/2
    #[arg(long, default_value = "0", value_name = "SHARE", value_parser = units::share)]
    h2: f64,
    /// The share of range requests
    #[arg(long, default_value = "0", value_name = "SHARE", value_parser = units::share)]
    ranges: f64,
    /// The number of clients, unless a log names them
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    clients: u64,
    /// Methods of a log that are replayed
    #[arg(long, default_value = "GET,HEAD", value_delimiter = ',', value_name = "METHOD")]
    methods: Vec<Method>,
    /// Request the log's paths unchanged, instead of mapping them to the testbed's objects
    #[arg(long, requires = "log")]
    as_is: bool,
    /// The Host header: available.test, strict.test or stale.test, or any with `--as-is`
    #[arg(long, value_name = "NAME")]
    host: Option<String>,

    /// Requests per second, with Poisson arrivals [default: 200, or a log's own times]
    #[arg(long, value_name = "N", value_parser = units::positive, conflicts_with = "speed")]
    rate: Option<f64>,
    /// Replay a log this many times as fast
    #[arg(long, value_name = "X", value_parser = units::positive, requires = "log")]
    speed: Option<f64>,
    /// The duration after the warm-up [default: a whole file, or 30 s of a mix]
    #[arg(long = "for", value_name = "TIME", value_parser = units::duration)]
    for_time: Option<Duration>,
    /// The maximum number of requests, including the warm-up
    #[arg(long, value_name = "N")]
    requests: Option<u64>,
    /// The warm-up time, during which requests are not counted
    #[arg(long, default_value = "0s", value_name = "TIME", value_parser = units::duration)]
    warm: Duration,
    /// The random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,

    /// Send requests to these addresses instead of the testbed's nodes
    #[arg(long, num_args = 1.., value_delimiter = ',', value_name = "ADDR", conflicts_with = "through")]
    to: Vec<SocketAddr>,
    /// The address of the testbed's origin, for offload figures with `--to`
    #[arg(long, value_name = "ADDR", requires = "to")]
    origin: Option<SocketAddr>,
    /// Nodes, PoPs or regions of the testbed; all nodes that run, if not given
    #[arg(long, value_delimiter = ',', value_name = "NODES")]
    through: Vec<String>,
    /// How a request finds its node
    #[arg(long, value_enum, default_value = "round-robin")]
    spread: Balancing,
    /// Retry a failed connection at up to two other nodes
    #[arg(long)]
    moves: bool,
    /// The timeout of one attempt
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = units::duration)]
    timeout: Duration,
    /// The maximum number of requests in flight; excess requests count as errors
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    in_flight_max: u32,
    /// Exit with code 1 if more requests than this fail
    #[arg(long, value_name = "N")]
    failures_max: Option<u64>,
    /// Report as JSON
    #[arg(long)]
    json: bool,
    /// Do not print progress
    #[arg(long)]
    quiet: bool,
}

struct Targets {
    nodes: Vec<Node>,
    known: Option<HashSet<String>>,
    versioned: Option<VersionedOrigin>,
}

impl Load {
    /// Runs the load and prints the report. The exit code is 1 after a damaged body, no responses, an input error or
    /// too many failures, and 3 after an interrupt.
    pub async fn run(self, dir: &Path) -> anyhow::Result<u8> {
        self.options.run(dir).await
    }
}

impl Options {
    async fn run(&self, dir: &Path) -> anyhow::Result<u8> {
        let targets = self.targets(dir)?;
        let (source, read) = self.source()?;
        let names: Vec<&str> = targets.nodes.iter().map(|node| node.name.as_str()).collect();
        let what = format!("{} through {}", self.description(), names.join(", "));
        let is_quiet = self.quiet;
        if !is_quiet {
            eprintln!("{what}");
        }
        let plan = Plan {
            what,
            arrivals: arrivals(source, self.timing(), self.seed),
            read,
            versioned: targets.versioned.clone(),
            settings: self.settings(targets),
        };
        let stop = CancellationToken::new();
        let interrupted = stop.clone();
        let listener = tokio::spawn(async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                interrupted.cancel();
            }
        });
        let report = load::run(plan, stop, |line| {
            if !is_quiet {
                eprintln!("{line}");
            }
        })
        .await;
        listener.abort();
        let report = report?;
        if self.json {
            say!("{}", serde_json::to_string_pretty(&report)?);
        } else {
            say!("{report}");
        }
        Ok(self.code(&report))
    }

    fn code(&self, report: &Report) -> u8 {
        let is_bad = report.failures_of(Failure::Damaged) > 0
            || report.answered == 0
            || report.torn.is_some()
            || self.failures_max.is_some_and(|most| report.failed > most);
        match (is_bad, report.is_interrupted) {
            (true, _) => 1,
            (false, true) => 3,
            (false, false) => 0,
        }
    }

    fn targets(&self, dir: &Path) -> anyhow::Result<Targets> {
        if !self.to.is_empty() {
            let nodes = self.to.iter().map(|to| Node { name: to.to_string(), to: *to }).collect();
            return Ok(Targets { nodes, known: None, versioned: self.origin.map(VersionedOrigin::at) });
        }
        let state = Cluster::attach(dir)?.state();
        let known = state.nodes.iter().map(|node| node.name.clone()).collect();
        let mut nodes: Vec<Node> = Vec::new();
        let is_named = |node: &&crate::cluster::Node, name: &str| {
            name == "all" || [&node.name, &node.pop, &node.region].into_iter().any(|of| of == name)
        };
        for name in &self.through {
            ensure!(
                state.nodes.iter().any(|node| is_named(&node, name)),
                "{name} is not a node, PoP or region of this testbed; its nodes are {}",
                state.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
            );
        }
        for node in &state.nodes {
            let is_meant = match &self.through[..] {
                [] => node.process.is_some(),
                names => names.iter().any(|name| is_named(&node, name)),
            };
            if is_meant {
                nodes.push(Node { name: node.name.clone(), to: node.http });
            }
        }
        ensure!(!nodes.is_empty(), "no node of this testbed runs");
        Ok(Targets { nodes, known: Some(known), versioned: Some(VersionedOrigin::at(state.origin.address)) })
    }

    fn settings(&self, targets: Targets) -> Settings {
        let end = match (self.for_time, self.zipf) {
            (Some(time), _) => Some(self.warm + time),
            (None, Some(_)) if self.requests.is_none() => Some(self.warm + MIX_FOR),
            (None, _) => None,
        };
        let object_bytes_max = usize::try_from(self.bytes_max).unwrap_or(usize::MAX).saturating_add(64 << 10);
        Settings {
            nodes: targets.nodes,
            known: targets.known,
            spread: self.spread,
            host: self.host.clone().unwrap_or_else(|| "site.test".to_owned()),
            moves_max: if self.moves { 2 } else { 0 },
            timeout: self.timeout,
            in_flight_max: self.in_flight_max as usize,
            body_bytes_max: if self.as_is { PAGE_BYTES_MAX } else { object_bytes_max },
            warm: self.warm,
            end,
            requests_max: self.requests,
        }
    }

    fn source(&self) -> anyhow::Result<(Source, Option<Arc<Mutex<ReadSoFar>>>)> {
        ensure!(
            (1..=crate::versioned::OBJECT_BYTES_MAX).contains(&self.bytes_max),
            "--bytes-max: objects are from 1 to {} bytes long",
            crate::versioned::OBJECT_BYTES_MAX
        );
        let host = match &self.host {
            Some(name) if !self.as_is => {
                Host::ALL.into_iter().find(|host| host.name() == name).with_context(|| {
                    format!("--host {name}: objects are of available.test, strict.test, stale.test")
                })?
            }
            _ => Host::Available,
        };
        let shape = Shape {
            seed: self.seed,
            host,
            bytes: self.bytes,
            bytes_max: self.bytes_max,
            h2: self.h2,
            ranges: self.ranges,
            clients: self.clients,
        };
        let read = Arc::default();
        Ok(match (&self.log, &self.trace, self.zipf) {
            (Some(path), _, _) => {
                let log = LogShape { methods: self.methods.clone(), as_is: self.as_is };
                (source::log(path, &shape, &log, Arc::clone(&read))?, Some(read))
            }
            (_, Some(path), _) => (source::trace(path, &shape, Arc::clone(&read))?, Some(read)),
            (_, _, Some(exponent)) => (source::zipf(exponent, self.objects, &shape)?, None),
            _ => bail!("one of --log, --trace and --zipf is required"),
        })
    }

    fn timing(&self) -> Timing {
        match (self.rate, self.speed, &self.log) {
            (Some(rate), _, _) => Timing::Rate(rate),
            (None, Some(speed), _) => Timing::Logged(speed),
            (None, None, Some(_)) => Timing::Logged(1.0),
            (None, None, None) => Timing::Rate(RATE),
        }
    }

    fn description(&self) -> String {
        let source = match (&self.log, &self.trace, self.zipf) {
            (Some(path), _, _) | (_, Some(path), _) => path.display().to_string(),
            (_, _, exponent) => {
                format!("Zipf {} over {} objects", exponent.unwrap_or_default(), self.objects)
            }
        };
        match self.timing() {
            Timing::Rate(rate) => format!("{source} at {rate}/s"),
            Timing::Logged(speed) => format!("{source} at {speed} times its speed"),
        }
    }
}
