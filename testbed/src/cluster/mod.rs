//! A running testbed: its nodes and origin as detached processes, on loopback or in namespaces.
//!
//! All state is in one directory, with `cluster.json` and a subdirectory per node. So each command finds what another
//! one started, and `down` leaves nothing behind.

mod admin;
mod anycast;
mod down;
mod hand_over;
mod joining;
mod launch;
mod mesh;
mod process;
mod seen;
mod state_dir;
#[cfg(test)]
mod tests;
mod up;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(crate) use self::process::Launch;
pub use self::{
    admin::Admin,
    anycast::{HTTPS_PORT, TLS_NAME},
    launch::{built_binary, node_binary, testbed_binary},
    mesh::{Admission, admin_token_config, create_cluster_key, free_port, start_mesh},
    process::{ProcessState, without_settings},
    seen::{Group, NodeView, Peer, Peers, Ring, RingNode, Status, Traffic},
};
use self::{
    launch::log_end,
    state_dir::{StateDir, Version},
};
use crate::{
    client::{Client, HttpRequest},
    net::anycast::Anycast,
    topology::Topology,
};

/// A node has to open its store, and on a busy machine many do so at once.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

const ASK_EVERY: Duration = Duration::from_millis(100);

/// The pause between two questions to each of so many nodes. Beyond a dozen, the answers would take the CPU that they need to settle.
fn pause_among(nodes: usize) -> Duration {
    ASK_EVERY * (nodes * nodes / 200).clamp(1, 50) as u32
}

/// A node that reports its status more slowly counts as unhealthy.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// Purges carry their own, shorter timeout.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(65);

const ANSWER_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub struct Settings {
    pub topology: Topology,
    pub dir: PathBuf,
    pub node_binary: PathBuf,
    /// The previous release's binary, for `downgrade`.
    pub former_binary: Option<PathBuf>,
    /// Whether nodes run in network namespaces, which needs root.
    pub netns: bool,
    /// Nodes are started with the library that makes clocks and disks fail on demand.
    pub faulty: bool,
    /// On loopback: the origin's port; the `k`th node has this plus `10 * k` for HTTP, and the two after it for
    /// its admin API and for the mesh.
    pub first_port: u16,
    pub log_level: String,
    /// How long all nodes may take to be ready and to see each other.
    pub ready_timeout: Duration,
}

/// The contents of `cluster.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct State {
    pub topology: Topology,
    /// The binary of the nodes that have none of their own.
    pub node_binary: PathBuf,
    #[serde(default)]
    pub former_binary: Option<PathBuf>,
    pub netns: bool,
    pub faulty: bool,
    pub log_level: String,
    /// The admin token, which nodes need outside loopback.
    pub token: Option<String>,
    pub origin: Origin,
    /// All nodes, running or not.
    pub nodes: Vec<Node>,
    pub net: Option<crate::net::State>,
}

/// The origin of a testbed: [`crate::versioned`], in a process of its own.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    pub address: SocketAddr,
    pub namespace: Option<String>,
    pub process: Option<Process>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    /// `POP-NUMBER`.
    pub name: String,
    pub region: String,
    pub pop: String,
    pub http: SocketAddr,
    pub admin: SocketAddr,
    pub mesh: SocketAddr,
    /// Its configuration, data, ticket, log (`node.log`) and file of faults (`fault`).
    pub dir: PathBuf,
    pub namespace: Option<String>,
    /// This overrides the testbed's binary.
    #[serde(default)]
    pub binary: Option<PathBuf>,
    /// Whether it starts without peers, like the first node of a mesh.
    #[serde(default)]
    pub is_first: bool,
    /// Whether it has joined as a pure cache, which is in no group.
    #[serde(default)]
    pub is_cache: bool,
    /// This is `None` after the node was killed or stopped on purpose.
    pub process: Option<Process>,
}

/// A process, identified by pid and start time because pids are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: i32,
    /// When it began, in the kernel's ticks since boot (`/proc/PID/stat`, field 22).
    pub began: u64,
}

/// A cheap handle to a testbed.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    state_dir: StateDir,
    /// The cached state. Other commands may change the file at any time.
    read: Mutex<(Option<Version>, State)>,
    client: Client,
}

