//! The thread that moves packets between the filter's device and the other nodes.
//!
//! It never waits for a write. A packet that a full buffer loses is sent again by its client, and so is a question.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::SocketAddr,
    os::fd::AsFd,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio_util::sync::CancellationToken;

use crate::{
    Flows, Node, Parts, Port,
    message::{Claims, FLOWS_PER_QUESTION, Message, Pieces},
    own_connections::{Found, OwnConnections},
    packet::Flow,
    peers::{PING_EVERY, Peer, Peers, Tag},
    quic::OwnPort,
    search::{Action, STEP_EVERY, Search},
};

/// So many packets are read from one side before the other has its turn.
const BATCH_PACKETS: usize = 64;
/// An unreachable node is pinged at this interval, so that its problem ends by itself.
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// So many ICMP errors are read between two pings. The kernel drops those that exceed the socket's buffer.
const REFUSALS_MAX: usize = 1_024;
const PACKET_BYTES_MAX: usize = 64 << 10;

pub(crate) struct Forwarder {
    flows: Flows,
    port: Port,
    address: SocketAddr,
    quic_ports: Vec<OwnPort>,
    nodes: Box<dyn Fn() -> Vec<Node> + Send>,
    /// The nodes from which `peers` was made.
    listed: Vec<Node>,
    peers: Arc<Peers>,
    device: Option<Arc<File>>,
    own_connections: OwnConnections,
    search: Search,
    pieces: Pieces,
    next_retry: Instant,
}

impl Forwarder {
    pub fn new(flows: Flows, parts: Parts) -> io::Result<Self> {
        Ok(Self {
            flows,
            port: parts.port,
            address: parts.address,
            quic_ports: parts.quic_listeners.into_iter().map(OwnPort::new).collect::<io::Result<_>>()?,
            nodes: parts.nodes,
            listed: Vec::new(),
            peers: Arc::default(),
            device: None,
            own_connections: OwnConnections::open()?,
            search: Search::new(parts.search_rate, rand::random(), Instant::now()),
            pieces: Pieces::default(),
            next_retry: Instant::now(),
        })
    }

    pub fn run(mut self, stop: &CancellationToken) {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        let (mut next_ping, mut next_step) = (Instant::now(), Instant::now());
        while !stop.is_cancelled() && !self.flows.0.handed_over.is_cancelled() {
            self.device = self.flows.0.device.load_full();
            let now = Instant::now();
            if now >= next_ping {
                next_ping = now + PING_EVERY;
                self.follow_mesh(now);
            }
            self.read_messages(&mut buffer, now);
            self.read_device(&mut buffer, now);
            if now >= next_step {
                next_step = now + STEP_EVERY;
                self.search.step(&self.peers, now);
            }
            for action in self.search.take_actions() {
                self.act(action);
            }
            let next = if self.search.is_searching() { next_step.min(next_ping) } else { next_ping };
            self.wait(next.saturating_duration_since(Instant::now()));
        }
    }

    fn wait(&self, limit: Duration) {
        let files = self.device.iter().map(AsFd::as_fd).chain([self.port.receiver.as_fd()]);
        let mut files = Vec::from_iter(files.map(|file| PollFd::new(file, PollFlags::POLLIN)));
        // `poll` counts whole milliseconds, and would spin through the last one.
        let limit = PollTimeout::try_from(limit.as_millis() + 1).expect("it is below a second");
        // After a signal, the loop only comes round early.
        let _ = poll(&mut files, limit);
    }

    /// Learns the mesh's current nodes, and pings those that get packets.
    fn follow_mesh(&mut self, now: Instant) {
        let nodes = (self.nodes)();
        if nodes != self.listed || self.peers.has_expired(now) {
            self.peers = Arc::new(self.peers.renewed(nodes.clone(), now));
            self.flows.0.peers.store(Arc::clone(&self.peers));
            self.listed = nodes;
        }
        for address in std::iter::from_fn(|| self.port.next_refusal()).take(REFUSALS_MAX) {
            if let Some(peer) = self.peers.0.values().find(|peer| peer.address == address) {
                peer.note_refusal();
            }
        }

        let is_retry = now >= self.next_retry;
        if is_retry {
            self.next_retry = now + RETRY_EVERY;
        }
        let is_due = |peer: &Peer| peer.take_ping() || (is_retry && peer.is_unreachable());
        for (node, peer) in self.peers.0.iter().filter(|(_, peer)| is_due(peer)) {
            let _ = self.flows.send(*node, peer.address, &Message::Ping { reply_to: self.address });
        }
        self.flows.0.counters.connections.set(self.search.owned_count() as u64);
    }

