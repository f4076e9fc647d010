//! A testbed under constant client load, on which scenarios inject and repair faults.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::{
    process::Command,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    clients::{Clients, Workload},
    failover::{Disruption, Failover, Sample, failover},
    held,
};
use crate::{
    chaos::clients::Clock,
    client::{Client, HttpRequest},
    cluster::{Cluster, Progress, Settings, without_settings},
    net::{
        self,
        anycast::{Anycast, Provider},
    },
};

/// A node recovers and has its routes back within this time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// A PoP takes shedding back by one step in ten seconds, and an overload can leave it with two for each of eight prefixes.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(300);
const BEFORE: Duration = Duration::from_millis(1_200);
const STEP: Duration = Duration::from_millis(50);
/// The longest wait for requests in flight. Clients time out earlier.
const UNDER_WAY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a CLI command, including a complete drain.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(150);

const HOST: &str = "available.test";
/// Persistent connections per provider and address.
pub(super) const KEPT: usize = 2;

pub struct Fixture {
    cluster: Cluster,
    net: net::State,
    anycast: Anycast,
    clients: Vec<Clients>,
    names: Arc<Vec<String>>,
    clock: Clock,
    time_limit: Duration,
}

/// The effects of one fault.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    pub failover: Failover,
    /// Persistent connections before the fault.
    pub kept: u64,
    /// Resets of those connections. One that is reopened and breaks again counts twice.
    pub resets: u64,
    /// Requests skipped because the machine stalled.
    pub omitted: u64,
}

impl Fixture {
    /// Starts a testbed and each provider's clients. A failed or cancelled start leaves nothing behind.
    pub async fn up(
        settings: &Settings,
        (per_s, time_limit): (u32, Duration),
        tell: Progress<'_>,
        cancel: &CancellationToken,
    ) -> Result<Self> {
        // The origin inherits this limit, and has a descriptor for each held connection too.
        let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
        let mut settings = settings.clone();
        let services =
            settings.topology.node.entry("services").or_insert_with(|| toml::Value::Array(Vec::new()));
        services.as_array_mut().context("`node.services` is not an array")?.push(held::service().into());

        let cluster = Cluster::up_unless(&settings, tell, cancel).await?;
        let fixture = tokio::select! {
            biased;
            () = cancel.cancelled() => Err(anyhow!("interrupted")),
            fixture = Self::on(cluster.clone(), per_s, time_limit) => fixture,
        };
        match fixture {
            Ok(fixture) => Ok(fixture),
            Err(error) => {
                cluster.down(tell).await.context(format!("after {error:#}"))?;
                Err(error)
            }
        }
    }

    async fn on(cluster: Cluster, per_s: u32, time_limit: Duration) -> Result<Self> {
        let state = cluster.state();
        let net = state.net.context("anycast needs a network: see `up --netns`")?;
        let anycast = net.anycast()?.clone();
        let names: Arc<Vec<String>> = Arc::new(state.nodes.iter().map(|node| node.name.clone()).collect());
        let clock = Clock(std::time::Instant::now());
        let mut fixture = Self { cluster, net, anycast, clients: Vec::new(), names, clock, time_limit };
        let (host, target) = (HOST.to_owned(), "/o/7/1?bytes=64".to_owned());
        let workload = Workload { per_s, host, target, kept: KEPT, time_limit };
        fixture.warm(&workload.target).await?;
        let (vips, names) = (fixture.anycast.vips(), &fixture.names);
        let start = |(number, provider): (u8, &Provider)| {
            Clients::start(number, provider, vips.clone(), Arc::clone(names), clock, workload.clone())
        };
        fixture.clients = (0..).zip(&fixture.anycast.providers).map(start).collect::<Result<_>>()?;
        Ok(fixture)
    }

    pub async fn down(self, tell: Progress<'_>) -> Result<()> {
        drop(self.clients);
        self.cluster.down(tell).await
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn net(&self) -> &net::State {
        &self.net
    }

    pub fn anycast(&self) -> &Anycast {
        &self.anycast
    }

    pub fn providers(&self) -> impl Iterator<Item = (u8, &Provider)> {
        (0..).zip(&self.anycast.providers)
    }

    pub fn clients(&self, provider: u8) -> &Clients {
        &self.clients[usize::from(provider)]
    }

    /// The PoP of each node, by the index that clients record.
    pub fn pops(&self) -> BTreeMap<u16, String> {
        (0..).zip(self.cluster.state().nodes.into_iter().map(|node| node.pop)).collect()
    }

    pub fn nodes(&self, pop: &str) -> Vec<String> {
        let nodes = self.cluster.state().nodes.into_iter().filter(|node| node.pop == pop);
        nodes.map(|node| node.name).collect()
    }

    /// The names of all nodes, in the order of the topology.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    pub fn namespace(&self, node: &str) -> Result<String> {
        self.cluster.node(node)?.namespace.with_context(|| format!("{node} has no namespace"))
    }

    /// The timeout of a client's request.
    pub fn time_limit(&self) -> Duration {
        self.time_limit
    }

