//! One fill per object: who leads, who follows.
//!
//! A flight is a fill that waits for its response head. While it does, requests for the same thing join it
//! instead of asking the origin. When the head is there the flight lands: the object is findable in the
//! store, followers read its body while it arrives, and the flight leaves the table.
//!
//! A flight stands at the hop from which it asks, and what it waits for stands above that. A request joins no
//! flight that stands below itself: two nodes whose rings disagree each ask the other, and never wait for each
//! other.
//!
//! A key whose last answer could not be shared is remembered for a moment: its requests do not wait for
//! each other only to learn that they should not have.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use http::HeaderValue;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use starling_proto::{
    Key, UnixMs,
    cache::{NoStoreReason, reuse::StaleReason},
    ring::Hop,
};
use tokio::sync::watch;

use super::upstream::UpstreamCacheStatus;
use crate::{channels::seen, origin::FetchError, store::Object};

/// How long a key is remembered as not shareable.
const UNSHAREABLE_MS: u64 = 2_000;
/// How many such keys are remembered.
const UNSHAREABLE_KEYS_MAX: usize = 65_536;

/// What a fill asks the origin for. Requests with equal wants can share one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollapseKey {
    /// Which part of the representation.
    pub part: Part,
    /// The values of the fields that select a variant, where an earlier answer told which those are
    /// (RFC 9111 section 4.1).
    pub selecting: Option<Selecting>,
}

/// Lower-case names and normalised values of the fields that select a variant.
pub type Selecting = Vec<(String, Option<String>)>;

/// Which part of a representation a fill brings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// All of it.
    Whole,
    /// The range of this `Range` field.
    Range(HeaderValue),
}

/// How a flight ended, as all its followers see it.
#[derive(Clone)]
pub enum FetchOutcome {
    /// It has not yet.
    Pending,
    /// The origin's answer can be shared.
    Object(Arc<Object>, UpstreamStatus),
    /// The origin failed, and this stale object may stand in; or it is what the node above serves.
    Stale(Arc<Object>, StaleReason, UpstreamCacheStatus),
    /// The answer is for the leader alone: everybody asks for themselves.
    Unshareable(NoStoreReason),
    /// No origin gave an answer.
    Failed(Arc<FetchError>),
}

impl FetchOutcome {
    /// What it brought to be served, fresh or not.
    pub fn object(&self) -> Option<&Arc<Object>> {
        match self {
            Self::Object(object, _) | Self::Stale(object, ..) => Some(object),
            Self::Pending | Self::Unshareable(_) | Self::Failed(_) => None,
        }
    }
}

/// What the origin answered to a fill.
#[derive(Clone)]
pub struct UpstreamStatus {
    /// The status it sent.
    pub status: u16,
    /// Whether it said that the stored object still holds.
    pub validated: bool,
    /// Whether the object is in the store.
    pub stored: bool,
    /// Which origin it was, or which node.
    pub origin: Arc<str>,
    /// What the nodes above say of themselves.
    pub upper: UpstreamCacheStatus,
}

/// A fill that waits for its response head.
pub struct InFlightFetch {
    /// Flights are numbered in the order in which they begin.
    number: u64,
    /// What it brings for all who join it; `None` for a fill that one request makes for itself.
    want: Option<CollapseKey>,
    /// Where it stands: what it waits for stands above.
    hop: Hop,
    outcome: watch::Sender<FetchOutcome>,
    /// Set when the key was invalidated after the origin was asked: the answer may be older than that.
    outdated: AtomicBool,
}

/// A place in a flight.
pub enum Joined {
    /// The one who asks the origin.
    Leader(Arc<InFlightFetch>),
    /// One who waits for the leader's answer, and the flight's number.
    Follower(watch::Receiver<FetchOutcome>, u64),
}

/// All flights of the node.
pub struct InFlightFetches {
    fetches: Mutex<HashMap<Key, Vec<Arc<InFlightFetch>>>>,
    unshareable: Cache<Key, UnixMs>,
    /// Flights that have begun.
    begun: AtomicU64,
}

