//! Turns the demand into refreshes and offers, and the offers of other nodes into copies.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use starling_base::access_log::without_query;
use starling_base::{
    clock::{Clock, ticks},
    metrics::{Collector, Scrape, counters},
    tasks::Tasks,
};
use starling_edge::{Edge, Wanted};
use starling_link::{AskError, Incoming, Link, Peer};
use starling_outcomes::demand::{self, Popular};
use starling_proto::{
    Key, NodeId, UnixMs,
    cache::StoredHead,
    members::View,
    purge::Versions,
    ring::ShieldRings,
    wire::{Answer, AnswerParts, Facts, FullFetch, Refusal},
};
use starling_store::{CachedHead, Object, Store};
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Settings,
    budget::Budget,
    offer::{self, Offer, Reach},
};

/// A shorter burst is no trend.
const VIRAL_AFTER_MS: u64 = 3_000;
/// An object that stays viral is offered again after this time, for the nodes that lack it.
const OFFER_AGAIN_MS: u64 = 30_000;
/// An object that expires sooner is not worth its copies.
const TTL_MIN_MS: u64 = 3_000;
/// A failed refresh is repeated after this time.
const REFRESH_AGAIN_MS: u64 = 5_000;
/// The least that a copy takes from the budget.
const COPY_BYTES_MIN: u64 = 4 << 10;
const TASK_TIMEOUT: Duration = Duration::from_secs(120);
/// The limit for refreshes, and another one for offers and copies.
const TASKS_MAX: usize = 64;
const OFFERS_AT_ONCE: usize = 16;
const REMEMBERED_MAX: usize = 16_384;

pub struct Parts {
    pub settings: Settings,
    pub edge: Edge,
    pub store: Store,
    pub clock: Clock,
    /// A standalone node only refreshes.
    pub mesh: Option<MeshParts>,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

pub struct MeshParts {
    pub link: Link,
    pub view: watch::Receiver<Arc<View>>,
    pub shields: watch::Receiver<Arc<ShieldRings>>,
    /// A longer object has several owners, and is not copied.
    pub shard_bytes: u64,
}

/// A cheap handle.
#[derive(Clone)]
pub struct Prefetcher(Arc<Inner>);

struct Inner {
    parts: Parts,
    budget: Mutex<Budget>,
    refreshes: Arc<Semaphore>,
    copies: Arc<Semaphore>,
    /// When each job was last begun for a response, which its key and its time of arrival name.
    begun: Cache<(Job, Key, UnixMs), UnixMs>,
    /// The keys whose copy is under way.
    copying: Mutex<HashMap<Key, Arc<tokio::sync::Mutex<()>>>>,
    counters: Counters,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Job {
    Refresh,
    Offer(Reach),
}

counters! {
    struct Counters {}

    /// Popular objects that were revalidated before they expired: `done` or `failed`.
    counter starling_prefetch_refreshes_total { refreshed(result = "done"), unrefreshed(result = "failed") }
    /// Offers of viral objects that other nodes accepted from this one.
    counter starling_prefetch_offers_total { offers }
    /// Viral objects that other nodes offered: `copied`, `present` already, `failed`, or `declined` because of
    /// `copy_bytes_per_s`.
    counter starling_prefetch_copies_total {
        copied(result = "copied"), present(result = "present"), failed(result = "failed"), declined(result = "declined"),
    }
    /// Body bytes of the viral objects that this node has copied.
    counter starling_prefetch_copied_bytes_total { copied_bytes }
}

impl Prefetcher {
    pub fn start(parts: Parts) -> Self {
        let this = Self(Arc::new(Inner {
            budget: Mutex::new(Budget::new(parts.settings.copy_bytes_per_s, parts.settings.copy_burst_bytes)),
            refreshes: Arc::new(Semaphore::new(TASKS_MAX)),
            copies: Arc::new(Semaphore::new(TASKS_MAX)),
            begun: Cache::new(REMEMBERED_MAX),
            copying: Mutex::default(),
            counters: Counters::default(),
            parts,
        }));
        let Parts { tasks, stop, .. } = &this.0.parts;
        tasks.keep_until("prefetch", stop, Arc::clone(&this.0).run());
        this
    }

    pub fn handles(incoming: &Incoming) -> bool {
        incoming.fetch.request.method == offer::METHOD
    }

