//! Released types that have a successor, and released methods. The node does not use them.

use std::{any::Any, collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, TryFutureExt,
    future::{BoxFuture, ready},
};
use starling_base::{
    access_log::AccessLog,
    clock::Clock,
    handler::{Request, RequestBody, Response},
    tracer::Tracer,
    trust::Trust,
};
use starling_bucket::Buckets;
use starling_cache::{self as cache, MeshSettings, PeerBody, coding::Stream};
use starling_cluster::purges::Purges;
use starling_link::{AskError, AskErrorKind, Link, Peer};
use starling_origin::{self as origin, FetchError, parsed};
use starling_outcomes::demand::Demand;
use starling_proto::{
    Key, NodeId,
    cache::key::PrimaryKey,
    members::View,
    ring::ShieldRings,
    wire::{self, former},
};
use starling_rules::Condition;
use starling_service::{
    released::{Service, Services},
    service,
};
use starling_store::{Object, Store};
use tokio::sync::watch;

use crate::{
    edge::{self, Edge},
    function::call::{self, Refusal},
    node::{AwaitsCertificate, PurgeGuard},
    peer::fetch,
    wanted,
};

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

pub struct MeshParts {
    pub view: watch::Receiver<Arc<View>>,
    pub shields: watch::Receiver<Arc<ShieldRings>>,
    pub peers: Arc<dyn Peers>,
    pub settings: MeshSettings,
}

impl From<EdgeParts> for edge::EdgeParts {
    fn from(parts: EdgeParts) -> Self {
        let mesh = parts.mesh.map(|MeshParts { view, shields, peers, settings }| cache::MeshParts {
            view,
            shields,
            peers: Arc::new(ReleasedPeers(peers)),
            notices: parts.purges.notices(),
            settings,
        });
        Self {
            node: parts.node,
            store: parts.store,
            services: parts.services.into(),
            clock: parts.clock,
            access_log: parts.access_log,
            tracer: parts.tracer,
            purge_guard: parts.purge_guard,
            purges: parts.purges,
            awaits_certificate: parts.awaits_certificate,
            trust: parts.trust,
            mesh,
            buckets: parts.buckets,
        }
    }
}

pub struct PeerReply {
    pub head: wire::Answer,
    pub body: Stream,
}

impl std::fmt::Debug for PeerReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerReply").field("head", &self.head).finish_non_exhaustive()
    }
}

impl Edge {
    pub fn new(parts: EdgeParts) -> Self {
        let edge = Self::build(parts.into());
        // This begins the counting.
        edge.demand();
        edge
    }

    pub fn services(&self) -> Arc<Services> {
        Arc::new(service::Services::clone(&self.current_services()).into())
    }

    /// Replaces the services. In-flight requests keep the service they started with.
    pub fn set_services(&self, services: Services) {
        self.replace_services(services.into());
    }

    pub fn set_functions(&self, functions: Functions) {
        let adapt =
            |(when, function)| (when, Arc::new(ReleasedFunction(function)) as Arc<dyn call::Function>);
        let functions =
            functions.into_iter().map(|(service, all)| (service, all.into_iter().map(adapt).collect()));
        self.replace_functions(functions.collect());
    }

    /// Answers one fetch of the peer `from`.
    #[starling_base::boxed]
    pub async fn serve_peer(&self, from: NodeId, fetch: wire::Fetch) -> Result<PeerReply, wire::Refusal> {
        let response = fetch::serve(&self.0, from, fetch, None, None).await?;
        Ok(PeerReply { head: former::write_answer(response.head), body: response.body })
    }

    /// Refuses the lookups of `starling-link/4`, whose sender then fetches.
    pub fn look_up(&self, _: &wire::Lookups) -> wire::Reply {
        wire::Reply::Refused(wire::Refusal::NotServed)
    }

    /// Whether a node answers, and runs a release that enforces rules.
    pub async fn knows_rules(&self, node: NodeId) -> bool {
        /// The version of the format, and no counts.
        const NO_COUNTS: Bytes = Bytes::from_static(&[1, 0]);
        let Some(mesh) = &self.0.node.cache.mesh else { return false };
        let Some(peer) = Peer::of(&mesh.view(), node) else { return false };
        let reply = mesh.peers.call(peer, wire::Call::Counts(NO_COUNTS), Some(Duration::from_secs(1))).await;
        matches!(reply, Ok(wire::Reply::Counts(_)))
    }

    /// How often this node's clients request which objects.
    pub fn demand(&self) -> &Demand<Wanted> {
        let observer: &dyn Any =
            &**self.0.demand_observer.get_or_init(|| Box::new(Demand::<Wanted>::default()));
        observer.downcast_ref().expect("only this method sets it")
    }

    /// The request behind another node's [`Wanted::for_peers`].
    pub fn wanted(&self, request: wire::HttpRequest) -> Option<Wanted> {
        Some(Arc::new(self.wanted_by_peer(request, None)?).into())
    }
}

