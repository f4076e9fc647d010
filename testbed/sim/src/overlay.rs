//! Gossip's connections. A message floods only over those that the nodes have dialled, and only through nodes that accept it.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use starling_cluster::gossip::overlay::{Event, Message, MessageAcceptance, Overlay, Topic};
use starling_proto::NodeId;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    cpu,
    link::handshake,
    node::Node,
    process::Process,
    world::{address_of, number_at},
};

/// QUIC ends a connection on which nothing arrives for so many seconds.
const IDLE_S: u32 = 6;

/// When each machine gets its first copy of a message.
type Arrivals = Arc<Mutex<Vec<Option<Instant>>>>;

/// What other nodes reach of a node's overlay.
pub struct Port {
    inbox: mpsc::UnboundedSender<(Event, Option<Arrivals>)>,
    hears_summaries: AtomicBool,
    allowed: Mutex<BTreeSet<NodeId>>,
    connections: Mutex<Vec<Connection>>,
}

/// One end of a connection.
struct Connection {
    peer: &'static Node,
    silent_s: u32,
}

pub struct Flooding {
    process: &'static Process,
    port: Arc<Port>,
    inbox: mpsc::UnboundedReceiver<(Event, Option<Arrivals>)>,
    unjudged: Option<(Message, Arrivals)>,
}

impl Port {
    /// Takes a summary of a replayed PoP, and returns whether it listens to those.
    pub fn hear(&self, summary: &Message) -> bool {
        self.hears_summaries.load(Relaxed) && self.inbox.send((Event::Message(summary.clone()), None)).is_ok()
    }

    fn tell(&self, event: Event) {
        // Gossip stops before its process does.
        let _ = self.inbox.send((event, None));
    }

    fn is_connected_to(&self, peer: &Node) -> bool {
        self.connections.lock().iter().any(|open| std::ptr::eq(open.peer, peer))
    }

    fn open(&self, peer: &'static Node) {
        self.connections.lock().retain(|open| !std::ptr::eq(open.peer, peer));
        self.connections.lock().push(Connection { peer, silent_s: 0 });
        self.tell(Event::Connected(peer.id));
    }

    /// Returns the peers of the connections that it has closed.
    fn close(&self, is_meant: impl FnMut(&mut Connection) -> bool) -> Vec<&'static Node> {
        let mut connections = self.connections.lock();
        let closed = Vec::from_iter(connections.extract_if(.., is_meant).map(|open| open.peer));
        for peer in closed.iter().filter(|peer| connections.iter().all(|open| open.peer.id != peer.id)) {
            self.tell(Event::Closed(peer.id));
        }
        closed
    }
}

impl Flooding {
    pub fn new(process: &'static Process) -> (Self, Arc<Port>) {
        let (sender, inbox) = mpsc::unbounded_channel();
        let port = Arc::new(Port {
            inbox: sender,
            hears_summaries: true.into(),
            allowed: Mutex::default(),
            connections: Mutex::default(),
        });
        (Self { process, port: port.clone(), inbox, unjudged: None }, port)
    }

    fn node(&self) -> &'static Node {
        self.process.node.get().expect("gossip runs only after the start")
    }

    /// Returns whether a neighbour subscribes to the message. A copy that would come second is left out.
    fn flood(&self, message: &Message, arrivals: &Arrivals) -> bool {
        let (me, network) = (self.node(), &self.process.world.network);
        let is_global = matches!(message.topic, Some(Topic::World | Topic::Departures));
        let (mut has_subscriber, now) = (false, Instant::now());
        for &Connection { peer, .. } in self.port.connections.lock().iter() {
            let is_deaf = message.topic == Some(Topic::World) && !peer.port.hears_summaries.load(Relaxed);
            if is_deaf || (!is_global && peer.process.site().pop != me.process.site().pop) {
                continue;
            }
            has_subscriber = true;
            let (from, to) = (me.process.number, peer.process.number);
            let Some(at) = network.delay(from, to).map(|delay| now + delay) else { continue };
            if arrivals.lock()[to].is_some_and(|first| first <= at) || !is_heard(me, peer) {
                continue;
            }
            arrivals.lock()[to] = Some(at);
            let (message, arrivals) = (Message { from: me.id, ..message.clone() }, arrivals.clone());
            tokio::spawn(async move {
                sleep_until(at).await;
                if arrivals.lock()[to] == Some(at) {
                    network.count(from, to, 0, &message.data);
                    let _ = peer.port.inbox.send((Event::Message(message), Some(arrivals)));
                }
            });
        }
        has_subscriber
    }
}