    fn read_device(&mut self, buffer: &mut [u8], now: Instant) {
        let Some(mut device) = self.device.as_deref() else { return };
        for _ in 0..BATCH_PACKETS {
            match device.read(buffer) {
                Ok(length) => {
                    // The kernel also sends its own packets there, such as router solicitations.
                    if let Some(flow) = Flow::of(&buffer[..length]) {
                        self.search.add_packet(
                            flow,
                            Bytes::copy_from_slice(&buffer[..length]),
                            &self.peers,
                            now,
                        );
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) => {
                    // A deleted device is readable for ever. The filter's owner notices its loss too, and brings another.
                    tracing::debug!(%error, "the filter's device cannot be read");
                    self.flows.0.device.compare_and_swap(&self.device, None);
                    return;
                }
            }
        }
    }

    fn read_messages(&mut self, buffer: &mut [u8], now: Instant) {
        for _ in 0..BATCH_PACKETS {
            let Ok(length) = self.port.receiver.recv(buffer) else { return };
            let Some((sender, message)) = self.flows.0.sealer.open(&mut buffer[..length]) else { continue };
            if let Some(peer) = self.peers.0.get(&sender) {
                peer.note_message();
            }
            self.handle(sender, message, now);
        }
    }

    fn handle(&mut self, sender: Tag, message: Message, now: Instant) {
        let counters = &self.flows.0.counters;
        match message {
            Message::Question { number, reply_to, flows } => match self.claims_of(&flows) {
                Ok(claims) => drop(self.flows.send(sender, reply_to, &Message::Answer { number, claims })),
                // The other node asks again.
                Err(error) => tracing::debug!(%error, "the kernel's connections cannot be looked up"),
            },
            Message::Answer { number, claims } => self.search.add_answer(sender, number, claims, now),
            Message::Ping { reply_to } => drop(self.flows.send(sender, reply_to, &Message::Pong)),
            // Any message shows that its sender runs.
            Message::Pong => {}
            Message::Tcp(packet) => match self.write_device(&packet) {
                Ok(_) => counters.tcp_received.increment(),
                Err(_) => counters.tcp_dropped.increment(),
            },
            // A former process of this node has received it from the client.
            Message::Quic { client, service, datagram } if sender == self.flows.0.ids.me => {
                self.flows.route(&datagram, client, service);
            }
            Message::Quic { client, service, datagram } => {
                let envelope = self.flows.0.envelopes.close(&datagram, client, service.ip());
                match self
                    .quic_ports
                    .iter()
                    .find(|port| port.serves(service))
                    .map(|port| port.send(&envelope))
                {
                    Some(Ok(_)) => counters.quic_received.increment(),
                    _ => counters.quic_dropped.increment(),
                }
            }
            Message::Piece(piece) => {
                if let Some(whole) = self.pieces.add(sender, piece) {
                    self.handle(sender, whole, now);
                }
            }
        }
    }

    fn claims_of(&self, flows: &[Flow]) -> io::Result<Claims> {
        let mut claims = Claims::default();
        // Without a device, this node could not take their packets.
        if self.device.is_none() {
            return Ok(claims);
        }
        for (place, flow) in flows.iter().take(FLOWS_PER_QUESTION).enumerate() {
            match self.own_connections.find(*flow)? {
                Some(Found::Open) => claims.open |= 1 << place,
                Some(Found::Closing) => claims.closing |= 1 << place,
                None => {}
            }
        }
        Ok(claims)
    }

    fn act(&self, action: Action) {
        let counters = &self.flows.0.counters;
        match action {
            Action::Pass { to, packet } => {
                let sent = self.peers.0.get(&to).map(|peer| {
                    peer.note_packet();
                    self.flows.send(to, peer.address, &Message::Tcp(packet))
                });
                match sent {
                    Some(Ok(())) => counters.tcp_passed.increment(),
                    _ => counters.tcp_dropped.increment(),
                }
            }
            Action::Return(packet) => match self.write_device(&packet) {
                Ok(_) => counters.tcp_unclaimed.increment(),
                Err(_) => counters.tcp_dropped.increment(),
            },
            Action::Dropped(count) => counters.tcp_dropped.add(count as u64),
            Action::Ask { to, number, flows, bytes } => {
                if let Some(peer) = self.peers.0.get(&to) {
                    counters.search_bytes.add(bytes as u64);
                    let question = Message::Question { number, reply_to: self.address, flows };
                    let _ = self.flows.send(to, peer.address, &question);
                }
            }
        }
    }

    fn write_device(&self, packet: &[u8]) -> io::Result<usize> {
        self.device.as_deref().ok_or(io::ErrorKind::NotConnected)?.write(packet)
    }
}