impl crate::pipeline::DemandObserver for Demand<Wanted> {
    fn observe(&self, key: &Key, example: &dyn Fn() -> Option<wanted::Wanted>) {
        Self::observe(self, key, || Some(Arc::new(example()?).into()));
    }

    fn forget_examples(&self) {
        Self::forget_examples(self);
    }
}

/// A request for a whole object, on behalf of all clients.
pub struct Wanted {
    pub service: Arc<Service>,
    pub key: PrimaryKey,
    /// Whether the origin's response to it may replace the one that the visitor got.
    pub may_refresh: bool,
    successor: Arc<wanted::Wanted>,
}

impl From<Arc<wanted::Wanted>> for Wanted {
    fn from(successor: Arc<wanted::Wanted>) -> Self {
        let service = Arc::new(Arc::clone(&successor.service).into());
        Self { service, key: successor.key.clone(), may_refresh: successor.may_refresh, successor }
    }
}

impl Wanted {
    /// The variant for this request, if it is in memory, whole, fresh and not purged.
    pub fn stored(&self, edge: &Edge) -> Option<Arc<Object>> {
        self.successor.stored(edge)
    }

    /// The request for an offer of `object`.
    pub fn for_peers(&self, object: &Object) -> wire::HttpRequest {
        let (mut request, facts) = self.successor.for_peers(object);
        former::write_request(&mut request, &facts);
        request
    }

    /// Revalidates through the tiers.
    #[starling_base::boxed]
    pub async fn refresh(&self, edge: &Edge, stored: Arc<Object>) -> bool {
        self.successor.refresh(edge, stored).await
    }

    /// Fills from the cache of `source` alone, and waits for the body.
    #[starling_base::boxed]
    pub async fn copy(&self, edge: &Edge, source: NodeId) -> Option<Arc<Object>> {
        self.successor.copy(edge, source).await
    }
}

/// The functions of each service. The first whose condition holds gets a request.
pub type Functions = HashMap<String, Vec<(Option<Condition>, Arc<dyn Function>)>>;

pub trait Function: Send + Sync {
    fn name(&self) -> &str;

    /// Whether the guards and bypasses of other names do not apply to its requests, nor its condition to other names.
    fn skips_guards(&self) -> bool {
        true
    }

    /// Puts the cache in front of the function for this request. The text is its name, a space, and a word that differs
    /// between all versions and is the same on all nodes.
    fn cached_version(&self, _request: &Request) -> Option<Arc<str>> {
        None
    }

    /// It appends what the function prints to `console`. A call whose future is dropped ends within seconds.
    fn call<'a>(
        self: Arc<Self>,
        call: Arc<Call>,
        body: RequestBody,
        console: &'a mut String,
    ) -> BoxFuture<'a, Result<Response, Refusal>>;
}

struct ReleasedFunction(Arc<dyn Function>);

impl call::Function for ReleasedFunction {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn skips_guards(&self) -> bool {
        self.0.skips_guards()
    }

    fn cached_version(&self, request: &Request) -> Option<Arc<str>> {
        self.0.cached_version(request)
    }

    fn call<'a>(
        self: Arc<Self>,
        successor: Arc<call::Call>,
        body: RequestBody,
        console: &'a mut String,
    ) -> BoxFuture<'a, Result<Response, Refusal>> {
        let service = Arc::new(Arc::clone(&successor.service).into());
        let call = Call { request: successor.request.clone(), service, successor };
        Arc::clone(&self.0).call(Arc::new(call), body, console)
    }
}

/// A client's request to a function, and that function's way to the cache.
pub struct Call {
    pub request: Request,
    pub service: Arc<Service>,
    successor: Arc<call::Call>,
}

impl Call {
    /// Whether requests for this host stay inside the service.
    pub fn owns(&self, authority: &str) -> bool {
        self.successor.owns(authority)
    }

    /// Gets a response of the service, through cache, shield and origin.
    pub fn fetch(self: &Arc<Self>, request: Request, body: RequestBody) -> BoxFuture<'static, Response> {
        self.successor.fetch(request, body)
    }

    /// The function's response has a body of its own, which no error page replaces.
    pub fn note_own_body(&self) {
        self.successor.note_own_body();
    }

    /// Whether an object that a function stored is fresh, and no purge or write covers it.
    pub fn may_serve(&self, object: &Object) -> bool {
        self.successor.may_serve(object)
    }

    /// Logs what the function printed after its response, in a line of its own.
    pub fn log_late(&self, status: u16, console: &str) {
        self.successor.log_late(status, console);
    }
}

/// An accepted request. Resolves when the response head arrives.
pub type Accepted = BoxFuture<'static, Result<PeerAnswer, AskError>>;

pub struct PeerAnswer {
    pub head: wire::Answer,
    pub body: PeerBody,
}