/// A callback for progress messages.
pub type Progress<'a> = &'a mut (dyn FnMut(&str) + Send);

impl Cluster {
    /// The testbed that was started with this directory.
    pub fn attach(dir: &Path) -> anyhow::Result<Self> {
        let state_dir = StateDir::open(dir)?;
        let state = state_dir.read()?;
        Ok(Self::of(state_dir, state))
    }

    /// Whether the directory holds a testbed, or may hold one that this user cannot read.
    pub fn exists(dir: &Path) -> bool {
        dir.join(state_dir::STATE).try_exists().unwrap_or(true)
    }

    fn of(state_dir: StateDir, state: State) -> Self {
        let client = Client::new(ADMIN_TIMEOUT, ANSWER_BYTES_MAX);
        let read = Mutex::new((state_dir.version(), state));
        Self { inner: Arc::new(Inner { state_dir, read, client }) }
    }

    /// The current state.
    pub fn state(&self) -> State {
        self.with_state(State::clone)
    }

    fn with_state<T>(&self, take: impl FnOnce(&State) -> T) -> T {
        let mut read = self.inner.read.lock();
        let version = self.inner.state_dir.version();
        if version != read.0
            && let Ok(state) = self.inner.state_dir.read()
        {
            *read = (version, state);
        }
        take(&read.1)
    }

    /// The pause between two questions to one node.
    fn question_pause(&self) -> Duration {
        pause_among(self.with_state(|state| state.nodes.len()))
    }

    pub fn dir(&self) -> &Path {
        self.inner.state_dir.dir()
    }

    /// Finds a node. The error lists the known names.
    pub fn node(&self, name: &str) -> anyhow::Result<Node> {
        let nodes = self.state().nodes;
        let names = nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
        let node = nodes.iter().find(|node| node.name == name).cloned();
        node.with_context(|| format!("there is no node {name:?}; there are {names}"))
    }

    /// The names of the running and paused nodes.
    pub fn running(&self) -> Vec<String> {
        self.state().nodes.into_iter().filter(Node::is_alive).map(|node| node.name).collect()
    }

    /// Starts a node that does not run, with the data it has, and waits until it listens. It is ready only once it reaches a peer.
    pub async fn start(&self, name: &str) -> anyhow::Result<()> {
        self.node(name)?;
        self.launch(name)?;
        self.answers(name, "/healthz", READY_TIMEOUT).await
    }

    /// Prepares a stopped node with an empty disk. A new machine gets a ticket and another mesh port, and any other loses its peers.
    pub fn reinstall(&self, name: &str, is_new: bool) -> anyhow::Result<()> {
        self.inner.state_dir.change(|state| {
            for node in state.nodes.iter_mut().filter(|node| node.name == name) {
                node.is_first = !is_new;
                // The node's ports lie within ten, and the mesh has the last eight of them.
                let turn = (node.mesh.port().wrapping_sub(node.admin.port() + 1) + u16::from(is_new)) % 8;
                node.mesh.set_port(if is_new { node.admin.port() + 1 + turn } else { node.mesh.port() });
            }
            Ok(())
        })?;
        launch::provision(self.dir(), &self.state(), &self.node(name)?)
    }

    /// Rewrites a node's configuration file as that of the topology with these changes. The node reads it at its next start or reload.
    pub fn configure(&self, name: &str, changes: &toml::Table) -> anyhow::Result<()> {
        launch::write_config(self.dir(), &self.state(), &self.node(name)?, changes)
    }

    /// Chooses what a node runs from its next start on: this binary, or that of the testbed.
    pub fn choose_binary(&self, name: &str, binary: Option<&Path>) -> anyhow::Result<()> {
        let binary = binary.map(launch::node_binary_at).transpose()?;
        self.inner.state_dir.change(|state| {
            state
                .nodes
                .iter_mut()
                .filter(|node| node.name == name)
                .for_each(|node| node.binary.clone_from(&binary));
            Ok(())
        })
    }

    /// Starts the process of a node, and does not wait.
    fn launch(&self, name: &str) -> anyhow::Result<()> {
        self.inner.state_dir.change(|state| {
            let node = state.nodes.iter().find(|node| node.name == name);
            let node = node.with_context(|| format!("there is no node {name:?}"))?;
            if let Some(process) = node.process.filter(|process| process.is_alive()) {
                bail!("{name} runs already, as process {}", process.pid);
            }
            let launched = launch::node(self.dir(), state, node).start();
            let process = launched.with_context(|| format!("cannot start {name}"))?;
            state.set_process(name, Some(process));
            Ok(())
        })
    }

