//! Machines that become members as an operator's do: by `starling cluster create` and `starling join`.

use std::{fs, net::IpAddr, time::Duration};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

use super::{Cluster, Node, READY_TIMEOUT, launch, without_settings};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
const CLUSTER_KEY: &str = "data/mesh/cluster.key";

impl Cluster {
    /// Creates the mesh at the first node, joins the other members, and starts each. The second gets the cluster key too.
    pub(super) async fn found(&self) -> anyhow::Result<()> {
        for node in self.state().nodes {
            self.readdress(&node.name)?;
        }
        let members = self.state().members();
        let (first, others) = members.split_first().context("all machines are spares")?;
        self.enter(first, &["cluster", "create"]).await?;
        self.launch(&first.name)?;
        self.ready(&first.name, READY_TIMEOUT).await?;
        for (number, node) in others.iter().enumerate() {
            self.join(node, false).await?;
            if number == 0 {
                fs::copy(first.dir.join(CLUSTER_KEY), node.dir.join(CLUSTER_KEY)).context(CLUSTER_KEY)?;
            }
            self.launch(&node.name)?;
        }
        Ok(())
    }

    /// Joins a stopped machine with a new invite.
    pub async fn join(&self, node: &Node, is_cache: bool) -> anyhow::Result<()> {
        let invite: Value =
            self.any_admin()?.post("/v1/invites", &json!({})).await?.json().context("the invite")?;
        let mut words = vec!["join", invite["token"].as_str().context("the invite has no token")?];
        words.extend(is_cache.then_some("--no-shield"));
        self.enter(node, &words).await?;
        self.inner.state_dir.change(|state| {
            state
                .nodes
                .iter_mut()
                .filter(|other| other.name == node.name)
                .for_each(|node| node.is_cache = is_cache);
            Ok(())
        })
    }

    /// The admin API of the first member that runs.
    pub fn any_admin(&self) -> anyhow::Result<super::Admin> {
        self.admin(&self.state().members().into_iter().find(Node::is_alive).context("no member runs")?.name)
    }

    /// Gives a machine a new address towards other nodes. Clients keep theirs.
    pub fn readdress(&self, name: &str) -> anyhow::Result<()> {
        self.inner.state_dir.change(|state| {
            let taken: Vec<IpAddr> =
                state.nodes.iter().flat_map(|node| [node.http.ip(), node.mesh.ip()]).collect();
            let node =
                state.nodes.iter_mut().find(|node| node.name == name).context("there is no such node")?;
            let (net, namespace) =
                state.net.as_ref().zip(node.namespace.as_ref()).context("there is no network")?;
            node.mesh.set_ip(net.readdress(namespace, node.http.ip(), node.mesh.ip(), &taken)?);
            Ok(())
        })
    }

    /// Runs a command of `starling` on a machine, with the admin API of its node.
    pub async fn command(&self, node: &Node, words: &[&str]) -> anyhow::Result<()> {
        let (state, mut command) = (self.state(), Command::new("ip"));
        without_settings(command.as_std_mut());
        command.args(["netns", "exec", node.namespace.as_deref().context("there is no network")?]);
        command.arg(launch::binary_of(&state, node)).args(words).current_dir(&node.dir).kill_on_drop(true);
        command.env("STARLING_DATA", "data").env("STARLING_ADMIN", format!("http://{}", node.admin));
        command.envs(self.token().map(|token| ("STARLING_TOKEN", token)));
        let what = format!("`starling {}` at {}", words.first().unwrap_or(&""), node.name);
        let output = timeout(COMMAND_TIMEOUT, command.output()).await.context(what.clone())??;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{what}: {}: {}", output.status, stderr.trim());
        Ok(())
    }

    async fn enter(&self, node: &Node, words: &[&str]) -> anyhow::Result<()> {
        let place = ["--name", &node.name, "--region", &node.region, "--pop", &node.pop];
        self.command(node, &[words, &place, &["--config", "node.toml", "--no-restart"]].concat()).await
    }
}
