//! The libp2p swarm: what it is made of, where it listens, and how its topics are called.

#![allow(unreachable_code, reason = "`NetworkBehaviour` converts the events of behaviours that have none")]

use std::{
    collections::HashSet,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use libp2p::{
    Multiaddr, Swarm, SwarmBuilder,
    allow_block_list::{self, AllowedPeers},
    connection_limits::{self, ConnectionLimits},
    gossipsub::{
        self, IdentTopic, MaxCountSubscriptionFilter, MessageAuthenticity, MessageId, PeerScoreParams,
        PeerScoreThresholds, TopicScoreParams, ValidationMode, WhitelistSubscriptionFilter,
    },
    identify,
    multiaddr::Protocol,
    ping,
    swarm::NetworkBehaviour,
};
use libp2p_identity::Keypair;
use starling_proto::{
    ticket::Claim,
    wire::{self, Message as _},
};

use super::{GossipError, Settings};

/// Connections that one peer may hold: both sides may have dialled at once, and an old one may linger.
const CONNECTIONS_PER_PEER_MAX: u32 = 4;

/// Pending handshakes in each direction. This bounds the state that unauthenticated peers can cause.
const HANDSHAKES_MAX: u32 = 1_024;

/// A handshake that takes longer is given up. Between starved nodes one takes seconds, and a repetition no less.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The overhead of a gossipsub message: author, signature, topic and sequence number.
const ENVELOPE_BYTES_MAX: usize = 4 << 10;

/// The most message ids in one IHAVE; other peers get the rest. A peer closes the stream on an oversized control
/// message, and after a few times stops receiving from this node. The first release reads 16 KiB, and an id has 46
/// bytes.
const IDS_MAX: usize = 300;

/// The size limit of received control messages.
const CONTROL_BYTES_MAX: usize = 256 << 10;

/// Peers need only a few topics. Further subscriptions are ignored.
const TOPICS_PER_PEER_MAX: usize = 16;

/// Tracks subscriptions only to this node's own topics.
type OwnTopics = MaxCountSubscriptionFilter<WhitelistSubscriptionFilter>;

/// The protocols of every connection.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    /// Comes first: what it refuses, the others never see.
    pub allowed: allow_block_list::Behaviour<AllowedPeers>,
    pub limits: connection_limits::Behaviour,
    pub gossip: gossipsub::Behaviour<gossipsub::IdentityTransform, OwnTopics>,
    pub identify: identify::Behaviour,
    pub ping: ping::Behaviour,
}

/// The topics of a node.
#[derive(Clone)]
pub(super) struct Topics {
    /// Heartbeats of its PoP.
    pub pop: IdentTopic,
    /// Summaries of all PoPs.
    pub world: IdentTopic,
    /// Reports of silent nodes in its PoP. A neighbour that does not subscribe runs an earlier release.
    pub watch: IdentTopic,
    /// Graceful stops in all PoPs.
    pub departures: IdentTopic,
}

impl Topics {
    pub fn of(claim: &Claim) -> Self {
        Self {
            pop: IdentTopic::new(format!("pop/{}/{}", claim.region, claim.pop)),
            world: IdentTopic::new("world"),
            watch: IdentTopic::new(format!("watch/{}/{}", claim.region, claim.pop)),
            departures: IdentTopic::new("departures"),
        }
    }

    fn all(&self) -> [&IdentTopic; 4] {
        [&self.pop, &self.world, &self.watch, &self.departures]
    }
}

/// Builds a swarm with no listener and an empty allow list.
pub(super) fn build(
    keypair: &Keypair,
    topics: &Topics,
    settings: &Settings,
) -> Result<Swarm<Behaviour>, GossipError> {
    let behaviour = behaviour(keypair, topics, settings).map_err(GossipError::Swarm)?;
    // `Members` detects failures. This timeout only frees resources and notices broken paths.
    let idle_ms = settings.members.dead_after_ms.clamp(2_000, 30_000);
    let swarm = SwarmBuilder::with_existing_identity(keypair.clone())
        .with_tokio()
        .with_quic_config(|mut quic| {
            quic.handshake_timeout = HANDSHAKE_TIMEOUT;
            quic.max_idle_timeout = u32::try_from(idle_ms).expect("clamped to 30 s");
            quic.keep_alive_interval = Duration::from_millis(idle_ms / 3);
            quic.max_concurrent_stream_limit = 64;
            quic.max_stream_data = 1 << 20;
            quic.max_connection_data = 4 << 20;
            quic
        })
        .with_behaviour(|_| behaviour)
        .unwrap_or_else(|never| never)
        // Idle connections stay open, because this module decides when to close them.
        .with_swarm_config(|swarm| {
            swarm.with_idle_connection_timeout(Duration::from_secs(u64::from(u32::MAX)))
        })
        .build();
    Ok(swarm)
}

