//! How gossip spreads: a model of gossipsub v1.1, one mesh of neighbours per topic.
//!
//! A subscriber keeps `degree` mesh neighbours (at most `degree_max`), and forwards each new message to all but its
//! sender. At each heartbeat it replaces neighbours silent for `idle` (GRAFT, which PRUNE may refuse), sends
//! keep-alives, and sends IHAVE to some non-neighbours, which reply with IWANT. Control messages suffer the same loss
//! as others.
//!
//! Not modelled: peer scores, IDONTWANT (so copies of messages above 1 kB are counted high), and the back-off
//! after a PRUNE (a random other node is asked instead).

use std::collections::VecDeque;

use super::{Micros, Node, Rng, Topic, messages::MessageId};

/// How the meshes are kept; the defaults are those of gossipsub, as the node sets it up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverlaySettings {
    /// Neighbours a node wants in each topic.
    pub degree: usize,
    /// Below this many it looks for more.
    pub degree_min: usize,
    /// At this many it refuses more.
    pub degree_max: usize,
    /// Non-neighbours that get an IHAVE at each heartbeat.
    pub lazy: usize,
    pub heartbeat: Micros,
    /// A neighbour that is silent for so long is given up: QUIC's idle timeout in libp2p.
    pub idle: Micros,
    /// How long seen messages are remembered and advertised.
    pub history: Micros,
    /// Connections of each node outside its PoP.
    pub others: usize,
    /// Flood publishing: a node's own messages go to all subscribed connections.
    pub flood: bool,
    /// Bytes around a message: author, sequence number, topic, signature and key in protobuf, QUIC, UDP, IP.
    pub frame_bytes: u32,
    /// Bytes of a control message (GRAFT, PRUNE, keep-alive), with framing.
    pub control_bytes: u32,
    /// Bytes of a message id in IHAVE and IWANT.
    pub name_bytes: u32,
}

impl Default for OverlaySettings {
    fn default() -> Self {
        Self {
            degree: 6,
            degree_min: 5,
            degree_max: 12,
            lazy: 6,
            heartbeat: 500_000,
            idle: 6_000_000,
            history: 1_500_000,
            others: 16,
            flood: true,
            frame_bytes: 240,
            control_bytes: 80,
            name_bytes: 50,
        }
    }
}

/// A control message between neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    Here,
    Graft,
    Prune,
    Have,
}

/// The meshes of all topics.
pub struct Overlay {
    settings: OverlaySettings,
    connections: Vec<Vec<Node>>,
    topics: Vec<Subscribers>,
    subscriptions: Vec<Vec<Subscription>>,
}

struct Subscribers {
    count: usize,
    /// Each node's subscriber index, starting at node `first`; [`NONE`] for non-subscribers.
    numbers: Vec<u32>,
    first: Node,
    /// Recently published messages, oldest first.
    recent: VecDeque<MessageId>,
    /// Messages no longer advertised but still in flight.
    lingering: Vec<MessageId>,
}

/// The number of a node that is no subscriber.
const NONE: u32 = u32::MAX;

/// A node in the mesh of one topic.
pub(super) struct Subscription {
    pub topic: Topic,
    mesh: Neighbours,
    /// Dropped neighbours and the end of their backoff.
    silent: Vec<(Node, Micros)>,
}

/// Up to [`DEGREE_MAX`] nodes, stored inline because forwarding is the hot path.
#[derive(Clone, Copy, Default)]
struct Neighbours {
    count: usize,
    nodes: [Node; DEGREE_MAX],
    received_at: [Micros; DEGREE_MAX],
}

/// The most neighbours a node may have in one topic, whatever the settings say.
const DEGREE_MAX: usize = 16;

impl Overlay {
    pub(super) fn new(settings: OverlaySettings, connections: Vec<Vec<Node>>) -> Self {
        let subscriptions = connections.iter().map(|_| Vec::new()).collect();
        Self { settings, connections, topics: Vec::new(), subscriptions }
    }

    pub(super) fn subscribe(&mut self, nodes: &[Node]) -> Topic {
        let topic = self.topics.len() as Topic;
        for node in nodes {
            let subscription = Subscription { topic, mesh: Neighbours::default(), silent: Vec::new() };
            self.subscriptions[*node as usize].push(subscription);
        }
        let (first, last) = (nodes.iter().min().copied(), nodes.iter().max().copied());
        let (first, last) = (first.unwrap_or_default(), last.unwrap_or_default());
        let mut numbers = vec![NONE; (last - first) as usize + 1];
        for (number, node) in nodes.iter().enumerate() {
            numbers[(node - first) as usize] = number as u32;
        }
        self.topics.push(Subscribers {
            count: nodes.len(),
            numbers,
            first,
            recent: VecDeque::new(),
            lingering: Vec::new(),
        });
        topic
    }

    pub fn settings(&self) -> &OverlaySettings {
        &self.settings
    }

    /// The neighbours of a node in a topic.
    pub fn neighbours(&self, node: Node, topic: Topic) -> &[Node] {
        self.subscription(node, topic).map_or(&[], |subscription| subscription.mesh.nodes())
    }

    /// The number of a node among the subscribers of a topic, if it is one.
    pub(super) fn number(&self, node: Node, topic: Topic) -> Option<u32> {
        let topic = &self.topics[topic as usize];
        let number = topic.numbers.get(node.checked_sub(topic.first)? as usize)?;
        (*number != NONE).then_some(*number)
    }

