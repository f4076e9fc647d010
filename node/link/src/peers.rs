//! Per-peer state: idle connections, counters and latency. Evicting inactive peers bounds it.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use starling_base::listen::{Rate, RateLimiter};
use starling_proto::NodeId;
use tokio::sync::Semaphore;

use super::{ack::AckTimes, connections::Connections, frame::Framed, metrics::Counters, settings::Limits};

/// The limit of concurrent calls to one peer.
pub(super) const CALLS_MAX: usize = 64;

/// An idle connection to a peer.
struct Idle {
    framed: Framed,
    address: SocketAddr,
    since: Instant,
}

pub(super) struct PeerEntry {
    pub(super) id: NodeId,
    /// Permits for outbound fetches.
    pub(super) asking: Arc<Semaphore>,
    /// Permits for outbound calls. They are separate, so that fetches cannot starve pings.
    pub(super) calling: Arc<Semaphore>,
    /// Permits for inbound fetches.
    pub(super) answering: Arc<Semaphore>,
    pub(super) counters: Counters,
    pub(super) acks: Mutex<AckTimes>,
    rate: Mutex<RateLimiter>,
    /// The protocol version of the latest outbound connection, or 0 before the first.
    pub(super) protocol: AtomicU8,
    /// The latest expiry among the tickets that the peer presented on any connection.
    pub(super) admitted_ms: AtomicU64,
    /// QUIC connections to it.
    pub(super) quic: Connections,
    /// A stack of idle TCP connections, so that surplus ones age and are closed.
    idle: Mutex<Vec<Idle>>,
    idle_max: usize,
    /// Milliseconds since the link started.
    seen_ms: AtomicU64,
}

impl PeerEntry {
    /// Takes a usable idle connection, and discards expired or closed ones.
    pub(super) fn take_idle(&self, address: SocketAddr, idle_timeout: Duration) -> Option<Framed> {
        loop {
            let mut idle = self.idle.lock().pop()?;
            let is_good =
                idle.address == address && idle.since.elapsed() < idle_timeout && idle.framed.is_reusable();
            if is_good {
                return Some(idle.framed);
            }
        }
    }

    /// Keeps a connection for the next request.
    pub(super) fn keep_idle(&self, mut framed: Framed, address: SocketAddr) {
        framed.rest();
        let mut idle = self.idle.lock();
        if idle.len() < self.idle_max {
            idle.push(Idle { framed, address, since: Instant::now() });
        }
    }

    /// Discards the idle connections of a peer that has gone.
    pub(super) fn drop_idle(&self) {
        let dropped = std::mem::take(&mut *self.idle.lock());
        drop(dropped);
    }

    fn close_old(&self, idle_timeout: Duration) {
        let mut old = Vec::new();
        let mut idle = self.idle.lock();
        let young = idle.iter().position(|idle| idle.since.elapsed() < idle_timeout).unwrap_or(idle.len());
        old.extend(idle.drain(..young));
        // Each close is a system call, so it happens outside the lock.
        drop(idle);
        drop(old);
        self.quic.close_idle(idle_timeout);
    }
}

/// The recently active peers.
pub(super) struct Peers {
    entries: Mutex<HashMap<NodeId, Arc<PeerEntry>>>,
    limits: Limits,
    requests_max: usize,
    started: Instant,
}

impl Peers {
    pub(super) fn new(limits: Limits, requests_max: usize) -> Self {
        Self { entries: Mutex::default(), limits, requests_max, started: Instant::now() }
    }

    /// Gets or creates the peer's entry.
    pub(super) fn of(&self, id: NodeId) -> Arc<PeerEntry> {
        let now_ms = self.now_ms();
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&id) {
            entry.seen_ms.store(now_ms, Relaxed);
            return entry.clone();
        }
        if entries.len() >= self.limits.peers_max {
            forget_oldest(&mut entries);
        }
        let entry = Arc::new(PeerEntry {
            id,
            asking: Arc::new(Semaphore::new(self.requests_max)),
            calling: Arc::new(Semaphore::new(CALLS_MAX)),
            answering: Arc::new(Semaphore::new(self.requests_max)),
            counters: Counters::default(),
            acks: Mutex::default(),
            rate: Mutex::default(),
            protocol: AtomicU8::new(0),
            admitted_ms: AtomicU64::new(0),
            quic: Connections::new(self.requests_max, self.limits.wide_fetches_max),
            idle: Mutex::default(),
            idle_max: self.requests_max,
            seen_ms: AtomicU64::new(now_ms),
        });
        entries.insert(id, entry.clone());
        entry
    }

    pub(super) fn get(&self, id: NodeId) -> Option<Arc<PeerEntry>> {
        self.entries.lock().get(&id).cloned()
    }

    /// Counts a request of the peer against its rate limit.
    pub(super) fn is_within_rate(&self, peer: &PeerEntry) -> bool {
        peer.rate.lock().allows(Rate::per_second(self.limits.requests_per_s_max), self.now_ms())
    }

    /// Closes expired idle connections, and evicts inactive peers.
    pub(super) fn prune(&self, idle_timeout: Duration) {
        for entry in self.all() {
            entry.close_old(idle_timeout);
        }
        let oldest_ms = self.now_ms().saturating_sub(millis(self.limits.forget_after));
        // Connections and requests hold a reference to the entry.
        self.entries
            .lock()
            .retain(|_, entry| Arc::strong_count(entry) > 1 || entry.seen_ms.load(Relaxed) >= oldest_ms);
    }

    /// Closes the idle TCP connections.
    pub(super) fn close(&self) {
        for entry in self.all() {
            entry.drop_idle();
        }
    }

    /// The fetches in progress to and from a peer.
    pub(super) fn in_flight(&self, peer: &PeerEntry) -> (usize, usize) {
        let taken = |permits: &Semaphore| self.requests_max - permits.available_permits();
        (taken(&peer.asking), taken(&peer.answering))
    }

    pub(super) fn all(&self) -> Vec<Arc<PeerEntry>> {
        self.entries.lock().values().cloned().collect()
    }

    fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }
}

/// Evicts the oldest unused entry. If all are in use, the table grows by one.
fn forget_oldest(entries: &mut HashMap<NodeId, Arc<PeerEntry>>) {
    let unused = entries.values().filter(|entry| Arc::strong_count(entry) == 1);
    if let Some(oldest) = unused.min_by_key(|entry| entry.seen_ms.load(Relaxed)).map(|entry| entry.id) {
        entries.remove(&oldest);
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
