//! Swarm event handling.

use std::sync::Arc;

use libp2p::{
    allow_block_list::NotAllowed,
    gossipsub::{self, MessageAcceptance, MessageId},
    identify,
    swarm::{ListenError, SwarmEvent},
};
use libp2p_identity::PeerId;
use starling_proto::{NodeId, members::Input};
use tracing::{debug, error, info, warn};

use super::{
    super::{
        flood,
        swarm::BehaviourEvent,
        validation::{Rejection, ValidMessage},
    },
    Task,
};

impl Task {
    pub(super) fn on_swarm(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event),
            SwarmEvent::ConnectionEstablished { peer_id, .. } => self.on_connected(&peer_id),
            SwarmEvent::ConnectionClosed { peer_id, num_established: 0, .. } => self.on_closed(&peer_id),
            SwarmEvent::OutgoingConnectionError { peer_id: Some(peer), error, .. } => {
                let Ok(node) = NodeId::of_peer(&peer) else { return };
                let now = self.clock.now_ms();
                self.peers.failed(node, now);
                let why = error.to_string();
                if self.throttle.should_log("dial", &node.to_string(), &why, now) {
                    info!(node = self.tickets.name(node), "the gossip connection (UDP) failed: {why}");
                }
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, peer_id, .. } => {
                self.on_refused(&send_back_addr.to_string(), &error, peer_id);
            }
            SwarmEvent::ListenerClosed { reason, .. } => {
                error!(address = %self.listening, ?reason, "the gossip listener has closed");
            }
            SwarmEvent::ListenerError { error, .. } => {
                let (text, now) = (error.to_string(), self.clock.now_ms());
                let should_log = self.throttle.should_log("listener", "", &text, now);
                if should_log {
                    error!(address = %self.listening, "the gossip listener failed: {text}");
                }
            }
            _ => {}
        }
    }

    fn on_connected(&mut self, peer: &PeerId) {
        let Ok(node) = NodeId::of_peer(peer) else { return };
        self.throttle.over("dial", &node.to_string());
        self.peers.connected(node, self.clock.now_ms());
        self.has_newcomers = true;
        debug!(node = self.tickets.name(node), "a gossip connection opened");
    }

    fn on_closed(&mut self, peer: &PeerId) {
        let Ok(node) = NodeId::of_peer(peer) else { return };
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

    /// Handles a connection refused as unknown or over the limit.
    fn on_refused(&mut self, address: &str, error: &ListenError, peer: Option<PeerId>) {
        self.counts.connections_refused.add(1);
        let ListenError::Denied { cause } = error else {
            return debug!(address, %error, "an incoming gossip connection failed");
        };
        let is_stranger = cause.downcast_ref::<NotAllowed>().is_some();
        let why = if is_stranger { "the peer is not admitted (yet)".to_owned() } else { cause.to_string() };
        let ip = address.split("/udp/").next().unwrap_or(address);
        if self.throttle.should_log("stranger", ip, &why, self.clock.now_ms()) {
            let peer = peer.map(|peer| peer.to_base58());
            info!(address, peer, "a gossip connection was refused: {why}");
        }
    }

    fn on_behaviour(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Gossip(gossipsub::Event::Message { propagation_source, message_id, message }) => {
                self.on_message(propagation_source, &message_id, &message);
            }
            BehaviourEvent::Gossip(gossipsub::Event::GossipsubNotSupported { peer_id }) => {
                self.complain(&peer_id, "does not support gossipsub");
            }
            BehaviourEvent::Gossip(gossipsub::Event::SlowPeer { peer_id, .. }) => {
                self.complain(&peer_id, "reads gossip too slowly");
            }
            BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. })
                if info.protocol_version != "/starling/1" =>
            {
                self.complain(&peer_id, &format!("speaks {:?}", info.protocol_version));
            }
            _ => {}
        }
    }

    fn complain(&mut self, peer: &PeerId, what: &str) {
        let name = NodeId::of_peer(peer).map_or_else(|_| peer.to_base58(), |node| self.tickets.name(node));
        if self.throttle.should_log("neighbour", &name, what, self.clock.now_ms()) {
            warn!(node = name, "a peer {what}");
        }
    }

    fn on_message(&mut self, from: PeerId, id: &MessageId, message: &gossipsub::Message) {
        let now = self.clock.now_ms();
        self.counts.messages_in.add(1);
        self.counts.bytes_in.add(message.data.len() as u64);
        let judged = self.validator.validate(message, &mut self.tickets, &mut self.flood, now);
        let acceptance = judged.as_ref().map_or_else(Rejection::acceptance, |_| MessageAcceptance::Accept);
        self.swarm.behaviour_mut().gossip.report_message_validation_result(id, &from, acceptance);
        match judged {
            Ok(valid) => {
                // A valid message counts against a neighbour only if it is the author.
                if message.source == Some(from) {
                    self.count_against(&from);
                }
                self.accept_message(valid);
            }
            Err(fault) => self.on_fault(&from, message, &fault),
        }
    }

    fn on_fault(&mut self, from: &PeerId, message: &gossipsub::Message, fault: &Rejection) {
        let name = |peer: &PeerId| match NodeId::of_peer(peer) {
            Ok(node) => self.tickets.name(node),
            Err(_) => peer.to_base58(),
        };
        let author = message.source.as_ref().map(name);
        let neighbour = name(from);
        match fault {
            Rejection::TooMany => self.counts.rate_limited.add(1),
            _ => self.counts.invalid.add(1),
        }
        if self.throttle.should_log("fault", &neighbour, &fault.to_string(), self.clock.now_ms()) {
            warn!(author, neighbour, topic = %message.topic, "a gossip message was rejected: {fault}");
        }
        self.count_against(from);
    }

    /// Counts a message against a neighbour, and bans it temporarily if it floods.
    fn count_against(&mut self, from: &PeerId) {
        let Ok(node) = NodeId::of_peer(from) else { return };
        if self.flood.bans(node, self.clock.now_ms()) {
            let name = self.tickets.name(node);
            let minutes = flood::BAN_MS / 60_000;
            warn!(node = name, id = %node, minutes, "a peer is temporarily banned for flooding this node with gossip");
            self.counts.peers_banned.add(1);
            self.swarm.behaviour_mut().allowed.disallow_peer(*from);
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
