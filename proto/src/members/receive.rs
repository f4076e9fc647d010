//! Handles received heartbeats, summaries and rosters.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    HOT_KEYS_MAX, MET_MAX, Member, Members, NodeState, Notice, Output, PopSummary, RosterEntry, Status,
    WEIGHTS, path::Path, record::Record, remote_pops::Change,
};
use crate::{NodeId, UnixMs};

/// The limit on nodes of this PoP known only second-hand, since each enters the ring.
const ADVERTISED_MAX: usize = super::ROSTER_MAX;

/// The limit on reported duplicate names.
const SHARED_MAX: usize = 256;

/// Two processes with one key would otherwise overtake each other for ever.
const OVERTAKES_MAX: u8 = 4;
/// A summary's number builds on the incarnation. This exceeds the summaries of a run of years.
const OVERTAKE_BY: u64 = 1 << 27;

/// Notices already emitted, so that none repeats.
#[derive(Clone, Debug, Default)]
pub(super) struct Notices {
    shared: BTreeSet<(NodeId, NodeId)>,
    twin: Option<u64>,
    overtaken: u8,
    pub(super) is_full: bool,
}

impl Members {
    /// Handles a node's own state. `is_live` means it came over a direct connection.
    pub(super) fn on_message(
        &mut self,
        mut state: NodeState,
        is_live: bool,
        now: UnixMs,
        out: &mut Vec<Output>,
    ) {
        let node = state.profile.node();
        if node == self.me() {
            return self.on_own_state(&state, out);
        }
        if state.profile.ticket.has_expired(now) {
            return;
        }
        state.profile.weight = state.profile.weight.clamp(*WEIGHTS.start(), *WEIGHTS.end());
        state.hot.truncate(HOT_KEYS_MAX);
        state.routes = std::mem::take(&mut state.routes).bounded(now);
        self.move_to_place(&state);
        let is_near = state.profile.stands_in(&self.place);
        let hot = std::mem::take(&mut state.hot);
        let is_leaving = state.leaving;
        let map = if is_near { &mut self.near } else { &mut self.met };
        let is_news = match map.get_mut(&node) {
            Some(record) if record.is_expelled => return,
            Some(record) => match Recency::of(&state, record) {
                Recency::Old => {
                    if is_live && record.behind_at.replace(state.profile.addresses.mesh).is_none() {
                        record.greetings.begin_again();
                        self.has_changed = true;
                    }
                    false
                }
                // The state may predate the last heartbeat, but it was sent just now.
                Recency::Known => {
                    if is_live {
                        (record.heard_ms, record.is_gone) = (now, false);
                    }
                    false
                }
                Recency::New => {
                    let was = &record.state;
                    self.has_changed |=
                        was.profile != state.profile || was.health.draining != state.health.draining;
                    self.is_ring_stale |= is_near && was.profile.weight != state.profile.weight;
                    if was.profile.incarnation != state.profile.incarnation {
                        // The node restarted, so earlier link failures no longer count.
                        record.path = Path::default();
                    }
                    if record.status != Status::Alive {
                        record.probes.begin_again();
                    }
                    (record.state, record.behind_at) = (state, None);
                    (record.is_first_hand, record.heard_ms, record.is_gone) = (true, now, false);
                    true
                }
            },
            None => {
                let record = Record::new(state, true, now);
                if !self.take_in(node, record, out) {
                    return;
                }
                true
            }
        };
        self.is_stale |= is_news;
        if is_near && is_news && !is_leaving {
            self.hot.name(&hot, now);
        }
        self.settle(node, now, out);
    }

    /// Handles a speaker's summary. One about this PoP counts as second-hand.
    pub(super) fn on_summary(
        &mut self,
        from: NodeId,
        summary: &Arc<PopSummary>,
        now: UnixMs,
        out: &mut Vec<Output>,
    ) {
        let speaks_for_own = summary.region == self.place.region && summary.pop == self.place.pop;
        if speaks_for_own {
            if from < self.me() {
                self.last_sent.by_first = Some((Arc::clone(summary), now));
            }
            return self.on_roster(&summary.roster, now, out);
        }
        let stands_elsewhere = self.near.contains_key(&from)
            || self.met.get(&from).is_some_and(|record| {
                let claim = &record.profile().ticket.claim;
                claim.region != summary.region || claim.pop != summary.pop
            });
        if stands_elsewhere || from == self.me() {
            return;
        }
        let change = self.remote_pops.summary(from, summary, self.remote_max(), now);
        self.on_listed(summary, change, out);
    }