impl Default for InFlightFetches {
    fn default() -> Self {
        Self {
            fetches: Mutex::default(),
            unshareable: Cache::new(UNSHAREABLE_KEYS_MAX),
            begun: AtomicU64::new(0),
        }
    }
}

impl InFlightFetches {
    /// Joins the flight that brings `want` of `key`, or becomes its leader. The request stands at `at`; its own
    /// flight would stand at `hop`.
    pub fn join(&self, key: Key, want: &CollapseKey, at: Hop, hop: Hop) -> Joined {
        let mut fetches = self.fetches.lock();
        let at_key = fetches.entry(key).or_default();
        let joinable = |inflight: &&Arc<InFlightFetch>| {
            inflight.want.as_ref() == Some(want) && inflight.hop >= at && !inflight.is_outdated()
        };
        if let Some(inflight) = at_key.iter().find(joinable) {
            return Joined::Follower(inflight.outcome(), inflight.number);
        }
        let inflight = self.begin(Some(want.clone()), hop);
        at_key.push(Arc::clone(&inflight));
        Joined::Leader(inflight)
    }

    /// Requests that wait for a flight to land.
    #[cfg(test)]
    pub fn waiting(&self) -> usize {
        let fetches = self.fetches.lock();
        fetches.values().flatten().map(|inflight| inflight.outcome.receiver_count()).sum()
    }

    /// How many flights have begun: later ones have greater numbers.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    fn begin(&self, want: Option<CollapseKey>, hop: Hop) -> Arc<InFlightFetch> {
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let outcome = watch::Sender::new(FetchOutcome::Pending);
        Arc::new(InFlightFetch { number, want, hop, outcome, outdated: AtomicBool::new(false) })
    }

    /// A flight that nobody joins, so that an invalidation finds what is under way.
    pub fn alone(&self, key: Key) -> Arc<InFlightFetch> {
        let inflight = self.begin(None, Hop::Client);
        self.fetches.lock().entry(key).or_default().push(Arc::clone(&inflight));
        inflight
    }

    /// Ends a flight. What it brought must be findable in the store before this is called, so that a
    /// request finds it either here or there.
    pub fn complete(&self, key: Key, inflight: &Arc<InFlightFetch>, outcome: FetchOutcome) {
        {
            let mut fetches = self.fetches.lock();
            if let Some(at_key) = fetches.get_mut(&key) {
                at_key.retain(|other| !Arc::ptr_eq(other, inflight));
                if at_key.is_empty() {
                    fetches.remove(&key);
                }
            }
        }
        inflight.outcome.send_replace(outcome);
    }

    /// Marks what is under way for `key` as older than an invalidation.
    pub fn invalidate(&self, key: &Key) {
        if let Some(at_key) = self.fetches.lock().get(key) {
            for inflight in at_key {
                inflight.outdated.store(true, Ordering::Release);
            }
        }
    }

    /// Remembers that answers for `key` cannot be shared.
    pub fn remember_unshareable(&self, key: Key, now: UnixMs) {
        self.unshareable.insert(key, now + UNSHAREABLE_MS);
    }

    /// Whether requests for `key` should ask for themselves at once.
    pub fn is_unshareable(&self, key: &Key, now: UnixMs) -> bool {
        self.unshareable.get(key).is_some_and(|until| now < until)
    }

    /// The number of keys with a flight.
    pub fn len(&self) -> usize {
        self.fetches.lock().len()
    }
}

impl InFlightFetch {
    /// Where its end is told.
    pub fn outcome(&self) -> watch::Receiver<FetchOutcome> {
        self.outcome.subscribe()
    }

    /// Whether the key was invalidated after this flight asked.
    pub fn is_outdated(&self) -> bool {
        self.outdated.load(Ordering::Acquire)
    }
}