    /// The time on the clients' clock.
    pub fn now_us(&self) -> u64 {
        self.clock.now_us()
    }

    /// Caches an object at every node, so that failover times do not include a miss.
    pub async fn warm(&self, target: &str) -> Result<()> {
        let client = Client::new(Duration::from_secs(20), 1 << 20);
        for node in self.cluster.state().nodes {
            let answer = client.ask(&HttpRequest::get(node.http, HOST, target)).await?;
            ensure!(answer.status.is_success(), "{} answers {target} with {}", node.name, answer.status);
        }
        Ok(())
    }

    /// Takes the samples of all clients.
    pub fn take(&self) -> Result<Vec<Sample>> {
        let all: Vec<Vec<Sample>> = self.clients.iter().map(Clients::take).collect::<Result<_>>()?;
        Ok(all.concat())
    }

    /// Waits until all nodes are settled, announced and watched by BFD, and each provider prefers its nearest PoP.
    pub async fn wait_healthy(&self) -> Result<()> {
        let began = Instant::now();
        let all = self.cluster.running();
        ensure!(all.len() == self.names.len(), "only {} run", all.join(", "));
        self.cluster.settled(&all, RECOVERY_TIMEOUT).await?;
        self.cluster.announced(RECOVERY_TIMEOUT).await?;
        loop {
            let anycast = self.anycast.clone();
            let state = self.cluster.state();
            let nodes = state.nodes.iter().map(|node| (node.pop.clone(), node.http.ip())).collect::<Vec<_>>();
            let wrong = tokio::task::spawn_blocking(move || anycast.amiss(&nodes)).await??;
            let Some(wrong) = wrong else { return Ok(()) };
            ensure!(began.elapsed() < ROUTES_TIMEOUT, "after {ROUTES_TIMEOUT:?} {wrong}");
            sleep(STEP).await;
        }
    }

    /// Waits until a node has withdrawn all its routes.
    pub async fn wait_withdrawn(&self, node: &str) -> Result<()> {
        let node = self.cluster.node(node)?;
        let began = Instant::now();
        while self.anycast.is_announcing(&node.pop, node.http.ip())? {
            ensure!(
                began.elapsed() < ROUTES_TIMEOUT,
                "after {ROUTES_TIMEOUT:?} {} still has routes",
                node.name
            );
            sleep(STEP).await;
        }
        Ok(())
    }

    /// Injects a fault and observes the clients for `lasts`. The clients of provider `of`, or of all, must leave the
    /// nodes in `gone`.
    pub async fn watch(
        &self,
        gone: &[String],
        of: Option<u8>,
        lasts: Duration,
        cause: impl Future<Output = Result<()>>,
    ) -> Result<Trial> {
        self.take()?;
        let from_us = self.now_us();
        for clients in &self.clients {
            clients.omitted();
        }
        sleep(BEFORE).await;
        for clients in &self.clients {
            clients.resets();
        }
        let kept = self.clients.iter().map(Clients::kept).sum();
        let at_us = self.now_us();
        cause.await?;
        sleep(lasts).await;
        let over_us = self.now_us();
        // Requests in flight may still be lost.
        let began = Instant::now();
        while !self.clients.iter().all(|clients| clients.is_over(over_us)) {
            ensure!(began.elapsed() < UNDER_WAY_TIMEOUT, "requests in flight did not finish");
            sleep(STEP).await;
        }
        let mut seen = self.take()?;
        // Earlier requests belong to the previous trial, and some later ones are unfinished.
        seen.retain(|seen| (from_us..over_us).contains(&seen.sent_us));
        let numbered = (0..).zip(self.names.iter()).filter(|(_, name)| gone.contains(name));
        let gone = numbered.map(|(number, _)| number).collect();
        let failover = failover(&seen, &Disruption { at_us, gone, of });
        let resets = self.clients.iter().map(Clients::resets).sum();
        let omitted = self.clients.iter().map(Clients::omitted).sum();
        Ok(Trial { failover, kept, resets, omitted })
    }

    /// Runs a `starling` command, such as `drain --pop`, against a node.
    pub async fn starling(&self, node: &str, arguments: &[&str]) -> Result<()> {
        let (state, node) = (self.cluster.state(), self.cluster.node(node)?);
        let mut command = Command::new(&state.node_binary);
        command.args(arguments).arg("--admin").arg(format!("http://{}", node.admin));
        command.args(state.token.iter().flat_map(|token| ["--token", token]));
        without_settings(command.as_std_mut());
        let said = format!("starling {} at {}", arguments.join(" "), node.name);
        let output = command.kill_on_drop(true).output();
        let Ok(output) = tokio::time::timeout(COMMAND_TIMEOUT, output).await else {
            bail!("{said} did not finish within {COMMAND_TIMEOUT:?}");
        };
        let output = output.with_context(|| said.clone())?;
        let (stdout, stderr) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "{said}: {}: {}{}", output.status, stdout.trim(), stderr.trim());
        Ok(())
    }
}
