//! Decides which peers to greet over the link and dial in the swarm, and when.
//!
//! The swarm admits only known nodes, so connecting takes a greeting over the link and then a dial. The node with the
//! lower id starts. The other tries after [`grace_ms`](PeerManager::new), since the path may be open in only one
//! direction. Reconnecting starts with a new greeting, since the peer may have restarted.
//!
//! A node starts with any configured peer or address in its roster, whose greeting has the member list. It then
//! connects to six nodes of its PoP, and to some of every other PoP.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    net::SocketAddr,
};

use starling_proto::{Backoff, NodeId, UnixMs};

const RETRY: Backoff = Backoff::from_millis(100, 2_000);

/// So many peers are greeted or dialled at once. A new node thus learns the size of the mesh from its first greetings, before it
/// has connected to other PoPs that its delegates speak to.
const BUSY_MAX: usize = 6;

/// A connection that ended sooner was refused by the other side.
const REFUSED_WITHIN_MS: u64 = 1_000;

/// The next step in connecting to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Greet(NodeId, SocketAddr),
    Dial(NodeId, SocketAddr),
}

/// All wanted and connected peers.
pub(super) struct PeerManager {
    me: NodeId,
    grace_ms: u64,
    peers: HashMap<NodeId, Peer>,
}

#[derive(Default)]
struct Peer {
    /// The peer's address; `None` if no connection is wanted.
    wanted: Option<SocketAddr>,
    /// Its place among the wanted peers; the lowest comes first.
    rank: usize,
    /// A greeting or dial is in progress.
    is_busy: bool,
    /// Greetings were exchanged since the last disconnect.
    is_greeted: bool,
    connected_ms: Option<UnixMs>,
    failures: u32,
    next_ms: UnixMs,
}

impl Peer {
    fn fail(&mut self, now: UnixMs) {
        self.is_busy = false;
        self.is_greeted = false;
        self.next_ms = now + RETRY.after_ms(self.failures);
        self.failures += 1;
    }
}

impl PeerManager {
    /// `grace_ms` is how long the node with the higher id waits for the other to start.
    pub fn new(me: NodeId, grace_ms: u64) -> Self {
        Self { me, grace_ms, peers: HashMap::new() }
    }

    /// Replaces the wanted peers, of which the most wanted comes first. Connected peers stay.
    pub fn want(&mut self, wanted: &[(NodeId, SocketAddr)], now: UnixMs) {
        let all: HashSet<_> = wanted.iter().map(|(node, _)| *node).collect();
        for (node, peer) in &mut self.peers {
            if peer.connected_ms.is_none() && !all.contains(node) {
                peer.wanted = None;
            }
        }
        for (rank, (node, address)) in wanted.iter().enumerate() {
            let peer = self.peers.entry(*node).or_default();
            peer.rank = rank;
            if peer.wanted.replace(*address) != Some(*address) {
                peer.failures = 0;
                peer.next_ms = now + if self.me < *node { 0 } else { self.grace_ms };
            }
        }
        self.peers.retain(|_, peer| peer.wanted.is_some() || peer.connected_ms.is_some() || peer.is_busy);
    }

    /// Returns up to `room` due steps. Each peer is busy until its outcome is reported.
    pub fn due(&mut self, room: usize, now: UnixMs) -> Vec<Step> {
        let room = room.min(BUSY_MAX.saturating_sub(self.peers.values().filter(|peer| peer.is_busy).count()));
        let is_due = |peer: &Peer| !peer.is_busy && peer.connected_ms.is_none() && now >= peer.next_ms;
        let due = self.peers.iter_mut().filter(|(_, peer)| is_due(peer));
        let mut due = Vec::from_iter(due.filter_map(|(node, peer)| Some((*node, peer.wanted?, peer))));
        // Peers that cannot be reached must not keep the others waiting.
        due.sort_unstable_by_key(|(node, _, peer)| (!peer.is_greeted, peer.failures, peer.rank, *node));

        let begin = |(node, address, peer): (NodeId, SocketAddr, &mut Peer)| {
            peer.is_busy = true;
            if peer.is_greeted { Step::Dial(node, address) } else { Step::Greet(node, address) }
        };
        due.into_iter().take(room).map(begin).collect()
    }

    /// It greeted, or answered a greeting: it knows this node.
    pub fn greeted(&mut self, node: NodeId, now: UnixMs) {
        let grace = if self.me < node { 0 } else { self.grace_ms };
        if let Some(peer) = self.peers.get_mut(&node)
            && !peer.is_greeted
        {
            peer.is_greeted = true;
            peer.is_busy = false;
            peer.next_ms = now + grace;
        }
    }

