//! Periodic work: heartbeats, summaries and housekeeping.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use starling_proto::{
    UnixMs,
    members::{self, Input, Own},
    wire,
};
use tracing::{error, info, warn};

use super::{super::overlay::Topic, Local, ReadLocal, Task};

/// Tickets and bans are looked through this often.
const CHORES_MS: u64 = 1_000;

/// A greeting and a dial get at least this long, before another node of a silent PoP is tried.
const BRIDGES_MIN_MS: u64 = 4_000;
/// A PoP that knows no other one sends its summaries so much less often. They then only help its own nodes to find each other.
const LONE_FACTOR: u64 = 5;

/// The next deadline of each periodic job.
#[derive(Default)]
pub(super) struct Schedule {
    members_ms: UnixMs,
    heartbeat_ms: UnixMs,
    summary_ms: UnixMs,
    lone_summary_ms: UnixMs,
    chores_ms: UnixMs,
    bridges_ms: UnixMs,
}

fn is_due(at: &mut UnixMs, every_ms: u64, now: UnixMs) -> bool {
    // A tick that is meant for this time may come a moment early.
    let is_due = now + every_ms / 16 >= *at;
    if is_due {
        // From the due time, so that lateness does not add up; unless it is very late.
        *at = (*at + every_ms).max(now + every_ms / 2);
    }
    is_due
}

impl Task {
    /// Runs the jobs that are due.
    pub(super) fn beat(&mut self, now: UnixMs, local: &ReadLocal) {
        let members::Settings { heartbeat_ms, summary_ms, .. } = self.settings.members;
        // Twice in a heartbeat, so that silence is noticed in time.
        if is_due(&mut self.beats.members_ms, heartbeat_ms / 2, now) {
            // The silence of others may be this node's own, as far as its pace has slowed.
            let tick = Duration::from_millis(heartbeat_ms / 2);
            let for_ms = (self.pace().stretched(tick) - tick).min(tick).as_millis() as u64;
            if for_ms > 0 {
                self.feed(Input::Starved { for_ms });
            }
            self.feed(Input::Tick);
        }
        self.renew_ticket(now);
        self.advertise(now);
        if self.requests.heartbeat_now.swap(false, Relaxed) {
            self.members.hasten_heartbeat();
            self.beats.heartbeat_ms = now;
        }
        if is_due(&mut self.beats.heartbeat_ms, heartbeat_ms, now) {
            let own = Self::own(local());
            let state = self.members.heartbeat(own, now);
            if self.members.is_heartbeat_due() || self.overlay.has_earlier_neighbour() {
                self.publish(Topic::Pop, &wire::Gossip::State(Box::new(state)));
            }
            self.publish_hello();
            if self.members.is_speaker() && self.members.has_turned() {
                self.beats.summary_ms = now;
            }
        }
        if self.members.is_speaker()
            && is_due(&mut self.beats.summary_ms, self.members.summary_pause_ms(), now)
            && (self.has_newcomers
                || self.has_other_pops()
                || is_due(&mut self.beats.lone_summary_ms, LONE_FACTOR * summary_ms, now))
        {
            let to_newcomers = std::mem::take(&mut self.has_newcomers);
            let summary = self.members.summary(to_newcomers);
            if to_newcomers || !self.members.is_said_already(&summary, now) {
                self.publish(Topic::World, &wire::Gossip::Summary(Box::new(summary)));
            }
        }
        if is_due(&mut self.beats.bridges_ms, (2 * summary_ms).max(BRIDGES_MIN_MS), now) {
            self.choose_bridges();
            if self.members.is_following() {
                self.close_remote_connections(now);
            }
        }
        if is_due(&mut self.beats.chores_ms, CHORES_MS, now) {
            self.housekeeping(now);
            self.greet_absent();
            self.renew_greeting(now);
        }
    }

    fn own(local: Local) -> Own {
        let Local { load, health, versions, hot, routes, failover_pops } = local;
        Own { load, health, versions, hot, routes, failover_pops }
    }

    fn has_other_pops(&self) -> bool {
        self.view.borrow().members.pops().len() > 1
    }

    /// Announces this node's departure to the PoP, and to all other nodes.
    pub(super) fn good_bye(&mut self) {
        let state = wire::Gossip::State(Box::new(self.members.leave()));
        self.publish(Topic::Pop, &state);
        self.publish(Topic::Departures, &state);
    }

    /// Updates this node's greeting.
    pub(super) fn publish_hello(&mut self) {
        let hello = wire::Hello { state: self.members.state().clone(), roster: self.roster.clone() };
        self.hello.send_replace(Arc::new(hello));
    }

    pub(super) fn publish(&mut self, topic: Topic, message: &wire::Gossip) {
        let bytes = match wire::encode(message) {
            Ok(bytes) => bytes,
            Err(error) => return error!(%error, ?topic, "gossip of this node cannot be sent"),
        };
        let length = bytes.len() as u64;
        match self.overlay.publish(topic, bytes) {
            Ok(true) => {
                self.counts.messages_out.add(1);
                self.counts.bytes_out.add(length);
            }
            // Alone, or the first of a PoP: nobody to tell.
            Ok(false) => {}
            Err(text) => {
                if self.throttle.should_log("publish", &format!("{topic:?}"), &text, self.clock.now_ms()) {
                    warn!(?topic, "gossip of this node was not sent: {text}");
                }
            }
        }
    }

    fn housekeeping(&mut self, now: UnixMs) {
        for (node, name) in self.tickets.expired(now) {
            if node == self.identity.id {
                continue;
            }
            warn!(node = name, id = %node, "a peer is expelled because its ticket has expired");
            self.disallow(node);
            self.feed(Input::Expelled(node));
        }
        for node in self.flood.expire_bans(now) {
            info!(node = self.tickets.name(node), "the ban of a peer has expired");
            if self.tickets.claim(node).is_some() {
                self.allow(node);
            }
        }
        self.counts.connections.set(self.overlay.connections());
    }

    fn advertise(&mut self, now: UnixMs) {
        let Some(address) = self.requests.advertised.lock().take() else { return };
        self.members.advertise(address);
        (self.beats.heartbeat_ms, self.beats.summary_ms) = (now, now);
        self.feed(Input::Tick);
    }

    /// Switches to the reloaded ticket, which has been verified.
    fn renew_ticket(&mut self, now: UnixMs) {
        let Some(ticket) = self.requests.renewed.lock().take() else { return };
        if ticket == self.members.profile().ticket {
            return;
        }
        info!(expires_ms = ticket.claim.expires_ms, "this node has a new ticket");
        self.members.renew_ticket(ticket);
        self.members.hasten_heartbeat();
        if let Err(error) = self.tickets.check(self.members.profile(), self.identity.id, now) {
            error!(%error, "the new ticket is invalid");
        }
        (self.beats.heartbeat_ms, self.beats.summary_ms) = (now, now);
        self.feed(Input::Tick);
    }
}
