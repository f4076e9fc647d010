//! As a region's leader, lets learners shield beside the voters while the load asks for it. [`ShieldDemand`] decides how many.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use starling_base::records::CommitError;
use starling_link::{Peer, rpc};
use starling_proto::{
    NodeId,
    members::{Load, Status, View},
    pace::Timer,
    purge::{Shield, kinds::SHIELDS},
    ring::{ShieldDemand, added_shields, record_of_shields},
};
use tokio::time::{Instant, sleep};

use super::{Parts, RosterManager};

const LOOK_EVERY: Duration = Duration::from_secs(10);

impl RosterManager {
    /// The names of the learners that shield this node's region.
    pub fn added_shields(&self) -> Vec<String> {
        let (Parts { records, settings, .. }, view) = (&self.0.parts, self.view());
        added_shields(&records.catalog(), &settings.region).map(|shield| view.name_of(&shield.node)).collect()
    }

    pub(super) async fn size_shields(&self) {
        let (mut demand, began) = (ShieldDemand::default(), Instant::now());
        loop {
            sleep(LOOK_EVERY).await;
            if !self.leads() {
                demand = ShieldDemand::default();
            } else if let Err(error) =
                self.choose_shields(&mut demand, began.elapsed().as_millis() as u64).await
            {
                tracing::debug!(%error, "the shields were not changed");
            }
        }
    }

    async fn choose_shields(&self, demand: &mut ShieldDemand, now_ms: u64) -> Result<(), CommitError> {
        let Parts { replication, records, settings, .. } = &self.0.parts;
        let (view, group) = (self.view(), replication.group.status().borrow().clone());
        let added = Vec::from_iter(added_shields(&records.catalog(), &settings.region));
        // An earlier release would take other nodes for the shields of a key.
        let count = if group.learners.is_empty() || self.roster().has_earlier_release {
            0
        } else {
            let all = group.voters.iter().copied().chain(added.iter().map(|shield| shield.node));
            let loads = join_all(all.map(|node| self.load_of(&view, node))).await;
            demand.next(added.len(), &Vec::from_iter(loads.into_iter().flatten()), now_ms)
        };
        let chosen = choose(&view, &group.voters, group.learners, &added, count);
        if chosen != added {
            tracing::info!(region = %settings.region, learners = chosen.len(), "the shields of the region change");
            records.set(SHIELDS.name, settings.region.as_str(), record_of_shields(&chosen), None).await?;
        }
        Ok(())
    }

    async fn load_of(&self, view: &View, node: NodeId) -> Option<Load> {
        let member = view.members.get(&node).filter(|member| member.status == Status::Alive)?;
        if node == view.me {
            return Some(member.load);
        }
        let link = &*self.0.parts.replication.link;
        rpc::call(link, Peer::of(view, node)?, rpc::Load {}, link.pace(Some(node)).of(Timer::Call)).await.ok()
    }
}

/// Keeps the learners that shield already, since they have the objects. Each new one is from a PoP with the fewest shields.
fn choose(
    view: &View,
    voters: &[NodeId],
    mut learners: Vec<NodeId>,
    added: &[Shield],
    count: usize,
) -> Vec<Shield> {
    let mut chosen =
        Vec::from_iter(added.iter().copied().filter(|shield| learners.contains(&shield.node)).take(count));
    learners.retain(|node| view.members.get(node).is_some_and(|member| !member.passed_over));
    let pop = |node: &NodeId| view.members.get(node).map(|member| &member.profile.ticket.claim.pop);
    while chosen.len() < count {
        let mut of_pop = BTreeMap::<_, usize>::new();
        for node in voters.iter().chain(chosen.iter().map(|shield| &shield.node)) {
            *of_pop.entry(pop(node)).or_default() += 1;
        }
        let free = learners.iter().filter(|node| chosen.iter().all(|shield| shield.node != **node));
        let Some(&node) = free.min_by_key(|node| of_pop.get(&pop(node))) else { break };
        chosen.push(Shield { node, weight: view.members[&node].profile.weight });
    }
    chosen
}
