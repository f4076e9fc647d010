//! Runs a scenario on its own testbed, evaluates it, and keeps only the reports.

use std::{
    io::{Read as _, Seek as _, SeekFrom},
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow};
use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;

use crate::{
    chaos::{checker, report, run},
    cluster::{self, Cluster, Progress},
    versioned::VersionedOrigin,
};

use super::{Evaluation, Recording, Scenario, hold};

const READY_TIMEOUT: Duration = Duration::from_secs(60);

const DOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// The allowance for slow faults and the final reads, beyond the duration and settle time.
const RUN_TIMEOUT: Duration = Duration::from_secs(120);

/// Only this much of the end of a node's log is kept.
const LOG_BYTES_MAX: u64 = 8 << 20;

#[derive(Clone, Debug)]
pub struct Runner {
    pub node_binary: PathBuf,
    /// The previous release's binary.
    pub former_binary: Option<PathBuf>,
    pub dir: PathBuf,
    /// Each scenario's reports go into a subdirectory.
    pub out: PathBuf,
    pub first_port: u16,
    /// Whether every scenario runs in network namespaces.
    pub netns: bool,
    pub log_level: String,
    /// Cancellation aborts the scenario and stops its testbed.
    pub cancel: CancellationToken,
}

#[derive(Clone, Debug)]
pub struct RunReport {
    pub name: String,
    pub result: ScenarioResult,
    pub found: Vec<Evaluation>,
    pub took: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScenarioResult {
    Passed,
    Failed,
    /// The scenario could not run to its end.
    Broken(String),
    Skipped(String),
}

impl Runner {
    /// Runs one scenario. Nothing is left running, even after a failure.
    pub async fn play(&self, scenario: &Scenario, seed: u64, tell: Progress<'_>) -> RunReport {
        let begun = Instant::now();
        let netns = self.netns || scenario.fixture.network;
        let (result, found) = if netns && !nix::unistd::geteuid().is_root() {
            (ScenarioResult::Skipped("needs root, for a network of namespaces".to_owned()), Vec::new())
        } else if self.former_binary.is_none() && scenario.needs_former() {
            let lacks = "needs the binary of the previous release: --former-binary FILE";
            (ScenarioResult::Skipped(lacks.to_owned()), Vec::new())
        } else {
            match self.with_testbed(scenario, seed, netns, tell).await {
                Ok(found) if found.iter().all(|found| found.holds) => (ScenarioResult::Passed, found),
                Ok(found) => (ScenarioResult::Failed, found),
                Err(error) => (ScenarioResult::Broken(format!("{error:#}")), Vec::new()),
            }
        };
        let played = RunReport { name: scenario.name.clone(), result, found, took: begun.elapsed() };
        if !matches!(played.result, ScenarioResult::Skipped(_)) {
            self.keep(scenario, "result.txt", &played.to_string(), tell);
        }
        played
    }

    pub fn out_of(&self, scenario: &Scenario) -> PathBuf {
        self.out.join(&scenario.name)
    }

