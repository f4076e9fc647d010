//! Keeps each node's cost constant in a large PoP.
//!
//! Heartbeats go to the whole PoP, so they slow down as it grows, and no longer show who is alive. Instead each node pings
//! the next two by id, and reports one that stops answering. Every node then probes that one itself, as in a small PoP.
//! A report therefore kills no node that can still be reached.

use std::ops::Bound::{Excluded, Unbounded};

use super::{Health, Members, Output, Status, failure_detector::mix, record::Record};
use crate::{NodeId, UnixMs, purge::Versions};

/// In a PoP up to this size, every node sends every heartbeat and watches all others.
const SMALL_POP: usize = 6;
/// The same limit in a large mesh, whose nodes should cost no more than those of a small one.
const SMALL_POP_OF_LARGE_MESH: usize = 3;
/// In a larger one, so many nodes send a heartbeat in each interval.
const SENDERS: usize = 3;
/// A node with nothing new waits this many times as long.
const IDLE_FACTOR: u64 = 8;
const WATCHED: usize = 2;
/// A node that misses this many of its slowest heartbeats is watched by all, in case a report was lost.
const MISSED_MAX: u64 = 3;
/// The limit of greetings to second-hand neighbours in one tick.
const GREETINGS_MAX: usize = 32;

/// The state that decides which heartbeats are published.
#[derive(Clone, Debug, Default)]
pub(super) struct HeartbeatPace {
    /// The nodes in the ring at the last tick.
    size: usize,
    /// The nodes that this one watches in its turn.
    watched: Vec<NodeId>,
    is_urgent: bool,
    /// The content of the last published heartbeat, and whether the node had clients then.
    published: Option<(Health, Versions, bool)>,
}

impl Members {
    /// Makes the next heartbeat due, for a change that other nodes act on.
    pub fn hasten_heartbeat(&mut self) {
        self.pace.is_urgent = true;
    }

    /// Whether the state from the last call of [`heartbeat`](Self::heartbeat) is to be published.
    pub fn is_heartbeat_due(&mut self) -> bool {
        let own = &self.own;
        let is_busy = own.load.requests_per_s > 0 || own.load.in_flight > 0;
        let is_due = match &self.pace.published {
            Some((health, versions, was_busy)) if *health == own.health && !self.pace.is_urgent => {
                let is_idle = !is_busy && !was_busy && *versions == own.versions;
                let every = self.intervals() * if is_idle && self.takes_turns() { IDLE_FACTOR } else { 1 };
                // The id spreads the nodes over the period.
                own.seq.wrapping_add(mix(self.me(), NodeId::default())).is_multiple_of(every)
            }
            _ => true,
        };
        if is_due {
            self.pace.published = Some((own.health, own.versions.clone(), is_busy));
            self.pace.is_urgent = false;
        }
        is_due
    }

    /// Whether the PoP has so many nodes that they take turns at heartbeats and at watching.
    fn takes_turns(&self) -> bool {
        self.pace.size > if self.following.has_delegates { SMALL_POP_OF_LARGE_MESH } else { SMALL_POP }
    }

    /// A busy node publishes one heartbeat in so many intervals.
    fn intervals(&self) -> u64 {
        if self.takes_turns() { (self.pace.size / SENDERS) as u64 } else { 1 }
    }

    /// The other nodes of the ring by id, beginning after this one.
    pub(super) fn successors(&self) -> impl Iterator<Item = (&NodeId, &Record)> {
        let (after, before) =
            (self.near.range((Excluded(self.me()), Unbounded)), self.near.range(..self.me()));
        after.chain(before).filter(|(_, record)| !record.is_out())
    }

