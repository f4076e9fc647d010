//! Resolves node selectors.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use futures_util::future::join_all;

use rand::seq::IndexedRandom;

use super::{Faults, Nodes};
use crate::cluster::{Group, Node, Process, ProcessState, Ring, State, Status};

/// How long a region may take to agree on a leader: several elections.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(200);

impl Faults {
    /// Resolves a selector to node names, in order and without duplicates.
    pub async fn resolve(&self, nodes: &Nodes) -> anyhow::Result<Vec<String>> {
        let mut found: Vec<String> = Vec::new();
        for part in nodes.parts() {
            let named = match part {
                Part::Random => vec![self.random_node()?],
                Part::Leader(region) => vec![self.led(region, false).await?.0],
                Part::Shields(region) => self.led(region, true).await?.1,
                Part::Owner(url) => vec![self.owner(url).await?],
                Part::Killed | Part::Named(_) => part.resolve_locally(&self.cluster.state())?,
            };
            for name in named {
                if !found.contains(&name) {
                    found.push(name);
                }
            }
        }
        Ok(found)
    }

    fn random_node(&self) -> anyhow::Result<String> {
        let state = self.cluster.state();
        let running: Vec<&Node> = state.nodes.iter().filter(|node| NodeState::of(node).runs()).collect();
        let chosen = running.choose(&mut *self.random.lock()).context("`random`: no node runs")?;
        Ok(chosen.name.clone())
    }

    /// The region's leader in the highest term, and its voters. A restarted leader may know some voters only by id at
    /// first.
    async fn led(&self, region: &str, all_voters: bool) -> anyhow::Result<(String, Vec<String>)> {
        let begun = Instant::now();
        loop {
            let is_late = begun.elapsed() > LEADER_TIMEOUT;
            let state = self.cluster.state();
            let of_region =
                state.nodes.iter().filter(|node| node.region == region && NodeState::of(node).runs());
            let groups =
                join_all(of_region.map(async |node| (node.name.clone(), self.group(&node.name).await)));
            let groups = groups.await;
            let term = groups.iter().filter_map(|(_, group)| Some(group.as_ref().ok()?.term)).max();
            for (name, group) in &groups {
                let Ok(group) = group else { continue };
                let mut voters = group.voters.clone();
                voters.retain(|voter| state.nodes.iter().any(|node| node.name == *voter));
                let is_enough = !all_voters || voters.len() == group.voters.len() || is_late;
                if group.role == "leader" && Some(group.term) == term && is_enough {
                    return Ok((name.clone(), voters));
                }
            }
            if is_late {
                let said = groups.into_iter().map(|(name, group)| match group {
                    Ok(group) => format!("{name} is {} in term {}", group.role, group.term),
                    Err(error) => format!("{name}: {error:#}"),
                });
                let said = said.collect::<Vec<_>>().join("; ");
                bail!("region {region} has no leader after {LEADER_TIMEOUT:?}: {said}");
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn group(&self, name: &str) -> anyhow::Result<Group> {
        self.ask::<Status>(name, "/v1/status").await?.group.context("it is in no group")
    }

    /// The owner of a URL in the PoP of the first node that answers.
    async fn owner(&self, url: &str) -> anyhow::Result<String> {
        let path = Ring::query(url);
        let mut said = Vec::new();
        for node in self.cluster.state().nodes.iter().filter(|node| NodeState::of(node) == NodeState::Runs) {
            match self.ask::<Ring>(&node.name, &path).await {
                Ok(Ring { owner: Some(owner), .. }) => return Ok(self.cluster.node(&owner)?.name),
                Ok(Ring { owner: None, .. }) => said.push(format!("{} knows none", node.name)),
                Err(error) => said.push(format!("{}: {error:#}", node.name)),
            }
        }
        ensure!(!said.is_empty(), "`owner:{url}`: no node runs");
        bail!("`owner:{url}`: nobody knows it: {}", said.join("; "))
    }

    async fn ask<T: serde::de::DeserializeOwned>(&self, name: &str, path: &str) -> anyhow::Result<T> {
        let admin = self.cluster.admin(name)?;
        tokio::time::timeout(ASK_TIMEOUT, admin.get(path)).await.context("no answer in time")?
    }
}

impl Nodes {
    pub(super) fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        self.0.split('+').map(|part| match part.split_once(':') {
            Some(("leader", region)) => Part::Leader(region),
            Some(("shields", region)) => Part::Shields(region),
            Some(("owner", url)) => Part::Owner(url),
            _ if part == "random" => Part::Random,
            _ if part == "killed" => Part::Killed,
            _ => Part::Named(part),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Random,
    Killed,
    Leader(&'a str),
    Shields(&'a str),
    Owner(&'a str),
    Named(&'a str),
}

impl Part<'_> {
    /// Resolves the part without asking any node, and fails on an unknown name. Node names take precedence over PoPs,
    /// and PoPs over regions.
    pub(super) fn resolve_locally(self, state: &State) -> anyhow::Result<Vec<String>> {
        let all = |of: &dyn Fn(&&Node) -> bool| -> Vec<String> {
            state.in_use().iter().filter(of).map(|node| node.name.clone()).collect()
        };
        let names = |of: fn(&Node) -> &str| {
            let names: BTreeSet<&str> = state.nodes.iter().map(of).collect();
            names.into_iter().collect::<Vec<_>>().join(", ")
        };
        match self {
            Self::Random | Self::Owner(_) => Ok(Vec::new()),
            Self::Killed => Ok(all(&|node| node.process.is_none())),
            Self::Named(name) if state.topology.spares.iter().any(|spare| spare == name) => {
                Ok(vec![name.to_owned()])
            }
            Self::Named("all") => Ok(all(&|_| true)),
            Self::Leader(name) | Self::Shields(name) => {
                let found = all(&|node| node.region == name);
                ensure!(
                    !found.is_empty(),
                    "{name:?} is not a region; there are {}",
                    names(|node| &node.region)
                );
                Ok(found)
            }
            Self::Named(name) => {
                let keys: [fn(&Node) -> &str; 3] = [|node| &node.name, |node| &node.pop, |node| &node.region];
                let found = keys.iter().map(|key| all(&|node| key(node) == name));
                found.into_iter().find(|found| !found.is_empty()).with_context(|| {
                    format!(
                        "{name:?} is not a node ({}), PoP ({}) or region ({})",
                        names(|node| &node.name),
                        names(|node| &node.pop),
                        names(|node| &node.region)
                    )
                })
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    Runs,
    Paused,
    /// The node was killed or stopped on purpose.
    Ended,
    Crashed,
}

impl NodeState {
    pub(super) fn of(node: &Node) -> Self {
        match node.process.map(Process::process_state) {
            Some(ProcessState::Running) => Self::Runs,
            Some(ProcessState::Paused) => Self::Paused,
            Some(ProcessState::Gone) => Self::Crashed,
            None => Self::Ended,
        }
    }

    pub(super) fn runs(self) -> bool {
        matches!(self, Self::Runs | Self::Paused)
    }
}
