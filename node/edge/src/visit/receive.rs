//! Routes a request, runs its checks, and takes it as far as it gets without waiting.

use std::{borrow::Cow, net::SocketAddr, sync::Arc, time::Instant};

use futures_util::{FutureExt, future::BoxFuture};
use http::StatusCode;
use starling_base::handler::{Begun, Request, RequestBody, Response};
use starling_cache::{Ask, Delivery, Exchange, ForVisitor, Requester, Want, is_template};
use starling_origin::provenance;
use starling_outcomes::cache_result::{Outcome, Path};
use starling_service::{
    Action, Caller, Context, Routed, RoutedRequest, answers, keyed_body,
    request::ESI_DEPTH,
    route,
    rules::{Decision, Protection},
    service::Service,
    synthetic::Synthetic,
};
use tokio::sync::mpsc;

use super::{purge::purge, waiting::Visit};
use crate::{
    check::{self, Depth},
    esi::assemble::assemble,
    exit::{context::Exit, debug::is_debugged},
    function::call::{Call, complete},
    log::requests::LogEntry,
    node::Node,
    pipeline::{Current, Pipeline},
    rules::{
        checks::{Checks, Progress},
        response::ResponseRules,
    },
    subrequest::parent::{Parent, Recipient, Reentry, Sender},
    wanted::Wanted,
};

/// A request of a client, a page or a function.
struct Received {
    request: RoutedRequest,
    requester: Requester,
    decision: Decision,
    sender: Sender,
    /// A response that needs more than the exit, or has revealed a name under which the request is routed again.
    held: Option<Box<Delivery>>,
}

/// The state of the node and the definition of the service with which a request is routed.
#[derive(Clone, Copy)]
struct Site<'a> {
    pipeline: &'a Arc<Pipeline>,
    current: &'a Arc<Current>,
    service: &'a Arc<Service>,
}

/// Takes a client's request as far as it gets without waiting.
#[inline]
pub fn begin(
    pipeline: &Arc<Pipeline>,
    request: Request,
    arrived: Instant,
    has_shortcuts: bool,
    caller: Caller,
) -> Begun {
    if pipeline.node.cache.trust.has_left() {
        return begin_after_departure(pipeline, request, arrived, caller);
    }
    if let Some(pending) = &*pipeline.node.pending.load()
        && pending.may_exist()
        && let Some(service) = pipeline.node.services.load().for_authority(&request.authority)
        && let Some(change) = pending.of(Arc::clone(&service.name))
    {
        // If the change takes long, the former service goes on.
        return begin_if(change.map(|_| true).boxed(), pipeline, request, arrived, caller);
    }
    begin_routing(pipeline, request, arrived, has_shortcuts, caller)
}

/// No receipt waits for a process that has left, so the request may follow a change of its service, or a push, that is missing here.
#[cold]
fn begin_after_departure(
    pipeline: &Arc<Pipeline>,
    request: Request,
    arrived: Instant,
    caller: Caller,
) -> Begun {
    let node = &pipeline.node;
    let service = node.services.load().for_authority(&request.authority).map(|service| service.name.clone());
    let Some((is_current, service)) = node.service_check.get().zip(service) else {
        return begin_routing(pipeline, request, arrived, false, caller);
    };
    begin_if(is_current(service), pipeline, request, arrived, caller)
}

#[cold]
fn begin_if(
    is_current: BoxFuture<'static, bool>,
    pipeline: &Arc<Pipeline>,
    request: Request,
    arrived: Instant,
    caller: Caller,
) -> Begun {
    let pipeline = Arc::clone(pipeline);
    Begun::later(move |body, interim| async move {
        if !is_current.await {
            return refuse_as_outdated(&pipeline, request, arrived, caller);
        }
        match begin_routing(&pipeline, request, arrived, false, caller) {
            Begun::Answered(response) => response,
            Begun::Waits(resume) => resume(body, interim).await,
        }
    })
}

