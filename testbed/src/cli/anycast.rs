//! `starling-testbed anycast`.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::ensure;
use clap::ValueEnum as _;
use tokio_util::sync::CancellationToken;

use crate::{
    anycast::{Fixture, Options, Report, Scenario},
    cluster::{Settings, node_binary},
    net::anycast::Anycast as Network,
    topology::Topology,
};

const AFTER: &str = "\
Exit codes: 0 passed (or skipped without root, namespaces or BIRD), 1 failed, 2 usage error.";

/// Measure anycast failover with real BGP routers
#[derive(clap::Args)]
#[command(after_help = AFTER)]
pub struct Anycast {
    /// The scenarios to run [default: all]
    #[arg(value_enum, value_name = "SCENARIO")]
    scenarios: Vec<Scenario>,
    /// A topology with `[anycast]`: a file, or a name in cluster-configs/topologies/
    #[arg(long, default_value = "anycast", value_name = "NAME")]
    topology: String,
    /// Rounds of each repeatable scenario
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Requests per second from each provider's clients
    #[arg(long, default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=2000))]
    rate: u32,
    /// Held connections of each kind: downloads, uploads, WebSockets and HTTP/3
    #[arg(long, default_value_t = 200, value_name = "N", value_parser = clap::value_parser!(u16).range(16..=1000))]
    held: u16,
    /// The request timeout of clients, in milliseconds
    #[arg(long, alias = "patience-ms", default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u64).range(100..=60_000))]
    timeout_ms: u64,
    /// The directory for plots
    #[arg(long, default_value = "target/anycast", value_name = "DIR")]
    out: PathBuf,
    /// The binary of the nodes [default: starling beside this one]
    #[arg(long, env = "STARLING_BINARY", value_name = "FILE")]
    node_binary: Option<PathBuf>,
    /// `--log-level` of the nodes
    #[arg(long, default_value = "info", value_name = "LEVEL")]
    log_level: String,
}

impl Anycast {
    pub async fn run(self, dir: &Path) -> anyhow::Result<u8> {
        if let Err(why) = Network::is_possible() {
            say!("skipped: {why:#}");
            return Ok(0);
        }
        let topology = Topology::load(&self.topology)?;
        ensure!(topology.anycast.is_some(), "{} has no `anycast`", topology.name);
        let settings = Settings {
            topology,
            // Another testbed may be using `dir` itself.
            dir: PathBuf::from(format!("{}-anycast", dir.display())),
            node_binary: node_binary(self.node_binary.as_deref())?,
            former_binary: None,
            netns: true,
            faulty: false,
            first_port: 0,
            log_level: self.log_level.clone(),
            ready_timeout: Duration::from_secs(120),
        };
        let begun = Instant::now();
        let mut tell = |line: &str| say!("{:>6.1} s  {line}", begun.elapsed().as_secs_f64());
        let time_limit = Duration::from_millis(self.timeout_ms);
        let cancel = CancellationToken::new();
        let stopped = super::up::interrupted()?;
        tokio::pin!(stopped);
        let up = Fixture::up(&settings, (self.rate, time_limit), &mut tell, &cancel);
        let fixture = super::up::started(up, &mut stopped, &cancel).await?;
        let played = tokio::select! {
            played = self.play(&fixture, begun) => played,
            () = stopped => Err(anyhow::anyhow!("interrupted")),
        };
        let down = fixture.down(&mut tell).await;
        let all = played?;
        down?;
        let failed = all.iter().filter(|report| !report.problems.is_empty()).count();
        say!("{} scenarios, {failed} failed, {:.0} s", all.len(), begun.elapsed().as_secs_f64());
        Ok(u8::from(failed > 0))
    }

    async fn play(&self, fixture: &Fixture, begun: Instant) -> anyhow::Result<Vec<Report>> {
        let mut scenarios = self.scenarios.clone();
        if scenarios.is_empty() {
            scenarios = Scenario::value_variants().to_vec();
        }
        scenarios.sort_unstable();
        scenarios.dedup();
        let options = Options {
            rounds: self.rounds.into(),
            held: self.held.into(),
            out: self.out.clone(),
            may_stall: false,
        };
        let mut all = Vec::new();
        for scenario in scenarios {
            say!("{:>6.1} s  {}", begun.elapsed().as_secs_f64(), scenario.name());
            let report = scenario.play(fixture, &options).await?;
            say!("{report}");
            all.push(report);
        }
        Ok(all)
    }
}