    /// Starts the testbed, runs the scenario, and stops the testbed.
    async fn with_testbed(
        &self,
        scenario: &Scenario,
        seed: u64,
        netns: bool,
        tell: Progress<'_>,
    ) -> anyhow::Result<Vec<Evaluation>> {
        let out = self.out_of(scenario);
        // An earlier run's reports must not be mistaken for this one's.
        if out.exists() {
            std::fs::remove_dir_all(&out).with_context(|| format!("cannot clear {}", out.display()))?;
        }
        std::fs::create_dir_all(&out).with_context(|| format!("cannot make {}", out.display()))?;
        self.keep(scenario, "scenario.txt", &scenario.to_string(), tell);
        let mut topology = scenario.topology()?;
        scenario.workload.prepare(&mut topology);
        for pop in topology.pops.iter_mut().filter(|pop| scenario.fixture.former.contains(&pop.name)) {
            pop.binary.clone_from(&self.former_binary);
        }
        let settings = cluster::Settings {
            topology,
            dir: self.dir.clone(),
            node_binary: self.node_binary.clone(),
            former_binary: self.former_binary.clone(),
            netns,
            faulty: true,
            first_port: self.first_port,
            log_level: self.log_level.clone(),
            ready_timeout: READY_TIMEOUT,
        };
        let begun = Instant::now();
        let cluster = Cluster::up_unless(&settings, &mut |_| {}, &self.cancel)
            .await
            .context("the testbed did not start")?;
        tell(&format!(
            "{} nodes ready after {:.1} s",
            cluster.state().members().len(),
            begun.elapsed().as_secs_f64()
        ));
        let limit = scenario.lasts + scenario.settles + RUN_TIMEOUT;
        let acting = async {
            tokio::select! {
                acted = tokio::time::timeout(limit, self.act(&cluster, scenario, seed, &mut *tell)) => {
                    acted.unwrap_or_else(|_| Err(anyhow!("it was not over after {} s", limit.as_secs())))
                }
                () = self.cancel.cancelled() => Err(anyhow!("interrupted")),
            }
        };
        // A panic must not leave a mesh running.
        let found = match AssertUnwindSafe(acting).catch_unwind().await {
            Ok(found) => found,
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
                Err(anyhow!("a panic: {}", text.unwrap_or_default()))
            }
        };
        if !found.as_ref().is_ok_and(|found| found.iter().all(|found| found.holds)) {
            for node in cluster.state().nodes.iter().filter(|node| node.log().exists()) {
                if let Err(error) = keep_log(&node.log(), &out.join(format!("{}.log", node.name))) {
                    tell(&format!("the log of {} is lost: {error}", node.name));
                }
            }
        }
        let down = tokio::time::timeout(DOWN_TIMEOUT, cluster.down(&mut |_| {})).await;
        let ended =
            down.unwrap_or_else(|_| Err(anyhow!("it takes longer than {} s", DOWN_TIMEOUT.as_secs())));
        let found = found?;
        ended.with_context(|| format!("the testbed in {} did not end", self.dir.display()))?;
        Ok(found)
    }

    /// Runs the scenario on a running testbed.
    async fn act(
        &self,
        cluster: &Cluster,
        scenario: &Scenario,
        seed: u64,
        tell: Progress<'_>,
    ) -> anyhow::Result<Vec<Evaluation>> {
        let state = cluster.state();
        let names: Vec<String> = state.members().into_iter().map(|node| node.name).collect();
        cluster.settled(&names, READY_TIMEOUT).await.context("the mesh did not settle")?;
        let versioned = VersionedOrigin::at(state.origin.address);
        versioned.reset_stats().await.context("the origin's counters")?;
        let settings = run::Settings {
            seed,
            time: scenario.lasts,
            workload: scenario.workload.clone(),
            settle: scenario.settles,
            again: format!(
                "testbed/scenario run {} --seed {seed}{}",
                scenario.name,
                if state.netns && !scenario.fixture.network { " --netns" } else { "" }
            ),
            history: self.out_of(scenario).join("history.jsonl"),
        };
        let events = run::run(cluster, &scenario.schedule, &settings, &mut *tell).await.context("the run")?;
        let stats = versioned.stats().await.context("the origin's counters")?;
        let judged = checker::judge(&events);
        self.keep(scenario, "summary.txt", &report::summary(&events, &judged), tell);
        self.keep(scenario, "timeline.svg", &report::timeline(&events, &judged), tell);
        Ok(hold(scenario, &Recording { events: &events, stats: &stats, judged: &judged }))
    }

    /// Writes a report. A failure is printed and does not change the result.
    fn keep(&self, scenario: &Scenario, name: &str, text: &str, tell: Progress<'_>) {
        let file = self.out_of(scenario).join(name);
        if let Err(error) = std::fs::write(&file, text) {
            tell(&format!("cannot write {}: {error}", file.display()));
        }
    }
}

/// Copies a log's end.
fn keep_log(from: &Path, to: &Path) -> std::io::Result<()> {
    let mut log = std::fs::File::open(from)?;
    let begin = log.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    log.seek(SeekFrom::Start(begin))?;
    std::io::copy(&mut log.take(LOG_BYTES_MAX), &mut std::fs::File::create(to)?)?;
    Ok(())
}

impl std::fmt::Display for RunReport {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let took = format!("after {:.1} s", self.took.as_secs_f64());
        match &self.result {
            ScenarioResult::Passed => write!(out, "passed: {} {took}", self.name)?,
            ScenarioResult::Failed => write!(out, "FAILED: {} {took}", self.name)?,
            ScenarioResult::Broken(why) => write!(out, "FAILED: {} {took}: {why}", self.name)?,
            ScenarioResult::Skipped(why) => write!(out, "skipped: {}: {why}", self.name)?,
        }
        for found in &self.found {
            write!(out, "\n  {found}")?;
        }
        Ok(())
    }
}
