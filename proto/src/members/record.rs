//! The record of a node that is in this PoP or known first-hand.

use core::net::SocketAddr;

use super::{
    Health, Load, Member, NodeState, Profile, Settings, Status,
    path::{Attempts, Path},
};
use crate::{UnixMs, purge::Versions, traffic::RouteStatus};

/// A node's last state and the path to it.
#[derive(Clone, Debug)]
pub(super) struct Record {
    /// The last state, synthesised from the profile while the node is known only second-hand.
    pub(super) state: NodeState,
    /// Only first-hand records are relayed, since circulating rumours could keep dead nodes alive.
    pub(super) is_first_hand: bool,
    pub(super) is_expelled: bool,
    /// Its PoP took it from its roster, and nothing was heard of it since.
    pub(super) is_gone: bool,
    /// When probing began because a caller waits for it and there is no news of it.
    pub(super) missed_ms: Option<UnixMs>,
    /// The last sign of life by any path.
    pub(super) heard_ms: UnixMs,
    /// Silence before this time does not count, because this node did not watch it.
    pub(super) trusted_ms: Option<UnixMs>,
    /// When a neighbour last reported it silent.
    pub(super) reported_ms: Option<UnixMs>,
    /// The status that this node last reported as its watcher.
    pub(super) announced: Status,
    /// The status by silence alone, regardless of the path.
    pub(super) status: Status,
    /// When the status last changed.
    pub(super) since_ms: UnixMs,
    /// The status in the local view, where a live node with a bad path is suspect.
    pub(super) shown: Status,
    pub(super) path: Path,
    pub(super) probes: Attempts,
    pub(super) greetings: Attempts,
    /// The pings that stand in for its heartbeats.
    pub(super) pings: Attempts,
    /// When it joined or rejoined.
    pub(super) came_ms: UnixMs,
    /// It was in the ring before this node joined.
    pub(super) was_here_before: bool,
    /// The address from which it greeted with an earlier incarnation than the known one. It is to learn of that.
    pub(super) behind_at: Option<SocketAddr>,
    /// What the directory has of it.
    pub(super) published: Option<Edition>,
}

/// It differs whenever the [`Member`] of a record would, and is cheap to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Edition {
    /// The incarnation, the number of the heartbeat, and whether it is first-hand.
    state: (u64, u64, bool),
    status: Status,
    heard_ms: Option<UnixMs>,
    rtt_us: Option<u32>,
}

impl Record {
    pub(super) fn new(state: NodeState, is_first_hand: bool, now: UnixMs) -> Self {
        Self {
            state,
            is_first_hand,
            is_expelled: false,
            is_gone: false,
            missed_ms: None,
            heard_ms: now,
            trusted_ms: None,
            reported_ms: None,
            announced: Status::Alive,
            pings: Attempts::default(),
            status: Status::Alive,
            since_ms: now,
            shown: Status::Alive,
            path: Path::default(),
            probes: Attempts::default(),
            greetings: Attempts::default(),
            came_ms: now,
            was_here_before: false,
            behind_at: None,
            published: None,
        }
    }

    /// Creates a record for a node known second-hand.
    pub(super) fn advertised(profile: Profile, now: UnixMs) -> Self {
        Self::new(Self::state_of(profile), false, now)
    }

    /// Returns a placeholder state for a node known second-hand.
    pub(super) fn state_of(profile: Profile) -> NodeState {
        NodeState {
            profile,
            seq: 0,
            load: Load::default(),
            health: Health::default(),
            versions: Versions::default(),
            hot: Vec::new(),
            routes: RouteStatus::default(),
            leaving: false,
        }
    }

    pub(super) fn profile(&self) -> &Profile {
        &self.state.profile
    }

    /// Applies the timeouts. Returns whether the status changed.
    pub(super) fn evaluate(&mut self, suspect_after_ms: u64, dead_after_ms: u64, now: UnixMs) -> bool {
        let silent_ms = self.silent_ms(now);
        let status = match () {
            () if self.is_expelled || self.profile().ticket.has_expired(now) => Status::Dead,
            () if self.state.leaving => Status::Left,
            () if self.is_gone || silent_ms > dead_after_ms => Status::Dead,
            () if silent_ms > suspect_after_ms => Status::Suspect,
            () => Status::Alive,
        };
        if status != self.status {
            if self.is_out() {
                (self.came_ms, self.was_here_before) = (now, false);
            }
            (self.status, self.since_ms) = (status, now);
            self.greetings.begin_again();
        }
        let shown = if self.path.is_bad { status.max(Status::Suspect) } else { status };
        let was_shown = std::mem::replace(&mut self.shown, shown);
        if !self.needs_probes() {
            self.probes.begin_again();
        }
        was_shown != shown
    }

    pub(super) fn silent_ms(&self, now: UnixMs) -> u64 {
        now.saturating_sub(self.heard_ms.max(self.trusted_ms.unwrap_or(0)))
    }

    pub(super) fn needs_probes(&self) -> bool {
        let is_in_doubt = self.path.is_bad || self.missed_ms.is_some();
        self.status == Status::Suspect || (self.status == Status::Alive && is_in_doubt)
    }

    /// Whether it is out of the mesh and may be forgotten.
    pub(super) fn is_out(&self) -> bool {
        matches!(self.status, Status::Dead | Status::Left)
    }

    pub(super) fn is_forgettable(&self, settings: &Settings, now: UnixMs) -> bool {
        self.is_out() && now.saturating_sub(self.since_ms) > settings.forget_after_ms
    }

    /// `is_near` is false for a node of another PoP, whose reports say when it was heard.
    pub(super) fn edition(&self, is_near: bool) -> Edition {
        Edition {
            state: (self.profile().incarnation, self.state.seq, self.is_first_hand),
            status: self.shown,
            heard_ms: (is_near || self.shown != Status::Alive).then_some(self.heard_ms),
            rtt_us: self.path.rtt_us,
        }
    }

    pub(super) fn member(&self) -> Member {
        Member {
            profile: self.state.profile.clone(),
            status: self.shown,
            passed_over: self.shown != Status::Alive || self.state.health.draining,
            heard_ms: self.heard_ms,
            load: self.state.load,
            health: self.state.health,
            versions: self.state.versions.clone(),
            routes: self.state.routes.clone(),
            rtt_us: self.path.rtt_us,
        }
    }
}