fn refuse_as_outdated(pipeline: &Pipeline, request: Request, arrived: Instant, caller: Caller) -> Response {
    let (node, current) = (&pipeline.node, pipeline.current.load());
    let request = RoutedRequest::clean(request, &current);
    let requester = node.recorder.identify(&request);
    let service = node.services.load().for_authority(&request.authority).cloned();
    let recipient =
        Recipient::Client(node.request_log.open(&request, &requester, service.as_deref(), arrived));
    let text = "this site has changed while the node was restarting: send the request again";
    let answer = Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, "restarting", text);
    let received = Received::new(request, requester, Sender { caller, recipient, has_shortcuts: false });
    received.answer(node, &current, None, answer.into())
}

fn begin_routing(
    pipeline: &Arc<Pipeline>,
    mut request: Request,
    arrived: Instant,
    has_shortcuts: bool,
    caller: Caller,
) -> Begun {
    let node = &pipeline.node;
    if request.fields.has(provenance::FIELD) {
        apply_provenance(node, &mut request);
    }
    if request.fields.has(check::FIELD)
        && let Some(depth) = check::verify(&node.checks, &mut request, node.cache.clock.up_ms())
    {
        return begin_check(pipeline, request, depth);
    }
    let current = pipeline.current.load();
    let services = node.services.load();
    let request = RoutedRequest::clean(request, &current);
    let requester = node.recorder.identify(&request);
    let service = services.for_authority(&request.authority);
    let entry = node.request_log.open(&request, &requester, service.map(Arc::as_ref), arrived);
    if let Some(service) = service {
        node.request_log.sampler().observe_place(&service.name, &request.fields);
    }

    let sender = Sender { caller, recipient: Recipient::Client(entry), has_shortcuts };
    let mut received = Received::new(request, requester, sender);
    let Some(service) = service else {
        let answer = Delivery::from(answers::without_service(node, &received.request));
        return Begun::Answered(received.answer(node, &current, None, answer.by(Path::Fast)));
    };
    // This is `Received::begin`, which would copy the request for a hit.
    let site = Site { pipeline, current: &current, service };
    let routed = received.route(site);
    match received.start(site, &routed) {
        Ok(response) => Begun::Answered(response),
        Err(progress) => received.go_on(site, routed, progress),
    }
}

/// Gives a request that another service has sent the address of a stranger. It comes before all steps that read the address.
#[cold]
fn apply_provenance(node: &Node, request: &mut Request) {
    if let Some(value) = request.fields.take(provenance::FIELD)
        && let Some(service) = node.services.load().for_authority(&request.authority)
        && let Some(alias) = service.provenance.alias_of_other(&value, &request.authority)
    {
        request.peer = SocketAddr::new(alias, 0);
    }
}

#[cold]
fn begin_check(pipeline: &Arc<Pipeline>, request: Request, depth: Depth) -> Begun {
    let current = pipeline.current.load();
    let services = pipeline.node.services.load();
    let requester =
        Requester { is_check: true, ..Requester::client(starling_base::access_log::request_id(), None) };
    let sender = Sender {
        caller: Caller::Check,
        recipient: Recipient::Client(LogEntry::of_check()),
        has_shortcuts: false,
    };
    let received = Received::new(RoutedRequest::clean(request, &current), requester, sender);
    let answer = match services.for_authority(&received.request.authority) {
        None => answers::without_service(&pipeline.node, &received.request),
        Some(service) if depth == Depth::Node => check::reached(service),
        Some(service) => {
            let unstaged = if depth == Depth::Unstaged { service.unstaged.as_ref() } else { None };
            let service = unstaged.unwrap_or(service);
            return received.begin(Site { pipeline, current: &current, service });
        }
    };
    Begun::Answered(received.answer(&pipeline.node, &current, None, answer.into()))
}

impl Reentry for Pipeline {
    fn node(&self) -> &Node {
        &self.node
    }

    fn protection(&self) -> Arc<Protection> {
        Arc::clone(&self.current.load().protection)
    }

