//! Other PoPs, as their speakers report them.
//!
//! Summaries are stored as received and shared, so remote nodes cost only their roster entries, and silence is
//! evaluated per PoP. A PoP's nodes are those that any of its speakers lists. A speaker that falls silent while another
//! continues is dropped.

mod news;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{PopSummary, Profile, ROSTER_MAX, RosterEntry, Settings, Status};
use crate::{
    NodeId, UnixMs,
    traffic::{PopName, PopReport},
};

/// Speakers tracked per PoP. There are normally two, and more during a change.
const SPEAKERS_MAX: usize = 4;

/// All PoPs but the own.
#[derive(Clone, Debug, Default)]
pub(super) struct RemotePops {
    pops: BTreeMap<PopName, Pop>,
    /// Nodes of all PoPs, the gone ones included.
    nodes: usize,
    /// The PoPs whose listing has changed since this was last taken.
    changed: BTreeSet<PopName>,
}

#[derive(Clone, Debug)]
struct Pop {
    speakers: BTreeMap<NodeId, LastSummary>,
    /// Second-hand entries, used until a speaker sends a roster.
    advertised: Vec<RosterEntry>,
    /// When the PoP was last heard from.
    heard_ms: UnixMs,
    /// The time of its latest report that came through a delegate, or else when it became known.
    relayed_ms: UnixMs,
    /// Nodes that are listed no more, and since when.
    gone: BTreeMap<NodeId, (Profile, UnixMs)>,
    /// The status by silence.
    status: Status,
    /// How many nodes it has, the gone ones included.
    nodes: usize,
    /// When the next ticket of one of its nodes expires.
    expires_ms: UnixMs,
}

/// A speaker's latest summary.
#[derive(Clone, Debug)]
struct LastSummary {
    seq: u64,
    heard_ms: UnixMs,
    /// The latest summary that had a roster.
    summary: Option<Arc<PopSummary>>,
    /// The latest report on the PoP as a whole.
    report: PopReport,
}

/// A node of another PoP, as it is listed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed<'a> {
    pub(super) profile: &'a Profile,
    pub(super) status: Status,
    pub(super) heard_ms: UnixMs,
}

/// What an input changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Change {
    pub(super) has_changed: bool,
    pub(super) forgotten: Vec<NodeId>,
    /// There was no room for all of it.
    pub(super) is_full: bool,
}

impl RemotePops {
    /// Accepts a speaker's summary if it is newer than its last, within the limit of `nodes_max`.
    pub(super) fn summary(
        &mut self,
        from: NodeId,
        summary: &Arc<PopSummary>,
        nodes_max: usize,
        now: UnixMs,
    ) -> Change {
        let mut change = Change::default();
        let place = PopName { region: summary.region.clone(), pop: summary.pop.clone() };
        if !self.pops.contains_key(&place) && self.nodes >= nodes_max {
            change.forgotten = self.forget_gone();
            change.is_full = self.nodes >= nodes_max;
            if change.is_full {
                return change;
            }
        }
        let mut pop = self.pops.get(&place).cloned().unwrap_or_else(|| Pop::new(now));
        let last = pop.speakers.get(&from);
        if last.is_some_and(|word| !word.is_older_than(summary, from)) {
            return change;
        }
        let report = || summary.report.clone().bounded();
        let had = last.and_then(|word| word.summary.clone());
        let roster = pop.roster_of(summary).or_else(|| had.clone());
        let is_same = roster.as_ref().map(|summary| summary.roster_hash)
            == had.as_ref().map(|summary| summary.roster_hash);
        if !is_same {
            let (before, nodes_before) = (pop.profiles(&place), pop.nodes);
            pop.on_message(
                from,
                LastSummary { seq: summary.seq, heard_ms: now, summary: roster.clone(), report: report() },
            );
            pop.relist(&place, before, now);
            change.is_full = pop.nodes > nodes_before && self.nodes - nodes_before + pop.nodes > nodes_max;
            if change.is_full {
                // The PoP lives, but stays as it was known.
                let Some(known) = self.pops.get(&place) else { return change };
                pop = known.clone();
            }
            change.has_changed = true;
        }
        if is_same || change.is_full {
            pop.on_message(
                from,
                LastSummary { seq: summary.seq, heard_ms: now, summary: had, report: report() },
            );
        }
        change.has_changed |= std::mem::replace(&mut pop.status, Status::Alive) != Status::Alive;
        // Drop PoPs without nodes, since their number would be unbounded.
        if pop.nodes == 0 {
            return Change { has_changed: false, ..change };
        }
        self.nodes = self.nodes - self.pops.get(&place).map_or(0, |pop| pop.nodes) + pop.nodes;
        if change.has_changed {
            self.changed.insert(place.clone());
        }
        self.pops.insert(place, pop);
        change
    }

