//! The changes that the roster needs without a command.

use std::time::Duration;

use starling_base::{clock::next_tick, records::CommitError};
use starling_proto::{
    Backoff, NodeId,
    members::{Status, View},
    pace::Timer,
    purge::{Mode, Purge, Selector},
    roster::{Expected, NODE, RETIRED, RULES_LEVEL, Roster},
};
use tokio::time::{Instant, sleep};

use super::{Parts, RosterManager, TICK, has_live_node};

/// The interval until the node is enrolled.
const FIRST_TICK: Duration = Duration::from_millis(100);
/// The longest pause after failed changes. All nodes of a new mesh enrol at once.
const RETRY_MAX: Duration = Duration::from_secs(8);
/// A dead pure cache leaves the roster this long after its leases have expired.
const CACHE_ABSENT_MAX: Duration = Duration::from_secs(30);

impl RosterManager {
    pub(super) async fn maintain(&self) {
        let replication = &self.0.parts.replication;
        // The roster with which the previous round began, which the view has followed since.
        let mut settled = (self.roster(), Instant::now());
        let mut retry = Backoff::new(TICK, RETRY_MAX);
        loop {
            let is_enrolled = self.roster().nodes.contains_key(&self.view().me);
            next_tick(if is_enrolled { TICK } else { FIRST_TICK }).await;
            let has_leader = replication.group.status().borrow().leader.is_some();
            let has_region = has_leader || replication.leases.held().into_values().any(|is_held| is_held);
            if !replication.trust.is_caught_up() || !has_region {
                continue;
            }
            let mut changed = self.enrol().await.and(self.purge_merged_buckets().await);
            if settled.1.elapsed() >= TICK * 3 / 4 {
                let earlier = std::mem::replace(&mut settled, (self.roster(), Instant::now())).0;
                changed = changed.and(self.update_others(&earlier).await);
            }
            match changed {
                Ok(()) => retry.reset(),
                Err(error) => {
                    tracing::debug!(%error, "the roster was not changed");
                    sleep(retry.advance()).await;
                }
            }
        }
    }

    /// Writes this node's record if it is missing or outdated. A durable node also reopens its retired region.
    async fn enrol(&self) -> Result<(), CommitError> {
        let Parts { replication, purges, records, services, settings, .. } = &self.0.parts;
        let (view, roster) = (self.view(), self.roster());
        let Some(me) = view.members.get(&view.me).filter(|me| me.status == Status::Alive) else {
            return Ok(());
        };
        let (claim, addresses) = (me.profile.ticket.claim.clone(), me.profile.addresses);
        let own = Expected {
            claim,
            addresses,
            services: *services.borrow(),
            has_left: false,
            rules_level: RULES_LEVEL,
            public: self.0.public.lock().clone(),
        };
        if roster.revoked.contains(&view.me) {
            return Ok(());
        }
        if me.is_durable() && roster.retired.contains(&settings.region) {
            records.set(RETIRED, settings.region.as_str(), None, None).await?;
        }
        if roster.nodes.get(&view.me) != Some(&own) {
            let records = records
                .with_commit(purges.committer_within(replication.link.pace(None).of(Timer::Enrolment)));
            records.set(NODE, &view.me.to_string(), Some(own.to_string()), None).await?;
        }
        Ok(())
    }

    /// A leader looks after the records of its region, and of regions without a live node.
    async fn update_others(&self, earlier: &Roster) -> Result<(), CommitError> {
        let Parts { replication, settings, .. } = &self.0.parts;
        let (view, roster) = (self.view(), self.roster());
        if replication.group.status().borrow().leader != Some(view.me) {
            return Ok(());
        }
        let is_present = |id: &NodeId| view.members.get(id).is_some_and(|member| member.status.is_in_ring());
        let doubtful = roster.nodes.iter().filter(|(id, node)| node.has_left || !is_present(id));
        for (id, node) in doubtful.filter(|(id, node)| earlier.nodes.get(id) == Some(node)) {
            let updated = self.updated(&view, &roster, node);
            let region = &node.claim.region;
            if updated.as_ref() != Some(node)
                && (region == settings.region.as_str() || !has_live_node(&view, region))
            {
                if updated.is_none() {
                    tracing::info!(node = node.claim.name, %id, "a node leaves the roster");
                }
                self.write(*id, updated).await?;
            }
        }
        Ok(())
    }

    /// The record that a node should have.
    fn updated(&self, view: &View, roster: &Roster, node: &Expected) -> Option<Expected> {
        let (settings, id) = (&self.0.parts.settings, node.claim.node);
        let Some(member) = view.members.get(&id) else {
            // It was replaced or retired. A removal would shrink the group before its successor votes.
            return roster.voters_of(&settings.region).contains(&id).then(|| node.clone());
        };
        let absent_for = self.absent_for(&id).unwrap_or_default();
        let has_left = member.status == Status::Left && (node.has_left || absent_for > settings.fence + TICK);
        let has_vanished =
            !roster.may_vote(node) && (has_left || absent_for > settings.fence + CACHE_ABSENT_MAX);
        (absent_for < settings.absent_max && !has_vanished).then(|| Expected { has_left, ..node.clone() })
    }

    pub(super) async fn write(&self, id: NodeId, node: Option<Expected>) -> Result<(), CommitError> {
        self.0
            .parts
            .records
            .set(NODE, &id.to_string(), node.map(|node| node.to_string()), None)
            .await
            .map(drop)
    }

    async fn purge_merged_buckets(&self) -> Result<(), CommitError> {
        let Parts { replication, purges, .. } = &self.0.parts;
        let unpurged = replication.replicator.unpurged();
        loop {
            let Some(service) = unpurged.lock().pop_first() else { return Ok(()) };
            let purge =
                Purge { service: service.clone(), selectors: vec![Selector::Service], mode: Mode::Hard };
            purges.purge_without_receipt(purge).await.inspect_err(|_| _ = unpurged.lock().insert(service))?;
        }
    }
}
