//! The edge's peers and origins, with a relay where the direct path is bad.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use futures_util::{FutureExt, TryFutureExt, TryStreamExt, future::BoxFuture};
use http::{Method, Version};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::RwLock;
use starling_base::{
    clock::ticks,
    metrics::{Collector, Scrape, counters, expose},
    tasks::Tasks,
};
use starling_cache::{Accepted, OnProgress, Peers, RequestState, whereabouts};
use starling_edge::{Edge, Service};
use starling_link::{AskError, AskErrorKind, Carrier, Incoming, Link, Peer};
use starling_origin::{
    BoxError, FetchError, FetchErrorKind, Pool, ResponseBody,
    parsed::{Request, Response},
};
use starling_proto::{
    NodeId,
    members::{Status, View},
    ring::ShieldRings,
    wire::{self, Call, Facts, Fetch, HttpRequest, ObjectFacts, Refusal, Reply, RequestParts},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Settings,
    detour::{Detour, State, plain_fetch},
    message::{self, Envelope, Target},
};

/// A fetch without a response for this long puts its path in doubt.
const DOUBT_AFTER: Duration = Duration::from_secs(1);
/// A fetch waits this long for the result of the probes.
const PROBES_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which shields are looked over, and the view with the relayed ones is renewed.
const SCAN_EVERY: Duration = Duration::from_millis(250);
/// In a large mesh, a node looks after the paths to shields for this long after a fetch.
const IN_USE_FOR: Duration = Duration::from_secs(600);
/// The limit of doubtful paths to shields, and of those to origins.
const DETOURS_MAX: usize = 64;

/// What has become of the fetch on the direct path.
#[derive(Clone, Copy, PartialEq)]
enum Direct {
    Hangs,
    HasFailed,
}

pub struct Parts {
    pub settings: Settings,
    pub link: Link,
    pub view: watch::Receiver<Arc<View>>,
    pub shields: watch::Receiver<Arc<ShieldRings>>,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

/// A cheap handle.
#[derive(Clone)]
pub struct Relays(Arc<Inner>);

pub(crate) struct Inner {
    pub parts: Parts,
    detours: RwLock<BTreeMap<Target, Arc<Detour>>>,
    with_relays: ArcSwapOption<View>,
    /// Whether a fetch has left this PoP since the shields were last looked over.
    has_fetched: AtomicBool,
    permits: Arc<Semaphore>,
    pub counters: Counters,
}

counters! {
    pub(crate) struct Counters {}

    /// Fetches that this node sent through a relay, to a `shield` or an `origin`.
    counter starling_relay_fetches_total { to_shields(target = "shield"), to_origins(target = "origin") }
    /// Fetches that this node relayed for others.
    counter starling_relay_served_total { served }
    /// Body bytes that this node relayed for others.
    counter starling_relay_served_bytes_total { bytes }
}

impl Relays {
    pub fn start(parts: Parts) -> Self {
        let permits = Arc::new(Semaphore::new(parts.settings.fetches_max));
        let (detours, with_relays, has_fetched, counters) = Default::default();
        let this = Arc::new(Inner { parts, detours, with_relays, has_fetched, permits, counters });
        if this.parts.settings.enabled {
            this.parts.tasks.keep_until("relays", &this.parts.stop, Arc::clone(&this).watch_shields());
        }
        Self(this)
    }

    pub fn handles(incoming: &Incoming) -> bool {
        incoming.fetch.request.method == message::METHOD
    }

    /// Relays a fetch in a task of its own. The link refuses one that is dropped.
    pub fn serve_peer(&self, edge: &Edge, incoming: Incoming) {
        let Ok(permit) = Arc::clone(&self.0.permits).try_acquire_owned() else { return };
        let (this, edge) = (Arc::clone(&self.0), edge.clone());
        self.0.spawn(async move {
            Box::pin(this.serve(&edge, incoming)).await;
            drop(permit);
        });
    }