fn behaviour(keypair: &Keypair, topics: &Topics, settings: &Settings) -> Result<Behaviour, String> {
    let connections_max = u32::try_from(settings.connections_max).unwrap_or(u32::MAX);
    let limits = ConnectionLimits::default()
        .with_max_pending_incoming(Some(HANDSHAKES_MAX))
        .with_max_pending_outgoing(Some(HANDSHAKES_MAX))
        .with_max_established(Some(connections_max))
        .with_max_established_per_peer(Some(CONNECTIONS_PER_PEER_MAX));
    // Peers learn addresses from greetings, so identify sends none.
    let identify = identify::Config::new("/starling/1".to_owned(), keypair.public())
        .with_agent_version(format!("starling/{}", env!("CARGO_PKG_VERSION")))
        .with_hide_listen_addrs(true)
        .with_cache_size(0);
    Ok(Behaviour {
        allowed: allow_block_list::Behaviour::default(),
        limits: connection_limits::Behaviour::new(limits),
        gossip: gossip(keypair, topics, settings)?,
        identify: identify::Behaviour::new(identify),
        ping: ping::Behaviour::new(ping::Config::new()),
    })
}

fn gossip(
    keypair: &Keypair,
    topics: &Topics,
    settings: &Settings,
) -> Result<gossipsub::Behaviour<gossipsub::IdentityTransform, OwnTopics>, String> {
    let filter = MaxCountSubscriptionFilter {
        filter: WhitelistSubscriptionFilter(HashSet::from(topics.all().map(IdentTopic::hash))),
        max_subscribed_topics: TOPICS_PER_PEER_MAX,
        max_subscriptions_per_request: TOPICS_PER_PEER_MAX,
    };
    let signed = MessageAuthenticity::Signed(keypair.clone());
    let config = config(settings.members.heartbeat_ms, &topics.world)?;
    let mut gossip = gossipsub::Behaviour::new_with_subscription_filter(signed, config, filter)?;
    gossip.with_peer_score(score(topics), thresholds())?;
    for topic in topics.all() {
        gossip.subscribe(topic).map_err(|error| error.to_string())?;
    }
    Ok(gossip)
}

fn config(heartbeat_ms: u64, world: &IdentTopic) -> Result<gossipsub::Config, String> {
    let heartbeat_ms = heartbeat_ms.clamp(100, 1_000);
    gossipsub::ConfigBuilder::default()
        .validation_mode(ValidationMode::Strict)
        .validate_messages()
        .message_id_fn(message_id)
        .max_transmit_size(wire::Gossip::BYTES_MAX + ENVELOPE_BYTES_MAX)
        // A heartbeat goes directly to every connected neighbour, and again over the topic mesh. The indirect copy
        // distinguishes a lossy path from a dead node.
        .flood_publish(true)
        // A listener verifies each copy of every PoP's summary, so it gets three or four, and not six to twelve.
        .mesh_outbound_min_for_topic(1, world.hash())
        .mesh_n_low_for_topic(2, world.hash())
        .mesh_n_for_topic(3, world.hash())
        .mesh_n_high_for_topic(5, world.hash())
        // Each heartbeat offers the ids of recent messages to so many further peers, in a packet for each.
        .gossip_lazy(2)
        .gossip_factor(0.1)
        .heartbeat_initial_delay(Duration::from_millis(heartbeat_ms / 2))
        // These rounds only repair the topic mesh and lost messages, and are a large part of what an idle node does.
        .heartbeat_interval(Duration::from_millis((2 * heartbeat_ms).min(1_000)))
        .duplicate_cache_time(Duration::from_secs(60))
        .max_publish_messages(512)
        .max_control_messages_sent(IDS_MAX)
        .max_control_message_size(CONTROL_BYTES_MAX)
        .connection_handler_queue_len(1024)
        .build()
        .map_err(|error| error.to_string())
}

