//! The cache's view of the mesh: members, peer requests, and which responses to keep a copy of.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{AcqRel, Relaxed},
        },
    },
    time::Duration,
};

use parking_lot::Mutex;
use starling_base::per_core::PerCore;
use starling_cluster::writes::Notices;
use starling_outcomes::sampling;
use starling_proto::{
    Key, NodeId, UnixMs,
    members::View,
    popularity::Popularity,
    purge::Catalog,
    ring::{self, Candidate, Hop, Plan, Ring, ShieldRings, shard_key},
    wire::LOOKUP_BODY_BYTES_MAX,
};
use starling_service::service::Service;
use tokio::sync::watch;

use crate::{futility::Futility, metrics::UpstreamCounters, peers::Peers};

/// How many shards of an object are checked for ownership. A longer object has shards on most nodes.
const SHARDS_LOOKED_AT: u64 = 64;

/// A non-owner keeps a copy after this many recent requests.
const KEPT_FROM_REQUESTS: u8 = 3;

/// It needs one more request for each such part of its memory that recent copies of small objects have taken. Further ones
/// would be evicted before their first hit.
const COPIES_MEMORY_PART: u64 = 4;

/// A skipped request to a previous owner may cost one to the origin, so this takes a long streak.
type PreviousFutility = Futility<256>;

/// A key may be advertised as hot after this many requests.
const HOTTEST_FROM_REQUESTS: u32 = 16;

/// Recent copies raise the number of requests that a copy needs by at most this.
const CROWDING_MAX: u64 = 128;

/// A core keeps this many requests between two merges. Of more, it keeps a sample.
const DEFERRED_MAX: usize = 512;

/// The half-life of request counts.
const WINDOW_MS: u64 = 10_000;

pub struct MeshParts {
    pub view: watch::Receiver<Arc<View>>,
    pub shields: watch::Receiver<Arc<ShieldRings>>,
    pub peers: Arc<dyn Peers>,
    /// They carry writes to the other nodes. A node whose log is not replicated has none.
    pub notices: Option<Notices>,
    pub settings: MeshSettings,
}

starling_proto::settings! {
    /// How the edge asks and answers peers. Its keys are in `[mesh]`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MeshSettings {
        /// A larger object is split into parts of this size, each with its own owner. The size must be a
        /// multiple of `store.slice_bytes`.
        shard_bytes: u64 = bytes(1 << 20..1 << 50).default("64MiB"),
        /// If a peer is unusually slow to accept a request, the node also looks in another peer's cache. It
        /// waits at least this long first.
        hedge_min as "hedge_min_ms": Duration = duration().default("20ms"),
        /// A request is hedged after this long at the latest, unless `hedge_min` is longer.
        hedge_max: Duration = internal(|| Duration::from_millis(250)),
        /// A peer may make no progress for this long, beyond the time that the service gives its origins.
        answer_timeout: Duration = internal(|| Duration::from_secs(120)),
        /// Inside a PoP, a body that cannot be resumed is buffered up to this size or time.
        held_back_bytes: usize = internal(|| 1 << 20),
        held_back_for: Duration = internal(|| Duration::from_millis(5)),
        /// The node refuses further requests of peers while it works on this many.
        peer_requests_max: usize = internal(|| starling_base::machine::Machine::current().scale(4_096, 2 << 20)),
    }
}

/// The mesh, as the cache sees it.
pub struct Mesh {
    pub view: watch::Receiver<Arc<View>>,
    shields: watch::Receiver<Arc<ShieldRings>>,
    pub peers: Arc<dyn Peers>,
    pub settings: MeshSettings,
    /// Request frequencies of this node's clients.
    popularity: Popularity,
    deferred: PerCore<Mutex<DeferredRequests>>,
    aged_ms: AtomicU64,
    /// The size of recent copies, which ages with the frequencies.
    copied_bytes: AtomicU64,
    memory_bytes: u64,
    previous: Mutex<Previous>,
    pub counters: UpstreamCounters,
}

