//! Builds this node's heartbeats, PoP summaries and rosters.

use std::sync::Arc;

use super::{
    Load, Member, Members, NodeState, Own, PopMembers, PopSummary, ROSTER_MAX, RosterEntry, Status,
    member_map::Contacts,
};
use crate::{
    NodeId, UnixMs,
    traffic::{Fitness, PopReport},
};

/// The nodes of a PoP that speak for it: those with the lowest ids among the living.
pub(super) const SPEAKERS: usize = 2;

/// Every Nth summary includes the roster even if it is unchanged.
const ROSTER_EVERY: u64 = 10;
/// That interval grows by its length for each so many nodes, so that the repeats cost the same in any PoP.
const NODES_PER_INTERVAL: usize = 25;

#[derive(Clone, Debug, Default)]
pub(super) struct LastSent {
    summaries: u64,
    roster_hash: Option<u64>,
    standing: Option<Standing>,
    /// The last summary of a speaker before this one, and when it arrived.
    pub(super) by_first: Option<(Arc<PopSummary>, UnixMs)>,
}

/// How fit a PoP is, whether it announces, and whether it is to be drained.
type Standing = (Fitness, bool, bool);

fn standing_of(report: &PopReport) -> Standing {
    (report.fitness, report.is_announced, report.wants_drain)
}

impl Members {
    /// The next heartbeat.
    pub fn heartbeat(&mut self, own: Own, now: UnixMs) -> NodeState {
        let Own { load, health, versions, hot, routes, failover_pops } = own;
        self.has_changed |= self.own.health.draining != health.draining;
        self.is_stale = true;
        self.own = NodeState { load, health, versions, hot, routes, ..self.own.clone() };
        self.failover_pops = failover_pops;
        self.own.hot.truncate(super::HOT_KEYS_MAX);
        self.hot.name(&self.own.hot, now);
        self.next_state()
    }

    /// Returns the final heartbeat, which announces departure. This node leaves its own ring at the next input.
    pub fn leave(&mut self) -> NodeState {
        self.own.leaving = true;
        (self.is_ring_stale, self.has_changed) = (true, true);
        self.next_state()
    }

    /// Returns the latest heartbeat's state, for a greeting.
    pub fn state(&self) -> &NodeState {
        &self.own
    }

    /// Whether this node speaks for its PoP.
    pub fn is_speaker(&self) -> bool {
        let before = self.near.range(..self.me()).filter(|(_, record)| record.status == Status::Alive);
        !self.own.leaving && before.take(SPEAKERS).count() < SPEAKERS
    }

    /// Builds the PoP's summary. It includes the roster if that changed, every tenth time, and if `to_newcomers` is
    /// set.
    pub fn summary(&mut self, to_newcomers: bool) -> PopSummary {
        let roster = self.own_roster();
        let roster_hash = RosterEntry::hash_of(&roster);
        let is_new = self.last_sent.roster_hash.replace(roster_hash) != Some(roster_hash);
        let is_due = self
            .last_sent
            .summaries
            .is_multiple_of(ROSTER_EVERY * roster.len().div_ceil(NODES_PER_INTERVAL) as u64);
        self.last_sent.summaries += 1;
        let near = self.near.values().filter(|record| record.status == Status::Alive);
        let report = self.own_pop();
        self.last_sent.standing = Some(standing_of(&report));
        PopSummary {
            region: self.place.region.clone(),
            pop: self.place.pop.clone(),
            // The incarnation is in milliseconds and summaries are less frequent, so this grows across restarts too.
            seq: self.own.profile.incarnation.saturating_add(self.last_sent.summaries),
            report,
            load: Load::sum(near.map(|record| &record.state.load).chain([&self.own.load])),
            roster: if is_new || is_due || to_newcomers { roster } else { Vec::new() },
            roster_hash,
        }
    }

    /// The interval between summaries. Other PoPs wait for more than two of the longer ones before they suspect this PoP.
    pub fn summary_pause_ms(&self) -> u64 {
        self.settings.summary_ms * if self.is_frugal() { 2 } else { 1 }
    }

