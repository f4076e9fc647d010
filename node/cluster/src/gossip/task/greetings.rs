//! Peer discovery: seeds, greetings, rosters and dials.

use std::net::SocketAddr;

use starling_proto::{
    NodeId, UnixMs,
    members::{Input, RosterEntry, Status},
    wire,
};
use tracing::{debug, info, warn};

use super::{
    super::{peer_manager::Step, probes::DialReason},
    ROSTER_MAX, Task, VerifiedHello,
};

impl Task {
    /// Somebody greeted this node over the link.
    pub(super) fn on_greeting(&mut self, peer_hello: VerifiedHello) {
        let node = peer_hello.from;
        if self.take_in(peer_hello) {
            self.peers.greeted(node, self.clock.now_ms());
        }
    }

    /// The addresses of a seed were looked up. One is tried at a time, the next after a failure.
    pub(super) fn on_resolved(&mut self, seed: usize, found: Result<Vec<SocketAddr>, String>) {
        match found {
            Ok(found) => {
                let address = self.seeds.pick(seed, &found);
                if !self.probes.greet(DialReason::Seed(seed), address) {
                    self.seed_failed(seed, "too many probes are in flight".to_owned());
                }
            }
            Err(why) => self.seed_failed(seed, why),
        }
    }

    /// A greeting of this node was answered, or not.
    pub(super) fn on_greeted(
        &mut self,
        reason: DialReason,
        address: SocketAddr,
        peer_hello: Result<Box<VerifiedHello>, String>,
    ) {
        let now = self.clock.now_ms();
        match (reason, peer_hello) {
            (DialReason::Seed(seed), Ok(peer_hello)) => {
                let node = peer_hello.from;
                let is_new =
                    !self.view.borrow().members.get(&node).is_some_and(|known| known.status.is_in_ring());
                if self.seeds.answered(seed, node, now) {
                    debug!(peer = self.seeds.name(seed), "this peer is the node itself");
                } else if self.take_in(*peer_hello) {
                    let (peer, name) = (self.seeds.name(seed), self.tickets.name(node));
                    if is_new {
                        info!(peer, node = name, id = %node, "a seed peer answered");
                    }
                    self.peers.greeted(node, now);
                }
            }
            (DialReason::Absent, Ok(peer_hello)) => self.on_greeting(*peer_hello),
            (DialReason::Absent, Err(why)) => debug!(%address, why, "an absent node does not answer"),
            (DialReason::Seed(seed), Err(why)) => self.seed_failed(seed, why),
            (DialReason::Peer(node), Ok(peer_hello)) if peer_hello.from == node => {
                self.throttle.over("greet", &node.to_string());
                match self.take_in(*peer_hello) {
                    true => self.peers.greeted(node, now),
                    false => self.peers.failed(node, now),
                }
            }
            (DialReason::Peer(node), Ok(peer_hello)) => {
                self.peer_failed(node, address, &format!("another node answers there: {}", peer_hello.from));
            }
            (DialReason::Peer(node), Err(why)) => self.peer_failed(node, address, &why),
        }
    }

    /// A greeting that was not sent is tried again like one that failed, but is not worth a message.
    pub(super) fn on_not_greeted(&mut self, reason: DialReason) {
        let now = self.clock.now_ms();
        match reason {
            DialReason::Seed(seed) => self.seeds.failed(seed, self.is_alone(), now),
            DialReason::Peer(node) => self.peers.failed(node, now),
            DialReason::Absent => {}
        }
    }

    fn seed_failed(&mut self, seed: usize, why: String) {
        let now = self.clock.now_ms();
        let is_alone = self.is_alone();
        self.seeds.failed(seed, is_alone, now);
        let peer = self.seeds.name(seed);
        // All nodes may share one list of peers. A name is still retried, because it may gain other addresses.
        if !why.ends_with(starling_link::ITSELF) && self.throttle.should_log("seed", peer, &why, now) {
            warn!(peer, is_alone, "a seed peer does not answer and will be retried: {why}");
        }
    }