    /// Applies the effects of another PoP's summary.
    pub(super) fn on_listed(&mut self, summary: &PopSummary, change: Change, out: &mut Vec<Output>) {
        for entry in summary.roster.iter().filter(|_| change.has_changed) {
            let has_returned = |record: &Record| {
                record.status == Status::Left && record.profile().incarnation < entry.profile.incarnation
            };
            if self.met.get(&entry.profile.node()).is_some_and(has_returned) {
                self.met.remove(&entry.profile.node());
            }
        }
        if change.has_changed && summary.region == self.place.region {
            for entry in &summary.roster {
                self.notice_shared_name(entry.profile.node(), entry.profile.name(), out);
            }
        }
        self.is_stale = true;
        self.apply(change, out);
    }

    /// Handles a second-hand list of nodes.
    pub(super) fn on_roster(&mut self, entries: &[RosterEntry], now: UnixMs, out: &mut Vec<Output>) {
        let mut advertised = self.near.values().filter(|record| !record.is_first_hand).count();
        for entry in entries {
            let node = entry.profile.node();
            if node == self.me() {
                self.overtake(entry.profile.incarnation);
            }
            let is_known = node == self.me() || self.near.contains_key(&node) || self.met.contains_key(&node);
            // A list may predate the departure of the machine that this one replaces. A namesake that lives speaks for itself.
            let is_predecessor = entry.profile.ticket.claim.shares_name(&self.own.profile.ticket.claim);
            if is_known
                || is_predecessor
                || !entry.status.is_in_ring()
                || entry.profile.ticket.has_expired(now)
            {
                continue;
            }
            if !entry.profile.stands_in(&self.place) {
                let change = self.remote_pops.advertised(entry, self.remote_max(), now);
                self.apply(change, out);
                continue;
            }
            let mut profile = entry.profile.clone();
            profile.weight = profile.weight.clamp(*WEIGHTS.start(), *WEIGHTS.end());
            let address = profile.addresses.mesh;
            let mut record = Record::advertised(profile, now);
            if entry.status == Status::Suspect {
                record.heard_ms = now.saturating_sub(self.settings.suspect_after_ms + 1);
            }
            if advertised < ADVERTISED_MAX && self.take_in(node, record, out) {
                advertised += 1;
                out.push(Output::Greet { node, address });
                self.settle(node, now, out);
            }
        }
    }

    /// Applies the effects of a change in remote PoPs.
    pub(super) fn apply(&mut self, change: Change, out: &mut Vec<Output>) {
        self.has_changed |= change.has_changed;
        if change.is_full {
            self.notice_full(out);
        }
        self.forget(change.forgotten, out);
    }

    /// Reports nodes that are no longer listed anywhere as forgotten.
    pub(super) fn forget(&mut self, nodes: Vec<NodeId>, out: &mut Vec<Output>) {
        for node in nodes {
            self.has_changed = true;
            if !self.near.contains_key(&node) && !self.met.contains_key(&node) && node != self.me() {
                out.push(Output::Forgotten(node));
            }
        }
    }

    /// Moves past an incarnation that others remember of this node, since they ignore lower ones. That happens if the disk is
    /// lost, and the clock was ahead then or is behind now.
    fn overtake(&mut self, remembered: u64) {
        if remembered > self.own.profile.incarnation && self.notices.overtaken < OVERTAKES_MAX {
            self.notices.overtaken += 1;
            self.own.profile.incarnation = remembered.saturating_add(OVERTAKE_BY);
            self.has_changed = true;
            self.hasten_heartbeat();
        }
    }

    fn on_own_state(&mut self, state: &NodeState, out: &mut Vec<Output>) {
        let incarnation = state.profile.incarnation;
        let theirs = (incarnation, state.seq) > (self.own.profile.incarnation, self.own.seq);
        if theirs && self.notices.twin != Some(incarnation) {
            self.notices.twin = Some(incarnation);
            out.push(Output::Notice(Notice::Twin { node: self.me(), incarnation }));
        }
    }

    /// A new ticket may move a node to another PoP.
    fn move_to_place(&mut self, state: &NodeState) {
        let node = state.profile.node();
        let (from, to) = match state.profile.stands_in(&self.place) {
            true => (&mut self.met, &mut self.near),
            false => (&mut self.near, &mut self.met),
        };
        if from
            .get(&node)
            .is_some_and(|record| !record.is_expelled && Recency::of(state, record) == Recency::New)
        {
            let mut record = from.remove(&node).expect("it was just there");
            (record.came_ms, record.was_here_before) = (self.last_ms, false);
            to.insert(node, record);
            (self.is_ring_stale, self.has_changed) = (true, true);
        }
    }

