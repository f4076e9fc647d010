//! The handle of the edge, and how it is built.

use std::{
    path::PathBuf,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use starling_base::{
    access_log::AccessLog,
    clock::{Clock, ticks},
    handler::{Begun, ClientRequest, ClientResponse, Handler, Request},
    problem::Problem,
    records::Follower,
    tracer::Tracer,
    trust::Trust,
};
use starling_bucket::Buckets;
use starling_cache::{
    Cache, CacheParts, MeshParts,
    writes::{PassOn, PassedWrite, Write},
};
use starling_cluster::purges::{Purges, UrlHasSecret};
use starling_firewall::Firewall;
use starling_link as link;
use starling_outcomes::{
    cookies::SetCookies,
    sampling::{Sample, Samples},
    service_counters::ServiceCounters,
};
use starling_proto::{Key, purge::Catalog, wire};
use starling_rum::Monitor;
use starling_service::{Caller, service::Services, staging::StagedChange};
use starling_steering::Steering;
use starling_store::{HasSecret, Store};
use tokio::sync::{Semaphore, watch};

use crate::{
    check::{self, CheckKey, Redirects},
    limits::overload::Overload,
    log::{counters::Counters, recorder::Recorder, requests::RequestLog},
    node::{AwaitsCertificate, ChallengeAnswers, Node, PurgeGuard, PurgeObserver, ServiceCheck},
    peer::{fetch, lookups},
    pipeline::Pipeline,
    rules::issuers::Needed,
    visit::{pending::Pending, receive},
};

/// A new rule gets the keys of its issuer within this time, unless a token asks for them earlier.
const ISSUERS_INTERVAL: Duration = Duration::from_secs(2);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The edge of this node; a cheap handle.
#[derive(Clone)]
pub struct Edge(pub(crate) Arc<Pipeline>);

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

/// Finds what the logs of a service mask. The reference is weak because the pipeline owns the store and the purges.
fn finder_of_secret_urls(pipeline: Weak<Pipeline>) -> UrlHasSecret {
    Box::new(move |service, url| {
        let services = pipeline.upgrade().map(|pipeline| pipeline.node.services.load_full());
        let settings = services.as_ref().and_then(|services| services.settings_of(service));
        let secrets = settings.map(|settings| settings.secret_parameters()).unwrap_or_default();
        secrets.mask(url.as_bytes()).is_some()
    })
}

fn finder_of_secret_objects(pipeline: Weak<Pipeline>) -> HasSecret {
    let has_secret = finder_of_secret_urls(pipeline);
    Box::new(move |object| {
        // A rule can put a bare query into a part of the key, and each part begins after a colon.
        let parts = object.key_text.replace(':', "?");
        has_secret(&object.service, &object.url) || has_secret(&object.service, &parts)
    })
}

impl Edge {
    #[doc(hidden)]
    pub fn build(parts: EdgeParts) -> Self {
        let peer_requests_max = parts.mesh.as_ref().map_or(0, |mesh| mesh.settings.peer_requests_max);
        let recorder = Arc::new(Recorder { log: parts.access_log, tracer: parts.tracer });
        let node = |source: Weak<Pipeline>| Node {
            cache: Cache::new(CacheParts {
                name: parts.node,
                store: parts.store,
                clock: parts.clock,
                trust: parts.trust,
                purges: parts.purges.clone(),
                mesh: parts.mesh,
                source,
            }),
            services: ArcSwap::from_pointee(parts.services),
            buckets: parts.buckets,
            limiter: Arc::default(),
            pacer: Default::default(),
            overload: Arc::new(Overload::new(parts.clock)),
            firewall: Firewall::default(),
            credentials: Arc::default(),
            checks: check::State::new(),
            derived: Default::default(),
            esi: Default::default(),
            hints: Default::default(),
            monitor: Arc::default(),
            steering: Steering::default(),
            request_log: RequestLog::new(Arc::clone(&recorder)),
            recorder,
            purges: parts.purges,
            purge_guard: parts.purge_guard,
            purge_observer: OnceLock::new(),
            awaits_certificate: parts.awaits_certificate,
            challenge_answers: OnceLock::new(),
            service_check: OnceLock::new(),
            pending: Default::default(),
        };
        let pipeline = Arc::new_cyclic(|pipeline| Pipeline {
            node: node(Weak::clone(pipeline)),
            current: ArcSwap::default(),
            demand: Default::default(),
            demand_observer: Default::default(),
            peer_places: Arc::new(Semaphore::new(peer_requests_max)),
            is_leaving: AtomicBool::new(false),
        });
        pipeline.node.cache.store.seal_records_if(finder_of_secret_objects(Arc::downgrade(&pipeline)));
        Self(pipeline)
    }

    /// Finds the URLs that have a parameter which their service masks.
    #[doc(hidden)]
    pub fn finder_of_secret_urls(&self) -> UrlHasSecret {
        finder_of_secret_urls(Arc::downgrade(&self.0))
    }

    pub fn firewall(&self) -> &Firewall {
        &self.0.node.firewall
    }

    /// Keeps the published keys of tokens current, with copies in this directory. It never ends.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn follow_issuers(self, dir: PathBuf) {
        let issuers = &self.0.node.credentials.issuers;
        issuers.dir.get_or_init(|| dir);
        let (mut ticks, mut known, mut needed) = (ticks(ISSUERS_INTERVAL), Weak::new(), Needed::default());
        loop {
            ticks.tick().await;
            let services = self.current_services();
            if known.as_ptr() != Arc::as_ptr(&services) {
                (known, needed) = (Arc::downgrade(&services), Needed::by(&services));
            }
            // A slow issuer must not keep replaced services in memory.
            drop(services);
            issuers.refresh(&needed).await;
        }
    }

    #[doc(hidden)]
    pub fn issuer_problems(&self) -> Vec<Problem> {
        self.0.node.credentials.issuers.diagnosis()
    }

    /// The names of the authorities, if a handshake for this host must ask for a client certificate.
    #[doc(hidden)]
    pub fn client_authorities(&self, host: &str) -> Option<Vec<Vec<u8>>> {
        self.0.node.services.load().for_authority(host)?.client_authorities(&self.0.current.load(), host)
    }

    pub fn monitor(&self) -> &Arc<Monitor> {
        &self.0.node.monitor
    }

    pub fn steering(&self) -> &Steering {
        &self.0.node.steering
    }

    #[doc(hidden)]
    pub fn check_key(&self) -> CheckKey {
        self.0.node.checks.key(self.0.node.cache.clock.up_ms())
    }

    #[doc(hidden)]
    pub fn redirects_under(&self, change: &Arc<StagedChange>) -> Redirects {
        self.0.node.checks.redirects_under(change)
    }

    pub fn counters(&self) -> &Counters {
        self.0.node.request_log.counters()
    }

    /// The URLs and errors that were sampled since the last call.
    pub fn take_samples(&self) -> Samples {
        self.0.node.request_log.sampler().take()
    }

    /// The places that were sampled since the last call: the country, a space and the AS number.
    pub fn take_places(&self) -> Vec<Sample> {
        self.0.node.request_log.sampler().take_places()
    }

    /// The misses that were sampled since the last call, with the reason in place of the URL.
    pub fn take_miss_reasons(&self) -> Vec<Sample> {
        self.0.node.request_log.sampler().take_miss_reasons()
    }

    /// The cookies that were sampled since the last call, with the name in place of the URL.
    #[doc(hidden)]
    pub fn take_costly_cookies(&self) -> Vec<Sample> {
        self.0.node.request_log.sampler().take_costly_cookies()
    }

    /// The cookies that origins have set since the last call.
    #[doc(hidden)]
    pub fn take_set_cookies(&self) -> SetCookies {
        self.0.node.request_log.sampler().set_cookies.take()
    }

    /// The counters of requests that belong to no service.
    pub fn counters_without_service(&self) -> &Arc<ServiceCounters> {
        self.0.node.request_log.without_service()
    }

    #[doc(hidden)]
    pub fn current_services(&self) -> Arc<Services> {
        self.0.node.services.load_full()
    }

    /// Replaces the services. In-flight requests keep the service they started with.
    #[doc(hidden)]
    pub fn replace_services(&self, services: Services) {
        self.0.node.services.store(Arc::new(services));
        self.0.demand.forget_examples();
        if let Some(observer) = self.0.demand_observer.get() {
            observer.forget_examples();
        }
    }

    /// Answers ACME's HTTP-01 challenges from now on. Only the first call counts.
    pub fn answer_challenges(&self, answers: ChallengeAnswers) {
        self.0.node.challenge_answers.get_or_init(|| answers);
    }

    /// Reports each purge by the `PURGE` method from now on. Only the first call counts.
    pub fn observe_purges(&self, observer: PurgeObserver) {
        self.0.node.purge_observer.get_or_init(|| observer);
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
        match &self.0.node.buckets {
            Some(buckets) if Buckets::handles(&incoming) => buckets.serve_peer(incoming),
            _ => self.0.node.cache.background.spawn(fetch::answer(Arc::clone(&self.0), incoming)),
        }
    }

    /// Answers a peer's lookups, as far as that needs no waiting.
    pub fn look_up_fully(&self, lookups: wire::FullLookups) -> wire::Reply {
        lookups::answer_call(&self.0, lookups)
    }

    /// Refuses new peer requests. Accepted ones still complete.
    pub fn refuse_peers(&self) {
        self.0.is_leaving.store(true, Relaxed);
    }

    /// Up to `count` of the keys most requested by this node's clients, hottest first.
    pub fn hottest(&self, count: usize) -> Vec<Key> {
        let now = self.0.node.cache.clock.now_ms();
        self.0.node.cache.mesh.as_ref().map(|mesh| mesh.hottest(count, now)).unwrap_or_default()
    }

    /// Commits the writes that wait for their service's budget. Call it while the node can still reach a log.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn flush_writes(&self) {
        if tokio::time::timeout(FLUSH_TIMEOUT, self.0.node.cache.writes.flush()).await.is_err() {
            tracing::warn!("the purges for the latest writes were abandoned at shutdown");
        }
    }

    /// Sends all later writes to the process that takes over.
    #[doc(hidden)]
    pub fn pass_writes_on(&self, pass_on: PassOn) {
        self.0.node.cache.writes.successor.get_or_init(|| pass_on);
    }

    /// Lets the requests that arrive after this process has left wait for this check. Only the first call counts.
    #[doc(hidden)]
    pub fn check_services_with(&self, check: ServiceCheck) {
        self.0.node.service_check.get_or_init(|| check);
    }

    /// Notes that the services follow what `catalog` has seen. After a later change of a service, its visitors wait for `follower`.
    #[doc(hidden)]
    pub fn note_followed(&self, follower: Follower, catalog: watch::Receiver<Arc<Catalog>>) {
        self.0.node.pending.store(Some(Arc::new(Pending { follower, catalog })));
    }

    /// Invalidates what a former process has passed on.
    #[doc(hidden)]
    #[starling_base::boxed]
    pub async fn invalidate_written(&self, write: PassedWrite) {
        let node = &self.0.node;
        match write {
            PassedWrite::Urls(urls) => {
                node.cache
                    .writes
                    .invalidate(Write { urls, has_hidden_names: true, is_read_next: true })
                    .await;
            }
            PassedWrite::Groups { service, names } => node.invalidate_groups(&service, &names).await,
        }
    }

    /// Waits up to `limit` for running fills, then cancels the rest. Call it after the last request.
    pub async fn drain(&self, limit: Duration) {
        self.refuse_peers();
        self.0.node.cache.background.drain(limit).await;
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