    /// Adds a second-hand entry if no speaker has reported on its PoP.
    pub(super) fn advertised(&mut self, entry: &RosterEntry, nodes_max: usize, now: UnixMs) -> Change {
        let place = entry.profile.place();
        let is_new = match self.pops.get(&place) {
            Some(pop) => {
                pop.speakers.is_empty()
                    && pop.advertised.len() < ROSTER_MAX
                    && !pop
                        .advertised
                        .iter()
                        .any(|advertised| advertised.profile.node() == entry.profile.node())
            }
            None => true,
        };
        if !is_new || !entry.status.is_in_ring() {
            return Change::default();
        }
        if self.nodes >= nodes_max {
            return Change { is_full: true, ..Change::default() };
        }
        self.changed.insert(place.clone());
        let pop = self.pops.entry(place).or_insert_with(|| Pop::new(now));
        pop.advertised.push(entry.clone());
        pop.expires_ms = pop.expires_ms.min(entry.profile.ticket.claim.expires_ms);
        pop.nodes += 1;
        self.nodes += 1;
        Change { has_changed: true, ..Change::default() }
    }

    /// Applies the timeouts, and drops silent speakers and expired entries.
    pub(super) fn tick(&mut self, settings: &Settings, now: UnixMs) -> Change {
        let mut change = Change::default();
        let forget_after_ms = settings.remote_dead_after_ms().saturating_add(settings.forget_after_ms);
        self.pops.retain(|place, pop| {
            if now.saturating_sub(pop.heard_ms) > forget_after_ms {
                change.forgotten.extend(pop.profiles(place).into_keys().chain(pop.gone.keys().copied()));
                self.changed.insert(place.clone());
                return false;
            }
            let mut has_changed = pop.tick(place, settings, now);
            pop.gone.retain(|node, (_, since_ms)| {
                let is_kept = now.saturating_sub(*since_ms) <= settings.forget_after_ms;
                if !is_kept {
                    pop.nodes -= 1;
                    change.forgotten.push(*node);
                    has_changed = true;
                }
                is_kept
            });
            if has_changed {
                self.changed.insert(place.clone());
                change.has_changed = true;
            }
            true
        });
        change.has_changed |= !change.forgotten.is_empty();
        self.nodes = self.pops.values().map(|pop| pop.nodes).sum();
        change
    }

    /// Makes room: forgets the gone, then whole PoPs, the greatest first, those of `region` last.
    pub(super) fn shrink(&mut self, nodes_max: usize, region: &str) -> Vec<NodeId> {
        if self.nodes <= nodes_max {
            return Vec::new();
        }
        let mut forgotten = self.forget_gone();
        while self.nodes > nodes_max {
            let greatest = self.pops.iter().max_by_key(|(place, pop)| (place.region != region, pop.nodes));
            let place = greatest.expect("there are nodes, so there are PoPs").0.clone();
            let pop = self.pops.remove(&place).expect("it was just found");
            self.nodes -= pop.nodes;
            forgotten.extend(pop.profiles(&place).into_keys());
            self.changed.insert(place);
        }
        forgotten
    }

    /// Discounts time in which this node was paused.
    pub(super) fn slept(&mut self, slept_ms: u64, now: UnixMs) {
        let later = |at: &mut UnixMs| *at = at.saturating_add(slept_ms).min(now);
        for pop in self.pops.values_mut() {
            later(&mut pop.heard_ms);
            later(&mut pop.relayed_ms);
            pop.speakers.values_mut().for_each(|word| later(&mut word.heard_ms));
        }
    }

    pub(super) fn take_changed(&mut self) -> BTreeSet<PopName> {
        std::mem::take(&mut self.changed)
    }