impl Overlay for Flooding {
    fn listening(&self) -> SocketAddr {
        address_of(self.process.number)
    }

    fn allow(&mut self, node: NodeId) {
        self.port.allowed.lock().insert(node);
    }

    fn disallow(&mut self, node: NodeId) {
        self.port.allowed.lock().remove(&node);
        self.disconnect(node);
    }

    fn dial(&mut self, node: NodeId, address: SocketAddr) -> Result<(), String> {
        let me = self.node();
        self.process.spawn(async move {
            let peer = handshake(me, number_at(address), None).await;
            match peer.filter(|peer| peer.id == node && !peer.port.inbox.is_closed()) {
                Some(peer) if peer.port.allowed.lock().contains(&me.id) => {
                    me.port.open(peer);
                    peer.port.open(me);
                }
                // A stranger is sent away after the handshake.
                Some(peer) => {
                    me.port.open(peer);
                    me.port.close(|open| std::ptr::eq(open.peer, peer));
                    peer.port.tell(Event::Refused);
                }
                None => me.port.tell(Event::DialFailed { node, why: "the handshake failed".to_owned() }),
            }
        });
        Ok(())
    }

    fn disconnect(&mut self, node: NodeId) {
        for peer in self.port.close(|open| open.peer.id == node) {
            if self.process.world.network.delay(self.process.number, peer.process.number).is_some() {
                peer.port.close(|open| std::ptr::eq(open.peer, self.node()));
            }
        }
    }

    fn connected(&self) -> Vec<NodeId> {
        self.port.connections.lock().iter().map(|open| open.peer.id).collect()
    }

    fn connections(&self) -> u64 {
        self.port.connections.lock().len() as u64
    }

    fn has_earlier_neighbour(&self) -> bool {
        false
    }

    fn hear_summaries(&mut self, hears: bool) {
        self.port.hears_summaries.store(hears, Relaxed);
    }

    fn publish(&mut self, topic: Topic, data: Vec<u8>) -> Result<bool, String> {
        let (me, mut arrivals) = (self.node().id, vec![None; self.process.world.machines.len()]);
        arrivals[self.process.number] = Some(Instant::now());
        let message = Message { from: me, author: Some(me), topic: Some(topic), data: data.into() };
        Ok(self.flood(&message, &Arc::new(Mutex::new(arrivals))))
    }

    fn judge(&mut self, acceptance: MessageAcceptance) {
        if let (Some((message, arrivals)), MessageAcceptance::Accept) = (self.unjudged.take(), acceptance) {
            self.flood(&message, &arrivals);
        }
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        let (event, arrivals) = ready!(self.inbox.poll_recv(context)).expect("the port holds a sender");
        if let Event::Message(message) = &event {
            self.process.world.network.traffic.lock()[self.process.number].messages += 1;
            self.process.spend(cpu::GOSSIP_MESSAGE);
            self.unjudged = arrivals.map(|arrivals| (message.clone(), arrivals));
        }
        Poll::Ready(event)
    }
}

/// Ends a node's connections that have fallen silent.
pub async fn expire_connections(node: &'static Node) {
    let network = &node.process.world.network;
    loop {
        sleep(Duration::from_secs(1)).await;
        node.port.close(|open| {
            let works = is_heard(node, open.peer)
                && network.is_open_both_ways(node.process.number, open.peer.process.number);
            open.silent_s = if works { 0 } else { open.silent_s + 1 };
            open.silent_s >= IDLE_S
        });
    }
}

fn is_heard(node: &Node, by: &Node) -> bool {
    by.process.is_running() && by.port.is_connected_to(node)
}