    /// Waits until a node is ready; fails at once when its process ends, with the end of its log.
    pub async fn ready(&self, name: &str, time_limit: Duration) -> anyhow::Result<()> {
        self.answers(name, "/readyz", time_limit).await
    }

    async fn answers(&self, name: &str, path: &str, time_limit: Duration) -> anyhow::Result<()> {
        let (node, admin) = (self.node(name)?, self.admin(name)?);
        let (begun, pause) = (Instant::now(), self.question_pause());
        loop {
            let answer = admin.get_in(path, LOOK_TIMEOUT).await;
            if answer.as_ref().is_ok_and(|answer| answer.status.is_success()) {
                return Ok(());
            }
            ensure!(
                node.is_alive(),
                "{name} has ended by itself; the end of its log:\n{}",
                log_end(&node.dir)
            );
            if begun.elapsed() >= time_limit {
                let told = match answer {
                    Ok(answer) => format!("{path} said {}", answer.status),
                    Err(error) => format!("{error}"),
                };
                bail!(
                    "{name} is not ready after {time_limit:.0?}: {told}; the end of its log:\n{}",
                    log_end(&node.dir)
                );
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends SIGTERM, then SIGKILL after the timeout, and waits for the exit. A paused node is resumed so that it can
    /// drain.
    pub async fn stop(&self, name: &str, time_limit: Duration) -> anyhow::Result<()> {
        let Some(process) = self.node(name)?.process else { return Ok(()) };
        process.signal(Signal::SIGTERM).with_context(|| format!("cannot stop {name}"))?;
        process.signal(Signal::SIGCONT)?;
        if !process.gone(time_limit).await {
            process.end().await.with_context(|| format!("cannot stop {name}"))?;
        }
        self.note_gone(&[(name.to_owned(), process)])
    }

    /// Kills the nodes at once and waits for their exit.
    pub async fn kill(&self, names: &[String]) -> anyhow::Result<()> {
        let mut processes = Vec::new();
        for name in names {
            processes.extend(self.node(name)?.process.map(|process| (name.clone(), process)));
        }
        // All signals go out first, so that no node outlives another.
        for (name, process) in &processes {
            process.signal(Signal::SIGKILL).with_context(|| format!("cannot kill {name}"))?;
        }
        for (name, process) in &processes {
            process.end().await.with_context(|| format!("cannot kill {name}"))?;
        }
        self.note_gone(&processes)
    }

    fn note_gone(&self, gone: &[(String, Process)]) -> anyhow::Result<()> {
        self.inner.state_dir.change(|state| {
            for (name, process) in gone {
                // It may have been started again by another command.
                if state.nodes.iter().any(|node| node.name == *name && node.process == Some(*process)) {
                    state.set_process(name, None);
                }
            }
            Ok(())
        })
    }

    /// Sends SIGSTOP or SIGCONT.
    pub fn pause(&self, name: &str, paused: bool) -> anyhow::Result<()> {
        let signal = if paused { Signal::SIGSTOP } else { Signal::SIGCONT };
        let process = self.node(name)?.process;
        let sent = process.map(|process| process.signal(signal)).transpose()?;
        ensure!(sent == Some(true), "{name} does not run: it cannot be paused or resumed");
        Ok(())
    }

    /// Waits until the routers have the routes of all nodes that run.
    pub async fn announced(&self, time_limit: Duration) -> anyhow::Result<()> {
        let state = self.state();
        let anycast = state.anycast().context("the testbed has no anycast")?;
        let nodes: Vec<_> = state
            .nodes
            .iter()
            .filter(|node| node.is_alive())
            .map(|node| (node.pop.clone(), node.http.ip()))
            .collect();
        let Err(error) = anycast.announced(&nodes, time_limit).await else { return Ok(()) };
        let mut reasons = Vec::new();
        for name in self.running() {
            reasons.push(match self.admin(&name)?.get::<serde_json::Value>("/v1/routes").await {
                Ok(routes) => format!("{name} says {}", routes["adverts"][0]["reason"]),
                Err(error) => format!("{name}: {error:#}"),
            });
        }
        Err(error.context(format!("anycast ({})", reasons.join(", "))))
    }

    /// Starts the origin again where it was, or ends it with SIGKILL.
    pub async fn origin(&self, runs: bool) -> anyhow::Result<()> {
        if !runs {
            let Some(process) = self.state().origin.process else { return Ok(()) };
            process.end().await.context("cannot kill the origin")?;
            return self.inner.state_dir.change(|state| {
                state.origin.process = state.origin.process.filter(|other| *other != process);
                Ok(())
            });
        }
        let (address, process) = self.inner.state_dir.change(|state| {
            if let Some(process) = state.origin.process.filter(|process| process.is_alive()) {
                return Ok((state.origin.address, process));
            }
            let process = launch::origin(self.dir(), state)?.start().context("cannot start the origin")?;
            state.origin.process = Some(process);
            Ok((state.origin.address, process))
        })?;
        self.origin_ready(address, process).await
    }

    async fn origin_ready(&self, address: SocketAddr, process: Process) -> anyhow::Result<()> {
        let ask = HttpRequest::get(address, "", "/demo/stats");
        let begun = Instant::now();
        loop {
            let asked = tokio::time::timeout(LOOK_TIMEOUT, self.inner.client.ask(&ask)).await;
            if matches!(asked, Ok(Ok(answer)) if answer.status.is_success()) {
                return Ok(());
            }
            let log = || log_end(&self.dir().join("origin"));
            ensure!(process.is_alive(), "the origin has ended by itself; the end of its log:\n{}", log());
            ensure!(begun.elapsed() < READY_TIMEOUT, "the origin at {address} does not answer:\n{}", log());
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// Checks that a request reaches the origin through the node.
    async fn first_request(&self, node: &Node) -> anyhow::Result<()> {
        let answer = self.inner.client.ask(&HttpRequest::get(node.http, "", "/demo/clock")).await?;
        ensure!(
            answer.status != http::StatusCode::MISDIRECTED_REQUEST,
            "{} has no service for the testbed's own requests: give one service of the topology hosts = [\"*\"]",
            node.name
        );
        ensure!(answer.status.is_success(), "{} answers the first request with {}", node.name, answer.status);
        Ok(())
    }

    /// Waits until these nodes are ready, see exactly each other alive, trust their caches, know all regions' logs
    /// equally, and each region of theirs has a leader among them.
    pub async fn settled(&self, names: &[String], time_limit: Duration) -> anyhow::Result<()> {
        self.settled_with_progress(names, time_limit, &mut |_| ()).await
    }

    /// The admin API of a node.
    pub fn admin(&self, name: &str) -> anyhow::Result<Admin> {
        let node = self.node(name)?;
        Ok(Admin { address: node.admin, token: self.token(), client: self.inner.client.clone() })
    }

    fn token(&self) -> Option<String> {
        self.inner.read.lock().1.token.clone()
    }
}

impl State {
    /// All nodes but the spares.
    pub fn members(&self) -> Vec<Node> {
        self.nodes.iter().filter(|node| !self.topology.spares.contains(&node.name)).cloned().collect()
    }

    /// The members, and the spares that were started.
    pub fn in_use(&self) -> Vec<Node> {
        let is_used = |node: &&Node| node.process.is_some() || !self.topology.spares.contains(&node.name);
        self.nodes.iter().filter(is_used).cloned().collect()
    }

    pub fn anycast(&self) -> Option<&Anycast> {
        self.net.as_ref()?.anycast.as_ref()
    }

    fn set_process(&mut self, name: &str, process: Option<Process>) {
        for node in self.nodes.iter_mut().filter(|node| node.name == name) {
            node.process = process;
        }
    }
}

impl Node {
    pub fn process_state(&self) -> ProcessState {
        self.process.map_or(ProcessState::Gone, Process::process_state)
    }

    /// Whether its process is there, running or paused.
    pub fn is_alive(&self) -> bool {
        self.process_state() != ProcessState::Gone
    }

    /// The log file, which all runs of the node append to.
    pub fn log(&self) -> PathBuf {
        self.dir.join("node.log")
    }
}
