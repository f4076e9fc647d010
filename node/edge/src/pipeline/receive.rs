//! A client's request, from its head to its response.
//!
//! ```text
//! route ──► checks ──► memory ┊─► owner ──────► disk ─────► state machine
//!    │                   │    ┊     │          │                 │
//!    ▼                   ▼    ┊     ▼          ▼                 ▼
//!    └───────────────────┴────┊─ deliver ──────┴─────────────────┘
//!          without waiting    ┊   in the connection's or the stream's task
//! ```
//!
//! The three shortcuts serve only what the state machine would, and by the same stages. A response with an ESI template
//! is assembled before `deliver`, and each of its fragments begins here again.

use std::{sync::Arc, time::Instant};

use futures_util::{FutureExt, future::BoxFuture};
use http_body_util::{BodyExt, Empty};
use starling_proto::cache::reuse::FetchReason;
use starling_service::{Action, Caller, Context, Routed, RoutedRequest, answers, route};
use tokio::sync::mpsc;

use super::{
    Delivery, Exchange,
    deliver::{self, Exit},
    function,
    purge::purge,
    subrequest::Parent,
};
use crate::{
    Outcome, Service, Shared,
    cache_result::Path,
    check::{self, Depth},
    content::esi,
    lookup,
    protection::Current,
    request::{End, RequestContext, Step, prefetch::Wanted},
    request_log::LogEntry,
    respond,
    rules::{
        Decision,
        checks::{Checks, Progress},
    },
    types::{Begun, Interim, Request, RequestBody, Response},
    upstream::Requester,
};

/// A request of a client, a page or a function.
pub(super) struct Received {
    pub request: RoutedRequest,
    pub requester: Requester,
    pub decision: Decision,
    pub sender: Sender,
    /// The response, if the request is routed again for a name that the source has revealed.
    pub held: Option<Box<Delivery>>,
}

pub(super) struct Sender {
    pub caller: Caller,
    pub recipient: Recipient,
    /// Without them, the state machine does all the work.
    pub has_shortcuts: bool,
}

pub(super) enum Recipient {
    Client(LogEntry),
    Parent(Arc<Parent>),
}

/// The state of the node and the definition of the service with which a request is routed.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub shared: &'a Arc<Shared>,
    pub current: &'a Arc<Current>,
    pub service: &'a Arc<Service>,
}

/// Takes a request as far as it gets without waiting.
pub fn begin(
    shared: &Arc<Shared>,
    mut request: Request,
    arrived: Instant,
    has_shortcuts: bool,
    caller: Caller,
) -> Begun {
    if request.fields.has(check::FIELD)
        && let Some(depth) = check::verify(shared, &mut request)
    {
        return begin_check(shared, request, depth);
    }
    let (current, services) = (shared.protection.load(), shared.services.load());
    let request = RoutedRequest::clean(request, &current);
    let requester = shared.recorder.identify(&request);
    let mut entry = shared.request_log.open(&request, &requester, arrived);
    let service = services.for_authority(&request.authority);
    if let Some(service) = service {
        shared.request_log.sampler().observe_place(&service.name, &request.fields);
        if service.rules.has_signatures() {
            entry.hide_signatures(service, &request);
        }
    }
    let sender = Sender { caller, recipient: Recipient::Client(entry), has_shortcuts };
    let mut received = Received { request, requester, decision: Decision::default(), sender, held: None };
    let Some(service) = service else {
        let answer = Delivery::from(answers::without_service(&**shared, &received.request));
        return Begun::Answered(received.answer(shared, None, answer.by(Path::Fast)));
    };
    // This is `Received::begin`, which would copy the request for a hit.
    let site = Site { shared, current: &current, service };
    let routed = received.route(site);
    match received.start(site, &routed) {
        Ok(response) => Begun::Answered(response),
        Err(progress) => received.go_on(site, routed, progress),
    }
}

#[cold]
fn begin_check(shared: &Arc<Shared>, request: Request, depth: Depth) -> Begun {
    let (current, services) = (shared.protection.load(), shared.services.load());
    let received = Received {
        request: RoutedRequest::clean(request, &current),
        requester: Requester::client(starling_base::access_log::request_id(), None),
        decision: Decision::default(),
        sender: Sender {
            caller: Caller::Check,
            recipient: Recipient::Client(LogEntry::of_check()),
            has_shortcuts: false,
        },
        held: None,
    };
    let answer = match services.for_authority(&received.request.authority) {
        None => answers::without_service(&**shared, &received.request),
        Some(service) if depth == Depth::Node => check::reached(service),
        Some(service) => {
            let service = service.unstaged.as_ref().filter(|_| depth == Depth::Unstaged).unwrap_or(service);
            return received.begin(Site { shared, current: &current, service });
        }
    };
    Begun::Answered(received.answer(shared, None, answer.into()))
}