    /// All connections of a node that subscribe to a topic.
    pub(super) fn audience(&self, node: Node, topic: Topic) -> Vec<Node> {
        let connections = self.connections[node as usize].iter().copied();
        connections.filter(|other| self.number(*other, topic).is_some()).collect()
    }

    pub(super) fn subscribers(&self, topic: Topic) -> usize {
        self.topics[topic as usize].count
    }

    pub(super) fn recent(&self, topic: Topic) -> &VecDeque<MessageId> {
        &self.topics[topic as usize].recent
    }

    /// Every message of a topic that is still kept.
    pub(super) fn known(&self, topic: Topic) -> impl Iterator<Item = MessageId> {
        let topic = &self.topics[topic as usize];
        topic.recent.iter().chain(&topic.lingering).copied()
    }

    /// Returns the recent messages, and the older ones still in flight.
    pub(super) fn messages_of(&mut self, topic: Topic) -> (&mut VecDeque<MessageId>, &mut Vec<MessageId>) {
        let topic = &mut self.topics[topic as usize];
        (&mut topic.recent, &mut topic.lingering)
    }

    pub(super) fn topics(&self) -> Topic {
        self.topics.len() as Topic
    }

    pub(super) fn subscriptions(&self, node: Node) -> &[Subscription] {
        &self.subscriptions[node as usize]
    }

    fn subscription(&self, node: Node, topic: Topic) -> Option<&Subscription> {
        self.subscriptions[node as usize].iter().find(|subscription| subscription.topic == topic)
    }

    /// A node begins anew, without neighbours.
    pub(super) fn reset(&mut self, node: Node) {
        for subscription in &mut self.subscriptions[node as usize] {
            subscription.mesh.count = 0;
            subscription.silent.clear();
        }
    }

    /// Produces a node's heartbeat control messages. It grafts only nodes that seem `connected`.
    pub(super) fn on_heartbeat(
        &mut self,
        node: Node,
        now: Micros,
        rng: &mut Rng,
        connected: impl Fn(Node) -> bool,
    ) -> Vec<(Node, Topic, Control)> {
        let mut payload = Vec::new();
        for at in 0..self.subscriptions[node as usize].len() {
            let topic = self.subscriptions[node as usize][at].topic;
            let subscription = &mut self.subscriptions[node as usize][at];
            let idle = self.settings.idle;
            subscription.silent.retain(|(_, until)| *until > now);
            for gone in subscription.mesh.take_silent(now.saturating_sub(idle)) {
                subscription.silent.push((gone, now + 3 * idle));
                payload.push((gone, topic, Control::Prune));
            }

            let subscription = &self.subscriptions[node as usize][at];
            let candidates: Vec<Node> = self.connections[node as usize]
                .iter()
                .copied()
                .filter(|other| connected(*other) && self.number(*other, topic).is_some())
                .filter(|other| !subscription.mesh.nodes().contains(other))
                .filter(|other| subscription.silent.iter().all(|(one, _)| one != other))
                .collect();
            let missing = match subscription.mesh.count {
                few if few < self.settings.degree_min => self.settings.degree.min(DEGREE_MAX) - few,
                _ => 0,
            };
            let chosen = rng.choose(&candidates, missing + self.settings.lazy);
            let (grafted, told) = chosen.split_at(missing.min(chosen.len()));
            payload.extend(subscription.mesh.nodes().iter().map(|one| (*one, topic, Control::Here)));
            payload.extend(grafted.iter().map(|other| (*other, topic, Control::Graft)));
            payload.extend(told.iter().map(|other| (*other, topic, Control::Have)));
            let mesh = &mut self.subscriptions[node as usize][at].mesh;
            grafted.iter().for_each(|other| mesh.add(*other, now));
        }
        payload
    }

    /// Handles a control message and returns any reply.
    pub(super) fn on_message(
        &mut self,
        to: Node,
        from: Node,
        topic: Topic,
        word: Control,
        now: Micros,
    ) -> Option<Control> {
        let degree_max = self.settings.degree_max.min(DEGREE_MAX);
        let subscription =
            self.subscriptions[to as usize].iter_mut().find(|subscription| subscription.topic == topic)?;
        let known = subscription.mesh.nodes().iter().position(|one| *one == from);
        if let Some(known) = known {
            subscription.mesh.received_at[known] = now;
        }
        match (word, known) {
            (Control::Graft, None) if subscription.mesh.count < degree_max => {
                subscription.silent.retain(|(one, _)| *one != from);
                subscription.mesh.add(from, now);
                None
            }
            (Control::Graft | Control::Here, None) => Some(Control::Prune),
            (Control::Prune, Some(known)) => {
                subscription.mesh.remove(known);
                None
            }
            _ => None,
        }
    }
}

impl Neighbours {
    fn nodes(&self) -> &[Node] {
        &self.nodes[..self.count]
    }

    fn add(&mut self, node: Node, now: Micros) {
        (self.nodes[self.count], self.received_at[self.count]) = (node, now);
        self.count += 1;
    }

    fn remove(&mut self, at: usize) {
        self.count -= 1;
        (self.nodes[at], self.received_at[at]) = (self.nodes[self.count], self.received_at[self.count]);
    }

    /// Removes the neighbours not heard from after `since`.
    fn take_silent(&mut self, since: Micros) -> Vec<Node> {
        let mut silent = Vec::new();
        for at in (0..self.count).rev() {
            if self.received_at[at] <= since && since > 0 {
                silent.push(self.nodes[at]);
                self.remove(at);
            }
        }
        silent
    }
}