/// Only invalid messages lower a peer's score. Low activity and shared addresses do not, because PoPs are small, quiet
/// and often behind one address.
fn score(topics: &Topics) -> PeerScoreParams {
    let topic = TopicScoreParams {
        topic_weight: 1.0,
        time_in_mesh_weight: 0.0,
        first_message_deliveries_weight: 0.0,
        mesh_message_deliveries_weight: 0.0,
        mesh_failure_penalty_weight: 0.0,
        // Nine at once are past the thresholds; they are forgotten within half a minute.
        invalid_message_deliveries_weight: -1.0,
        invalid_message_deliveries_decay: 0.9,
        ..TopicScoreParams::default()
    };
    PeerScoreParams {
        topics: topics.all().map(|name| (name.hash(), topic.clone())).into(),
        ip_colocation_factor_weight: 0.0,
        behaviour_penalty_weight: -1.0,
        behaviour_penalty_threshold: 6.0,
        behaviour_penalty_decay: 0.9,
        retain_score: Duration::from_secs(60),
        ..PeerScoreParams::default()
    }
}

fn thresholds() -> PeerScoreThresholds {
    PeerScoreThresholds { opportunistic_graft_threshold: 0.0, ..PeerScoreThresholds::default() }
}

/// Author and sequence number: what strict validation makes every message have.
fn message_id(message: &gossipsub::Message) -> MessageId {
    let mut id = message.source.map(|author| author.to_bytes()).unwrap_or_default();
    id.extend_from_slice(&message.sequence_number.unwrap_or_default().to_be_bytes());
    MessageId::from(id)
}

/// Has the swarm listen: when this returns, the port is taken. Port 0 takes any that is free.
pub(super) fn listen(swarm: &mut Swarm<Behaviour>, address: SocketAddr) -> Result<SocketAddr, GossipError> {
    // The transport tells which port it was given only later; a port that is found first is known at once.
    const TRIES: usize = 16;
    let failed = |detail: String| GossipError::Listen { address, detail };
    let mut last = String::new();
    for _ in 0..if address.port() == 0 { TRIES } else { 1 } {
        let mut address = address;
        if address.port() == 0 {
            let free = UdpSocket::bind(address).and_then(|socket| socket.local_addr());
            address.set_port(free.map_err(|error| failed(error.to_string()))?.port());
        }
        match swarm.listen_on(multiaddr(address)) {
            Ok(_) => return Ok(address),
            Err(error) => last = error.to_string(),
        }
    }
    Err(failed(last))
}

/// Where a swarm listens, as libp2p writes it.
pub(super) fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Udp(address.port())).with(Protocol::QuicV1)
}

#[cfg(test)]
mod tests {
    use starling_proto::{NodeId, ticket::NAME_BYTES_MAX};

    use super::*;

    /// Regression: in a PoP of more than 113 nodes, the ids of three heartbeat rounds exceeded a peer's read limit.
    /// Streams closed, and neighbours declared each other dead.
    #[test]
    fn a_control_message_always_fits_the_limit_of_the_first_release() {
        const FIRST_RELEASE_READS: usize = 16 << 10;
        let config = config(500, &IdentTopic::new("world")).expect("it is consistent");
        let message = gossipsub::Message {
            source: Some(NodeId::from_bytes([7; 32]).peer_id()),
            data: Vec::new(),
            sequence_number: Some(u64::MAX),
            topic: IdentTopic::new("world").hash(),
        };
        // Each has a tag and a length before it, as the topic has, which names region and PoP.
        let name = message_id(&message).0.len() + 2;
        let told = config.max_control_messages_sent() * name + 2 * NAME_BYTES_MAX + 32;
        assert!(told <= FIRST_RELEASE_READS && told <= config.max_control_message_size(), "{told}");
        assert!(
            config.max_control_message_size() > FIRST_RELEASE_READS,
            "nodes of the first release tell more"
        );
    }
}
