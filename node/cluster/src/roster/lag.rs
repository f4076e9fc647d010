//! Tells the mesh of live nodes that do not keep up: see [`Lagging`]. Each is a problem at the others, and no receipt waits for
//! one that is behind a log.

use std::collections::{BTreeMap, BTreeSet};

use starling_base::{
    clock::tick_after,
    problem::Problem,
    records::CommitError,
    simulation::{RareBranch, reach},
};
use starling_proto::{
    NodeId,
    members::{Status, View},
    pace::Timer,
    purge::{Region, Version, kinds::LAGGING},
    roster::Lagging,
};

use super::{Parts, RosterManager, TICK, problems::NODE_LAGGING};

/// A node counts as heard for this long. The silent are left to the failure detector.
const HEARD_MS: u64 = 3_000;
/// However short the lease is, a node that has died is not heard in so many ticks.
const TICKS_MIN: u64 = 6;
/// The nodes of a PoP in which one is suspect get so many times as long. The path to that PoP may have failed, and they need
/// not be slow while this node is still looking for a detour.
const SUSPECT_PATIENCE: u64 = 3;

type Awaited = BTreeMap<NodeId, Goal>;

/// A position that one run of a node is to reach.
#[derive(Clone, Copy)]
struct Goal {
    at: Version,
    incarnation: u64,
    /// The ticks in which the node was heard, and had not reached it.
    ticks: u64,
}

impl RosterManager {
    pub(super) async fn watch_lag(&self) {
        let Parts { replication, records, settings, .. } = &self.0.parts;
        let ticks_max = TICKS_MIN.max(settings.fence.as_secs() / TICK.as_secs());
        let own_key = Lagging::key_of_unwritten(self.view().me);
        let mut awaited = Awaited::new();
        let mut unwritten_ticks = 0;
        loop {
            tick_after(replication.link.pace(None).of(Timer::LagCheck), TICK).await;
            unwritten_ticks = if replication.logs().has_unwritten() { unwritten_ticks + 1 } else { 0 };
            let mut changes = self.judge_others(&mut awaited, ticks_max);
            let is_unwritten = unwritten_ticks > ticks_max;
            if is_unwritten != records.catalog().value(LAGGING.name, &own_key).is_some() {
                changes.push((own_key.clone(), is_unwritten.then(String::new)));
            }
            if let Err(error) = self.write_lag(changes).await {
                tracing::debug!(%error, "a node's lag was not recorded");
            }
        }
    }

    /// The other live nodes that lag.
    pub(super) fn lagging(&self, view: &View) -> BTreeMap<NodeId, Region> {
        self.in_force(&Lagging::of(&self.0.parts.records.catalog()), view)
    }

    /// A record counts only while its region works, since only that one takes it back.
    fn in_force(&self, recorded: &Lagging, view: &View) -> BTreeMap<NodeId, Region> {
        let leases = &self.0.parts.replication.leases;
        let all = recorded.behind.iter().map(|(node, region)| (*node, region.clone()));
        all.filter(|(node, region)| is_live_peer(view, node) && leases.has(region)).collect()
    }

    pub(super) fn of_lag(&self, view: &View) -> Vec<Problem> {
        let recorded = Lagging::of(&self.0.parts.records.catalog());
        let lagging = self.in_force(&recorded, view);
        let unwritten = recorded.unwritten.into_iter().filter(|node| is_live_peer(view, node));
        let nodes: BTreeSet<NodeId> = unwritten.chain(lagging.keys().copied()).collect();
        let problem = |node: &NodeId| {
            let name = view.name_of(node);
            let text = match lagging.get(node) {
                Some(region) => format!(
                    "the node {name} lags behind the log of region {region}, and purges do not wait for it"
                ),
                None => format!("the disk of the node {name} lags, so it applies purges only in memory"),
            };
            let remedy = "see `starling status` there, and check its disk and its network";
            Problem::failure(NODE_LAGGING, text, remedy).about("node", name).in_check("nodes")
        };
        nodes.iter().map(problem).collect()
    }

    /// Returns the records to change. Only the leader hears every acknowledgement.
    fn judge_others(&self, awaited: &mut Awaited, ticks_max: u64) -> Vec<(String, Option<String>)> {
        let Parts { replication, records, settings, .. } = &self.0.parts;
        let (before, view, region) = (std::mem::take(awaited), self.view(), &settings.region);
        let head =
            replication.replicator.applied(region).filter(|_| self.leads() && replication.leases.has(region));
        let (Some(head), Some(me)) = (head, view.members.get(&view.me)) else { return Vec::new() };
        for (node, member) in view.reachable() {
            let incarnation = member.profile.incarnation;
            let goal = before.get(node).copied().filter(|goal| goal.incarnation == incarnation);
            let goal = goal.unwrap_or(Goal { at: head, incarnation, ticks: 0 });
            if replication.replicator.reached(node, region) < Some(goal.at) {
                let is_heard = me.heard_ms.saturating_sub(view.members.heard_ms(member)) < HEARD_MS;
                awaited.insert(*node, Goal { ticks: goal.ticks + u64::from(is_heard), ..goal });
            }
        }

        let recorded = Lagging::of(&records.catalog());
        let lagging = self.in_force(&recorded, &view);
        let is_overdue = |node: &NodeId, goal: &Goal| {
            let is_suspect = view.members.pop_of(node).is_some_and(|pop| pop.count(Status::Suspect) > 0);
            goal.ticks > ticks_max * if is_suspect { SUSPECT_PATIENCE } else { 1 }
        };
        let new = awaited.iter().filter(|(node, goal)| is_overdue(node, goal) && !lagging.contains_key(node));
        let new = new
            .map(|(node, _)| (node.to_string(), Some(region.to_string())))
            .inspect(|_| reach(RareBranch::LaggingNode));
        let recorded = recorded.behind.into_iter();
        let over = recorded.filter(|(node, behind)| behind == region && !awaited.contains_key(node));
        new.chain(over.map(|(node, _)| (node.to_string(), None))).collect()
    }

    async fn write_lag(&self, changes: Vec<(String, Option<String>)>) -> Result<(), CommitError> {
        for (key, value) in changes {
            self.0.parts.records.set(LAGGING.name, &key, value, None).await?;
        }
        Ok(())
    }
}

fn is_live_peer(view: &View, node: &NodeId) -> bool {
    *node != view.me && view.members.get(node).is_some_and(|member| member.status.is_in_ring())
}