/// Waits for the rest of a request.
pub(super) fn complete(
    begun: Begun,
    body: RequestBody,
    interim: mpsc::Sender<Interim>,
) -> BoxFuture<'static, Response> {
    match begun {
        Begun::Answered(response) => Box::pin(std::future::ready(response)),
        Begun::Waits(resume) => resume(body, interim),
    }
}

impl Sender {
    #[inline]
    pub fn parent(&self) -> Option<&Parent> {
        if let Recipient::Parent(parent) = &self.recipient { Some(parent) } else { None }
    }

    /// The request whose credentials count. A function may have made its own from nothing.
    #[inline]
    fn visitors<'a>(&'a self, request: &'a Request) -> &'a Request {
        self.parent().filter(|_| self.caller.is_function()).map_or(request, |parent| &parent.visitor.request)
    }

    /// Delivers a response that may be a template, or have a name that no guard has judged.
    async fn finish(
        mut self,
        service: Arc<Service>,
        ctx: &mut RequestContext,
        mut delivery: Delivery,
    ) -> Response {
        if ctx.request.method.is_safe()
            && ctx.decision.finds_new_name(&service, &ctx.shared.protection.load(), &delivery.fields)
        {
            return self.route_again(&service, ctx, delivery).await;
        }
        // A page assembles the templates among its fragments itself.
        if esi::is_template(&delivery.fields) && (self.parent().is_none() || self.caller.is_function()) {
            let caller = if self.caller == Caller::Operator { self.caller } else { Caller::Fragment };
            let parent =
                Parent::new(ctx.exchange(), service, &ctx.requester, &ctx.decision, Some(&self), caller);
            let page = Arc::new(parent);
            page.note_part(ctx.exchange(), &delivery.fields);
            delivery = Box::pin(esi::assemble(ctx, Arc::clone(&page), delivery)).await;
            if let Some(function) = self.parent() {
                function.adopt_parts(&page);
            }
        } else if let Some(page) = self.parent() {
            page.note_part(ctx.exchange(), &delivery.fields);
        }
        let RequestContext { shared, service, request, key, requester, decision, .. } = ctx;
        Exchange::new(shared, service, request, key).exit(requester).finish(delivery, decision, &mut self)
    }

    fn route_again(
        self,
        service: &Arc<Service>,
        ctx: &mut RequestContext,
        delivery: Delivery,
    ) -> BoxFuture<'static, Response> {
        let (mut request, mut decision) =
            (RoutedRequest::clone(&ctx.request), std::mem::take(&mut ctx.decision));
        decision.restart(&mut request);
        decision.learn_name(&delivery.fields);
        // The source has had the body.
        request.body_bytes = Some(0);
        request.fields.remove("content-length");
        let received = Received {
            request,
            requester: ctx.requester.clone(),
            decision,
            sender: self,
            held: Some(Box::new(delivery)),
        };
        let begun =
            received.begin(Site { shared: &ctx.shared, current: &ctx.shared.protection.load(), service });
        complete(begun, Empty::new().map_err(|never| match never {}).boxed_unsync(), mpsc::channel(1).0)
    }
}

impl Received {
    pub fn begin(mut self, site: Site<'_>) -> Begun {
        self.request.notes.is_for_function |= self.sender.parent().is_some_and(Parent::is_page_for_function);
        let routed = self.route(site);
        self.start(site, &routed).map_or_else(|progress| self.go_on(site, routed, progress), Begun::Answered)
    }