    fn begin(self: Arc<Self>, parent: &Arc<Parent>, request: Request, esi_depth: Option<u64>) -> Begun {
        let current = self.current.load();
        let mut request = RoutedRequest::clean(request, &current);
        if let Some(depth) = esi_depth {
            request.fields.set_number(ESI_DEPTH, depth);
        }
        let recipient = Recipient::Parent(Arc::clone(parent));
        let sender = Sender { caller: parent.caller, recipient, has_shortcuts: parent.has_shortcuts };
        let site = Site { pipeline: &self, current: &current, service: &parent.service };
        Received::new(request, parent.requester.clone(), sender).begin(site)
    }
}

impl<'a> Site<'a> {
    #[inline(always)]
    fn checks(self, routed: &'a Routed<'_>, decision: &'a mut Decision) -> Checks<'a> {
        let protection = &self.current.protection;
        Checks { node: &self.pipeline.node, protection, service: &routed.service, decision, is_miss: false }
    }
}

impl Received {
    #[inline(always)]
    fn new(request: RoutedRequest, requester: Requester, sender: Sender) -> Self {
        Self { request, requester, decision: Decision::default(), sender, held: None }
    }

    fn begin(mut self, site: Site<'_>) -> Begun {
        self.request.notes.is_for_function |= self.sender.parent().is_some_and(Parent::is_page_for_function);
        let routed = self.route(site);
        self.start(site, &routed).map_or_else(|progress| self.go_on(site, routed, progress), Begun::Answered)
    }

