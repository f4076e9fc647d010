//! One question about several connections, and the nodes that have yet to answer it.

use std::time::{Duration, Instant};

use starling_proto::Backoff;

use crate::{
    message::Claims,
    packet::Flow,
    peers::{Peers, Tag},
};

/// The pauses before a question is repeated.
const REPEAT: Backoff = Backoff::from_millis(200, 800);
/// The other nodes are asked this long after the likely owners, unless those answer earlier.
const HEAD_START: Duration = Duration::from_millis(200);
/// A node that the mesh does not see alive.
pub(super) const ABSENT: Patience = Patience { timeout: Duration::from_secs(1), questions_min: 2 };
/// A live node may only be busy. One of an earlier release never answers.
pub(super) const LIVE: Patience = Patience { timeout: Duration::from_secs(3), questions_min: 4 };

/// At most this much of a question and its answer is not the connections: the headers of IPv6 and UDP, and two seals.
const EXCHANGE_BYTES: usize = 216;
const FLOW_BYTES_V4: usize = 16;
const FLOW_BYTES_V6: usize = 40;

/// What it takes until a node's silence counts as a denial.
pub(super) struct Patience {
    /// It counts from the first question that the budget has allowed.
    pub timeout: Duration,
    /// Fewer questions, or their answers, may all have been lost.
    questions_min: u32,
}

pub(super) struct Question {
    pub flows: Vec<Flow>,
    /// One bit for each connection that has no owner yet.
    pub unowned: u32,
    /// One bit for each connection whose owner has closed it. That may be an earlier connection from the same port, so a node that has
    /// it open overrules that owner.
    pub only_closing: u32,
    pub spent_bytes: usize,
    pub awaited: Vec<Awaited>,
}

pub(super) struct Awaited {
    pub node: Tag,
    due: Instant,
    times_asked: u32,
    /// When it was first asked, or else when the question began.
    since: Instant,
}

impl Question {
    /// Asks the `likely` owners first. Connections move in crowds, so that usually spares the other nodes.
    pub fn new(flows: Vec<Flow>, peers: &Peers, likely: &[Tag], now: Instant) -> Self {
        let awaited = peers.0.keys().map(|node| {
            let is_first = likely.is_empty() || likely.contains(node);
            Awaited {
                node: *node,
                due: if is_first { now } else { now + HEAD_START },
                times_asked: 0,
                since: now,
            }
        });
        Self {
            unowned: (1 << flows.len()) - 1,
            only_closing: 0,
            flows,
            spent_bytes: 0,
            awaited: awaited.collect(),
        }
    }

    /// What asking one node costs.
    pub fn exchange_bytes(&self) -> usize {
        let bytes = |flow: &Flow| if flow.client.is_ipv4() { FLOW_BYTES_V4 } else { FLOW_BYTES_V6 };
        EXCHANGE_BYTES + self.flows.iter().map(bytes).sum::<usize>()
    }

    /// Returns the connections that this answer is the first to claim.
    pub fn take_answer(&mut self, from: Tag, claims: Claims, now: Instant) -> Vec<Flow> {
        self.awaited.retain(|one| one.node != from);
        let first_claims = (claims.open | claims.closing) & self.unowned;
        self.unowned &= !first_claims;
        self.only_closing = (self.only_closing | first_claims) & !claims.open;
        if self.unowned == 0 {
            // A doubt is not worth a question to every node of a large mesh.
            self.awaited.retain(|one| one.times_asked > 0);
        } else if self.awaited.iter().all(|one| one.times_asked == 0) {
            for one in &mut self.awaited {
                one.due = now;
            }
        }
        self.select(first_claims)
    }

    pub fn select(&self, bits: u32) -> Vec<Flow> {
        self.flows
            .iter()
            .enumerate()
            .filter(|(place, _)| bits >> place & 1 == 1)
            .map(|(_, flow)| *flow)
            .collect()
    }

    pub fn is_over(&self, peers: &Peers, now: Instant) -> bool {
        self.unowned | self.only_closing == 0
            || self.awaited.iter().all(|one| now - one.since >= one.patience(peers).timeout)
    }

    /// Whether the budget has allowed enough questions to each node that has not answered.
    pub fn was_thorough(&self, peers: &Peers) -> bool {
        self.awaited.iter().all(|one| one.times_asked >= one.patience(peers).questions_min)
    }
}

impl Awaited {
    /// A node that the budget has not reached in time is left out, so that the question ends.
    pub fn is_due(&self, now: Instant) -> bool {
        self.due <= now && now - self.since < LIVE.timeout
    }

    pub fn note_asked(&mut self, now: Instant) {
        if self.times_asked == 0 {
            self.since = now;
        }
        self.due = now + REPEAT.after(self.times_asked);
        self.times_asked += 1;
    }

    fn patience(&self, peers: &Peers) -> Patience {
        if peers.0.get(&self.node).is_some_and(|peer| peer.is_alive) { LIVE } else { ABSENT }
    }
}
