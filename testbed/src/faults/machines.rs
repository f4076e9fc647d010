//! What operators do to machines: each node goes only when the documented check allows it.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use http::{Method, StatusCode};
use serde_json::json;

use super::{
    Done, Faults, Nodes, disk,
    inflict::{STOP_TIMEOUT, all, names},
};
use crate::{
    client::HttpRequest,
    cluster::{Node, Status},
};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_millis(250);

/// What takes the place of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Successor {
    Same,
    /// It is killed, and returns with only its key, and without peers, like the first node of a mesh.
    Wiped,
    /// An empty machine with the same name, a new key and a new mesh address.
    New,
}

impl Faults {
    pub(super) async fn in_turn(&self, nodes: &Nodes, successor: Successor) -> anyhow::Result<Done> {
        let nodes = self.meant(nodes).await?;
        for Node { name, dir, .. } in &nodes {
            if successor == Successor::Wiped {
                self.await_removable(name).await?;
                self.cluster.kill(std::slice::from_ref(name)).await?;
            } else {
                self.cluster.admin(name)?.post("/v1/drain", &json!({})).await?;
                self.await_removable(name).await?;
                self.cluster.stop(name, STOP_TIMEOUT).await?;
            }
            if successor != Successor::Same {
                disk::wipe(dir, successor == Successor::Wiped)?;
                self.cluster.reinstall(name, successor == Successor::New)?;
            }
            self.cluster.start(name).await?;
            self.cluster.ready(name, STEP_TIMEOUT).await?;
        }
        Ok(Done {
            message: format!("took away and brought back {}", names(&nodes).join(", ")),
            nodes: names(&nodes),
        })
    }

    /// Stops whole regions, and waits until the other nodes are fenced without them. A start reopens them.
    pub(super) async fn retire(&self, nodes: &Nodes) -> anyhow::Result<Done> {
        let nodes = self.meant(nodes).await?;
        let mut others = self.cluster.state().nodes;
        others.retain(|other| other.is_alive() && nodes.iter().all(|node| node.region != other.region));
        let admin = self.cluster.admin(&others.first().context("no node of another region runs")?.name)?;
        all(nodes.iter().map(|node| self.await_removable(&node.name))).await?;
        all(nodes.iter().map(|node| self.cluster.stop(&node.name, STOP_TIMEOUT))).await?;
        for node in &nodes {
            let ask =
                HttpRequest { method: Method::DELETE, ..admin.ask(&format!("/v1/regions/{}", node.region)) };
            let answer = admin.send(&ask).await?;
            ensure!(
                answer.status.is_success(),
                "the region is not retired: {}",
                String::from_utf8_lossy(&answer.body)
            );
        }
        for other in &others {
            let admin = self.cluster.admin(&other.name)?;
            let is_fenced = async || {
                let status: Status = admin.get("/v1/status").await?;
                ensure!(status.fence_valid, "{} has no fence", other.name);
                Ok(())
            };
            eventually(is_fenced).await?;
        }
        Ok(Done { message: format!("retired {}", names(&nodes).join(", ")), nodes: names(&nodes) })
    }

    /// An earlier release has no such check, and its manual only waits for `/readyz` of the node before.
    async fn await_removable(&self, name: &str) -> anyhow::Result<()> {
        let admin = self.cluster.admin(name)?;
        let is_removable = async || {
            let answer = admin.send(&admin.ask("/v1/removable")).await?;
            match answer.status {
                StatusCode::OK | StatusCode::NOT_FOUND => Ok(()),
                _ => bail!("{name}: {}", String::from_utf8_lossy(&answer.body)),
            }
        };
        eventually(is_removable).await
    }
}

async fn eventually<F: Future<Output = anyhow::Result<()>>>(check: impl Fn() -> F) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        match check().await {
            Err(_) if begun.elapsed() < STEP_TIMEOUT => tokio::time::sleep(ASK_EVERY).await,
            checked => return checked.with_context(|| format!("after {STEP_TIMEOUT:?}")),
        }
    }
}