    #[inline(always)]
    fn route<'a>(&mut self, site: Site<'a>) -> Routed<'a> {
        let visitor = self.sender.parent().map(|parent| &parent.visitor);
        let cx =
            Context { node: &site.pipeline.node, visitor, ..Context::new(site.current, self.sender.caller) };
        route(site.service, &cx, &mut self.request, &mut self.decision)
    }

    /// Runs the checks that need no waiting, and serves a hit from memory.
    #[inline(always)]
    fn start(&mut self, site: Site<'_>, routed: &Routed<'_>) -> Result<Response, Progress> {
        match site.checks(routed, &mut self.decision).start(self.sender.visitors(&self.request), 0) {
            Progress::Passed => self.hit(site, routed).ok_or(Progress::Passed),
            progress => Err(progress),
        }
    }

    #[inline(never)]
    fn go_on(self, site: Site<'_>, routed: Routed<'_>, progress: Progress) -> Begun {
        match progress {
            Progress::Passed => self.proceed(site, routed),
            Progress::Refused(refusal) => {
                Begun::Answered(self.refuse(site, &routed.service, Delivery::from(*refusal).by(Path::Fast)))
            }
            waiting => self.wait_for_checks(site, routed.into_owned(), waiting),
        }
    }

    fn wait_for_checks(mut self, site: Site<'_>, routed: Routed<'static>, waiting: Progress) -> Begun {
        let pipeline = Arc::clone(site.pipeline);
        let current = Arc::clone(site.current);
        let service = Arc::clone(site.service);
        Begun::later(move |body, interim| async move {
            let site = Site { pipeline: &pipeline, current: &current, service: &service };
            let mut checks = site.checks(&routed, &mut self.decision);
            if let Err(refusal) = checks.finish(self.sender.visitors(&self.request), waiting).await {
                return self.refuse(site, &routed.service, (*refusal).into());
            }
            let begun = self.hit(site, &routed).map_or_else(|| self.proceed(site, routed), Begun::Answered);
            complete(begun, body, interim).await
        })
    }

    fn refuse(mut self, site: Site<'_>, service: &Service, refusal: Delivery) -> Response {
        self.decision.answered_by = None;
        self.answer(&site.pipeline.node, site.current, Some(service), refusal)
    }

    fn answer(
        mut self,
        node: &Node,
        protection: &Protection,
        service: Option<&Service>,
        delivery: Delivery,
    ) -> Response {
        let exit =
            Exit { node, protection, service, request: &self.request, requester: &self.requester, key: None };
        exit.finish(delivery, &mut self.decision, &mut self.sender)
    }

    /// Counts a request that has passed its checks, and serves it if that needs no further step.
    #[inline(always)]
    fn hit(&mut self, site: Site<'_>, routed: &Routed<'_>) -> Option<Response> {
        let Routed { service, action, key } = routed;
        let node = &site.pipeline.node;
        let cache = &*node.cache;
        if let (Some(mesh), Action::Cache | Action::Pass(_)) = (&cache.mesh, action) {
            mesh.count_request(&key.key, cache.clock.now_ms());
        }
        if matches!(action, Action::Cache) {
            let example = || Wanted::of(service, &self.request, key, &self.decision);
            site.pipeline.demand.observe(&key.key, example);
            if let Some(observer) = site.pipeline.demand_observer.get() {
                observer.observe(&key.key, &example);
            }
        }
        if !self.has_shortcuts(routed) || self.held.is_some() {
            return None;
        }

        let Self { request, requester, decision, sender, .. } = self;
        let exchange = Exchange { cache, service, request, key };
        let mut hit = exchange.try_hit()?;
        hit.result.path = Path::Fast;
        let rules = ResponseRules { node, protection: site.current, service, request };
        if is_template(&hit.fields)
            || decision.finds_new_name(site.service, site.current, &hit.fields)
            || rules.fallback(decision, &hit).is_some()
        {
            self.held = Some(Box::new(hit));
            return None;
        }
        if let Some(page) = sender.parent() {
            page.note_part(exchange, &hit.fields);
        }
        Some(Exit::of(node, site.current, exchange, requester).finish(hit, decision, sender))
    }

    #[inline(always)]
    fn has_shortcuts(&self, routed: &Routed<'_>) -> bool {
        self.sender.has_shortcuts
            && matches!(routed.action, Action::Cache)
            && !is_debugged(Some(&routed.service), &self.request)
    }

    fn proceed(mut self, site: Site<'_>, routed: Routed<'_>) -> Begun {
        match routed.action {
            Action::Answer(answer) => {
                self.decision.logged = self.decision.answered_by.or(self.decision.logged);
                let answer = Delivery::from(*answer).by(Path::Fast);
                Begun::Answered(self.answer(&site.pipeline.node, site.current, Some(&routed.service), answer))
            }
            Action::Function(index) => self.call_function(site, routed, index),
            Action::Identify => {
                self.decision.restart(&mut self.request);
                self.begin(site)
            }
            Action::Purge => {
                let pipeline = Arc::clone(site.pipeline);
                let service = Arc::clone(site.service);
                Begun::later(move |_, _| async move {
                    let answer = purge(&pipeline.node, &service.settings, &self.request).await;
                    self.answer(&pipeline.node, &pipeline.current.load(), Some(&service), answer.into())
                })
            }
            Action::Cache | Action::Pass(_) => self.fetch(site, routed),
        }
    }

    /// The request wants nothing of the cache yet.
    #[inline(always)]
    fn into_visit(self, site: Site<'_>, routed: Routed<'_>) -> Box<Visit> {
        // With the allocation first, the large parts move straight into it.
        let place = Box::new_uninit();
        Box::write(
            place,
            Visit {
                pipeline: Arc::clone(site.pipeline),
                service: Arc::clone(site.service),
                ask: Ask::new(routed, self.request, self.requester, Want::Nothing),
                decision: self.decision,
                sender: self.sender,
                navigation: None,
            },
        )
    }

    /// Gives the request to the function with this index, which sees the service without the overrides of its rules.
    fn call_function(self, site: Site<'_>, routed: Routed<'_>, index: usize) -> Begun {
        let function = Arc::clone(&site.current.functions[&*site.service.name][index].1);
        let visit = self.into_visit(site, Routed { service: Cow::Borrowed(site.service), ..routed });
        let Visit { pipeline, service, ask, decision, sender, .. } = &*visit;
        let exchange = pipeline.node.cache.exchange(ask);
        let call =
            Call::new(pipeline.clone(), function, exchange, service, &ask.requester, decision, Some(sender));
        let call = Arc::new(call);
        Begun::later(move |body, _| visit.call_function(call, body))
    }

    /// Gives the request to the cache, unless it has its response already.
    fn fetch(mut self, site: Site<'_>, routed: Routed<'_>) -> Begun {
        let has_shortcuts = self.has_shortcuts(&routed);
        let held = self.held.take();
        self.requester.is_prefill = self.sender.caller == Caller::Operator;
        let mut visit = self.into_visit(site, routed);

        // A shared response is of no use if its new name has turned the request into a bypass.
        let is_own = |held: &Delivery| matches!(held.result.outcome, Outcome::Pass | Outcome::Uncacheable);
        if let Some(held) = held.filter(|held| visit.ask.bypass.is_none() || is_own(held)) {
            let mut rest = finish(visit, *held).boxed();
            return (&mut rest)
                .now_or_never()
                .map_or_else(|| Begun::Waits(Box::new(|_, _| rest)), Begun::Answered);
        }
        Begun::later(move |body, interim| async move {
            let may_store = visit.decision.bypassed_by.is_none();
            visit.ask.want = Want::Response(ForVisitor { interim, has_shortcuts, may_store });
            let delivery = match visit.ask.service.staged().cloned() {
                Some(change) if visit.ask.bypass.is_none() => {
                    Box::pin(change.timed(visit.ask_cache(body))).await
                }
                _ if may_store && keyed_body::applies(&visit.ask.service, &visit.ask.request) => {
                    Box::pin(visit.ask_cache_by_body(body)).await
                }
                _ => visit.ask_cache(body).await,
            };
            finish(visit, delivery).await
        })
    }
}

