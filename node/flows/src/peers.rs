//! The other nodes, and whether they answer.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use starling_proto::NodeId;

/// The interval at which a node pings those that it passes packets to.
pub(crate) const PING_EVERY: Duration = Duration::from_millis(200);
/// A node is silent once so many pings in a row are unanswered. The last has only just been sent.
const PINGS_OF_SILENCE: u8 = 5;
/// So many pings follow the last packet.
const PINGS_AFTER_PACKET: u8 = 25;
/// A live node is unreachable once so many pings in a row are unanswered.
const PINGS_OF_UNREACHABLE: u8 = 20;
/// A node that the mesh has forgotten may still finish its responses, or restart, for this long.
const FORMER_MEMBER_KEPT: Duration = Duration::from_secs(120);

/// The part of a node's id that messages and connection ids have room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Tag(pub [u8; Tag::BYTES]);

impl Tag {
    pub const BYTES: usize = 5;

    pub fn of(node: NodeId) -> Self {
        Self(*node.as_bytes().first_chunk().expect("an id is longer"))
    }
}

/// Another node, as the mesh knows it.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    pub id: NodeId,
    /// The UDP port of its link.
    pub address: SocketAddr,
    pub is_alive: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub id: NodeId,
    pub address: SocketAddr,
    pub is_alive: bool,
    /// When the mesh has forgotten it.
    forgotten: Option<Instant>,
    pings: Arc<Pings>,
}

#[derive(Debug, Default)]
struct Pings {
    left: AtomicU8,
    unanswered: AtomicU8,
    is_unreachable: AtomicBool,
    /// An ICMP error has come back since its last message.
    is_refusing: AtomicBool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Peers(pub HashMap<Tag, Peer>);

impl Peers {
    /// The peers after a change of the mesh.
    pub fn renewed(&self, nodes: Vec<Node>, now: Instant) -> Self {
        let mut peers = self.0.clone();
        peers.retain(|_, peer| {
            peer.is_alive = false;
            peer.forgotten.get_or_insert(now);
            !peer.has_expired(now)
        });
        for Node { id, address, is_alive } in nodes {
            let pings = self.0.get(&Tag::of(id)).map(|known| Arc::clone(&known.pings)).unwrap_or_default();
            peers.insert(Tag::of(id), Peer { id, address, is_alive, forgotten: None, pings });
        }
        Self(peers)
    }

    /// Whether a renewal would drop a former member.
    pub fn has_expired(&self, now: Instant) -> bool {
        self.0.values().any(|peer| peer.has_expired(now))
    }
}

impl Peer {
    fn has_expired(&self, now: Instant) -> bool {
        self.forgotten.is_some_and(|forgotten| now - forgotten >= FORMER_MEMBER_KEPT)
    }

    /// Whether its connections have ended with it. The mesh needs seconds to suspect a node of another PoP, but the machine of a
    /// killed one refuses at once.
    pub fn is_gone(&self) -> bool {
        let is_silent = self.pings.unanswered.load(Relaxed) >= PINGS_OF_SILENCE;
        is_silent && (!self.is_alive || self.pings.is_refusing.load(Relaxed))
    }

    pub fn note_refusal(&self) {
        self.pings.is_refusing.store(true, Relaxed);
    }

    /// Notes a packet for one of its connections, whose client needs to learn if it is gone.
    pub fn note_packet(&self) {
        self.pings.left.store(PINGS_AFTER_PACKET, Relaxed);
    }

    pub fn note_message(&self) {
        self.pings.unanswered.store(0, Relaxed);
        self.pings.is_unreachable.store(false, Relaxed);
        self.pings.is_refusing.store(false, Relaxed);
    }

    /// Whether it runs, and yet has answered nothing since it was last needed.
    pub fn is_unreachable(&self) -> bool {
        self.is_alive && self.pings.is_unreachable.load(Relaxed)
    }

    /// Notes that it has had ample time to answer.
    pub fn note_no_answer(&self) {
        self.pings.is_unreachable.store(self.is_alive, Relaxed);
    }

    /// Returns whether to ping it now. Call this every [`PING_EVERY`], from one thread.
    pub fn take_ping(&self) -> bool {
        let Pings { left, unanswered, .. } = &*self.pings;
        let is_due = left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        // Silence that nobody has checked lately shows nothing.
        unanswered.store(if is_due { unanswered.load(Relaxed).saturating_add(1) } else { 0 }, Relaxed);
        if unanswered.load(Relaxed) >= PINGS_OF_UNREACHABLE {
            self.note_no_answer();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: NodeId = NodeId::from_bytes([1; 32]);

    fn listed(is_alive: bool) -> Vec<Node> {
        vec![Node { id: ID, address: ([127, 0, 0, 1], 1).into(), is_alive }]
    }

    #[test]
    fn a_node_is_gone_only_while_it_is_silent_and_not_alive_or_refuses() {
        let now = Instant::now();
        let alive = Peers::default().renewed(listed(true), now);
        let left = alive.renewed(listed(false), now);
        let (alive, left) = (&alive.0[&Tag::of(ID)], &left.0[&Tag::of(ID)]);
        assert!(!left.take_ping(), "nobody waits for it");

        left.note_packet();
        for _ in 0..PINGS_OF_SILENCE {
            assert!(!left.is_gone() && left.take_ping());
        }
        assert!(left.is_gone() && !alive.is_gone());
        alive.note_refusal();
        assert!(alive.is_gone());
        left.note_message();
        assert!(!left.is_gone());

        while left.take_ping() {}
        assert!(!left.is_gone(), "it may have returned since the last ping");
    }

    #[test]
    fn a_live_node_that_answers_no_ping_is_unreachable_until_it_does() {
        let peers = Peers::default().renewed(listed(true), Instant::now());
        let peer = &peers.0[&Tag::of(ID)];
        peer.note_packet();
        while peer.take_ping() {}
        assert!(peer.is_unreachable());
        peer.note_message();
        assert!(!peer.is_unreachable());
    }

    #[test]
    fn a_node_that_has_left_the_mesh_is_kept_for_a_while() {
        let now = Instant::now();
        let left = Peers::default().renewed(listed(true), now).renewed(Vec::new(), now);
        assert!(!left.0[&Tag::of(ID)].is_alive);
        assert!(left.renewed(Vec::new(), now + FORMER_MEMBER_KEPT).0.is_empty());
    }
}