/// Waits for the end of a flight; `None` if its task was lost.
pub async fn completed(mut inflight: watch::Receiver<FetchOutcome>) -> Option<FetchOutcome> {
    seen(&mut inflight, |outcome| !matches!(outcome, FetchOutcome::Pending)).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole() -> CollapseKey {
        CollapseKey { part: Part::Whole, selecting: None }
    }

    /// A node alone: everything is its own.
    fn join(fills: &InFlightFetches, key: Key, want: &CollapseKey) -> Joined {
        fills.join(key, want, Hop::Client, Hop::Owner)
    }

    /// Two rings that disagree: this node's client waits for a peer, whose own client waits for this node.
    #[tokio::test]
    async fn nobody_waits_for_a_flight_that_stands_below() {
        let fills = InFlightFetches::default();
        let key = Key::of("k");
        let Joined::Leader(low) = fills.join(key, &whole(), Hop::Client, Hop::Client) else {
            panic!("the first leads")
        };
        let Joined::Leader(high) = fills.join(key, &whole(), Hop::Owner, Hop::Owner) else {
            panic!("a peer's request joined a flight that may wait for that peer")
        };
        assert!(matches!(fills.join(key, &whole(), Hop::Owner, Hop::Owner), Joined::Follower(..)));
        fills.complete(key, &low, FetchOutcome::Pending);
        let joined = fills.join(key, &whole(), Hop::Client, Hop::Client);
        assert!(matches!(joined, Joined::Follower(..)), "a client may wait for what stands above it");
        fills.complete(key, &high, FetchOutcome::Pending);
    }

    #[tokio::test]
    async fn one_leads_and_the_others_follow() {
        let fills = InFlightFetches::default();
        let key = Key::of("k");
        let Joined::Leader(inflight) = join(&fills, key, &whole()) else { panic!("the first leads") };
        let Joined::Follower(follower, _) = join(&fills, key, &whole()) else { panic!("the second follows") };
        let middle =
            CollapseKey { part: Part::Range(HeaderValue::from_static("bytes=5-9")), selecting: None };
        assert!(matches!(join(&fills, key, &middle), Joined::Leader(_)), "another range is another fill");
        let variant = CollapseKey { selecting: Some(vec![("cookie".to_owned(), None)]), ..whole() };
        assert!(matches!(join(&fills, key, &variant), Joined::Leader(_)), "another variant is another fill");
        fills.complete(key, &inflight, FetchOutcome::Unshareable(NoStoreReason::Partial));
        assert!(matches!(completed(follower).await, Some(FetchOutcome::Unshareable(_))));
        assert!(matches!(join(&fills, key, &whole()), Joined::Leader(_)));
    }

    #[tokio::test]
    async fn nobody_joins_a_fill_that_is_older_than_an_invalidation() {
        let fills = InFlightFetches::default();
        let key = Key::of("k");
        let Joined::Leader(old) = join(&fills, key, &whole()) else { panic!("the first leads") };
        fills.invalidate(&key);
        assert!(old.is_outdated());
        assert!(matches!(join(&fills, key, &whole()), Joined::Leader(_)));
    }

    #[tokio::test]
    async fn a_lost_leader_frees_its_followers() {
        let fills = InFlightFetches::default();
        let key = Key::of("k");
        let Joined::Leader(inflight) = join(&fills, key, &whole()) else { panic!("the first leads") };
        let Joined::Follower(follower, _) = join(&fills, key, &whole()) else { panic!("the second follows") };
        fills.complete(key, &inflight, FetchOutcome::Pending);
        drop(inflight);
        assert!(completed(follower).await.is_none());
    }

    #[test]
    fn an_unshareable_key_is_remembered_for_a_moment() {
        let fills = InFlightFetches::default();
        let key = Key::of("k");
        fills.remember_unshareable(key, 1_000);
        assert!(fills.is_unshareable(&key, 1_500));
        assert!(!fills.is_unshareable(&key, 1_000 + UNSHAREABLE_MS));
    }
}