    /// One line for each path that is relayed.
    pub fn problems(&self) -> Vec<String> {
        let view = self.0.view();
        let line = |detour: &Arc<Detour>| {
            let relay = view.name_of(&detour.relay()?);
            Some(format!("the path to {} is bad, so fetches go through {relay}", detour.name(&view)))
        };
        self.0.detours.read().values().filter_map(line).collect()
    }
}

impl Collector for Relays {
    fn collect(&self, out: &mut Scrape) {
        self.0.counters.expose(out);
        let relayed = self.0.detours.read().values().filter_map(|detour| detour.relay()).count();
        expose! { out;
            /// Shields and origins that this node reaches through a relay.
            gauge starling_relay_paths = relayed;
        }
    }
}

impl Peers for Relays {
    fn ask(
        &self,
        to: Peer,
        fetch: Fetch,
        facts: Option<Facts>,
        on_progress: Option<OnProgress>,
    ) -> BoxFuture<'static, Result<Accepted, AskError>> {
        let (this, target) = (&self.0, Target::Shield(to.id));
        if to.carrier == Carrier::Tcp {
            return Peers::ask(&this.parts.link, to, fetch, facts, on_progress);
        }
        this.note_fetch();
        let Some((detour, relay)) = this.relay_to(&target) else {
            let this = Arc::clone(this);
            let doubt = move |error: &AskError| {
                if matches!(error.kind, AskErrorKind::Connect | AskErrorKind::Silent) {
                    this.doubt(target, None);
                }
            };
            return Peers::ask(&self.0.parts.link, to, fetch, facts, on_progress).inspect_err(doubt).boxed();
        };
        this.counters.to_shields.increment();
        let fetch = Envelope::wrap(target, false, None, fetch).expect("the id of a node is short");
        let check = move |error: &AskError| {
            if !is_of_shield(&error.kind) {
                detour.drop_relay();
            }
        };
        let later = check.clone();
        let asked = Peers::ask(&this.parts.link, relay, fetch, facts, on_progress).inspect_err(check);
        asked.map_ok(|accepted| accepted.inspect_err(later).boxed()).boxed()
    }

    fn with_relays(&self) -> Option<Arc<View>> {
        self.0.with_relays.load_full()
    }

    fn send_to_origin<'a>(
        &'a self,
        service: &'a Arc<Service>,
        request: Box<Request>,
        is_cacheable: bool,
    ) -> BoxFuture<'a, Result<Response, FetchError>> {
        let may_repeat = matches!(request.method, Method::GET | Method::HEAD)
            && request.body_bytes == Some(0)
            && request.upgrade.is_none();
        match may_repeat
            && self.0.parts.settings.enabled
            && !self.0.parts.view.borrow().pops.others.is_empty()
        {
            true => self.0.ask_origin(service, request, is_cacheable).boxed(),
            false => service.pool.send(request),
        }
    }

    fn call(
        &self,
        to: Peer,
        call: Call,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<Reply, AskError>> {
        Peers::call(&self.0.parts.link, to, call, timeout)
    }

    fn usual_ack(&self, peer: NodeId) -> Option<Duration> {
        self.0.parts.link.usual_ack(peer)
    }
}