    #[inline(always)]
    fn route<'a>(&mut self, site: Site<'a>) -> Routed<'a> {
        let visitor = self.sender.parent().map(|parent| &parent.visitor);
        let cx = Context { node: &**site.shared, visitor, ..Context::new(site.current, self.sender.caller) };
        route(site.service, &cx, &mut self.request, &mut self.decision)
    }

    /// Runs the checks that need no waiting, and serves a hit from memory.
    #[inline(always)]
    fn start(&mut self, site: Site<'_>, routed: &Routed<'_>) -> Result<Response, Progress> {
        let mut checks = Checks {
            shared: site.shared,
            service: &routed.service,
            decision: &mut self.decision,
            is_miss: false,
        };
        match checks.start(self.sender.visitors(&self.request), 0) {
            Progress::Passed => self.hit(site, routed).ok_or(Progress::Passed),
            progress => Err(progress),
        }
    }

    #[inline(never)]
    fn go_on(self, site: Site<'_>, routed: Routed<'_>, progress: Progress) -> Begun {
        match progress {
            Progress::Passed => self.proceed(site, routed),
            Progress::Refused(refusal) => Begun::Answered(self.refuse(
                site.shared,
                &routed.service,
                Delivery::from(*refusal).by(Path::Fast),
            )),
            waiting => self.wait_for_checks(site, routed.into_owned(), waiting),
        }
    }

    fn wait_for_checks(mut self, site: Site<'_>, routed: Routed<'static>, waiting: Progress) -> Begun {
        let (shared, current, service) =
            (Arc::clone(site.shared), Arc::clone(site.current), Arc::clone(site.service));
        Begun::later(move |body, interim| async move {
            let mut checks = Checks {
                shared: &shared,
                service: &routed.service,
                decision: &mut self.decision,
                is_miss: false,
            };
            if let Err(refusal) = checks.finish(self.sender.visitors(&self.request), waiting).await {
                return self.refuse(&shared, &routed.service, (*refusal).into());
            }
            let site = Site { shared: &shared, current: &current, service: &service };
            let begun = self.hit(site, &routed).map_or_else(|| self.proceed(site, routed), Begun::Answered);
            complete(begun, body, interim).await
        })
    }

    fn refuse(mut self, shared: &Arc<Shared>, service: &Service, refusal: Delivery) -> Response {
        self.decision.answered_by = None;
        self.answer(shared, Some(service), refusal)
    }

    fn answer(mut self, shared: &Arc<Shared>, service: Option<&Service>, delivery: Delivery) -> Response {
        let exit = Exit { shared, service, request: &self.request, requester: &self.requester, key: None };
        exit.finish(delivery, &mut self.decision, &mut self.sender)
    }

    /// Counts a request that has passed its checks, and serves it if that needs no further step.
    #[inline(always)]
    fn hit(&mut self, site: Site<'_>, routed: &Routed<'_>) -> Option<Response> {
        let (shared, Routed { service, action, key }) = (site.shared, routed);
        if let (Some(mesh), Action::Cache | Action::Pass(_)) = (&shared.mesh, action) {
            mesh.count_request(&key.key, shared.clock.now_ms());
        }
        if matches!(action, Action::Cache) {
            shared.demand.observe(&key.key, || Wanted::of(service, &self.request, key, &self.decision));
        }
        if !self.has_shortcuts(routed) || self.held.is_some() {
            return None;
        }
        let exchange = Exchange::new(shared, service, &self.request, key);
        let mut hit = exchange.serve(|| shared.store.held(&key.key))?;
        hit.result.path = Path::Fast;
        if esi::is_template(&hit.fields)
            || self.decision.finds_new_name(site.service, site.current, &hit.fields)
        {
            self.held = Some(Box::new(hit));
            return None;
        }
        if let Some(page) = self.sender.parent() {
            page.note_part(exchange, &hit.fields);
        }
        Some(exchange.exit(&self.requester).finish(hit, &mut self.decision, &mut self.sender))
    }

    #[inline(always)]
    fn has_shortcuts(&self, Routed { service, action, .. }: &Routed<'_>) -> bool {
        self.sender.has_shortcuts
            && matches!(action, Action::Cache)
            && !deliver::is_debugged(Some(service), &self.request)
    }

    fn proceed(mut self, site: Site<'_>, routed: Routed<'_>) -> Begun {
        match routed.action {
            Action::Answer(answer) => {
                self.decision.logged = self.decision.answered_by.or(self.decision.logged);
                Begun::Answered(self.answer(
                    site.shared,
                    Some(&routed.service),
                    Delivery::from(*answer).by(Path::Fast),
                ))
            }
            Action::Function(index) => function::begin(self, site, routed.key, index),
            Action::Identify => {
                self.decision.restart(&mut self.request);
                self.begin(site)
            }
            Action::Purge => {
                let (shared, service) = (Arc::clone(site.shared), Arc::clone(site.service));
                Begun::later(move |_, _| async move {
                    let answer = purge(&shared, &service.settings, &self.request).await;
                    self.answer(&shared, Some(&service), answer.into())
                })
            }
            Action::Cache | Action::Pass(_) => self.fetch(site, routed),
        }
    }

    fn fetch(self, site: Site<'_>, routed: Routed<'_>) -> Begun {
        let has_shortcuts = self.has_shortcuts(&routed);
        let (Self { request, requester, decision, sender, held }, service) = (self, Arc::clone(site.service));
        let mut ctx = Box::new(RequestContext::new(Arc::clone(site.shared), routed, request, requester));
        (ctx.decision, ctx.requester.is_prefill) = (decision, sender.caller == Caller::Operator);
        let is_own = |held: &Delivery| matches!(held.result.outcome, Outcome::Pass | Outcome::Uncacheable);
        if let Some(held) = held.filter(|held| ctx.bypass.is_none() || is_own(held)) {
            let mut rest = async move { sender.finish(service, &mut ctx, *held).await }.boxed();
            return (&mut rest)
                .now_or_never()
                .map_or_else(|| Begun::Waits(Box::new(|_, _| rest)), Begun::Answered);
        }
        Begun::later(move |body, interim| async move {
            ctx.interim = Some(interim);
            let delivery = match ctx.service.staged().filter(|_| ctx.bypass.is_none()).cloned() {
                Some(change) => Box::pin(change.timed(wait(&mut ctx, body, has_shortcuts))).await,
                None => wait(&mut ctx, body, has_shortcuts).await,
            };
            sender.finish(service, &mut ctx, delivery).await
        })
    }
}