/// Asks peers for objects. Its messages are those of `starling-link/8`.
pub trait Peers: Send + Sync + 'static {
    /// Resolves when the peer accepts the request. Dropping the future cancels the request.
    fn ask(&self, to: Peer, fetch: wire::Fetch) -> BoxFuture<'static, Result<Accepted, AskError>>;

    /// Sends lookups to their owner. It resolves within the time that a peer has to accept a request.
    fn look_up_fully(
        &self,
        _to: Peer,
        _lookups: wire::FullLookups,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        not_served()
    }

    /// Sends the counts of rate limits to their owner.
    fn count(
        &self,
        _to: Peer,
        _counts: Bytes,
        _timeout: Duration,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        not_served()
    }

    /// The edge does not call it.
    #[doc(hidden)]
    fn look_up(&self, _to: Peer, _lookups: wire::Lookups) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        not_served()
    }

    /// The view in which shields count as alive if a relay reaches them; `None` if none needs a relay.
    fn with_relays(&self) -> Option<Arc<View>> {
        None
    }

    /// Asks the origins of a service, by whichever path works. Only the late response to a cacheable request puts a path in doubt.
    fn ask_origin<'a>(
        &'a self,
        service: &'a Service,
        request: origin::Request,
        _is_cacheable: bool,
    ) -> BoxFuture<'a, Result<origin::Response, FetchError>> {
        service.pool.fetch(request)
    }

    /// What the edge calls. Override it too, to spare the conversion to maps and back.
    fn send_to_origin<'a>(
        &'a self,
        service: &'a Service,
        request: Box<parsed::Request>,
        is_cacheable: bool,
    ) -> BoxFuture<'a, Result<parsed::Response, FetchError>> {
        self.ask_origin(service, request.into(), is_cacheable).map_ok(Into::into).boxed()
    }

    /// The peer's usual time to accept a request; `None` before the first one.
    fn usual_ack(&self, peer: NodeId) -> Option<Duration>;
}

fn not_served() -> BoxFuture<'static, Result<wire::Reply, AskError>> {
    ready(Ok(wire::Reply::Refused(wire::Refusal::NotServed))).boxed()
}

/// Lets the node's own [`cache::Peers`] answer a released [`Peers::ask`].
pub fn ask_through(
    peers: &impl cache::Peers,
    to: Peer,
    fetch: wire::Fetch,
) -> BoxFuture<'static, Result<Accepted, AskError>> {
    let convert =
        |answer: cache::PeerAnswer| PeerAnswer { head: former::write_answer(answer.head), body: answer.body };
    peers.ask(to, fetch, None, None).map_ok(move |accepted| accepted.map_ok(convert).boxed()).boxed()
}

impl Peers for Link {
    fn ask(&self, to: Peer, fetch: wire::Fetch) -> BoxFuture<'static, Result<Accepted, AskError>> {
        ask_through(self, to, fetch)
    }

    fn look_up_fully(
        &self,
        to: Peer,
        lookups: wire::FullLookups,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        cache::Peers::call(self, to, wire::Call::FullLookups(lookups), None)
    }

    fn count(
        &self,
        to: Peer,
        counts: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        cache::Peers::call(self, to, wire::Call::Counts(counts), Some(timeout))
    }

    fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        Self::usual_ack(self, peer)
    }
}

struct ReleasedPeers(Arc<dyn Peers>);

impl cache::Peers for ReleasedPeers {
    fn ask(
        &self,
        to: Peer,
        fetch: wire::Fetch,
        facts: Option<wire::Facts>,
        _: Option<cache::OnProgress>,
    ) -> BoxFuture<'static, Result<cache::Accepted, AskError>> {
        let fetch = match facts {
            Some(facts) => former::write_fetch(fetch, &facts),
            None => Ok(fetch),
        };
        let fetch = match fetch {
            Ok(fetch) => fetch,
            Err(error) => {
                let kind = AskErrorKind::Protocol(format!("the request is {error}"));
                return ready(Err(AskError { peer: Some(to.id), kind })).boxed();
            }
        };
        let convert = |answer: PeerAnswer| cache::PeerAnswer {
            head: former::read_answer(answer.head),
            body: answer.body,
        };
        self.0.ask(to, fetch).map_ok(move |accepted| accepted.map_ok(convert).boxed()).boxed()
    }

    fn call(
        &self,
        to: Peer,
        call: wire::Call,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<wire::Reply, AskError>> {
        match (call, timeout) {
            (wire::Call::FullLookups(lookups), _) => self.0.look_up_fully(to, lookups),
            (wire::Call::Counts(counts), Some(timeout)) => self.0.count(to, counts, timeout),
            _ => not_served(),
        }
    }

    fn with_relays(&self) -> Option<Arc<View>> {
        self.0.with_relays()
    }

    fn send_to_origin<'a>(
        &'a self,
        service: &'a Arc<service::Service>,
        request: Box<parsed::Request>,
        is_cacheable: bool,
    ) -> BoxFuture<'a, Result<parsed::Response, FetchError>> {
        let service = Service::from(Arc::clone(service));
        async move { self.0.send_to_origin(&service, request, is_cacheable).await }.boxed()
    }

    fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        self.0.usual_ack(peer)
    }
}