impl Inner {
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.parts.view.borrow())
    }

    /// A request takes one path at a time, and leaves one only while no origin has received it (guarantee P20).
    async fn ask_origin(
        self: &Arc<Self>,
        service: &Service,
        mut request: Box<Request>,
        is_cacheable: bool,
    ) -> Result<Response, FetchError> {
        self.note_fetch();
        let attempts = request.attempts.get_or_insert_default().clone();
        let before = attempts.get();
        let is_unsent = || attempts.get() <= before;

        let has_detours = !self.detours.read().is_empty();
        let relayed = if let Some(known) =
            has_detours.then(|| self.relay_to(&Target::origins_of(service))).flatten()
        {
            known
        } else {
            let relay_of_late_request = async {
                sleep(DOUBT_AFTER).await;
                let relayed = Box::pin(self.find_relay(service, Direct::Hangs)).await?;
                // A kept connection that turns out to be dead gives the request back.
                while !is_unsent() {
                    sleep(SCAN_EVERY).await;
                }
                Some(relayed)
            };
            let found = tokio::select! {
                biased;
                fetched = service.pool.send(request.twin()) => match fetched {
                    Err(error) if is_unsent() && matches!(error.kind, FetchErrorKind::Connect | FetchErrorKind::ConnectTimeout) => Err(error),
                    fetched => return fetched,
                },
                Some(relayed) = relay_of_late_request, if is_cacheable => Ok(relayed),
            };
            match found {
                Ok(relayed) => relayed,
                Err(error) => {
                    let Some(relayed) = Box::pin(self.find_relay(service, Direct::HasFailed)).await else {
                        return Err(error);
                    };
                    return Box::pin(self.ask_through(relayed, service, request)).await.unwrap_or(Err(error));
                }
            }
        };
        match Box::pin(self.ask_through(relayed, service, request.twin())).await {
            Some(fetched) => fetched,
            None => service.pool.send(request).await,
        }
    }

    /// Waits for a round of probes, and returns the relay if there is one then. While the direct fetch hangs anyway, it also
    /// waits for a relay that a later round finds.
    async fn find_relay(self: &Arc<Self>, service: &Service, direct: Direct) -> Option<(Arc<Detour>, Peer)> {
        let (detour, mut state) = self.doubt(Target::origins_of(service), Some(&service.pool))?;
        let probed = async move {
            if *state.borrow_and_update() == State::Direct {
                state.changed().await.ok()?;
            }
            while direct == Direct::Hangs && *state.borrow_and_update() == State::Unreachable {
                state.changed().await.ok()?;
            }
            Some(())
        };
        timeout(PROBES_TIMEOUT, probed).await.ok()??;
        self.relay_to(&detour.target)
    }

    /// `None` if the relay failed, and an error if the origin did.
    async fn ask_through(
        &self,
        (detour, relay): (Arc<Detour>, Peer),
        service: &Service,
        request: Box<Request>,
    ) -> Option<Result<Response, FetchError>> {
        let state = RequestState::new(request.attempts.unwrap_or_default());
        let tried = state.tried();
        let mut follow = state.follow(request.interim);
        let takes_early_hints = request.takes_early_hints;
        let on_progress = Box::new(move |progress| {
            if takes_early_hints || !matches!(progress, wire::Progress::Interim { status: 103, .. }) {
                follow(progress);
            }
        });
        let head = RequestParts {
            method: request.method,
            is_https: false,
            authority: request.host,
            path_and_query: request.path_and_query,
            version: Version::HTTP_11,
            headers: request.headers.to_map(),
            client: (request.client, 0).into(),
        };
        let fetch = plain_fetch(HttpRequest::of(head), service.settings.pool.head_wait_max());
        let known = request.whereabouts.as_deref();
        let fetch =
            Envelope::wrap(detour.target.clone(), false, known.and_then(whereabouts::to_wire), fetch)?;
        let avoided = known.map(whereabouts::avoided_to_wire);
        let facts =
            Facts::Object(Box::new(ObjectFacts { tried: Some(tried), avoided, ..ObjectFacts::default() }));

        self.counters.to_origins.increment();
        let asked = Peers::ask(&self.parts.link, relay, fetch, Some(facts), Some(on_progress));
        let answer = match async { asked.await?.await }.await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%error, service = &*service.name, "a relay did not get a response");
                // One URL that breaks at the origin must not cost all others their relay.
                if let AskErrorKind::Refused(Refusal::Failed(cause)) = error.kind {
                    return Some(Err(FetchError::of_cause(cause)));
                }
                detour.drop_relay();
                return None;
            }
        };
        state.attempts().set(tried.attempts);

        let head = answer.head.answer.into_parts().ok()?;
        let (origin, frames) =
            (Arc::<str>::from(head.source), answer.body.map_ok(Frame::data).map_err(BoxError::from));
        let body = ResponseBody::relayed(StreamBody::new(frames).boxed_unsync(), Arc::clone(&origin));
        let (status, headers) = (head.status, head.headers);
        let mut response = Response::from(starling_origin::Response {
            status,
            headers,
            body,
            origin,
            complete_by_close: false,
        });
        response.whereabouts = answer.head.whereabouts.and_then(whereabouts::from_wire).map(Arc::new);
        Some(Ok(response))
    }

    fn relay_to(&self, target: &Target) -> Option<(Arc<Detour>, Peer)> {
        let detour = Arc::clone(self.detours.read().get(target)?);
        let relay = Peer::of(&self.view(), detour.relay()?)?;
        *detour.used.lock() = Instant::now();
        Some((detour, relay))
    }

    /// Has a path probed. A good path to an origin is probed only while a receiver waits.
    fn doubt(
        self: &Arc<Self>,
        target: Target,
        pool: Option<&Pool>,
    ) -> Option<(Arc<Detour>, watch::Receiver<State>)> {
        let mut detours = self.detours.write();
        if let Some(known) = detours.get(&target) {
            *known.used.lock() = Instant::now();
            return Some((Arc::clone(known), known.state.subscribe()));
        }
        let alike = detours.keys().filter(|known| matches!(known, Target::Shield(_)) == pool.is_none());
        if !self.parts.settings.enabled || alike.count() >= DETOURS_MAX {
            return None;
        }
        let detour = Arc::new(Detour::new(target.clone(), pool.cloned()));
        let (this, running, state) = (Arc::clone(self), Arc::clone(&detour), detour.state.subscribe());
        detours.insert(target.clone(), Arc::clone(&detour));
        self.spawn(async move {
            Box::pin(running.run(&this)).await;
            this.detours.write().remove(&target);
        });
        Some((detour, state))
    }

    fn note_fetch(&self) {
        // Threads only read it between two looks.
        if !self.has_fetched.load(Relaxed) {
            self.has_fetched.store(true, Relaxed);
        }
    }

    /// The edge skips a suspect shield, so no fetch would put its path in doubt.
    async fn watch_shields(self: Arc<Self>) {
        let (mut ticks, mut fetched) = (ticks(SCAN_EVERY), None);
        loop {
            let now = ticks.tick().await;
            if self.has_fetched.swap(false, Relaxed) {
                fetched = Some(now);
            }
            let (view, shields) = (self.view(), Arc::clone(&self.parts.shields.borrow()));
            let is_suspect = |node: &NodeId| {
                view.members.get(node).is_some_and(|member| member.status == Status::Suspect)
                    && !view.is_in_ring(node)
            };
            let all = shields.iter().flat_map(|(_, shields)| shields.ring.nodes()).map(|(node, _)| *node);
            let is_in_use = !view.is_large() || fetched.is_some_and(|at| now - at < IN_USE_FOR);
            // A relay needs a third PoP.
            let suspects = all.filter(|node| is_in_use && view.pops.others.len() > 1 && is_suspect(node));
            let has_relay = |node: &NodeId| {
                self.doubt(Target::Shield(*node), None).is_some_and(|(detour, _)| detour.relay().is_some())
            };
            let relayed: Vec<NodeId> = suspects.filter(has_relay).collect();
            self.with_relays.store((!relayed.is_empty()).then(|| {
                let mut view = View::clone(&view);
                for node in &relayed {
                    view.members
                        .update(node, |member| (member.status, member.passed_over) = (Status::Alive, false));
                }
                Arc::new(view)
            }));
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.parts.tasks.start_until(&self.parts.stop, task);
    }
}

/// Whether the relay may only have passed on the shield's refusal. If it is the relay's own, the next probe shows that.
fn is_of_shield(kind: &AskErrorKind) -> bool {
    matches!(kind, AskErrorKind::Refused(refusal) if !matches!(refusal, Refusal::Busy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_of_the_shield_is_no_failure_of_the_relay() {
        let refusals = [Refusal::NotServed, Refusal::Draining, Refusal::NotStored, Refusal::Busy];
        assert_eq!(
            refusals.map(|refusal| is_of_shield(&AskErrorKind::Refused(refusal))),
            [true, true, true, false]
        );
        assert!(!is_of_shield(&AskErrorKind::Connect));
    }
}
