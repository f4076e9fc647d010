//! The failure detector.

use super::{Members, Output, Status, path::Path, record::Record, remote_pops::Listed};
use crate::{NodeId, UnixMs};

/// Intermediaries per round of indirect probes.
const VIAS: usize = 3;

/// The longest wait between two rounds of probes, in heartbeats.
const PROBE_HEARTBEATS_MAX: u64 = 8;

/// The initial and maximum interval between greetings of a dead node, in heartbeats.
const GREET_HEARTBEATS: (u64, u64) = (4, 30);

impl Members {
    /// Records an answer, either direct (with its round-trip time) or through an intermediary.
    pub(super) fn answered(
        &mut self,
        node: NodeId,
        took_us: Option<u32>,
        now: UnixMs,
        out: &mut Vec<Output>,
    ) {
        let Some(record) = self.record_of(node, out) else { return };
        (record.heard_ms, record.is_gone) = (now, false);
        if let Some(took_us) = took_us {
            record.path.worked(took_us);
        }
        self.settle(node, now, out);
    }

    /// A node was not reached from here.
    pub(super) fn failed(&mut self, node: NodeId, for_certain: bool, now: UnixMs, out: &mut Vec<Output>) {
        let Some(record) = self.record_of(node, out) else { return };
        record.path.failed(for_certain);
        self.settle(node, now, out);
    }

    /// Shuts a node out, or lets it in again.
    pub(super) fn expel(&mut self, node: NodeId, is_expelled: bool, now: UnixMs, out: &mut Vec<Output>) {
        let is_recorded = self.near.contains_key(&node) || self.met.contains_key(&node);
        if !is_recorded && !is_expelled {
            return;
        }
        let Some(record) = self.record_of(node, out) else { return };
        record.is_expelled = is_expelled;
        self.settle(node, now, out);
    }

    /// Evaluates all nodes, probes doubtful ones and drops expired ones.
    pub(super) fn tick(&mut self, now: UnixMs, out: &mut Vec<Output>) {
        self.watch(now, out);
        let all: Vec<NodeId> = self.near.keys().chain(self.met.keys()).copied().collect();
        for node in all {
            self.ask_its_pop(node, now);
            if self.met.get(&node).is_some_and(|record| record.path.is_bad && !record.is_out()) {
                self.miss(node, now, out);
            }
            self.settle(node, now, out);
            self.greet_or_forget(node, now, out);
        }
        self.report_silent(out);
        let change = self.remote_pops.tick(&self.settings, now);
        self.apply(change, out);
        self.follow(now, out);
        self.has_changed |= self.hot.tick(self.settings.heartbeat_ms, now);
        self.has_changed |= self.rings.tick(self.settings.previous_ring_ms, now);
        self.has_changed |= std::mem::take(&mut self.is_stale);
        self.notices.is_full &= self.count() >= self.settings.members_max;
    }

    /// Evaluates one node, and probes it if in doubt.
    pub(super) fn settle(&mut self, node: NodeId, now: UnixMs, out: &mut Vec<Output>) {
        let is_near = self.near.contains_key(&node);
        let is_missed = self.met.get(&node).is_some_and(|record| record.missed_ms.is_some());
        let is_told_of = is_missed && !self.is_late(node, now);
        let settings = &self.settings;
        let map = if is_near { &mut self.near } else { &mut self.met };
        let Some(record) = map.get_mut(&node) else { return };
        if is_told_of {
            record.missed_ms = None;
        }
        let (suspect_after_ms, dead_after_ms) = match is_near {
            true => (settings.suspect_after_ms, settings.dead_after_ms),
            false if record.is_sought_in_vain(settings, now) => {
                (settings.remote_suspect_after_ms(), settings.missed_dead_after_ms())
            }
            false => (settings.remote_suspect_after_ms(), settings.remote_dead_after_ms()),
        };
        let from = record.shown;
        if record.evaluate(suspect_after_ms, dead_after_ms, now) {
            out.push(Output::Turned { node, from: Some(from), to: record.shown });
            self.has_changed = true;
            self.is_ring_stale |= is_near;
        }
        // Silence alone triggers no probe of a remote node, since its PoP reports on it.
        let is_missed = record.missed_ms.is_some();
        let is_in_doubt = record.needs_probes() && (is_near || record.path.is_bad || is_missed);
        if !is_in_doubt {
            return;
        }
        let longest_ms = settings.heartbeat_ms.saturating_mul(PROBE_HEARTBEATS_MAX);
        let Some(round) = record.probes.due(now, settings.heartbeat_ms, longest_ms) else { return };
        out.push(Output::Probe { target: node, via: None });
        // In a large mesh, each intermediary that fails too would ask three more, until all nodes probe one that is merely slow.
        // The summaries of its PoP take every path that an intermediary could.
        if !is_near && self.following.has_delegates {
            return;
        }
        // While the node is known to be alive, only the direct path needs probing.
        if round == 0 || record.status == Status::Suspect || is_missed {
            let vias = self.vias(node, round);
            out.extend(vias.into_iter().map(|via| Output::Probe { target: node, via: Some(via) }));
        }
    }

