//! Mesh membership, liveness and load, as a state machine without clock, sockets or randomness.
//!
//! [`Members`] takes messages, link results and ticks, and returns actions. It alone declares nodes suspect or dead.
//!
//! ```text
//!              silent > suspect_after            silent > dead_after, on every path
//!   ┌───────┐ ─────────────────────────► ┌─────────┐ ─────────────► ┌──────┐  forget_after
//!   │ Alive │   or the path is bad       │ Suspect │                │ Dead │ ──────────────► forgotten
//!   └───────┘ ◄───────────────────────── └─────────┘                └──────┘
//!     │   ▲     a sign of life, and a direct answer where the path was bad  │
//!     │   └─────────────────────────────────────────────────────────────────┘ a sign of life
//!     └──── it says good-bye ──► Left ──────────────────────────────────────► forgotten
//! ```
//!
//! A node proves itself alive by a new heartbeat over any number of hops, a greeting, a link response, or an answer to
//! an indirect probe. A link failure only marks the path bad, which diverts requests at once and starts indirect
//! probes. The node stays in the ring while any path shows it alive.
//!
//! Every node of this PoP has a record. Other PoPs are known from their speakers' summaries, and their nodes get a
//! record only when contacted or sought. In a large PoP a node applies the timeouts only to the few neighbours that it
//! watches: see `watch`. In a large mesh it hears of other PoPs through its delegates, which are the speakers: see `news`.
//!
//! Invariants:
//! - A node is dead only if it was silent on every path for `dead_after_ms` while this node ran, its ticket expired, or
//!   it was expelled. In a large PoP, the first part of that time may rest on its watcher's report. Reports alone
//!   neither kill a node of this PoP nor keep it alive.
//! - At most `members_max` nodes are known. Second-hand entries never displace a live node of this PoP.
//! - Equal inputs at equal times make equal machines: whom to ask for a probe follows from the node ids.

mod directory;
mod event;
mod failure_detector;
mod greet;
mod hot;
mod member_map;
mod nearest;
mod news;
mod path;
mod profile;
mod receive;
mod record;
mod remote_pops;
mod rings;
mod seek;
mod settings;
mod summarise;
mod summary;
mod view;
mod watch;

pub use event::{Input, Notice, Output};
pub(crate) use failure_detector::mix;
pub use hot::HOT_SET_MAX;
pub use member_map::{MemberMap, PopMembers, RELAYS_PER_POP};
pub use news::{NewsRequest, PopNews, ROSTERS_ASKED_MAX};
pub use profile::{Addresses, HOT_KEYS_MAX, Health, Load, NodeState, Own, Profile, WEIGHTS};
pub use settings::{MEMBERS_MAX, Settings};
pub use summary::{PopSummary, ROSTER_MAX, RosterEntry};
pub use view::{Member, SMALL_MESH_MAX, Status, View};

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    NodeId, UnixMs,
    members::{
        directory::Directory, hot::Hot, news::Following, record::Record, remote_pops::RemotePops,
        rings::Rings,
    },
    roster::Roster,
    ticket::Ticket,
    traffic::{FailoverTarget, PopName, Pops},
};

/// Nodes of other PoPs with a record of their own, at most.
const MET_MAX: usize = 1_024;
/// A starved node waits so many times as long for others. Their silence may be its own, and each suspicion costs probes.
const STARVED_SLOWDOWN: u64 = 4;
/// It saves work for so much longer, or it would starve again at once.
const FRUGAL_MS: u64 = 20_000;

/// The mesh as one node knows it.
#[derive(Clone, Debug)]
pub struct Members {
    settings: Settings,
    /// This node's advertised state.
    own: NodeState,
    place: PopName,
    started_ms: UnixMs,
    /// The time of the last input.
    last_ms: UnixMs,
    /// Until when this node saves work, because it was starved.
    frugal_until_ms: UnixMs,
    /// The end of the initial ring discovery, set when the first neighbour appears.
    joining_until_ms: Option<UnixMs>,
    /// The nodes of the own PoP, without this one.
    near: BTreeMap<NodeId, Record>,
    /// Nodes of other PoPs that were met, or looked for.
    met: BTreeMap<NodeId, Record>,
    remote_pops: RemotePops,
    directory: Directory,
    following: Following,
    rings: Rings,
    hot: Hot,
    expected: Arc<Roster>,
    pace: watch::HeartbeatPace,
    last_sent: summarise::LastSent,
    /// The failover PoPs that this node advertises.
    failover_pops: Vec<FailoverTarget>,
    notices: receive::Notices,
    /// The view changed and must be published immediately.
    has_changed: bool,
    /// Loads or versions changed, which can wait for the next tick.
    is_stale: bool,
    /// The ring may need rebuilding.
    is_ring_stale: bool,
}

