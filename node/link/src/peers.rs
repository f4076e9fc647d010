//! Per-peer state: idle connections, counters and latency. Evicting inactive peers bounds it.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RwLock};
use starling_base::listen::{Rate, RateLimiter};
use starling_proto::NodeId;
use tokio::sync::Semaphore;

use super::{
    AskErrorKind,
    ack::AckTimes,
    connections::Connections,
    fallback::{STALLED_FOR, TcpState},
    metrics::Counters,
    path::{Path, PathStats},
    pool::Pool,
    settings::Limits,
    slots::Slots,
    warm::Demand,
};

/// The limit of concurrent calls to one peer.
pub(super) const CALLS_MAX: usize = 64;
/// The limit of concurrent handshakes with one peer, which refuses too many from one address.
pub(super) const DIALS_MAX: usize = super::HANDSHAKES_PER_ADDRESS_MAX * 3 / 4;

pub(super) struct PeerEntry {
    pub(super) id: NodeId,
    /// Permits for outbound fetches.
    pub(super) asking: Slots,
    /// Permits for outbound calls. They are separate, so that fetches cannot starve pings.
    pub(super) calling: Slots,
    /// Permits for inbound fetches.
    pub(super) answering: Slots,
    pub(super) counters: Counters,
    pub(super) acks: Mutex<AckTimes>,
    /// When a success was last reported, unless a failure has followed.
    pub(super) reported: Mutex<Option<tokio::time::Instant>>,
    rate: Mutex<RateLimiter>,
    /// The protocol version of the latest outbound connection, or 0 before the first.
    pub(super) protocol: AtomicU8,
    /// The latest expiry among the tickets that the peer presented on any connection.
    pub(super) admitted_ms: AtomicU64,
    /// The incarnation with which it last opened a connection.
    pub(super) incarnation: Mutex<Option<u64>>,
    /// QUIC connections to it.
    pub(super) quic: Connections,
    pub(super) pool: Pool,
    pub(super) dials: Semaphore,
    /// The same two for the [control plane](super::control).
    pub(super) control_pool: Pool,
    pub(super) control_dials: Semaphore,
    /// Permits for fetches from another PoP that wait for a new TCP connection.
    pub(super) awaiting_dial: Semaphore,
    pub(super) tcp: Mutex<TcpState>,
    /// The recent fetches from it, if it is in another PoP.
    pub(super) demand: Mutex<Option<Demand>>,
    /// Spare connections that have opened since the last failure.
    pub(super) spares_opened: AtomicUsize,
    /// Spare connections that are being opened or pinged.
    pub(super) warming: AtomicUsize,
    /// When it last answered the ping of a late fetch.
    pub(super) pinged: tokio::sync::Mutex<Option<Instant>>,
    pub(super) path: Mutex<Path>,
    /// Milliseconds since the link started.
    seen_ms: AtomicU64,
}

impl PeerEntry {
    pub(super) fn pool_of(&self, is_control: bool) -> &Pool {
        if is_control { &self.control_pool } else { &self.pool }
    }

    pub(super) fn count_failure(&self, kind: &AskErrorKind) {
        self.counters.failed(kind);
        if let AskErrorKind::NotAdmitted(why) = kind {
            tracing::warn!(node = %self.id, %why, "the handshake with a peer failed");
        }
        *self.reported.lock() = None;
    }

    /// Forgets what is known about TCP, after a connection has failed. The idle ones have probably failed too.
    pub(super) fn doubt_tcp(&self) {
        self.pool.clear();
        self.tcp.lock().set(TcpState::Unknown);
        self.spares_opened.store(0, Relaxed);
    }

    /// Gives up TCP, which has been silent while QUIC worked.
    pub(super) fn shun_tcp(&self) {
        self.pool.clear();
        *self.tcp.lock() = TcpState::Stalled { until: Instant::now() + STALLED_FOR };
    }

    pub(super) fn path_stats(&self) -> PathStats {
        let is_fallback = self.tcp.lock().fallback().is_some();
        self.path.lock().stats(is_fallback)
    }
}

/// The recently active peers.
pub(super) struct Peers {
    entries: RwLock<HashMap<NodeId, Arc<PeerEntry>>>,
    limits: Limits,
    requests_max: usize,
    started: Instant,
}

impl Peers {
    pub(super) fn new(limits: Limits, requests_max: usize) -> Self {
        Self { entries: RwLock::default(), limits, requests_max, started: Instant::now() }
    }

    /// Gets or creates the peer's entry.
    pub(super) fn of(&self, id: NodeId) -> Arc<PeerEntry> {
        let now_ms = self.now_ms();
        if let Some(entry) = self.get(id) {
            entry.seen_ms.store(now_ms, Relaxed);
            return entry;
        }
        let mut entries = self.entries.write();
        if entries.len() >= self.limits.peers_max {
            forget_oldest(&mut entries);
        }
        let entry = Arc::new(PeerEntry {
            id,
            asking: Slots::new(self.requests_max),
            calling: Slots::new(CALLS_MAX),
            answering: Slots::new(self.requests_max),
            counters: Counters::default(),
            acks: Mutex::default(),
            reported: Mutex::default(),
            rate: Mutex::default(),
            protocol: AtomicU8::new(0),
            admitted_ms: AtomicU64::new(0),
            incarnation: Mutex::default(),
            quic: Connections::new(Slots::total(self.requests_max), self.limits.wide_fetches_max),
            pool: Pool::new(self.requests_max),
            dials: Semaphore::new(DIALS_MAX),
            control_pool: Pool::new(CALLS_MAX),
            control_dials: Semaphore::new(super::HANDSHAKES_PER_ADDRESS_MAX - DIALS_MAX),
            awaiting_dial: Semaphore::new(2 * DIALS_MAX),
            tcp: Mutex::default(),
            demand: Mutex::default(),
            spares_opened: AtomicUsize::new(0),
            warming: AtomicUsize::new(0),
            pinged: tokio::sync::Mutex::default(),
            path: Mutex::default(),
            seen_ms: AtomicU64::new(now_ms),
        });
        entries.entry(id).or_insert(entry).clone()
    }

    pub(super) fn get(&self, id: NodeId) -> Option<Arc<PeerEntry>> {
        self.entries.read().get(&id).cloned()
    }

    /// Counts a request of the peer against its rate limit.
    pub(super) fn is_within_rate(&self, peer: &PeerEntry) -> bool {
        peer.rate.lock().allows(Rate::per_second(self.limits.requests_per_s_max), self.now_ms())
    }

    /// Closes idle and dead connections, advances the measurements, and evicts inactive peers.
    pub(super) fn prune(&self, idle_timeout: Duration, dead_after: Duration) {
        for entry in self.all() {
            entry.pool.prune(idle_timeout);
            entry.control_pool.prune(idle_timeout);
            entry.quic.prune(idle_timeout, dead_after);
            let bytes = [entry.counters.bytes_in.get(), entry.counters.bytes_out.get()];
            entry.path.lock().tick(Instant::now(), bytes);
        }
        let oldest_ms = self.now_ms().saturating_sub(millis(self.limits.forget_after));
        // Connections and requests hold a reference to the entry.
        self.entries
            .write()
            .retain(|_, entry| Arc::strong_count(entry) > 1 || entry.seen_ms.load(Relaxed) >= oldest_ms);
    }

    /// Closes the idle TCP connections.
    pub(super) fn close(&self) {
        for entry in self.all() {
            entry.pool.clear();
            entry.control_pool.clear();
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<PeerEntry>> {
        self.entries.read().values().cloned().collect()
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
