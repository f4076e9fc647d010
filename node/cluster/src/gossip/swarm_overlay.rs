//! The libp2p swarm as gossip's [`Overlay`].

use std::{
    net::SocketAddr,
    task::{Context, Poll, ready},
};

use futures_util::StreamExt;
use libp2p::{
    Swarm,
    allow_block_list::NotAllowed,
    gossipsub::{self, MessageAcceptance, MessageId, PublishError, TopicHash},
    identify,
    swarm::{DialError, ListenError, SwarmEvent, dial_opts::DialOpts},
};
use libp2p_identity::PeerId;
use starling_base::{clock::Clock, identity::Identity};
use starling_proto::NodeId;
use tracing::{debug, error, info};

use super::{
    GossipError, Settings,
    log_throttle::LogThrottle,
    overlay::{Event, Message, Overlay, Topic},
    swarm::{self, Behaviour, BehaviourEvent, Topics},
};

pub(super) struct SwarmOverlay {
    swarm: Swarm<Behaviour>,
    topics: Topics,
    listening: SocketAddr,
    unjudged: Option<(MessageId, PeerId)>,
    clock: Clock,
    throttle: LogThrottle,
}

impl SwarmOverlay {
    pub fn bind(settings: &Settings, identity: &Identity) -> Result<Box<Self>, GossipError> {
        let topics = Topics::of(&identity.ticket.claim);
        let mut swarm = swarm::build(&identity.keypair, &topics, settings)?;
        let listening = swarm::listen(&mut swarm, settings.listen)?;
        Ok(Box::new(Self {
            swarm,
            topics,
            listening,
            unjudged: None,
            clock: Clock::start(),
            throttle: LogThrottle::default(),
        }))
    }

    fn hash(&self, topic: Topic) -> TopicHash {
        match topic {
            Topic::Pop => self.topics.pop.hash(),
            Topic::World => self.topics.world.hash(),
            Topic::Watch => self.topics.watch.hash(),
            Topic::Departures => self.topics.departures.hash(),
        }
    }

    fn on_swarm(&mut self, event: SwarmEvent<BehaviourEvent>) -> Option<Event> {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event),
            SwarmEvent::ConnectionEstablished { peer_id, .. } => node_of(&peer_id).map(Event::Connected),
            SwarmEvent::ConnectionClosed { peer_id, num_established: 0, .. } => {
                node_of(&peer_id).map(Event::Closed)
            }
            SwarmEvent::OutgoingConnectionError { peer_id: Some(peer), error, .. } => {
                Some(Event::DialFailed { node: node_of(&peer)?, why: error.to_string() })
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, peer_id, .. } => {
                self.on_refused(&send_back_addr.to_string(), &error, peer_id);
                Some(Event::Refused)
            }
            SwarmEvent::ListenerClosed { reason, .. } => {
                error!(address = %self.listening, ?reason, "the gossip listener has closed");
                None
            }
            SwarmEvent::ListenerError { error, .. } => {
                if self.throttle.should_log("listener", "", &error.to_string(), self.clock.now_ms()) {
                    error!(address = %self.listening, "the gossip listener failed: {error}");
                }
                None
            }
            _ => None,
        }
    }

    fn on_behaviour(&mut self, event: BehaviourEvent) -> Option<Event> {
        let (peer, how) = match event {
            BehaviourEvent::Gossip(gossipsub::Event::Message { propagation_source, message_id, message }) => {
                self.unjudged = Some((message_id, propagation_source));

                let mut topics = [Topic::Pop, Topic::World, Topic::Watch, Topic::Departures].into_iter();
                return Some(Event::Message(Message {
                    from: node_of(&propagation_source)?,
                    author: message.source.as_ref().and_then(node_of),
                    topic: topics.find(|topic| self.hash(*topic) == message.topic),
                    data: message.data.into(),
                }));
            }
            BehaviourEvent::Gossip(gossipsub::Event::GossipsubNotSupported { peer_id }) => {
                (peer_id, "does not support gossipsub".to_owned())
            }
            BehaviourEvent::Gossip(gossipsub::Event::SlowPeer { peer_id, .. }) => {
                (peer_id, "reads gossip too slowly".to_owned())
            }
            BehaviourEvent::Identify(identify::Event::Received { peer_id, info, .. })
                if info.protocol_version != "/starling/1" =>
            {
                (peer_id, format!("speaks {:?}", info.protocol_version))
            }
            _ => return None,
        };
        Some(Event::Misbehaved { node: node_of(&peer)?, how })
    }

    /// Handles a connection refused as unknown or over the limit.
    fn on_refused(&mut self, address: &str, error: &ListenError, peer: Option<PeerId>) {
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
}

impl Overlay for SwarmOverlay {
    fn listening(&self) -> SocketAddr {
        self.listening
    }

    fn allow(&mut self, node: NodeId) {
        self.swarm.behaviour_mut().allowed.allow_peer(node.peer_id());
    }

    fn disallow(&mut self, node: NodeId) {
        self.swarm.behaviour_mut().allowed.disallow_peer(node.peer_id());
    }

    fn dial(&mut self, node: NodeId, address: SocketAddr) -> Result<(), String> {
        match self
            .swarm
            .dial(DialOpts::peer_id(node.peer_id()).addresses(vec![swarm::multiaddr(address)]).build())
        {
            // A dial is already in progress.
            Err(DialError::DialPeerConditionFalse(_)) => Ok(()),
            dialled => dialled.map_err(|error| error.to_string()),
        }
    }

    fn disconnect(&mut self, node: NodeId) {
        // This fails only if there is no connection.
        let _ = self.swarm.disconnect_peer_id(node.peer_id());
    }

    fn connected(&self) -> Vec<NodeId> {
        self.swarm.connected_peers().filter_map(node_of).collect()
    }

    fn connections(&self) -> u64 {
        self.swarm.network_info().connection_counters().num_established().into()
    }

    fn has_earlier_neighbour(&self) -> bool {
        let (pop, watch) = (self.topics.pop.hash(), self.topics.watch.hash());
        let mut peers = self.swarm.behaviour().gossip.all_peers();
        peers.any(|(_, topics)| topics.contains(&&pop) && !topics.contains(&&watch))
    }

    fn hear_summaries(&mut self, hears: bool) {
        let gossip = &mut self.swarm.behaviour_mut().gossip;
        if !hears {
            gossip.unsubscribe(&self.topics.world);
        } else if let Err(error) = gossip.subscribe(&self.topics.world) {
            error!(%error, "this node cannot hear the summaries of other PoPs");
        }
    }

    fn publish(&mut self, topic: Topic, data: Vec<u8>) -> Result<bool, String> {
        let topic = self.hash(topic);
        match self.swarm.behaviour_mut().gossip.publish(topic, data) {
            Ok(_) => Ok(true),
            Err(PublishError::NoPeersSubscribedToTopic) => Ok(false),
            Err(error) => Err(error.to_string()),
        }
    }

    fn judge(&mut self, acceptance: MessageAcceptance) {
        if let Some((id, from)) = self.unjudged.take() {
            self.swarm.behaviour_mut().gossip.report_message_validation_result(&id, &from, acceptance);
        }
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        loop {
            let event = ready!(self.swarm.poll_next_unpin(context)).expect("a swarm never ends");
            if let Some(event) = self.on_swarm(event) {
                return Poll::Ready(event);
            }
        }
    }
}

fn node_of(peer: &PeerId) -> Option<NodeId> {
    NodeId::of_peer(peer).ok()
}