    /// Whether the PoP's first speaker has just said the same, so that the mesh can be spared this summary.
    pub fn is_said_already(&self, summary: &PopSummary, now: UnixMs) -> bool {
        self.last_sent.by_first.as_ref().is_some_and(|(first, at_ms)| {
            let is_same = first.roster_hash == summary.roster_hash
                && standing_of(&first.report) == standing_of(&summary.report);
            now - at_ms <= self.summary_pause_ms() + self.settings.heartbeat_ms
                && (is_same || self.is_frugal())
        })
    }

    /// Whether the PoP changed in a way that affects other PoPs' decisions, so that a summary is due at once.
    pub fn has_turned(&self) -> bool {
        self.last_sent.standing != Some(standing_of(&self.own_pop()))
    }

    /// Builds this PoP's report from the latest heartbeats of its live nodes.
    pub(super) fn own_pop(&self) -> PopReport {
        let near = self.near.values().filter(|record| record.status == Status::Alive && record.is_first_hand);
        let own = (!self.own.leaving).then_some(&self.own);
        let states = near.map(|record| &record.state).chain(own);
        PopReport::of(states.map(|state| (&state.health, &state.routes)), &self.failover_pops)
    }

    /// Returns up to `count` non-dead nodes for a greeting: this PoP, then its region, then the rest. If they are too many, this
    /// PoP gets half of the room, and the others give their delegates. Second-hand entries are not relayed. A node whose
    /// incarnation is behind comes first, even if it is dead, so that it finds its own.
    pub fn roster(&self, count: usize, now: UnixMs) -> Vec<RosterEntry> {
        let contacts = if self.count() > count { Contacts::Delegates } else { Contacts::All };
        let remote = self.remote_entries(contacts, count, now);
        let near = self.near.iter().filter(|(_, record)| record.is_first_hand && !record.is_out());
        let near =
            near.map(|(_, record)| RosterEntry { profile: record.profile().clone(), status: record.status });
        let mut roster = Vec::from_iter(near.take(count - remote.len().min(count / 2)));
        roster.extend(remote);
        let behind = self.near.values().chain(self.met.values()).filter(|record| record.behind_at.is_some());
        for record in behind {
            roster.retain(|entry| entry.profile.node() != record.profile().node());
            roster.insert(0, RosterEntry { profile: record.profile().clone(), status: record.status });
        }
        roster.truncate(count);
        roster
    }

    /// Returns this PoP's first-hand, non-dead nodes by id. Local path failures do not affect their status.
    pub(super) fn own_roster(&self) -> Vec<RosterEntry> {
        let near = self.near.iter().filter(|(_, record)| record.is_first_hand && !record.is_out());
        let near = near.map(|(node, record)| (*node, record.profile(), record.status));
        let own = (!self.own.leaving).then(|| (self.me(), &self.own.profile, Status::Alive));
        let mut all: Vec<(NodeId, _, Status)> = near.chain(own).collect();
        all.sort_unstable_by_key(|(node, ..)| *node);
        all.truncate(ROSTER_MAX);
        all.into_iter().map(|(_, profile, status)| RosterEntry { profile: profile.clone(), status }).collect()
    }

    /// Up to `count` nodes of other PoPs, those of this region first.
    fn remote_entries(&self, contacts: Contacts, count: usize, now: UnixMs) -> Vec<RosterEntry> {
        let entry = |(node, member): (&NodeId, &Member)| match self.met.get(node) {
            Some(record) if record.is_first_hand => {
                Some(RosterEntry { profile: record.profile().clone(), status: record.status })
            }
            _ => (self.remote_pops.is_spoken_for(&member.profile.place())
                && !member.profile.ticket.has_expired(now))
            .then(|| RosterEntry { profile: member.profile.clone(), status: member.status }),
        };
        let known = &self.directory.known;
        let remote = known.pops().filter(|pop| pop.name != self.place);
        let is_of_region = |pop: &&Arc<PopMembers>| pop.name.region == self.place.region;
        let pops = remote.clone().filter(is_of_region).chain(remote.filter(|pop| !is_of_region(pop)));
        let nodes = pops.flat_map(|pop| known.contacts(pop, contacts));
        nodes.filter_map(|node| entry((&node, &known[&node]))).take(count).collect()
    }

    fn next_state(&mut self) -> NodeState {
        self.own.seq += 1;
        self.own.clone()
    }
}