impl Members {
    /// A mesh of one: the node with this profile.
    pub fn new(profile: Profile, settings: Settings, now: UnixMs) -> Self {
        let place = profile.place();
        let own = Record::state_of(profile);
        let mut members = Self {
            settings,
            own,
            place,
            started_ms: now,
            last_ms: now,
            frugal_until_ms: 0,
            joining_until_ms: None,
            near: BTreeMap::new(),
            met: BTreeMap::new(),
            remote_pops: RemotePops::default(),
            directory: Directory::default(),
            following: Following::default(),
            rings: Rings::default(),
            hot: Hot::default(),
            expected: Arc::default(),
            pace: watch::HeartbeatPace::default(),
            last_sent: summarise::LastSent::default(),
            failover_pops: Vec::new(),
            notices: receive::Notices::default(),
            has_changed: false,
            is_stale: false,
            is_ring_stale: true,
        };
        members.update_ring(now);
        members.update_directory(now);
        members.has_changed = false;
        members
    }

    /// Handles an input and returns the actions to take.
    ///
    /// `now` is clamped so that it never goes back. A gap of over three heartbeats between inputs means this node was
    /// paused, and does not count as others' silence.
    pub fn handle(&mut self, input: Input, now: UnixMs) -> Vec<Output> {
        let now = self.clock(now);
        let mut outputs = Vec::new();
        match input {
            Input::Heard(state) => self.on_message(*state, false, now, &mut outputs),
            Input::Greeted(state) => self.on_message(*state, true, now, &mut outputs),
            Input::Summary { from, summary } => self.on_summary(from, &summary, now, &mut outputs),
            Input::News(news) => self.on_news(news, now, &mut outputs),
            Input::Roster(entries) => self.on_roster(&entries, now, &mut outputs),
            Input::LinkOk { node, took_us } => self.answered(node, Some(took_us), now, &mut outputs),
            Input::LinkFailed { node, refused } => self.failed(node, refused, now, &mut outputs),
            // A routine ping stands in for a heartbeat, whose loss proves nothing either.
            Input::Probed { target, via: None, took_us: None } if self.is_only_pinged(&target) => {}
            Input::Probed { target, via: None, took_us: None } => {
                self.failed(target, true, now, &mut outputs)
            }
            Input::Probed { target, via: None, took_us } => self.answered(target, took_us, now, &mut outputs),
            Input::Probed { target, via: Some(_), took_us: Some(_) } => {
                self.answered(target, None, now, &mut outputs);
            }
            Input::Probed { via: Some(_), took_us: None, .. } => {}
            Input::Missed(node) => self.miss(node, now, &mut outputs),
            Input::Admitted(node) => self.expel(node, false, now, &mut outputs),
            Input::Expelled(node) => self.expel(node, true, now, &mut outputs),
            Input::Tick => self.tick(now, &mut outputs),
            Input::Starved { for_ms } => {
                // Less than a whole tick may come from one late timer.
                if for_ms >= self.settings.heartbeat_ms / 2 {
                    self.frugal_until_ms = now + FRUGAL_MS;
                }
                let lost_ms = for_ms - for_ms / STARVED_SLOWDOWN;
                self.overlook(lost_ms, now);
                // The answers are late too, and each repeated ping goes through three further nodes.
                self.near.values_mut().for_each(|record| record.pings.postpone(lost_ms));
                if self.is_frugal() {
                    self.following.postpone(lost_ms);
                }
            }
            Input::Silent(nodes) => self.on_silent(&nodes, now, &mut outputs),
            Input::Expected(roster) => (self.expected, self.has_changed) = (roster, true),
        }
        self.update_ring(now);
        if std::mem::take(&mut self.has_changed) {
            self.is_stale = false;
            self.update_directory(now);
            outputs.push(Output::Changed);
        }
        outputs
    }

    pub fn me(&self) -> NodeId {
        self.own.profile.node()
    }

    pub fn profile(&self) -> &Profile {
        &self.own.profile
    }

    /// Replaces an expiring ticket with one for the same node and PoP.
    pub fn renew_ticket(&mut self, ticket: Ticket) {
        let new = Profile { ticket, ..self.own.profile.clone() };
        if new.node() == self.me() && new.stands_in(&self.place) {
            self.own.profile = new;
            self.has_changed = true;
        }
    }

    /// Changes this node's address. Others take a profile's addresses from its latest incarnation.
    pub fn advertise(&mut self, address: core::net::IpAddr) {
        let Profile { addresses, incarnation, .. } = &mut self.own.profile;
        addresses.mesh.set_ip(address);
        addresses.link_quic.set_ip(address);
        *incarnation = incarnation.saturating_add(1);
        self.has_changed = true;
        self.hasten_heartbeat();
    }