    /// Accepts an offer, and copies in a task of its own. The link refuses an offer that is dropped.
    pub fn serve_peer(&self, Incoming { from, fetch, mut answering }: Incoming) {
        let this = Arc::clone(&self.0);
        self.0.spawn(&self.0.copies, async move {
            if this.parts.settings.copy_bytes_per_s == 0 {
                this.counters.declined.increment();
                return answering.refuse(Refusal::NotServed).await;
            }
            let facts = answering.take_facts();
            let offered = Offer::of(fetch)
                .and_then(|(offer, request)| Some((offer, this.parts.edge.wanted_by_peer(request, facts)?)));
            let Some((offer, wanted)) = offered else { return answering.refuse(Refusal::NotServed).await };
            let (status, headers, (cache_status, source)) =
                (StatusCode::ACCEPTED, HeaderMap::new(), Default::default());
            let accepted = Answer::of(AnswerParts {
                status,
                headers,
                stored: None,
                range: (0, 0),
                cache_status,
                source,
            });
            if let Ok(body) = answering.answer(accepted).await {
                // The sender may have left.
                let _ = body.finish().await;
            }
            if let Some(object) = this.copy(&wanted, from, offer).await {
                this.offer(&wanted, &object, offer.reach).await;
            }
        });
    }
}

impl Collector for Prefetcher {
    fn collect(&self, out: &mut Scrape) {
        self.0.counters.expose(out);
    }
}

impl Inner {
    async fn run(self: Arc<Self>) {
        let Parts { settings, edge, store, clock, mesh, .. } = &self.parts;
        let (mut ticks, mut viral_since) = (ticks(demand::TICK), HashMap::new());
        loop {
            ticks.tick().await;
            let (before, now) = (std::mem::take(&mut viral_since), clock.now_ms());
            for Popular { key, per_s, is_current, example } in
                edge.popular().tick(settings.popular_per_s.min(settings.viral_per_s))
            {
                let is_viral = mesh.is_some()
                    && settings.copy_bytes_per_s > 0
                    && is_current
                    && per_s >= settings.viral_per_s;
                let since_ms =
                    is_viral.then(|| *viral_since.entry(key).or_insert(*before.get(&key).unwrap_or(&now)));
                let may_offer = since_ms.is_some_and(|since_ms| now >= since_ms + VIRAL_AFTER_MS);
                let may_refresh = settings.refresh && example.may_refresh && per_s >= settings.popular_per_s;
                let job_for = |head: &StoredHead| {
                    let job = match demand::is_due(head, now) {
                        true => may_refresh.then_some(Job::Refresh),
                        false => may_offer.then_some(Job::Offer(Reach::Mesh)),
                    };
                    job.filter(|job| self.is_due(*job, key, head))
                };
                // A closer look would leave the object unpacked, in more memory.
                if let Some(CachedHead::Packed(packed)) = store.held(&key)
                    && job_for(&packed.head().times).is_none()
                {
                    continue;
                }
                let (Some(object), this) = (example.stored(edge), Arc::clone(&self)) else { continue };
                match job_for(&object.head) {
                    Some(Job::Refresh) => {
                        self.spawn(&self.refreshes, async move { this.refresh(&example, object).await })
                    }
                    Some(Job::Offer(reach)) if self.worth_copying(&example, &object).is_some() => {
                        self.spawn(&self.copies, async move { this.offer(&example, &object, reach).await });
                    }
                    _ => {}
                }
            }
        }
    }

    async fn refresh(&self, wanted: &Wanted, object: Arc<Object>) {
        if self.begin(Job::Refresh, wanted.key.key, &object.head) {
            let is_done = wanted.refresh(&self.parts.edge, object).await;
            if is_done { &self.counters.refreshed } else { &self.counters.unrefreshed }.increment();
        }
    }

    /// Returns the object once this node has it.
    async fn copy(&self, wanted: &Wanted, source: NodeId, offer: Offer) -> Option<Arc<Object>> {
        // Several nodes may offer it at once, and the later offers find the first copy.
        let lock = {
            let mut copying = self.copying.lock();
            copying.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(copying.entry(wanted.key.key).or_default())
        };
        let (_turn, Parts { edge, clock, .. }) = (lock.lock().await, &self.parts);
        let now = clock.now_ms();
        let lasts = |object: &Arc<Object>| object.head.ttl_ms(now).unsigned_abs() >= offer.ttl_ms / 2;
        if let Some(object) = wanted.stored(edge).filter(lasts) {
            self.counters.present.increment();
            return Some(object);
        }
        let bytes = offer.body_bytes.max(COPY_BYTES_MIN);
        if !self.budget.lock().spend(bytes, clock.up_ms()) {
            self.counters.declined.increment();
            return None;
        }
        let copied = wanted.copy(edge, source).await;
        if copied.is_some() {
            self.counters.copied_bytes.add(offer.body_bytes);
            self.counters.copied.increment();
        } else {
            self.counters.failed.increment();
        }
        copied
    }