    /// A step failed.
    pub fn failed(&mut self, node: NodeId, now: UnixMs) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.fail(now);
        }
    }

    /// The swarm has a connection.
    pub fn connected(&mut self, node: NodeId, now: UnixMs) {
        let peer = self.peers.entry(node).or_default();
        peer.is_busy = false;
        peer.connected_ms.get_or_insert(now);
    }

    /// Records that the last connection closed. Returns whether it was refused rather than lost.
    pub fn closed(&mut self, node: NodeId, now: UnixMs) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        let since = peer.connected_ms.take().unwrap_or(now);
        let is_refused = now.saturating_sub(since) < REFUSED_WITHIN_MS;
        if !is_refused {
            peer.failures = 0;
        }
        peer.fail(now);
        is_refused
    }

    /// Whether a greeting or dial is in progress.
    pub fn is_busy(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_busy)
    }

    pub fn all_connected(&self) -> BTreeSet<NodeId> {
        self.connected_before(UnixMs::MAX)
    }

    pub fn connected_before(&self, at_ms: UnixMs) -> BTreeSet<NodeId> {
        let connected =
            self.peers.iter().filter(|(_, peer)| peer.connected_ms.is_some_and(|since| since < at_ms));
        connected.map(|(node, _)| *node).collect()
    }

    pub fn is_connected(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.connected_ms.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(n: u8) -> NodeId {
        NodeId::from_bytes([n; 32])
    }

    fn wanted(n: u8) -> (NodeId, SocketAddr) {
        (node(n), SocketAddr::from(([127, 0, 0, 1], n.into())))
    }

    fn steps(peers: &mut PeerManager, until: UnixMs) -> Vec<(UnixMs, Step)> {
        (0..until)
            .step_by(10)
            .flat_map(|now| peers.due(9, now).into_iter().map(move |step| (now, step)))
            .collect()
    }

    #[test]
    fn the_lower_id_begins_and_the_other_after_a_grace() {
        let mut low = PeerManager::new(node(1), 300);
        low.want(&[wanted(2)], 0);
        assert_eq!(steps(&mut low, 1_000), [(0, Step::Greet(node(2), wanted(2).1))]);
        let mut high = PeerManager::new(node(2), 300);
        high.want(&[wanted(1)], 0);
        assert_eq!(steps(&mut high, 1_000), [(300, Step::Greet(node(1), wanted(1).1))]);
    }

    #[test]
    fn the_most_wanted_come_first_and_unreachable_ones_make_room() {
        let mut peers = PeerManager::new(node(1), 300);
        peers.want(&Vec::from_iter((2..=20).rev().map(wanted)), 0);
        let greetings = |numbers: [u8; BUSY_MAX]| numbers.map(|n| Step::Greet(node(n), wanted(n).1));
        assert_eq!(peers.due(99, 0), greetings([20, 19, 18, 17, 16, 15]));
        assert_eq!(peers.due(99, 1_000), []);

        for n in 15..=20 {
            peers.failed(node(n), 2_000);
        }
        assert_eq!(peers.due(99, 9_000), greetings([14, 13, 12, 11, 10, 9]));
    }

    #[test]
    fn a_greeting_comes_before_the_dial_whoever_greeted() {
        let mut peers = PeerManager::new(node(1), 300);
        peers.want(&[wanted(2), wanted(3)], 0);
        peers.greeted(node(2), 0);
        let due = peers.due(9, 0);
        assert!(due.contains(&Step::Dial(node(2), wanted(2).1)), "{due:?}");
        assert!(due.contains(&Step::Greet(node(3), wanted(3).1)), "{due:?}");
        peers.greeted(node(3), 10);
        assert_eq!(peers.due(9, 10), [Step::Dial(node(3), wanted(3).1)]);
    }

    #[test]
    fn a_refusing_peer_is_retried_with_backoff_and_greeted_again() {
        let mut peers = PeerManager::new(node(1), 300);
        peers.want(&[wanted(2)], 0);
        let mut tries = Vec::new();
        for now in (0..8_000).step_by(10) {
            for step in peers.due(9, now) {
                match step {
                    Step::Greet(..) => peers.greeted(node(2), now),
                    Step::Dial(..) => {
                        peers.connected(node(2), now);
                        assert!(peers.closed(node(2), now));
                        tries.push(now);
                    }
                }
            }
        }
        assert!(tries.len() < 10, "{tries:?}");
        assert!(tries.windows(2).all(|pair| pair[1] - pair[0] <= 2_020), "{tries:?}");
    }

    #[test]
    fn a_lost_connection_is_made_again_unless_it_is_no_longer_wanted() {
        let mut peers = PeerManager::new(node(1), 300);
        peers.want(&[wanted(2), wanted(3)], 0);
        for n in [2, 3] {
            peers.connected(node(n), 0);
        }
        assert_eq!(peers.due(9, 5_000), []);
        assert!(!peers.closed(node(2), 5_000) && !peers.closed(node(3), 5_000));
        peers.want(&[wanted(2)], 5_000);
        assert_eq!(peers.due(9, 5_100), [Step::Greet(node(2), wanted(2).1)]);
    }
}