    /// The nodes of a PoP, those that are gone included. A silent PoP makes all of them suspect or dead.
    pub(super) fn listing(&self, place: &PopName, now: UnixMs) -> BTreeMap<NodeId, Listed<'_>> {
        let Some(pop) = self.pops.get(place) else { return BTreeMap::new() };
        let mut all = pop.listed(place);
        for listed in all.values_mut() {
            let has_expired = listed.profile.ticket.has_expired(now);
            listed.status = if has_expired { Status::Dead } else { listed.status.max(pop.status) };
        }
        for (node, (profile, since_ms)) in &pop.gone {
            all.entry(*node).or_insert(Listed { profile, status: Status::Dead, heard_ms: *since_ms });
        }
        all
    }

    /// Whether the nodes of a PoP are known from its speakers, and not second-hand.
    pub(super) fn is_spoken_for(&self, place: &PopName) -> bool {
        self.pops.get(place).is_some_and(|pop| pop.advertised.is_empty())
    }

    /// When each PoP was last heard from.
    pub(super) fn heard(&self) -> impl Iterator<Item = (&PopName, UnixMs)> {
        self.pops.iter().map(|(place, pop)| (place, pop.heard_ms))
    }

    /// The profile that is listed for a node, looked for in its PoP if that is known.
    pub(super) fn profile(&self, node: &NodeId, place: Option<&PopName>) -> Option<&Profile> {
        match place {
            Some(place) => self.pops.get(place)?.profile(place, node),
            None => self.pops.iter().find_map(|(place, pop)| pop.profile(place, node)),
        }
    }

    /// What its PoP last said of a node; [`Status::Dead`] since it lists it no more.
    pub(super) fn standing(&self, node: &NodeId, place: &PopName) -> Option<Listed<'_>> {
        let pop = self.pops.get(place)?;
        match pop.gone.get(node) {
            Some((profile, since_ms)) => Some(Listed { profile, status: Status::Dead, heard_ms: *since_ms }),
            None => pop.listed_one(place, node),
        }
    }

    /// Returns the reports of the PoPs that are still heard from.
    pub(super) fn reports(&self, settings: &Settings) -> BTreeMap<PopName, PopReport> {
        let living = self.pops.iter().filter(|(_, pop)| pop.status == Status::Alive);
        living
            .filter_map(|(place, pop)| Some((place.clone(), pop.authority(settings)?.report.clone())))
            .collect()
    }

    /// How many nodes are known.
    pub(super) fn len(&self) -> usize {
        self.nodes
    }

    fn forget_gone(&mut self) -> Vec<NodeId> {
        let mut forgotten = Vec::new();
        for (place, pop) in self.pops.iter_mut().filter(|(_, pop)| !pop.gone.is_empty()) {
            self.changed.insert(place.clone());
            pop.nodes -= pop.gone.len();
            forgotten.extend(std::mem::take(&mut pop.gone).into_keys());
        }
        self.nodes -= forgotten.len();
        forgotten
    }
}

impl LastSummary {
    /// A speaker that restarts with its clock set back counts from a lower number, but has a later incarnation. Only a roster
    /// tells the incarnation, so the first roster always counts.
    fn is_older_than(&self, summary: &PopSummary, speaker: NodeId) -> bool {
        let incarnation = |summary: &PopSummary| {
            let own = summary.roster.iter().find(|entry| entry.profile.node() == speaker)?;
            Some(own.profile.incarnation)
        };
        let both = || self.summary.as_deref().and_then(incarnation).zip(incarnation(summary));
        let is_first_roster = self.summary.is_none() && !summary.roster.is_empty();
        self.seq < summary.seq || is_first_roster || both().is_some_and(|(last, new)| last < new)
    }
}

impl<'a> Listed<'a> {
    fn of(entry: &'a RosterEntry, heard_ms: UnixMs) -> Self {
        Self { profile: &entry.profile, status: entry.status, heard_ms }
    }

    /// Returns the better of two listings of one node.
    fn or(self, other: Self) -> Self {
        let other_is_newer = other.profile.incarnation > self.profile.incarnation;
        Self {
            profile: if other_is_newer { other.profile } else { self.profile },
            status: self.status.min(other.status),
            heard_ms: self.heard_ms.max(other.heard_ms),
        }
    }
}

impl Pop {
    fn new(now: UnixMs) -> Self {
        Self {
            speakers: BTreeMap::new(),
            advertised: Vec::new(),
            heard_ms: now,
            relayed_ms: now,
            gone: BTreeMap::new(),
            status: Status::Alive,
            nodes: 0,
            expires_ms: UnixMs::MAX,
        }
    }

    /// The summary with the roster that this one means: itself, or one by any speaker with the same hash.
    fn roster_of(&self, summary: &Arc<PopSummary>) -> Option<Arc<PopSummary>> {
        if !summary.roster.is_empty() {
            return Some(summary.clone());
        }
        let known = self.speakers.values().filter_map(|word| word.summary.as_ref());
        known.into_iter().find(|known| known.roster_hash == summary.roster_hash).cloned()
    }

    /// Picks the authoritative report, by the same rule on every node. A late speaker may be dead, and a new one knows
    /// only itself. Among recent speakers, the most nodes wins, then the best health, then the lowest id.
    fn authority(&self, settings: &Settings) -> Option<&LastSummary> {
        let is_late = |word: &&LastSummary| {
            self.heard_ms.saturating_sub(word.heard_ms) > settings.remote_late_after_ms()
        };
        let lately = self.speakers.values().filter(|word| !is_late(word));
        // `max_by_key` returns the last of equal elements.
        lately.rev().max_by_key(|word| (word.report.nodes, word.report.fitness))
    }

