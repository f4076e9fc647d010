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
    cluster::{self, Cluster, Tell},
    press::Press,
};

use super::{Found, Seen, Story, hold};

const READY_TIMEOUT: Duration = Duration::from_secs(60);

const DOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// The allowance for slow faults and the final reads, beyond the duration and settle time.
const RUN_PATIENCE: Duration = Duration::from_secs(60);

/// Only this much of the end of a node's log is kept.
const LOG_BYTES_MAX: u64 = 8 << 20;

#[derive(Clone, Debug)]
pub struct Player {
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
    pub enough: CancellationToken,
}

#[derive(Clone, Debug)]
pub struct Played {
    pub name: String,
    pub verdict: Verdict,
    pub found: Vec<Found>,
    pub took: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    Failed,
    /// The scenario could not run to its end.
    Broken(String),
    Skipped(String),
}

impl Player {
    /// Runs one scenario. Nothing is left running, even after a failure.
    pub async fn play(&self, story: &Story, seed: u64, tell: Tell<'_>) -> Played {
        let begun = Instant::now();
        let netns = self.netns || story.stage.network;
        let (verdict, found) = if netns && !nix::unistd::geteuid().is_root() {
            (Verdict::Skipped("needs root, for a network of namespaces".to_owned()), Vec::new())
        } else if self.former_binary.is_none() && story.needs_former() {
            let lacks = "needs the binary of the release before: --former-binary FILE";
            (Verdict::Skipped(lacks.to_owned()), Vec::new())
        } else {
            match self.stage(story, seed, netns, tell).await {
                Ok(found) if found.iter().all(|found| found.holds) => (Verdict::Passed, found),
                Ok(found) => (Verdict::Failed, found),
                Err(error) => (Verdict::Broken(format!("{error:#}")), Vec::new()),
            }
        };
        let played = Played { name: story.name.clone(), verdict, found, took: begun.elapsed() };
        if !matches!(played.verdict, Verdict::Skipped(_)) {
            self.keep(story, "result.txt", &played.to_string(), tell);
        }
        played
    }

    pub fn out_of(&self, story: &Story) -> PathBuf {
        self.out.join(&story.name)
    }

    /// Starts the testbed, runs the scenario, and stops the testbed.
    async fn stage(
        &self,
        story: &Story,
        seed: u64,
        netns: bool,
        tell: Tell<'_>,
    ) -> anyhow::Result<Vec<Found>> {
        let out = self.out_of(story);
        // An earlier run's reports must not be mistaken for this one's.
        if out.exists() {
            std::fs::remove_dir_all(&out).with_context(|| format!("cannot clear {}", out.display()))?;
        }
        std::fs::create_dir_all(&out).with_context(|| format!("cannot make {}", out.display()))?;
        self.keep(story, "story.txt", &story.to_string(), tell);
        let mut topology = story.topology()?;
        if story.workload.pushes_per_s > 0.0 {
            run::add_buckets(&mut topology);
        }
        for pop in topology.pops.iter_mut().filter(|pop| story.stage.former.contains(&pop.name)) {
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
        let cluster = Cluster::up_unless(&settings, &mut |_| {}, &self.enough)
            .await
            .context("the testbed did not start")?;
        tell(&format!(
            "{} nodes ready after {:.1} s",
            cluster.state().nodes.len(),
            begun.elapsed().as_secs_f64()
        ));
        let limit = story.lasts + story.settles + RUN_PATIENCE;
        let acting = async {
            tokio::select! {
                acted = tokio::time::timeout(limit, self.act(&cluster, story, seed, &mut *tell)) => {
                    acted.unwrap_or_else(|_| Err(anyhow!("it was not over after {} s", limit.as_secs())))
                }
                () = self.enough.cancelled() => Err(anyhow!("interrupted")),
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
            for node in cluster.state().nodes {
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
        story: &Story,
        seed: u64,
        tell: Tell<'_>,
    ) -> anyhow::Result<Vec<Found>> {
        let state = cluster.state();
        let names: Vec<String> = state.nodes.iter().map(|node| node.name.clone()).collect();
        cluster.settled(&names, READY_TIMEOUT).await.context("the mesh did not settle")?;
        let press = Press::at(state.origin.address);
        press.reset_stats().await.context("the origin's counters")?;
        let settings = run::Settings {
            seed,
            time: story.lasts,
            workload: story.workload.clone(),
            settle: story.settles,
            again: format!(
                "testbed/scenario run {} --seed {seed}{}",
                story.name,
                if state.netns && !story.stage.network { " --netns" } else { "" }
            ),
            history: self.out_of(story).join("history.jsonl"),
        };
        let events = run::run(cluster, &story.schedule, &settings, &mut *tell).await.context("the run")?;
        let stats = press.stats().await.context("the origin's counters")?;
        let judged = checker::judge(&events);
        self.keep(story, "summary.txt", &report::summary(&events, &judged), tell);
        self.keep(story, "timeline.svg", &report::timeline(&events, &judged), tell);
        Ok(hold(story, &Seen { events: &events, stats: &stats, judged: &judged }))
    }

    /// Writes a report. A failure is printed and does not change the result.
    fn keep(&self, story: &Story, name: &str, text: &str, tell: Tell<'_>) {
        let file = self.out_of(story).join(name);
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

impl std::fmt::Display for Played {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let took = format!("after {:.1} s", self.took.as_secs_f64());
        match &self.verdict {
            Verdict::Passed => write!(out, "passed: {} {took}", self.name)?,
            Verdict::Failed => write!(out, "FAILED: {} {took}", self.name)?,
            Verdict::Broken(why) => write!(out, "FAILED: {} {took}: {why}", self.name)?,
            Verdict::Skipped(why) => write!(out, "skipped: {}: {why}", self.name)?,
        }
        for found in &self.found {
            write!(out, "\n  {found}")?;
        }
        Ok(())
    }
}