/// What the requests to previous owners have found under these rings of the PoP and of its shields.
#[derive(Default)]
struct Previous {
    rings: (Arc<Ring>, Option<Arc<Ring>>),
    owners: HashMap<NodeId, Arc<PreviousFutility>>,
}

/// The requests of one core that the shared frequencies lack so far. Each has the same chance to be kept (reservoir
/// sampling), so the hottest keys keep their order.
#[derive(Default)]
struct DeferredRequests {
    keys: Vec<Key>,
    requests: u32,
}

impl DeferredRequests {
    fn add(&mut self, key: Key) {
        self.requests = self.requests.saturating_add(1);
        if self.keys.len() < DEFERRED_MAX {
            self.keys.push(key);
        } else if let Some(kept) = self.keys.get_mut((sampling::random() % self.requests) as usize) {
            *kept = key;
        }
    }

    fn take(&mut self) -> Vec<Key> {
        std::mem::take(self).keys
    }
}

impl Mesh {
    pub fn new(parts: MeshParts, memory_bytes: u64) -> Self {
        let MeshParts { view, shields, peers, settings, .. } = parts;

        Self {
            view,
            shields,
            peers,
            settings,
            popularity: Popularity::default(),
            deferred: PerCore::new(Mutex::default),
            aged_ms: AtomicU64::new(0),
            copied_bytes: AtomicU64::new(0),
            memory_bytes,
            previous: Mutex::default(),
            counters: UpstreamCounters::default(),
        }
    }

    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    pub fn shields(&self) -> Arc<ShieldRings> {
        Arc::clone(&self.shields.borrow())
    }

    /// The upstream candidates for a key, according to `view`.
    pub fn plan(&self, view: &View, service: &Service, key: Key, hop: Hop) -> Plan {
        if service.staged().is_some() {
            let no_shields = ShieldRings::of(self.shields().mine().clone(), &Catalog::default());
            return ring::plan(view, &no_shields, None, key, hop);
        }
        let relayed = self.peers.with_relays();
        ring::plan(
            relayed.as_deref().unwrap_or(view),
            &self.shields(),
            service.settings.shield_region.as_ref(),
            key,
            hop,
        )
    }

    /// How long a request waits for a peer to accept it. This allows for the round trip to a distant one.
    pub fn hedge_delay(&self, view: &View, node: NodeId) -> Duration {
        let rtt_us = view.members.get(&node).and_then(|member| member.rtt_us);
        let longest = self.settings.hedge_max + Duration::from_micros(rtt_us.unwrap_or_default().into());
        self.peers
            .usual_ack(node)
            .map_or(longest, |usual| usual * 3)
            .min(longest)
            .max(self.settings.hedge_min)
    }

    /// How long a previous owner has to accept a request. A shield is more patient, since it would ask the origin next.
    pub(crate) fn previous_timeout(&self, view: &View, node: NodeId, hop: Hop) -> Duration {
        let delay = self.hedge_delay(view, node);
        if hop >= Hop::Shield { delay.max(self.settings.hedge_max) } else { delay }
    }

    /// The record of a previous owner. It begins anew when keys move.
    pub(crate) fn previous(&self, view: &View, node: NodeId) -> Arc<PreviousFutility> {
        let shields = self.shields();
        let rings =
            (Arc::clone(&view.ring), shields.get(shields.mine()).map(|shields| Arc::clone(&shields.ring)));
        let mut previous = self.previous.lock();
        if previous.rings != rings {
            *previous = Previous { rings, owners: HashMap::new() };
        }
        Arc::clone(previous.owners.entry(node).or_default())
    }

    /// Counts a client's request.
    #[inline]
    pub fn count_request(&self, key: &Key, now: UnixMs) {
        self.age(now);
        // The count decides about a copy, so all cores must see it at once until it would survive a halving.
        if self.popularity.estimate(key) < self.requests_for_copy().saturating_mul(2) {
            self.popularity.touch(key);
        } else {
            // This touches only this core's memory, and takes effect with the next heartbeat.
            self.deferred.local().lock().add(*key);
        }
    }

