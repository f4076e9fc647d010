//! The commands that start, inspect and stop a testbed.

mod node;
mod status;

use std::{
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

pub use self::{node::NodeCommand, status::Status};
use crate::{
    cluster::{Cluster, Settings, State, node_binary},
    topology::Topology,
};

#[derive(clap::Args)]
pub struct Up {
    /// A file, or the name of one in cluster-configs/topologies/
    #[arg(default_value = "three-regions")]
    topology: String,
    /// Use network namespaces, with delays and routers between PoPs (needs root)
    #[arg(long)]
    netns: bool,
    /// Enable clock and disk faults
    #[arg(long)]
    faulty: bool,
    /// On loopback: the origin's port; nodes have this plus 10, 20 and so on
    #[arg(long, value_name = "PORT", default_value_t = 18_000)]
    first_port: u16,
    /// The binary of the nodes [default: starling beside this one]
    #[arg(long, value_name = "FILE", env = "STARLING_BINARY")]
    node_binary: Option<PathBuf>,
    /// The binary of the previous release, which `fault downgrade` starts
    #[arg(long, value_name = "FILE", env = "STARLING_FORMER_BINARY")]
    former_binary: Option<PathBuf>,
    /// `--log-level` of the nodes
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,
    /// How many seconds all nodes may take until they are ready and see each other
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    ready_timeout: u64,
}

impl Up {
    pub async fn run(self, dir: &Path) -> anyhow::Result<u8> {
        let begun = Instant::now();
        let settings = self.settings(dir)?;
        let topology = &settings.topology;
        let how =
            if settings.netns { "in network namespaces" } else { "on loopback, without delays between PoPs" };
        say!("{}: {}, {how}", topology.name, topology.title);

        let cancel = CancellationToken::new();
        let watch = interrupted()?;
        let mut tell = |line: &str| say!("{:>6.1} s  {line}", begun.elapsed().as_secs_f64());
        let cluster = started(Cluster::up_unless(&settings, &mut tell, &cancel), watch, &cancel).await?;
        say!("\n{}", describe_testbed(&cluster.state(), cluster.dir(), begun.elapsed()));
        Ok(0)
    }

    fn settings(&self, dir: &Path) -> anyhow::Result<Settings> {
        Ok(Settings {
            topology: Topology::load(&self.topology)?,
            dir: dir.to_owned(),
            node_binary: node_binary(self.node_binary.as_deref())?,
            former_binary: self.former_binary.clone(),
            netns: self.netns,
            faulty: self.faulty,
            first_port: self.first_port,
            log_level: self.log_level.clone(),
            ready_timeout: Duration::from_secs(self.ready_timeout),
        })
    }
}

/// End the testbed.
#[derive(clap::Args)]
pub struct Down {}

impl Down {
    pub async fn run(self, dir: &Path) -> anyhow::Result<u8> {
        if !Cluster::exists(dir) {
            say!("there is no testbed in {}", dir.display());
            return Ok(0);
        }
        Cluster::attach(dir)?.down(&mut |line| say!("{line}")).await?;
        Ok(0)
    }
}

/// Completes on SIGINT, SIGTERM or SIGHUP.
pub(super) fn interrupted() -> anyhow::Result<impl Future<Output = ()>> {
    let of = |kind| signal(kind).context("cannot wait for signals");
    let (mut interrupt, mut terminate) = (of(SignalKind::interrupt())?, of(SignalKind::terminate())?);
    let mut hangup = of(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

/// Waits for a start. On an interrupt it cancels the start and waits for its clean-up.
pub(super) async fn started<T>(
    up: impl Future<Output = T>,
    interrupted: impl Future<Output = ()>,
    cancel: &CancellationToken,
) -> T {
    tokio::pin!(up);
    tokio::select! {
        started = &mut up => started,
        () = interrupted => {
            eprintln!("interrupted: stopping the testbed");
            cancel.cancel();
            up.await
        }
    }
}

/// Lists the testbed's addresses and some commands to try.
fn describe_testbed(state: &State, dir: &Path, took: Duration) -> String {
    let option = if is_default(dir) { String::new() } else { format!(" --dir {}", dir.display()) };
    let token = state.token.as_ref().map(|token| format!(" (token: {token})")).unwrap_or_default();
    let mut lines =
        Vec::from_iter(state.nodes.first().map(|node| format!("Dashboard: http://{}/{token}", node.admin)));
    lines.push(format!("Traffic for it: testbed/load --zipf 0.9 --rate 200 --for 5m{option}\n"));
    lines.push(format!(
        "{} nodes are ready after {:.1} s. Their data and logs are in {}.",
        state.members().len(),
        took.as_secs_f64(),
        dir.join("nodes").display()
    ));
    lines.push(format!("The origin is http://{}\n", state.origin.address));
    lines.push(format!("{:<10} {:<5} {:<6} {:<28} {}", "node", "pop", "region", "clients", "admin"));
    lines.extend(state.members().iter().map(|node| {
        let (http, admin) = (format!("http://{}", node.http), format!("http://{}", node.admin));
        format!("{:<10} {:<5} {:<6} {http:<28} {admin}", node.name, node.pop, node.region)
    }));
    if let [first, .., last] = &state.members()[..] {
        let token = state.token.as_ref().map(|token| format!("STARLING_TOKEN={token} ")).unwrap_or_default();
        let purge = format!(
            "{token}{} purge --admin http://{} --wait applied --service available --tag g-1",
            shown(&state.node_binary),
            last.admin
        );
        lines.push(String::from("\nWorth trying:"));
        lines.extend(
            [
                format!("curl -si -H 'Host: available.test' 'http://{}/o/1/1?bytes=100'", first.http),
                format!("curl -si -H 'Host: available.test' 'http://{}/o/1/1?bytes=100'", last.http),
                purge,
                format!("testbed/status{option}"),
                format!("testbed/node kill {}{option}", first.name),
                format!("testbed/node start {}{option}", first.name),
                "testbed/fault --help".to_owned(),
                format!("testbed/down{option}"),
            ]
            .map(|command| format!("  {command}")),
        );
        lines.extend(anycast(state).into_iter().map(|command| format!("  {command}")));
    }
    lines.join("\n")
}

/// Commands to try on a testbed with anycast.
fn anycast(state: &State) -> Vec<String> {
    let Some(anycast) = state.anycast() else { return Vec::new() };
    // A topology has one of each at least.
    let (provider, vip) = (&anycast.providers[0], SocketAddr::new(anycast.prefixes[0].vip(), 80));
    let socket = anycast.birds[&provider.name].display();
    vec![
        format!(
            "ip netns exec {} curl -si -H 'Host: available.test' 'http://{vip}/o/1/1?bytes=100'",
            provider.clients
        ),
        format!("birdc -s {socket} show route"),
    ]
}

/// Whether commands find this directory without `--dir`.
fn is_default(dir: &Path) -> bool {
    let named: OsString =
        std::env::var_os("STARLING_TESTBED").unwrap_or_else(|| "/tmp/starling-testbed".into());
    Path::new(&named).canonicalize().is_ok_and(|default| default == dir)
}

/// The path relative to the working directory, if it is below it.
fn shown(path: &Path) -> String {
    let here = std::env::current_dir().and_then(|here| here.canonicalize()).unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path).display().to_string()
}
