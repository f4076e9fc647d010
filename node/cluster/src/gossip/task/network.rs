//! Handles the events of the overlay.

use std::sync::Arc;

use starling_proto::{NodeId, members::Input};
use tracing::{debug, info, warn};

use super::{
    super::{
        flood,
        overlay::{Event, Message, MessageAcceptance},
        validation::{Rejection, ValidMessage},
    },
    Task,
};

impl Task {
    pub(super) fn on_overlay(&mut self, event: Event) {
        let now = self.clock.now_ms();
        match event {
            Event::Connected(node) => self.on_connected(node),
            Event::Closed(node) => self.on_closed(node),
            Event::DialFailed { node, why } => {
                self.peers.failed(node, now);
                if self.throttle.should_log("dial", &node.to_string(), &why, now) {
                    info!(node = self.tickets.name(node), "the gossip connection (UDP) failed: {why}");
                }
            }
            Event::Refused => self.counts.connections_refused.add(1),
            Event::Message(message) => self.on_message(&message),
            Event::Misbehaved { node, how } => {
                let name = self.tickets.name(node);
                if self.throttle.should_log("neighbour", &name, &how, now) {
                    warn!(node = name, "a peer {how}");
                }
            }
        }
    }

    fn on_connected(&mut self, node: NodeId) {
        self.throttle.over("dial", &node.to_string());
        self.peers.connected(node, self.clock.now_ms());
        self.has_newcomers = true;
        debug!(node = self.tickets.name(node), "a gossip connection opened");
    }

    fn on_closed(&mut self, node: NodeId) {
        let now = self.clock.now_ms();
        self.is_changed = true;
        if !self.peers.closed(node, now) {
            debug!(node = self.tickets.name(node), "a gossip connection closed");
        } else if self.throttle.should_log("refused", &node.to_string(), "", now) {
            info!(
                node = self.tickets.name(node),
                "a peer closed a new gossip connection, which will be retried"
            );
        }
    }

    fn on_message(&mut self, message: &Message) {
        let now = self.clock.now_ms();
        self.counts.messages_in.add(1);
        self.counts.bytes_in.add(message.data.len() as u64);
        let judged = self.validator.validate(message, &mut self.tickets, &mut self.flood, now);
        let acceptance = judged.as_ref().map_or_else(Rejection::acceptance, |_| MessageAcceptance::Accept);
        self.overlay.judge(acceptance);
        match judged {
            Ok(valid) => {
                // A valid message counts against a neighbour only if it is the author.
                if message.author == Some(message.from) {
                    self.count_against(message.from);
                }
                self.accept_message(valid);
            }
            Err(fault) => self.on_fault(message, &fault),
        }
    }

    fn on_fault(&mut self, message: &Message, fault: &Rejection) {
        let author = message.author.map(|author| self.tickets.name(author));
        let neighbour = self.tickets.name(message.from);
        match fault {
            Rejection::TooMany => self.counts.rate_limited.add(1),
            _ => self.counts.invalid.add(1),
        }
        if self.throttle.should_log("fault", &neighbour, &fault.to_string(), self.clock.now_ms()) {
            warn!(author, neighbour, topic = ?message.topic, "a gossip message was rejected: {fault}");
        }
        self.count_against(message.from);
    }

    /// Counts a message against a neighbour, and bans it temporarily if it floods.
    fn count_against(&mut self, node: NodeId) {
        if self.flood.bans(node, self.clock.now_ms()) {
            let name = self.tickets.name(node);
            let minutes = flood::BAN_MS / 60_000;
            warn!(node = name, id = %node, minutes, "a peer is temporarily banned for flooding this node with gossip");
            self.counts.peers_banned.add(1);
            self.overlay.disallow(node);
        }
    }

    fn accept_message(&mut self, valid: ValidMessage) {
        match valid {
            ValidMessage::State(state) => {
                let node = state.profile.ticket.claim.node;
                self.reconnect_if_restarted(node, state.profile.incarnation);
                self.allow(node);
                self.feed(Input::Heard(state));
            }
            ValidMessage::Silent(nodes) => self.feed(Input::Silent(nodes)),
            ValidMessage::Summary(from, summary) => {
                for entry in &summary.roster {
                    self.allow(entry.profile.ticket.claim.node);
                }
                self.feed(Input::Summary { from, summary: Arc::new(*summary) });
            }
        }
    }
}
