//! `starling-testbed node`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};

use crate::cluster::{Cluster, Node};

/// This exceeds the nodes' drain timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// Kill, pause, stop or start nodes.
#[derive(clap::Args)]
pub struct NodeCommand {
    /// The action
    #[arg(value_enum)]
    what: What,
    /// The nodes, which are handled in turn
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// With start and restart, the binary that the nodes run from now on
    #[arg(long, value_name = "FILE")]
    node_binary: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum What {
    /// kill -9
    Kill,
    /// Pause the node with SIGSTOP
    Stop,
    /// Resume the node with SIGCONT
    Cont,
    /// Stop the node with SIGTERM and start it on the same data
    Restart,
    /// Start the node on its existing data
    Start,
    /// Drain and stop the node with SIGTERM
    Term,
}

impl NodeCommand {
    pub async fn run(self, dir: &Path) -> anyhow::Result<u8> {
        let cluster = Cluster::attach(dir)?;
        // All names are validated before anything is done.
        for name in &self.names {
            cluster.node(name)?;
        }
        if let Some(binary) = &self.node_binary {
            ensure!(
                matches!(self.what, What::Start | What::Restart),
                "--node-binary is for `start` and `restart`"
            );
            for name in &self.names {
                cluster.choose_binary(name, Some(binary))?;
            }
        }
        if self.what == What::Kill {
            let (alive, dead): (Vec<_>, Vec<_>) = self
                .names
                .iter()
                .cloned()
                .partition(|name| cluster.node(name).is_ok_and(|node| node.is_alive()));
            cluster.kill(&alive).await?;
            alive.iter().for_each(|name| say!("{name} is killed"));
            dead.iter().for_each(|name| say!("{name} did not run"));
            return Ok(0);
        }
        for name in &self.names {
            let node = cluster.node(name)?;
            let done = act(&cluster, &node, self.what).await.with_context(|| name.clone())?;
            say!("{name} {done}");
        }
        Ok(0)
    }
}

async fn act(cluster: &Cluster, node: &Node, what: What) -> anyhow::Result<&'static str> {
    let name = &node.name;
    match what {
        What::Kill => cluster.kill(std::slice::from_ref(name)).await.map(|()| "is killed"),
        What::Stop => cluster.pause(name, true).map(|()| "is paused"),
        What::Cont => cluster.pause(name, false).map(|()| "goes on"),
        What::Term if !node.is_alive() => Ok("did not run"),
        What::Term => cluster.stop(name, STOP_TIMEOUT).await.map(|()| "has ended"),
        What::Start => cluster.start(name).await.map(|()| "is ready"),
        What::Restart => {
            cluster.stop(name, STOP_TIMEOUT).await?;
            cluster.start(name).await.map(|()| "is ready again")
        }
    }
}