    /// Begins a record, if there is room.
    fn take_in(&mut self, node: NodeId, mut record: Record, out: &mut Vec<Output>) -> bool {
        let is_near = record.profile().stands_in(&self.place);
        let has_room = match is_near {
            true => self.has_room_near(record.is_first_hand, out),
            false => self.has_room_met(out),
        };
        if !has_room {
            self.notice_full(out);
            return false;
        }
        let is_of_region = record.profile().ticket.claim.region == self.place.region;
        if is_of_region && !record.is_out() {
            let name = record.profile().name().to_owned();
            self.notice_shared_name(node, &name, out);
        }
        out.push(Output::Turned { node, from: None, to: record.status });
        // A first call from a node that its PoP has listed is no news.
        let is_as_shown =
            |shown: &Member| shown.status == record.status && shown.profile == *record.profile();
        self.has_changed |= is_near || !self.directory.known.get(&node).is_some_and(is_as_shown);
        if is_near {
            let now = self.last_ms;
            let until_ms = *self.joining_until_ms.get_or_insert(now + self.settings.suspect_after_ms);
            record.was_here_before =
                now <= until_ms && record.profile().incarnation <= self.own.profile.incarnation;
            self.near.insert(node, record);
            self.is_ring_stale = true;
        } else {
            self.met.insert(node, record);
        }
        true
    }

    /// Makes room for a node of this PoP, never by evicting its live nodes.
    fn has_room_near(&mut self, is_first_hand: bool, out: &mut Vec<Output>) -> bool {
        if self.count() < self.settings.members_max {
            return true;
        }
        let remote_max = self.remote_max().saturating_sub(1);
        let forgotten = self.remote_pops.shrink(remote_max, &self.place.region);
        self.forget(forgotten, out);
        if self.count() >= self.settings.members_max {
            let silent = self.met.iter().min_by_key(|(_, record)| record.heard_ms).map(|(node, _)| *node);
            let out_or_told = |record: &Record| record.is_out() || (is_first_hand && !record.is_first_hand);
            let gives_way = self.near.iter().find(|(_, record)| out_or_told(record)).map(|(node, _)| *node);
            if let Some(node) = silent.or(gives_way) {
                self.met.remove(&node);
                self.near.remove(&node);
                self.is_ring_stale = true;
                self.forget(vec![node], out);
            }
        }
        self.count() < self.settings.members_max
    }

    /// Makes room for a remote node by evicting dead or departed ones, or else one that its PoP reports on.
    pub(super) fn has_room_met(&mut self, out: &mut Vec<Output>) -> bool {
        let has_room =
            |members: &Self| members.met.len() < MET_MAX && members.count() < members.settings.members_max;
        if !has_room(self) && !self.notices.is_full {
            let gone: Vec<NodeId> =
                self.met.iter().filter(|(_, record)| record.is_out()).map(|(node, _)| *node).collect();
            self.met.retain(|_, record| !record.is_out());
            self.forget(gone, out);
        }
        if self.met.len() >= MET_MAX
            && let Some(node) = self.oldest_sound_met()
        {
            self.met.remove(&node);
        }
        has_room(self)
    }

    /// The remote node that was met first, among those whose record says no more than their PoP's summary.
    fn oldest_sound_met(&self) -> Option<NodeId> {
        let is_sound = |record: &Record| record.shown == Status::Alive && !record.needs_probes();
        let mut sound = Vec::from_iter(self.met.iter().filter(|(_, record)| is_sound(record)));
        sound.sort_by_key(|(_, record)| record.came_ms);
        let is_listed = |(node, record): &(&NodeId, &Record)| {
            let listed = self.remote_pops.standing(node, &record.profile().place());
            listed.is_some_and(|listed| listed.status == Status::Alive)
        };
        sound.into_iter().find(is_listed).map(|(node, _)| *node)
    }

    fn notice_full(&mut self, out: &mut Vec<Output>) {
        if !std::mem::replace(&mut self.notices.is_full, true) {
            out.push(Output::Notice(Notice::Full { members_max: self.settings.members_max }));
        }
    }

    /// Names must differ inside a region; each node looks for its own PoP's names among the others.
    fn notice_shared_name(&mut self, node: NodeId, name: &str, out: &mut Vec<Output>) {
        let own = [(self.me(), self.own.profile.name())];
        let near = self.near.iter().filter(|(_, record)| !record.is_out());
        let named = near.map(|(node, record)| (*node, record.profile().name()));
        let mut others = own.into_iter().chain(named);
        let Some((first, _)) = others.find(|(other, others)| *other != node && *others == name) else {
            return;
        };
        let pair = (first.min(node), first.max(node));
        if self.notices.shared.len() < SHARED_MAX && self.notices.shared.insert(pair) {
            let name = name.to_owned();
            out.push(Output::Notice(Notice::SharedName { name, first, second: node }));
        }
    }
}

/// How a received state compares with the known one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recency {
    /// From an earlier incarnation.
    Old,
    /// From the current incarnation, but not new.
    Known,
    New,
}

impl Recency {
    fn of(state: &NodeState, record: &Record) -> Self {
        let known = &record.state;
        if !record.is_first_hand {
            return Self::New;
        }
        match state.profile.incarnation.cmp(&known.profile.incarnation) {
            core::cmp::Ordering::Less => Self::Old,
            core::cmp::Ordering::Equal if state.seq <= known.seq => Self::Known,
            _ => Self::New,
        }
    }
}