async fn wait(ctx: &mut RequestContext, body: RequestBody, has_shortcuts: bool) -> Delivery {
    let _admitted = match ctx.decision.access_rule(&ctx.service, &ctx.request) {
        Some(_) => match Box::pin(ctx.check_access()).await {
            Ok(admitted) => admitted,
            Err(refusal) => return (*refusal).into(),
        },
        None => None,
    };
    if ctx.bypass.is_none() {
        ctx.exchange().settle_writes().await;
    }
    let mut step = ctx.first_step();
    if has_shortcuts {
        // The disk has another owner's object only after a failover or a change of the ring.
        let is_owner_first = ctx.shared.mesh.is_some() && !ctx.shared.store.is_in_memory(&ctx.key.key);
        if is_owner_first && let Some(found) = lookup::from_owner(ctx, FetchReason::UriMiss).await {
            ctx.shared.store.count_memory_miss();
            return found.by(Path::Owner);
        }
        step = match from_disk(ctx).await {
            Ok(hit) => return hit.by(Path::Disk),
            Err(step) => step,
        };
        if let Step::Fetch(None, reason @ (FetchReason::UriMiss | FetchReason::VaryMiss)) = step
            && !is_owner_first
            && let Some(found) = lookup::from_owner(ctx, reason).await
        {
            return found.by(Path::Owner);
        }
    }
    let turns = step.leaves_cache().then(|| Arc::clone(&ctx.shared.turns));
    // Its future is several times as large as those of the shortcuts.
    let rest = Box::pin(run_state_machine(ctx, step, Some(body)));
    if let Some(turns) = turns { turns.after_hits(rest).await } else { rest.await }
}

async fn run_state_machine(
    ctx: &mut RequestContext,
    mut step: Step,
    mut body: Option<RequestBody>,
) -> Delivery {
    loop {
        step = match ctx.run(step, &mut body).await {
            End::Object(object, result) => match Box::pin(respond::object(ctx, &object, result)).await {
                Ok(delivery) => return delivery,
                Err(respond::Unreadable(damaged)) => Box::pin(ctx.damaged(&damaged)).await,
            },
            End::Uncacheable(reply, result) => return respond::uncacheable(ctx, *reply, result),
            End::Synthetic(answer) => return answer.into(),
        }
    }
}

/// Serves an object that memory lacks and the disk has. Otherwise it returns the step after the lookup.
async fn from_disk(ctx: &mut RequestContext) -> Result<Delivery, Step> {
    let (store, key) = (&ctx.shared.store, &ctx.key.key);
    if !store.is_in_memory(key) {
        match store.load(key).await {
            Some(held) => {
                if let Some(hit) = ctx.exchange().serve(|| Some(held)) {
                    return Ok(hit);
                }
            }
            // A fill may have begun during the wait, or the object may have a former key.
            None if store.is_in_memory(key) || ctx.service.settings.html.is_some() => {}
            None => {
                store.count_miss();
                return Err(ctx.missing(FetchReason::UriMiss));
            }
        }
    }
    Err(ctx.lookup().await)
}