    /// Picks three reachable intermediaries, which vary by round and by prober. Neighbours are probed through this PoP
    /// if a third node of it is reachable, and remote nodes through other PoPs too.
    pub(super) fn vias(&self, target: NodeId, round: u32) -> Vec<NodeId> {
        let place = self.met.get(&target).map(|record| record.profile().place());
        let is_of_use = |(node, record): &(&NodeId, &Record)| {
            let is_beside_it = place.as_ref().is_some_and(|place| record.profile().stands_in(place));
            record.shown == Status::Alive && record.is_first_hand && **node != target && !is_beside_it
        };
        let has_third = self.near.iter().any(|neighbour| is_of_use(&neighbour));
        let elsewhere = self.met.iter().filter(|_| place.is_some() || !has_third);
        let others = self.near.iter().chain(elsewhere).filter(is_of_use);
        let others: Vec<NodeId> = others.map(|(node, _)| *node).collect();
        if others.is_empty() {
            return others;
        }
        let first = mix(self.me(), target) as usize % others.len() + round as usize * VIAS;
        let count = VIAS.min(others.len());
        (first..first + count).map(|at| others[at % others.len()]).collect()
    }

    /// Updates a silent remote node from its PoP's summary.
    fn ask_its_pop(&mut self, node: NodeId, now: UnixMs) {
        let Some(record) = self.met.get_mut(&node) else { return };
        let silent_ms = now.saturating_sub(record.heard_ms);
        if silent_ms < self.settings.summary_ms && !record.path.is_bad {
            return;
        }
        match self.remote_pops.standing(&node, &record.profile().place()) {
            Some(Listed { status: Status::Dead, heard_ms, .. }) => {
                record.is_gone = heard_ms >= record.heard_ms
            }
            Some(listed) => {
                if listed.profile.incarnation > record.profile().incarnation {
                    (record.state, record.path) = (Record::state_of(listed.profile.clone()), Path::default());
                    // This is second-hand, so the node's own next message overrides it.
                    record.is_first_hand = false;
                }
                if listed.status == Status::Alive {
                    record.heard_ms = record.heard_ms.max(listed.heard_ms);
                    record.is_gone = false;
                }
            }
            None => {}
        }
    }

    fn greet_or_forget(&mut self, node: NodeId, now: UnixMs, out: &mut Vec<Output>) {
        let settings = &self.settings;
        let is_near = self.near.contains_key(&node);
        let map = if is_near { &mut self.near } else { &mut self.met };
        let Some(record) = map.get_mut(&node) else { return };
        if record.is_forgettable(settings, now) {
            map.remove(&node);
            return self.forget(vec![node], out);
        }
        // A partitioned node may return without knowing that it was declared dead.
        let may_return =
            record.status == Status::Dead && !record.is_expelled && !record.profile().ticket.has_expired(now);
        let address = record.behind_at.or((is_near && may_return).then(|| record.profile().addresses.mesh));
        if let Some(address) = address {
            let (first, longest) = GREET_HEARTBEATS;
            let heartbeats = |count: u64| settings.heartbeat_ms.saturating_mul(count);
            if record.greetings.due(now, heartbeats(first), heartbeats(longest)).is_some() {
                out.push(Output::Greet { node, address });
            }
        }
    }

    /// Returns a known node's record, creating one on first contact with a remote node.
    pub(super) fn record_of(&mut self, node: NodeId, out: &mut Vec<Output>) -> Option<&mut Record> {
        if node == self.me() {
            return None;
        }
        if self.near.contains_key(&node) {
            return self.near.get_mut(&node);
        }
        if !self.met.contains_key(&node) {
            let profile = self.listed_profile(&node)?.clone();
            if !self.has_room_met(out) {
                return None;
            }
            // Until the node itself is heard from, its PoP's report applies.
            let listed = self.remote_pops.standing(&node, &profile.place());
            let heard_ms = listed.map_or(self.last_ms, |listed| listed.heard_ms);
            self.met.insert(node, Record::advertised(profile, heard_ms));
        }
        self.met.get_mut(&node)
    }
}

/// Hashes two ids.
pub(crate) fn mix(one: NodeId, other: NodeId) -> u64 {
    let word = |id: NodeId| u64::from_le_bytes(*id.as_bytes().first_chunk().expect("an id has 32 bytes"));
    // The finaliser of splitmix64.
    let mut mixed = word(one).rotate_left(32) ^ word(other);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
