#![doc = include_str!("../README.md")]
//!
//! ## Files
//!
//! | file | what it holds |
//! | --- | --- |
//! | `types` | the interface to the front |
//! | `rules` | the checks that rules ask for, and their edits of responses |
//! | `overload` | shedding, and the signs of pressure at an origin |
//! | `pipeline` | the stages of every request |
//! | `hit` | hits from memory |
//! | `lookup`, `futility` | hits through the owner, in batches, while they find something |
//! | `request`, `respond` | the state machine of a request that has to wait, and its responses |
//! | `collapse`, `fill` | request collapsing, and fetching into the store |
//! | `pass`, `writes` | requests that bypass the cache, and how an unsafe one invalidates its URLs in the mesh |
//! | `changes` | large files that changed during a download |
//! | `forward` | the request as the origin sees it |
//! | `upstream` | whom to ask next: the owner, the shield, those behind them, the origin; and how that went |
//! | `peer` | requests from other nodes |
//! | `mesh` | mesh members and popular keys |
//! | `blocks`, `compress` | bodies with gaps, and content codings |
//! | `content` | image variants, dictionary deltas, ESI and rewritten HTML |
//! | `trust` | whether stored objects may be trusted, by service |
//! | `request_log`, `metrics` | the access log, and the counters of the node |
//! | `recorder` | the request id, the record for the access log, spans |
//! | `check` | the signed requests by which nodes check each other |
//! | `inspect` | for operators: what is stored for a request, and how its last fetch ended |
//!
//! `proto::cache` makes the caching decisions, and the front writes to clients. `proto::ring` decides ownership, and
//! `link` carries peer requests. Hits and standalone nodes use neither ring nor link.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod blocks;
mod changes;
#[doc(hidden)]
pub mod check;
mod collapse;
mod compress;
pub mod content;
mod fill;
mod forward;
mod futility;
mod hit;
mod inspect;
mod lookup;
mod mesh;
mod metrics;
mod overload;
mod pass;
mod peer;
mod pipeline;
mod protection;
mod recorder;
mod request;
mod request_log;
mod respond;
mod rules;
#[cfg(test)]
mod tests;
mod trust;
mod upstream;
mod writes;

use std::{
    future::Future,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use starling_base::{access_log::AccessLog, clock::Clock, tracer::Tracer, trust::Trust, turns::Turns};
use starling_bucket::Buckets;
use starling_cluster::purges::Purges;
use starling_link as link;
use starling_outcomes::{advice, cache_result, fetch_history, sampling, service_counters};
use starling_proto::{Key, NodeId, wire};
use starling_service::{Caller, RoutedRequest, error_page, routes, service, settings, staging, synthetic};
use starling_store::Store;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    collapse::InFlightFetches,
    forward::Vias,
    mesh::Mesh,
    pipeline::receive,
    recorder::Recorder,
    request_log::RequestLog,
    types::{Begun, ClientRequest, ClientResponse, Handler, Request},
};
pub use starling_base::handler as types;
#[doc(hidden)]
pub use starling_outcomes::cookies;
pub use starling_outcomes::latency;

pub use self::{
    advice::Advice,
    cache_result::Outcome,
    error_page::ErrorPage,
    inspect::{CachedCopy, Finding, Inspection, describe_selector},
    mesh::{MeshParts, MeshSettings},
    metrics::Counters,
    overload::OverloadSettings,
    peer::PeerReply,
    pipeline::function,
    pipeline::{ChallengeAnswers, PurgeGuard, PurgeObserver},
    request::prefetch::Wanted,
    routes::{Matcher, Pattern, Redirect, Route},
    rules::{
        ALL, ALL_PRESETS, BasicAuth, Challenge, Comparison, Edit, Explanation, ForwardAuth, Limit, PRESETS,
        Protection, Rule, RuleReport, RuleTrace, Scope, Simulator, Source, limiter::Bans,
    },
    sampling::{Sample, Samples},
    service::{Service, Services, ServicesError},
    service_counters::{Increase, OTHERS, ServiceCounters},
    settings::{BypassRule, CompressionSettings, FRAMING, Freshness, HeaderEdit, ServiceSettings},
    staging::{Staged, StagedChange},
    types::Scheme,
    upstream::{Accepted, PeerAnswer, PeerBody, Peers},
};

const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The edge of this node; a cheap handle.
#[derive(Clone)]
pub struct Edge(Arc<Shared>);

/// Whether HTTPS for this host has to wait for its certificate.
pub type AwaitsCertificate = Arc<dyn Fn(&str) -> bool + Send + Sync>;