    /// Decides whose silence counts, and pings those nodes before it makes them suspect.
    pub(super) fn watch(&mut self, now: UnixMs, out: &mut Vec<Output>) {
        self.pace.size = 1 + self.successors().count();
        self.pace.watched.clear();
        if !self.takes_turns() {
            return;
        }
        // The window widens behind each suspect, which may have been the watcher of the next nodes.
        let (mut watched, mut width) = (Vec::new(), WATCHED);
        for (node, record) in self.successors() {
            if watched.len() == width {
                break;
            }
            watched.push(*node);
            width += if record.status == Status::Suspect { WATCHED } else { 0 };
        }
        let heartbeat_ms = self.settings.heartbeat_ms;
        let overdue_ms = heartbeat_ms.saturating_mul(self.intervals() * IDLE_FACTOR * MISSED_MAX);
        let (mut doubtful, mut greetings) = (Vec::new(), 0);
        for (node, record) in self.near.iter_mut().filter(|(_, record)| record.status == Status::Alive) {
            let is_in_doubt = record.path.is_bad
                || record.reported_ms > Some(record.heard_ms)
                || now.saturating_sub(record.heard_ms) > overdue_ms;
            if is_in_doubt || watched.contains(node) {
                doubtful.push(*node);
            } else {
                record.trusted_ms = Some(now);
            }
            let wants_greeting = !record.is_first_hand && greetings < GREETINGS_MAX;
            if wants_greeting && record.greetings.due(now, 2 * heartbeat_ms, overdue_ms).is_some() {
                greetings += 1;
                out.push(Output::Greet { node: *node, address: record.profile().addresses.mesh });
            }
        }
        self.pace.watched = watched;
        doubtful.into_iter().for_each(|node| self.ping(node, now, out));
    }

    /// Whether a probe of this node can only have been a routine ping.
    pub(super) fn is_only_pinged(&self, node: &NodeId) -> bool {
        self.takes_turns() && self.near.get(node).is_some_and(|record| !record.needs_probes())
    }

    /// Pings a silent node directly, and then also through others.
    fn ping(&mut self, node: NodeId, now: UnixMs, out: &mut Vec<Output>) {
        let Some(record) = self.near.get_mut(&node) else { return };
        if record.silent_ms(now) < self.settings.suspect_after_ms / 4 {
            return record.pings.begin_again();
        }
        if record.silent_ms(now) >= self.settings.suspect_after_ms {
            // It is probed as a suspect.
            return;
        }
        let every_ms = self.settings.heartbeat_ms * 3 / 4;
        let Some(round) = record.pings.due(now, every_ms, every_ms) else { return };
        let vias = if round == 0 { Vec::new() } else { self.vias(node, round) };
        let paths = std::iter::once(None).chain(vias.into_iter().map(Some));
        out.extend(paths.map(|via| Output::Probe { target: node, via }));
    }

    /// Reports the watched nodes that have become suspect or dead.
    pub(super) fn report_silent(&mut self, out: &mut Vec<Output>) {
        let mut silent = Vec::new();
        for node in &self.pace.watched {
            let Some(record) = self.near.get_mut(node) else { continue };
            let is_new = std::mem::replace(&mut record.announced, record.status) != record.status;
            if is_new && matches!(record.status, Status::Suspect | Status::Dead) {
                silent.push(*node);
            }
        }
        if !silent.is_empty() {
            out.push(Output::Silent(silent));
        }
    }

    /// Handles a neighbour's report. A node that answers within one heartbeat is not even suspected.
    pub(super) fn on_silent(&mut self, nodes: &[NodeId], now: UnixMs, out: &mut Vec<Output>) {
        self.pace.is_urgent |= nodes.contains(&self.me());
        let since_ms = now.saturating_sub(self.settings.suspect_after_ms - self.settings.heartbeat_ms);
        for node in nodes {
            let Some(record) = self.near.get_mut(node).filter(|record| record.status == Status::Alive) else {
                continue;
            };
            record.reported_ms = Some(now);
            record.trusted_ms = record.trusted_ms.min(Some(since_ms));
            self.ping(*node, now, out);
        }
    }
}