    fn merge_deferred(&self) {
        for deferred in self.deferred.iter() {
            let keys = deferred.lock().take();
            for key in &keys {
                self.popularity.touch(key);
            }
        }
    }

    /// The most requested recent keys, hottest first.
    pub fn hottest(&self, count: usize, now: UnixMs) -> Vec<Key> {
        self.age(now);
        self.merge_deferred();
        self.popularity.hottest(count, HOTTEST_FROM_REQUESTS).into_iter().map(|hot| hot.key).collect()
    }

    fn age(&self, now: UnixMs) {
        let aged_ms = self.aged_ms.load(Relaxed);
        let is_due = now >= aged_ms.saturating_add(WINDOW_MS);
        if is_due && self.aged_ms.compare_exchange(aged_ms, now, AcqRel, Relaxed).is_ok() {
            self.merge_deferred();
            self.popularity.age();
            self.copied_bytes.store(self.copied_bytes.load(Relaxed) / 2, Relaxed);
        }
    }

    /// The number of recent requests from which a non-owner keeps a copy.
    fn requests_for_copy(&self) -> u8 {
        let crowding = self.copied_bytes.load(Relaxed) * COPIES_MEMORY_PART / self.memory_bytes.max(1);
        KEPT_FROM_REQUESTS + crowding.min(CROWDING_MAX) as u8
    }

    /// Whether the key is popular enough for non-owners to keep a copy.
    pub fn is_hot(&self, key: &Key) -> bool {
        self.popularity.estimate(key) >= self.requests_for_copy() || self.view.borrow().hot.contains(key)
    }

    /// Whether a non-owner keeps a response of this length, which then counts as a copy.
    pub(crate) fn takes_copy(&self, key: &Key, total: Option<u64>) -> bool {
        let is_hot = self.is_hot(key);
        if let Some(bytes) = total.filter(|bytes| is_hot && *bytes <= LOOKUP_BODY_BYTES_MAX as u64) {
            self.copied_bytes.fetch_add(bytes, Relaxed);
        }
        is_hot
    }

    /// Whether this node owns or shields any shard of an object of this length, and so must store it for peers.
    pub fn owns_part(&self, service: &Service, key: Key, total: u64) -> bool {
        let shard_bytes = self.settings.shard_bytes;
        if shard_bytes == 0 || total <= shard_bytes {
            return false;
        }
        let view = self.view();
        let shards = total.div_ceil(shard_bytes).min(SHARDS_LOOKED_AT);
        (0..shards)
            .any(|shard| self.plan(&view, service, shard_key(key, shard), Hop::Client).hop >= Hop::Owner)
    }

    /// Formats a candidate for `Starling-Debug`.
    pub fn describe(view: &View, candidate: Candidate) -> String {
        match candidate {
            Candidate::Owner(node) => view.name_of(&node),
            Candidate::Previous(node) => format!("previous:{}", view.name_of(&node)),
            Candidate::Shield(node) => format!("shield:{}", view.name_of(&node)),
            Candidate::Origin => "origin".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_requests_is_sampled_evenly_and_a_few_are_all_kept() {
        let [early, late] = ["early", "late"].map(Key::of);
        let mut deferred = DeferredRequests::default();
        for request in 0..100_000 {
            deferred.add(if request < 75_000 { early } else { late });
        }
        let sample = deferred.take();
        assert_eq!(sample.len(), DEFERRED_MAX);
        let of_late = sample.iter().filter(|key| **key == late).count();
        assert!(of_late.abs_diff(DEFERRED_MAX / 4) < 50, "{of_late}");

        deferred.add(early);
        deferred.add(late);
        assert_eq!(deferred.take(), [early, late]);
    }
}