    /// Offers the object to the nodes within `reach`. Where it chooses itself, it goes on with the next level.
    async fn offer(&self, wanted: &Wanted, object: &Object, mut reach: Reach) {
        let Some((mesh, (body_bytes, ttl_ms))) =
            self.parts.mesh.as_ref().zip(self.worth_copying(wanted, object))
        else {
            return;
        };
        let (view, shields) = (Arc::clone(&mesh.view.borrow()), Arc::clone(&mesh.shields.borrow()));
        let mut sent: Vec<BoxFuture<'_, _>> = Vec::new();
        while reach != Reach::Node && self.begin(Job::Offer(reach), wanted.key.key, &object.head) {
            let (nodes, next) =
                reach.next(&view, &shields, wanted.service.settings.shield_region.as_ref(), &wanted.key.key);
            let versions = Versions::clone(&self.parts.store.stamp());
            let (request, facts) = wanted.for_peers(object);
            let fetch = Offer { reach: next, body_bytes, ttl_ms }.into_fetch(request, versions);
            let fetch = Arc::new(FullFetch::new(fetch, Facts::Object(Box::new(facts))));
            let others =
                nodes.iter().filter(|node| **node != view.me).filter_map(|node| Peer::of(&view, *node));
            sent.extend(others.map(|peer| send(&mesh.link, peer, Arc::clone(&fetch)).boxed()));
            reach = if nodes.contains(&view.me) { next } else { Reach::Node };
        }
        let mut results = stream::iter(sent).buffer_unordered(OFFERS_AT_ONCE).boxed();
        while let Some(result) = results.next().await {
            match result {
                Ok(()) => self.counters.offers.increment(),
                Err(error) => {
                    tracing::debug!(%error, url = without_query(&wanted.key.url), "an offer was not accepted")
                }
            }
        }
    }

    /// Returns the length and the remaining lifetime.
    fn worth_copying(&self, wanted: &Wanted, object: &Object) -> Option<(u64, u64)> {
        let (body_bytes, ttl_ms) =
            (object.body.total()?, u64::try_from(object.head.ttl_ms(self.parts.clock.now_ms())).ok()?);
        let fits =
            body_bytes <= self.parts.settings.copy_burst_bytes.min(self.parts.mesh.as_ref()?.shard_bytes);
        (fits && ttl_ms >= TTL_MIN_MS && wanted.service.staged().is_none()).then_some((body_bytes, ttl_ms))
    }

    /// Whether the job is due for this response. It then counts as begun.
    fn begin(&self, job: Job, key: Key, head: &StoredHead) -> bool {
        let is_due = self.is_due(job, key, head);
        if is_due {
            self.begun.insert((job, key, head.response_ms), self.parts.clock.now_ms());
        }
        is_due
    }

    fn is_due(&self, job: Job, key: Key, head: &StoredHead) -> bool {
        let again_ms = if job == Job::Refresh { REFRESH_AGAIN_MS } else { OFFER_AGAIN_MS };
        let begun_ms = self.begun.get(&(job, key, head.response_ms));
        begun_ms.is_none_or(|begun_ms| self.parts.clock.now_ms() >= begun_ms + again_ms)
    }

    /// Drops the work if too much of its kind is under way.
    fn spawn(&self, permits: &Arc<Semaphore>, work: impl Future<Output = ()> + Send + 'static) {
        let Ok(permit) = Arc::clone(permits).try_acquire_owned() else { return };
        let work = timeout(TASK_TIMEOUT, Box::pin(work)).map(move |_| drop(permit));
        self.parts.tasks.start_until(&self.parts.stop, work);
    }
}

async fn send(link: &Link, peer: Peer, fetch: Arc<FullFetch>) -> Result<(), AskError> {
    link.ask_fully(peer, &fetch).await?.answer().await?.body.next().await.transpose().map(drop)
}