    fn peer_failed(&mut self, node: NodeId, address: SocketAddr, why: &str) {
        let now = self.clock.now_ms();
        self.peers.failed(node, now);
        if self.throttle.should_log("greet", &node.to_string(), why, now) {
            info!(node = self.tickets.name(node), %address, "a node of the mesh does not answer here: {why}");
        }
    }

    /// Processes a greeting. Returns whether its sender is admitted.
    fn take_in(&mut self, VerifiedHello { from, hello }: VerifiedHello) -> bool {
        let now = self.clock.now_ms();
        let wire::Hello { state, mut roster } = hello;
        if from == self.identity.id || self.flood.is_banned(from, now) {
            return false;
        }
        if let Err(error) = self.tickets.check(&state.profile, from, now) {
            if self.throttle.should_log("ticket", &from.to_string(), &error.to_string(), now) {
                warn!(id = %from, address = %state.profile.addresses.mesh, "a peer is not admitted: {error}");
            }
            return false;
        }
        self.reconnect_if_restarted(from, state.profile.incarnation);
        self.allow(from);
        // Its former ticket may have expired: with this one it counts again.
        self.feed(Input::Admitted(from));
        self.feed(Input::Greeted(Box::new(state)));
        roster.truncate(ROSTER_MAX);
        let roster = self.tickets.sift(roster, now).unwrap_or_else(|error| {
            tracing::debug!(%error, node = %from, "the roster in a peer's hello was rejected");
            Vec::new()
        });
        self.learn(roster);
        true
    }

    /// Adds roster entries whose tickets have been verified.
    pub(super) fn learn(&mut self, roster: Vec<RosterEntry>) {
        for entry in &roster {
            self.allow(entry.profile.ticket.claim.node);
        }
        if !roster.is_empty() {
            self.feed(Input::Roster(roster));
        }
    }

    /// Drops a stale connection to a node that has restarted.
    pub(super) fn reconnect_if_restarted(&mut self, node: NodeId, incarnation: u64) {
        let has_restarted = (self.view.borrow().members.get(&node))
            .is_some_and(|member| member.profile.incarnation < incarnation);
        if has_restarted && self.peers.is_connected(node) {
            debug!(node = self.tickets.name(node), "a peer has restarted, so its old connections are closed");
            self.overlay.disconnect(node);
        }
    }

    /// Nobody but this node is known to be alive.
    pub(super) fn is_alone(&self) -> bool {
        let view = self.view.borrow();
        !view.members.iter().any(|(node, member)| *node != view.me && member.status == Status::Alive)
    }

    /// Greets a node that is known second-hand or may have returned, unless a greeting is in progress.
    pub(super) fn greet(&mut self, node: NodeId, address: SocketAddr) {
        if !self.peers.is_busy(node) && !self.probes.greet(DialReason::Peer(node), address) {
            self.counts.probes_dropped.add(1);
        }
    }

    /// Takes the next steps to seeds and wanted neighbours.
    pub(super) fn greet_and_dial(&mut self, now: UnixMs) {
        let is_alone = self.is_alone();
        let view = self.view.borrow().clone();
        let is_there = |node| {
            view.members.get(&node).is_some_and(|m| matches!(m.status, Status::Alive | Status::Suspect))
        };
        let lacks_any = is_alone || view.members.count(Status::Dead) > 0;
        for (seed, name) in self.seeds.due(is_alone, lacks_any, is_there, now) {
            self.probes.resolve(seed, name);
        }
        for step in self.peers.due(self.probes.room(), now) {
            match step {
                Step::Greet(node, address) if !self.probes.greet(DialReason::Peer(node), address) => {
                    self.counts.probes_dropped.add(1);
                    self.peers.failed(node, now);
                }
                Step::Greet(..) => {}
                Step::Dial(node, address) => self.dial(node, address, now),
            }
        }
    }

    fn dial(&mut self, node: NodeId, address: SocketAddr, now: UnixMs) {
        self.allow(node);
        if let Err(error) = self.overlay.dial(node, address) {
            debug!(%address, %error, "a peer cannot be dialled");
            self.peers.failed(node, now);
        }
    }
}