pub struct EdgeParts {
    /// This node's name in `Cache-Status` and `Via`.
    pub node: String,
    pub store: Store,
    /// The initial services.
    pub services: Services,
    pub clock: Clock,
    pub access_log: AccessLog,
    pub tracer: Tracer,
    /// Authorises the `PURGE` method.
    pub purge_guard: PurgeGuard,
    pub purges: Purges,
    pub awaits_certificate: AwaitsCertificate,
    pub trust: Trust,
    /// `None` on a standalone node.
    pub mesh: Option<MeshParts>,
    /// Pushed content.
    pub buckets: Option<Buckets>,
}

struct Shared {
    node: String,
    /// This node's member of `Via` in responses, by the version the client spoke.
    via: Vias,
    /// This process's `CDN-Loop` token (RFC 8586). Unlike the node name, it is unique.
    loop_mark: String,
    store: Store,
    /// Reading it writes to nothing that cores share.
    services: ArcSwap<Services>,
    protection: ArcSwap<protection::Current>,
    changes: changes::Changes,
    writes: writes::Writes,
    checks: check::State,
    limiter: rules::limiter::Limiter,
    pacer: rules::pacer::Pacer,
    overload: overload::Overload,
    turns: Arc<Turns>,
    derived: content::Variants,
    esi: content::esi::Caches,
    firewall: starling_firewall::Firewall,
    clock: Clock,
    demand: starling_outcomes::demand::Demand<Wanted>,
    monitor: Arc<starling_rum::Monitor>,
    steering: starling_steering::Steering,
    fills: InFlightFetches,
    fetches: fetch_history::FetchHistory,
    request_log: RequestLog,
    recorder: Arc<Recorder>,
    purge_guard: PurgeGuard,
    purge_observer: OnceLock<PurgeObserver>,
    purges: Purges,
    awaits_certificate: AwaitsCertificate,
    challenge_answers: OnceLock<ChallengeAnswers>,
    trust: Trust,
    mesh: Option<Mesh>,
    buckets: Option<Buckets>,
    /// Limits concurrent requests from peers.
    peer_places: Arc<Semaphore>,
    /// Limits the bytes that were read before a head and wait for their client.
    first_bytes: Arc<Semaphore>,
    /// Limits the upstream responses that wait for slow readers.
    waiting_fills: Arc<Semaphore>,
    /// Set while draining: peer requests are refused.
    leaving: AtomicBool,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Shared {
    /// Runs a fill, which outlives the request that caused it but not the node.
    fn spawn(&self, fill: impl Future<Output = ()> + Send + 'static) {
        // A fill's future is kilobytes in size, and each wrapper would copy it.
        let (stop, fill) = (self.stop.clone(), Box::pin(fill));
        self.tasks.spawn(async move {
            // A fill that is dropped aborts its body and frees its followers.
            let _ = stop.run_until_cancelled_owned(fill).await;
        });
    }
}

impl Edge {
    pub fn new(parts: EdgeParts) -> Self {
        let peer_requests_max = parts.mesh.as_ref().map_or(0, |mesh| mesh.settings.peer_requests_max);
        let (tasks, memory_bytes) = (TaskTracker::new(), parts.store.memory_bytes_max());
        let loop_mark = format!("{:016x}.starling", rand::random::<u64>());
        let recorder = Arc::new(Recorder { log: parts.access_log, tracer: parts.tracer });
        Self(Arc::new(Shared {
            via: Vias::of(&parts.node),
            node: parts.node,
            loop_mark,
            store: parts.store,
            services: ArcSwap::from_pointee(parts.services),
            protection: ArcSwap::default(),
            changes: Default::default(),
            writes: Default::default(),
            checks: check::State::new(),
            limiter: Default::default(),
            pacer: Default::default(),
            overload: Default::default(),
            turns: Turns::new(parts.clock, tasks.clone()),
            derived: Default::default(),
            esi: Default::default(),
            firewall: Default::default(),
            clock: parts.clock,
            demand: Default::default(),
            monitor: Arc::default(),
            steering: Default::default(),
            fills: InFlightFetches::default(),
            fetches: Default::default(),
            request_log: RequestLog::new(Arc::clone(&recorder)),
            recorder,
            purge_guard: parts.purge_guard,
            purge_observer: OnceLock::new(),
            purges: parts.purges,
            awaits_certificate: parts.awaits_certificate,
            challenge_answers: OnceLock::new(),
            trust: parts.trust,
            mesh: parts.mesh.map(|mesh| Mesh::new(mesh, memory_bytes)),
            buckets: parts.buckets,
            peer_places: Arc::new(Semaphore::new(peer_requests_max)),
            first_bytes: Arc::new(Semaphore::new(blocks::FIRST_BYTES_MAX)),
            waiting_fills: Arc::new(Semaphore::new(blocks::WAITING_MAX)),
            leaving: AtomicBool::new(false),
            tasks,
            stop: CancellationToken::new(),
        }))
    }

    pub fn counters(&self) -> &Counters {
        self.0.request_log.counters()
    }

