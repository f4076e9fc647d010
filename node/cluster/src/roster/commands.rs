//! An operator's commands about nodes and regions.

use std::{collections::BTreeSet, time::Duration};

use starling_api::regions::{RegionReport, RegionState};
use starling_base::records::CommitError;
use starling_proto::{
    NodeId,
    purge::Region,
    roster::{RETIRED, REVOKED},
};

use super::{Parts, RosterManager, has_live_node};

#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Unknown(String),
    /// The command does not fit the state of the mesh, and nothing was changed.
    #[error("{0}")]
    Conflict(String),
    /// A retry may help.
    #[error("{0}")]
    Unfinished(String),
    #[error("{0}; if no region has a quorum, run `starling regions recover` first")]
    Commit(#[from] CommitError),
}

impl RosterManager {
    /// Removes the absent nodes with this name or id from the roster and from their region's group. Returns whether there
    /// was one.
    #[starling_base::boxed]
    pub async fn remove(&self, node: &str, timeout: Duration) -> Result<bool, CommandError> {
        let (view, group) = (self.view(), &self.0.parts.replication.group);
        let absent: Vec<NodeId> =
            view.named(node).filter(|(_, member)| !member.status.is_in_ring()).map(|(id, _)| *id).collect();
        for id in &absent {
            self.write(*id, None).await?;
        }
        let is_in_group = !group.status().borrow().names.is_empty();
        let is_alive = view.named(node).any(|(_, member)| member.status.is_in_ring());
        let was_member = is_in_group
            && !is_alive
            && group.remove(node, timeout).await.map_err(CommandError::Unfinished)?;
        Ok(was_member || !absent.is_empty())
    }

    /// Shuts the key of the node with this name or id out of the mesh for good. Returns its id.
    #[starling_base::boxed]
    pub async fn revoke(&self, node: &str) -> Result<NodeId, CommandError> {
        let (view, roster) = (self.view(), self.roster());
        let ids: Vec<NodeId> = view.named(node).map(|(id, _)| *id).collect();
        let id = match (node.parse(), &ids[..]) {
            (Ok(id), _) | (_, &[id]) => id,
            (_, []) => return Err(CommandError::Unknown(format!("no node is called {node:?}: give its id"))),
            _ => {
                return Err(CommandError::Conflict(format!(
                    "several nodes are called {node:?}: give the id"
                )));
            }
        };
        if id == view.me {
            return Err(CommandError::Conflict("a node cannot revoke itself: ask another".to_owned()));
        }
        // Only a release that honours revocations enrols itself.
        if let Some((other, _)) =
            view.reachable().find(|(other, _)| **other != id && !roster.nodes.contains_key(other))
        {
            return Err(CommandError::Conflict(format!(
                "{} has only just joined, or runs an earlier release that would ignore the revocation",
                view.name_of(other)
            )));
        }
        self.0.parts.records.set(REVOKED, &id.to_string(), Some(view.name_of(&id)), None).await?;
        Ok(id)
    }

    pub fn regions(&self) -> Vec<RegionReport> {
        let (replication, view, roster) = (&self.0.parts.replication, self.view(), self.roster());
        let held = replication.leases.held();
        let all: BTreeSet<&Region> = held.keys().chain(&roster.retired).collect();
        let report = |region: &Region| {
            let nodes =
                view.members.values().filter(|member| member.profile.ticket.claim.region == region.as_str());
            let state = match held.get(region) {
                Some(true) => RegionState::Available,
                Some(false) => RegionState::Unavailable,
                None => RegionState::Retired,
            };
            let voters = roster.voters_of(region).iter().filter(|_| state != RegionState::Retired);
            RegionReport {
                region: region.to_string(),
                state,
                alive: nodes.clone().filter(|member| member.status.is_in_ring()).count(),
                nodes: nodes.count(),
                voters: voters.map(|voter| view.name_of(voter)).collect(),
                applied: replication.replicator.applied(region).map(|at| at.to_string()),
            }
        };
        all.into_iter().map(report).collect()
    }

    /// Declares that a region without live nodes will commit nothing more, so that no lease on it is needed.
    #[starling_base::boxed]
    pub async fn retire(&self, region: &str) -> Result<(), CommandError> {
        if self.regions().iter().all(|known| known.region != region) {
            return Err(CommandError::Unknown(format!("no region {region:?} is known here")));
        }
        if has_live_node(&self.view(), region) {
            return Err(CommandError::Conflict(format!("region {region} has live nodes: stop them first")));
        }
        self.0.parts.records.set(RETIRED, region, Some(String::new()), None).await?;
        Ok(())
    }

    /// Forms a new group from the live nodes of this node's region. Returns the region as it was before.
    #[starling_base::boxed]
    pub async fn recover(&self, timeout: Duration) -> Result<Option<RegionReport>, CommandError> {
        let Parts { replication, settings, .. } = &self.0.parts;
        let before = self.regions().into_iter().find(|known| known.region == settings.region.as_str());
        let failed = |why| CommandError::Conflict(format!("region {}: {why}", settings.region));
        replication.group.recover(timeout).await.map(|()| before).map_err(failed)
    }

    /// Explains why the group or the catalog cannot do without this node now.
    #[starling_base::boxed]
    pub async fn needs(&self) -> Vec<String> {
        let replication = &self.0.parts.replication;
        let mut needs = Vec::from_iter(replication.group.need().await);
        if self.view().members.len() > 1 && !replication.replicator.is_held_elsewhere().await {
            needs.push("no other node has all of its purges, services and tokens yet".to_owned());
        }
        needs
    }
}
