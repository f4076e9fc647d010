//! Tears a testbed down.

use std::collections::BTreeSet;

use anyhow::bail;
use futures_util::future::join_all;
use nix::sys::signal::Signal;

use super::{Cluster, Process, Progress, State, process::of_testbed, state_dir::StateDir};

impl Cluster {
    /// Kills all processes, and removes the network and the directory.
    ///
    /// It continues after errors, and then keeps the directory so that it can be retried.
    pub async fn down(self, tell: Progress<'_>) -> anyhow::Result<()> {
        let state = self.state();
        remove(&self.inner.state_dir, &state, tell).await
    }
}

/// Removes a complete or half-started testbed.
pub(super) async fn remove(state_dir: &StateDir, state: &State, tell: Progress<'_>) -> anyhow::Result<()> {
    let mut errors = Vec::new();
    let noted: Vec<Process> =
        state.nodes.iter().filter_map(|node| node.process).chain(state.origin.process).collect();
    let ended = end_all(&noted, &mut errors).await;
    // Some processes may not have been recorded yet.
    let more = end_all(&of_testbed(state_dir.dir()), &mut errors).await;
    tell(&format!("{} processes ended", ended + more));
    if let Some(net) = &state.net {
        match net.remove().await {
            Ok(()) => tell("the network is removed"),
            Err(error) => errors.push(format!("the network: {error:#}")),
        }
    } else if state.netns {
        // The network's creator died before it could record it.
        if let Err(error) = crate::net::sweep().await {
            errors.push(format!("the network: {error:#}"));
        }
    }
    if errors.is_empty() {
        state_dir.remove()?;
        tell(&format!("{} is removed", state_dir.dir().display()));
        return Ok(());
    }
    bail!("{}\n  {} stays: try again", errors.join("\n  "), state_dir.dir().display())
}

/// Kills the processes and waits for them. Returns how many were alive.
async fn end_all(processes: &[Process], errors: &mut Vec<String>) -> usize {
    let mut there = BTreeSet::new();
    for process in processes {
        match process.signal(Signal::SIGKILL) {
            Ok(true) => drop(there.insert(process.pid)),
            Ok(false) => {}
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    let ended = join_all(processes.iter().map(|process| process.end())).await;
    errors.extend(ended.into_iter().filter_map(|ended| ended.err()).map(|error| format!("{error:#}")));
    there.len()
}