/// Delivers a response that may be a template, have a name that no guard has judged, or make a rule ask again.
async fn finish(mut visit: Box<Visit>, mut delivery: Delivery) -> Response {
    let Visit { pipeline, service, ask, decision, sender, navigation } = &mut *visit;
    if ask.request.method.is_safe()
        && decision.finds_new_name(service, &pipeline.current.load(), &delivery.fields)
    {
        decision.learn_name(&delivery.fields);
        return route_again(*visit, Some(Box::new(delivery))).await;
    }
    if service.rules.has_fallbacks {
        let current = pipeline.current.load_full();
        let rules = ResponseRules {
            node: &pipeline.node,
            protection: &current,
            service: &ask.service,
            request: &ask.request,
        };
        if let Some(position) = rules.fallback(decision, &delivery) {
            service.rules.count_all(&[position]);
            decision.fall_back(position);
            drop(delivery);
            return route_again(*visit, None).await;
        }
    }
    let exchange = pipeline.node.cache.exchange(ask);
    // A page assembles the templates among its fragments itself.
    if is_template(&delivery.fields) && (sender.parent().is_none() || sender.caller.is_function()) {
        // Fragments have their own credentials, guards and purges, so their links must not become hints.
        *navigation = None;
        let caller = if sender.caller == Caller::Operator { Caller::Operator } else { Caller::Fragment };
        let service = Arc::clone(service);
        let page =
            Parent::new(pipeline.clone(), exchange, service, &ask.requester, decision, Some(sender), caller);
        let page = Arc::new(page);
        page.note_part(exchange, &delivery.fields);
        delivery = Box::pin(assemble(exchange, decision, Arc::clone(&page), delivery)).await;
        if let Some(function) = sender.parent() {
            function.adopt_parts(&page);
        }
    } else if let Some(page) = sender.parent() {
        page.note_part(exchange, &delivery.fields);
    }
    match visit.navigation.take() {
        Some(navigation) => navigation.finish(delivery, |delivery| visit.exit(delivery)),
        None => visit.exit(delivery),
    }
}

fn route_again(visit: Visit, held: Option<Box<Delivery>>) -> BoxFuture<'static, Response> {
    let Visit { pipeline, service, ask, mut decision, sender, .. } = visit;
    let mut request = Arc::unwrap_or_clone(ask.request);
    decision.restart(&mut request);
    // The source has had the body.
    request.body_bytes = Some(0);
    request.fields.remove("content-length");

    let received = Received { request, requester: ask.requester, decision, sender, held };
    let begun =
        received.begin(Site { pipeline: &pipeline, current: &pipeline.current.load(), service: &service });
    complete(begun, RequestBody::default(), mpsc::channel(1).0)
}