    /// Whether exactly this ticket was shown before, so that its signature need not be checked again.
    pub fn knows_ticket(&self, ticket: &Ticket) -> bool {
        let claim = &ticket.claim;
        if let Some(record) = self.record(&claim.node) {
            return record.profile().ticket == *ticket;
        }
        let place = PopName::of(claim);
        self.remote_pops.profile(&claim.node, Some(&place)).is_some_and(|profile| profile.ticket == *ticket)
    }

    /// The mesh at `now`. Take it when [`Output::Changed`] says so, and share it.
    pub fn view(&self, now: UnixMs) -> View {
        View {
            me: self.me(),
            members: self.shown_members(now),
            ring: self.rings.ring(),
            previous: self.rings.previous(),
            hot: self.hot.set(),
            pops: Arc::new(Pops { own: self.own_pop(), others: self.remote_pops.reports(&self.settings) }),
        }
    }

    /// The nodes of the ring with their weights, by id.
    pub fn ring_nodes(&self) -> &[(NodeId, u16)] {
        self.rings.nodes()
    }

    /// The nodes of the previous ring, while there is one.
    pub fn previous_ring_nodes(&self) -> Option<&[(NodeId, u16)]> {
        self.rings.previous_nodes()
    }

    /// Returns the status of a node that has a record. Cheaper than building a view.
    pub fn status(&self, node: &NodeId) -> Option<Status> {
        let shown = self.record(node).map(|record| record.shown);
        shown.or_else(|| (*node == self.me()).then(|| self.own_status()))
    }

    fn record(&self, node: &NodeId) -> Option<&Record> {
        self.near.get(node).or_else(|| self.met.get(node))
    }

    fn own_status(&self) -> Status {
        if self.own.leaving { Status::Left } else { Status::Alive }
    }

    fn own_member(&self, now: UnixMs) -> Member {
        let mut record = Record::new(self.own.clone(), true, now);
        record.shown = self.own_status();
        record.member()
    }

    /// The profile that a node's PoP lists.
    fn listed_profile(&self, node: &NodeId) -> Option<&Profile> {
        let place = self.directory.known.get(node).map(|member| member.profile.place());
        self.remote_pops.profile(node, place.as_ref())
    }

    /// Nodes known, this one included; some may count twice.
    fn count(&self) -> usize {
        1 + self.near.len() + self.met.len() + self.remote_pops.len()
    }

    /// How many nodes of other PoPs may be known beside the rest.
    fn remote_max(&self) -> usize {
        self.settings.members_max.saturating_sub(1 + self.near.len() + self.met.len())
    }

    fn clock(&mut self, now: UnixMs) -> UnixMs {
        let now = now.max(self.last_ms);
        let passed_ms = now - std::mem::replace(&mut self.last_ms, now);
        if passed_ms > self.settings.heartbeat_ms.saturating_mul(3) {
            self.overlook(passed_ms - self.settings.heartbeat_ms, now);
            self.hasten_heartbeat();
        }
        now
    }

    /// Does not count so much of the time before `now` as the silence of others, since this node could not have heard them.
    fn overlook(&mut self, deaf_ms: u64, now: UnixMs) {
        let later = |at_ms: UnixMs| at_ms.saturating_add(deaf_ms).min(now);
        for record in self.near.values_mut().chain(self.met.values_mut()).filter(|record| !record.is_out()) {
            record.heard_ms = later(record.heard_ms);
            record.missed_ms = record.missed_ms.map(later);
            record.trusted_ms = record.trusted_ms.map(later);
        }
        self.remote_pops.slept(deaf_ms, now);
    }

    /// Whether this node was starved lately, in a mesh that is large enough for that to matter to others.
    fn is_frugal(&self) -> bool {
        self.following.has_delegates && self.last_ms < self.frugal_until_ms
    }

    fn update_ring(&mut self, now: UnixMs) {
        if !std::mem::take(&mut self.is_ring_stale) {
            return;
        }
        let is_joining = self.joining_until_ms.is_none_or(|until_ms| now <= until_ms);
        let is_old = |since_ms: UnixMs| now.saturating_sub(since_ms) > self.settings.previous_ring_ms;
        let mut places: Vec<rings::Place> = self
            .near
            .iter()
            .filter(|(_, record)| record.status.is_in_ring())
            .map(|(node, record)| rings::Place {
                node: *node,
                weight: record.profile().weight,
                is_settled: record.was_here_before || is_old(record.came_ms),
                was_unknown: record.was_here_before && is_joining,
            })
            .collect();
        if !self.own.leaving {
            places.push(rings::Place {
                node: self.me(),
                weight: self.own.profile.weight,
                is_settled: is_old(self.started_ms),
                was_unknown: false,
            });
        }
        places.sort_unstable_by_key(|place| place.node);
        self.has_changed |= self.rings.set(&places, now);
    }
}

#[cfg(test)]
mod tests;
