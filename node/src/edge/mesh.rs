//! What the edge knows of the mesh: who is in it, how peers are asked, and what is kept of their answers.

use std::{
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{AcqRel, Relaxed},
        },
    },
    time::Duration,
};

use quick_cache::sync::Cache;
use starling_proto::{
    Key, UnixMs,
    members::View,
    popularity::Popularity,
    ring::{self, Candidate, Hop, Plan, ShieldRings, shard_key},
};
use tokio::sync::watch;

use super::{metrics::UpstreamCounters, service::Service, upstream::Peers};

/// Changed keys that are remembered.
const CHANGED_KEYS_MAX: usize = 65_536;

/// Shards of one object whose owners are looked at; a longer one has some on most nodes.
const SHARDS_LOOKED_AT: u64 = 64;

/// How often a key must have been asked for lately for a node that does not own it to keep a copy.
const KEPT_FROM_REQUESTS: u8 = 3;

/// From so many requests on a key may be named to others as hot.
const HOTTEST_FROM_REQUESTS: u32 = 16;

/// After so long what was asked for counts half.
const WINDOW_MS: u64 = 10_000;

/// What an edge needs to be part of a mesh.
pub struct MeshParts {
    /// The mesh as it is seen from here.
    pub view: watch::Receiver<Arc<View>>,
    /// Who shields each region.
    pub shields: watch::Receiver<Arc<ShieldRings>>,
    /// How peers are asked: the link.
    pub peers: Arc<dyn Peers>,
    /// How it goes about it.
    pub settings: MeshSettings,
}

starling_proto::settings! {
    /// How the edge asks and answers peers. Its keys are in `[mesh]`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MeshSettings {
        /// Several nodes own a longer object, in ranges of this size. It is a multiple of `store.slice_bytes`.
        shard_bytes: u64 = bytes(1 << 20..1 << 50).default("64MiB"),
        /// A request is hedged after three times the peer's usual time to accept it, within these two bounds.
        hedge_min: Duration = internal(|| Duration::from_millis(20)),
        hedge_max: Duration = internal(|| Duration::from_millis(250)),
        /// A peer's response head must arrive within this time, even if the peer reports progress.
        answer_timeout: Duration = internal(|| Duration::from_secs(120)),
        /// A body that cannot be resumed is buffered up to this size or time.
        held_back_bytes: usize = internal(|| 1 << 20),
        held_back_for: Duration = internal(|| Duration::from_millis(250)),
        /// The node refuses further requests of peers while it works on this many.
        peer_requests_max: usize = internal(|| 4_096),
    }
}

/// The mesh, as the edge sees it.
pub struct Mesh {
    /// Who is in it.
    pub view: watch::Receiver<Arc<View>>,
    /// Who shields each region.
    shields: watch::Receiver<Arc<ShieldRings>>,
    /// How peers are asked.
    pub peers: Arc<dyn Peers>,
    /// How the edge goes about it.
    pub settings: MeshSettings,
    /// What clients of this node ask for, and how often.
    popularity: Popularity,
    aged_ms: AtomicU64,
    /// How the ways upward went.
    pub counters: UpstreamCounters,
    /// When unsafe requests through this node changed what is behind a key: what peers had before is of no use.
    changed: Cache<Key, UnixMs>,
}

impl Mesh {
    /// The mesh made of these parts.
    pub fn new(parts: MeshParts) -> Self {
        let MeshParts { view, shields, peers, settings } = parts;
        let changed = Cache::new(CHANGED_KEYS_MAX);
        Self {
            view,
            shields,
            peers,
            settings,
            popularity: Popularity::default(),
            aged_ms: AtomicU64::new(0),
            counters: UpstreamCounters::default(),
            changed,
        }
    }

    /// The mesh of now.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Who shields each region now.
    pub fn shields(&self) -> Arc<ShieldRings> {
        Arc::clone(&self.shields.borrow())
    }

    /// Whom to ask for a key of a service, in the mesh as `view` has it.
    pub fn plan(&self, view: &View, service: &Service, key: Key, hop: Hop) -> Plan {
        ring::plan(view, &self.shields(), service.settings.shield_region.as_ref(), key, hop)
    }

    /// Counts a client's request.
    pub fn count_request(&self, key: &Key, now: UnixMs) {
        self.age(now);
        self.popularity.touch(key);
    }

    /// What clients ask for most lately, the hottest first.
    pub fn hottest(&self, count: usize, now: UnixMs) -> Vec<Key> {
        self.age(now);
        self.popularity.hottest(count, HOTTEST_FROM_REQUESTS).into_iter().map(|hot| hot.key).collect()
    }

    fn age(&self, now: UnixMs) {
        let aged_ms = self.aged_ms.load(Relaxed);
        let is_due = now >= aged_ms.saturating_add(WINDOW_MS);
        if is_due && self.aged_ms.compare_exchange(aged_ms, now, AcqRel, Relaxed).is_ok() {
            self.popularity.age();
        }
    }

    /// Whether a node that does not own this key keeps a copy: the viral object is served from everywhere.
    pub fn is_hot(&self, key: &Key) -> bool {
        self.popularity.estimate(key) >= KEPT_FROM_REQUESTS || self.view.borrow().hot.contains(key)
    }

    /// Whether this node owns or shields a shard of an object of this length: what it brings of it must be found by
    /// those who ask for it here.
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

    /// Remembers that what is behind a key was changed now.
    pub fn note_change(&self, key: Key, now: UnixMs) {
        self.changed.insert(key, now);
    }

    /// Whether what was asked of the origin at `asked_ms` is older than a change made through this node.
    pub fn is_outdated(&self, key: &Key, asked_ms: UnixMs) -> bool {
        self.changed.get(key).is_some_and(|changed_ms| asked_ms <= changed_ms)
    }

    /// A way, as `Starling-Debug` says it.
    pub fn describe(view: &View, candidate: Candidate) -> String {
        match candidate {
            Candidate::Owner(node) => view.name_of(&node),
            Candidate::Previous(node) => format!("previous:{}", view.name_of(&node)),
            Candidate::Shield(node) => format!("shield:{}", view.name_of(&node)),
            Candidate::Origin => "origin".to_owned(),
        }
    }
}
