//! A node: its cache, its fills, and what it answers.

use std::sync::Arc;

use super::{
    Body, InjectedBug, MS, Object, PeerMessage,
    peer::{Effects, Peer, Purpose, send},
};
use crate::{
    purge::{Purged, Stamp, Versions},
    sim::{Micros, Node},
};

/// A peer that does not answer in this time is passed over.
const PEER_TIMEOUT: Micros = 600 * MS;

/// The hops of a fetch; they only increase.
const CLIENT: u8 = 0;
const OWNER: u8 = 1;
const SHIELD: u8 = 2;

/// A fill in flight and its waiters.
pub(super) struct Fill {
    /// The versions applied before the origin request, if there is one.
    stamp: Stamp,
    clients: usize,
    /// Waiting peers, with their request ids and applied versions.
    peers: Vec<(Node, u32, Versions)>,
}

impl Peer {
    /// A client reads here.
    pub fn read(&mut self, object: Object, out: &mut Effects) {
        if let Some(fill) = self.fills.get_mut(&object) {
            fill.clients += 1;
        } else if let Some(body) = self.stored(object) {
            self.oracle.borrow_mut().serves(self.me, object, &body, &self.disk, true);
        } else {
            self.fill(object, CLIENT, out);
            self.fills.get_mut(&object).into_iter().for_each(|fill| fill.clients += 1);
        }
    }

    /// Handles a peer's fetch once this node has caught up with that peer (promise P2).
    pub fn fetched_by(&mut self, fetch: (Node, u32, Object, u8, Versions), out: &mut Effects) {
        let is_behind = !self.disk.applied().covers(&fetch.4);
        if is_behind && self.flaw != Some(InjectedBug::PeersAnswerWithoutCatchingUp) {
            let from = fetch.0;
            self.waiting.push(fetch);
            return self.compare(from, Purpose::Level, out);
        }
        let (from, number, object, hop, versions) = fetch;
        if let Some(fill) = self.fills.get_mut(&object) {
            fill.peers.push((from, number, versions));
        } else if let Some(body) = self.stored(object) {
            self.answer(from, number, object, &versions, body, out);
        } else {
            self.fill(object, hop, out);
            let fill = self.fills.get_mut(&object);
            fill.into_iter().for_each(|fill| fill.peers.push((from, number, versions.clone())));
        }
    }

    /// Resumes fetches that waited for this node to catch up.
    pub fn answer_waiting(&mut self, out: &mut Effects) {
        let applied = self.disk.applied().clone();
        let (ready, waiting) =
            std::mem::take(&mut self.waiting).into_iter().partition(|fetch| applied.covers(&fetch.4));
        self.waiting = waiting;
        for fetch in Vec::from_iter::<Vec<_>>(ready) {
            self.fetched_by(fetch, out);
        }
    }

    /// Returns the stored body if it needs no revalidation.
    fn stored(&self, object: Object) -> Option<Body> {
        let body = self.disk.objects.get(&object)?;
        let is_trusted =
            self.replica.is_caught_up() || self.flaw == Some(InjectedBug::ServesBeforeItCaughtUp);
        let is_purged = self.disk.check(object, &body.stamp, self.flaw) != Purged::No;
        (is_trusted && !is_purged).then(|| body.clone())
    }

    fn fill(&mut self, object: Object, hop: u8, out: &mut Effects) {
        let stamp = Arc::new(self.disk.applied().clone());
        self.fills.insert(object, Fill { stamp, clients: 0, peers: Vec::new() });
        let sites = self.directory.world().sites();
        let site = sites[self.me as usize];
        let owners = self.directory.world().pop(site.pop);
        let shields = self.directory.world().region(site.region);
        let owner = owners[object as usize % owners.len()];
        let shield = shields[object as usize % shields.len()];
        // What is stored and cannot be trusted is revalidated with the origin.
        let revalidates = self.disk.objects.contains_key(&object) && !self.replica.is_caught_up();
        let next = [(owner, OWNER), (shield, SHIELD)]
            .into_iter()
            .find(|(node, level)| *level > hop && *node != self.me && self.is_alive(*node));
        match next.filter(|_| !revalidates) {
            Some((node, hop)) => {
                let versions = self.disk.applied().clone();
                let fetch = |number| PeerMessage::Fetch { number, object, hop, versions };
                self.ask(node, Purpose::Fetch(object), PEER_TIMEOUT, out, fetch);
            }
            None => self.ask_origin(object, out),
        }
    }

    /// Asks the origin; the stamp is taken before.
    pub fn ask_origin(&mut self, object: Object, out: &mut Effects) {
        let Some(fill) = self.fills.get_mut(&object) else { return };
        fill.stamp = Arc::new(self.disk.applied().clone());
        let after = 5 * MS + self.rng.below(300 * MS);
        self.timer(self.me, Purpose::Origin(object), after, out);
    }

    /// Reads the origin's content now, and delivers it after a delay.
    pub fn origin_answers(&mut self, object: Object, out: &mut Effects) {
        let (content, given) = {
            let mut oracle = self.oracle.borrow_mut();
            (oracle.contents[object as usize], oracle.next())
        };
        let after = 5 * MS + self.rng.below(500 * MS);
        self.timer(self.me, Purpose::Given(object, content, given), after, out);
    }

    /// The origin's answer is here.
    pub fn given(&mut self, object: Object, content: u64, given: u64, out: &mut Effects) {
        let Some(fill) = self.fills.get(&object) else { return };
        let stamp = match self.flaw {
            Some(InjectedBug::StampTakenAfterAsking) => Arc::new(self.disk.applied().clone()),
            _ => fill.stamp.clone(),
        };
        self.filled(object, Body { content, stamp, given }, out);
    }

    /// Handles a peer's response, which carries the stamp of the origin fetch.
    pub fn fetched(&mut self, object: Object, mut body: Body, out: &mut Effects) {
        if self.flaw == Some(InjectedBug::StampedByWhoStores) {
            body.stamp = Arc::new(self.disk.applied().clone());
        }
        if self.flaw == Some(InjectedBug::BodiesOfPeersAreNotChecked) {
            return self.deliver(object, body, out);
        }
        self.filled(object, body, out);
    }

    /// The bytes are here: they are used if no purge came meanwhile.
    fn filled(&mut self, object: Object, body: Body, out: &mut Effects) {
        let is_purged = self.disk.check(object, &body.stamp, self.flaw) != Purged::No;
        if is_purged && self.flaw != Some(InjectedBug::FollowersAreNotChecked) {
            return self.ask_origin(object, out);
        }
        self.deliver(object, body, out);
    }

    fn deliver(&mut self, object: Object, body: Body, out: &mut Effects) {
        let Some(fill) = self.fills.remove(&object) else { return };
        for _ in 0..fill.clients {
            self.oracle.borrow_mut().serves(self.me, object, &body, &self.disk, false);
        }
        for (to, number, versions) in fill.peers {
            self.answer(to, number, object, &versions, body.clone(), out);
        }
        self.disk.objects.insert(object, body);
    }

    fn answer(
        &mut self,
        to: Node,
        number: u32,
        object: Object,
        requester: &Versions,
        body: Body,
        out: &mut Effects,
    ) {
        self.oracle.borrow_mut().answers(self.me, object, &body, requester);
        send(to, PeerMessage::Fetched { number, body }, out);
    }
}