    /// The URLs and errors that were sampled since the last call.
    pub fn take_samples(&self) -> Samples {
        self.0.request_log.sampler().take()
    }

    /// The places that were sampled since the last call: the country, a space and the AS number.
    pub fn take_places(&self) -> Vec<Sample> {
        self.0.request_log.sampler().take_places()
    }

    /// The misses that were sampled since the last call, with the reason in place of the URL.
    pub fn take_miss_reasons(&self) -> Vec<Sample> {
        self.0.request_log.sampler().take_miss_reasons()
    }

    /// The counters of requests that belong to no service.
    pub fn counters_without_service(&self) -> &Arc<ServiceCounters> {
        self.0.request_log.without_service()
    }

    pub fn services(&self) -> Arc<Services> {
        self.0.services.load_full()
    }

    /// Replaces the services. In-flight requests keep the service they started with.
    pub fn set_services(&self, services: Services) {
        self.0.services.store(Arc::new(services));
        self.0.demand.forget_examples();
    }

    /// Answers ACME's HTTP-01 challenges from now on. Only the first call counts.
    pub fn answer_challenges(&self, answers: ChallengeAnswers) {
        self.0.challenge_answers.get_or_init(|| answers);
    }

    /// Reports each purge by the `PURGE` method from now on. Only the first call counts.
    pub fn observe_purges(&self, observer: PurgeObserver) {
        self.0.purge_observer.get_or_init(|| observer);
    }

    /// Answers a request of the operator. Rules shape it like a client's, but none refuses it.
    #[starling_base::boxed]
    pub async fn prefill(&self, request: ClientRequest) -> ClientResponse {
        self.handle_as(request, Caller::Operator).await
    }

    async fn handle_as(
        &self,
        ClientRequest { head, body, arrived }: ClientRequest,
        caller: Caller,
    ) -> ClientResponse {
        match receive::begin(&self.0, Request::from(&head), arrived, false, caller) {
            Begun::Answered(response) => response.into(),
            Begun::Waits(resume) => resume(body, head.interim).await.into(),
        }
    }

    /// Answers a fetch from the link in a task of its own.
    pub fn spawn_peer_fetch(&self, incoming: link::Incoming) {
        match &self.0.buckets {
            Some(buckets) if Buckets::handles(&incoming) => buckets.serve_peer(incoming),
            _ => self.0.spawn(peer::answer(Arc::clone(&self.0), incoming)),
        }
    }

    /// Answers one fetch of the peer `from`.
    #[starling_base::boxed]
    pub async fn serve_peer(&self, from: NodeId, fetch: wire::Fetch) -> Result<PeerReply, wire::Refusal> {
        peer::serve(&self.0, from, fetch).await
    }

    /// Refuses the lookups of `starling-link/4`, whose sender then fetches.
    pub fn look_up(&self, _: &wire::Lookups) -> wire::Reply {
        wire::Reply::Refused(wire::Refusal::NotServed)
    }

    /// Answers a peer's lookups, as far as that needs no waiting.
    pub fn look_up_fully(&self, lookups: wire::FullLookups) -> wire::Reply {
        lookup::owner::answer_call(&self.0, lookups)
    }

    /// Refuses new peer requests. Accepted ones still complete.
    pub fn refuse_peers(&self) {
        self.0.leaving.store(true, Relaxed);
    }

    /// Up to `count` of the keys most requested by this node's clients, hottest first.
    pub fn hottest(&self, count: usize) -> Vec<Key> {
        let now = self.0.clock.now_ms();
        self.0.mesh.as_ref().map(|mesh| mesh.hottest(count, now)).unwrap_or_default()
    }

    /// Commits the writes that wait for their service's budget. Call it while the node can still reach a log.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn flush_writes(&self) {
        if tokio::time::timeout(FLUSH_TIMEOUT, self.0.flush_writes()).await.is_err() {
            tracing::warn!("the purges for the latest writes were abandoned at shutdown");
        }
    }

    /// Waits up to `limit` for running fills, then cancels the rest. Call it after the last request.
    pub async fn drain(&self, limit: Duration) {
        self.refuse_peers();
        self.0.tasks.close();
        if tokio::time::timeout(limit, self.0.tasks.wait()).await.is_err() {
            tracing::warn!(fills = self.0.tasks.len(), "the shutdown cancelled running fills");
            self.0.stop.cancel();
            self.0.tasks.wait().await;
        }
    }
}

impl Handler for Edge {
    /// Takes no shortcut, so tests can compare [`begin`](Self::begin) with it.
    async fn handle(&self, request: ClientRequest) -> ClientResponse {
        self.handle_as(request, Caller::Client).await
    }

    fn begin(&self, request: Request) -> Begun {
        receive::begin(&self.0, request, Instant::now(), true, Caller::Client)
    }
}