    fn on_message(&mut self, from: NodeId, word: LastSummary) {
        self.heard_ms = self.heard_ms.max(word.heard_ms);
        self.speakers.insert(from, word);
        while self.speakers.len() > SPEAKERS_MAX {
            let oldest = self.speakers.iter().min_by_key(|(_, word)| word.heard_ms).map(|(node, _)| *node);
            self.speakers.remove(&oldest.expect("there are more than none"));
        }
    }

    /// Counts its nodes anew, after their lists have changed: those listed `before` and not now are gone.
    fn relist(&mut self, place: &PopName, before: BTreeMap<NodeId, Profile>, now: UnixMs) {
        if self.speakers.values().any(|word| word.summary.is_some()) {
            self.advertised = Vec::new();
        }
        let after = self.profiles(place);
        for (node, profile) in before {
            if !after.contains_key(&node) && self.gone.len() < ROSTER_MAX {
                self.gone.insert(node, (profile, now));
            }
        }
        self.gone.retain(|node, _| !after.contains_key(node));
        self.nodes = after.len() + self.gone.len();
        let expiries = after.values().map(|profile| profile.ticket.claim.expires_ms);
        self.expires_ms = expiries.filter(|at| *at > now).min().unwrap_or(UnixMs::MAX);
    }

    fn tick(&mut self, place: &PopName, settings: &Settings, now: UnixMs) -> bool {
        let status = status_of(now.saturating_sub(self.heard_ms), settings);
        let mut has_changed = std::mem::replace(&mut self.status, status) != status;
        let last_ms = self.heard_ms;
        let is_recent =
            |word: &LastSummary| last_ms.saturating_sub(word.heard_ms) <= settings.remote_suspect_after_ms();
        // The nodes would count as dead until a new speaker repeats its roster.
        let awaits_roster = !self.speakers.values().any(|word| is_recent(word) && word.summary.is_some());
        let is_heard = |word: &LastSummary| is_recent(word) || (awaits_roster && word.summary.is_some());
        let has_expired = self.expires_ms <= now;
        if has_expired || !self.speakers.values().all(is_heard) {
            let before = self.profiles(place);
            self.speakers.retain(|_, word| is_heard(word));
            self.relist(place, before, now);
            has_changed = true;
        }
        has_changed
    }

    /// Its nodes, by the best that any of its speakers says of them.
    fn listed(&self, place: &PopName) -> BTreeMap<NodeId, Listed<'_>> {
        let mut all: BTreeMap<NodeId, Listed<'_>> = BTreeMap::new();
        for (entry, heard_ms) in self.entries(place) {
            let new = Listed::of(entry, heard_ms);
            all.entry(entry.profile.node()).and_modify(|listed| *listed = listed.or(new)).or_insert(new);
        }
        all
    }

    fn listed_one(&self, place: &PopName, node: &NodeId) -> Option<Listed<'_>> {
        let entries = self.entries(place).filter(|(entry, _)| entry.profile.node() == *node);
        entries.map(|(entry, heard_ms)| Listed::of(entry, heard_ms)).reduce(Listed::or)
    }

    fn profiles(&self, place: &PopName) -> BTreeMap<NodeId, Profile> {
        self.entries(place).map(|(entry, _)| (entry.profile.node(), entry.profile.clone())).collect()
    }

    fn profile(&self, place: &PopName, node: &NodeId) -> Option<&Profile> {
        let entries = self.entries(place).map(|(entry, _)| &entry.profile);
        entries.filter(|profile| profile.node() == *node).max_by_key(|profile| profile.incarnation)
    }

    /// Returns all entries with the time of their message, except those that name another PoP.
    fn entries(&self, place: &PopName) -> impl Iterator<Item = (&RosterEntry, UnixMs)> + use<'_> {
        let spoken = self.speakers.values().filter_map(|word| Some((word.summary.as_ref()?, word.heard_ms)));
        let spoken = spoken.flat_map(|(summary, heard_ms)| {
            summary.roster.iter().take(ROSTER_MAX).map(move |entry| (entry, heard_ms))
        });
        let advertised = self.advertised.iter().map(|entry| (entry, self.heard_ms));
        let place = place.clone();
        spoken.chain(advertised).filter(move |(entry, _)| entry.profile.stands_in(&place))
    }
}

fn status_of(silent_ms: u64, settings: &Settings) -> Status {
    match silent_ms {
        _ if silent_ms > settings.remote_dead_after_ms() => Status::Dead,
        _ if silent_ms > settings.remote_suspect_after_ms() => Status::Suspect,
        _ => Status::Alive,
    }
}
