//! A client's request, from its head to its response.
//!
//! ```text
//! filters ─► rules ──► memory ┊─► disk ─► owner's memory ─► state machine
//!    │                   │    ┊     │          │                 │
//!    ▼                   ▼    ┊     ▼          ▼                 ▼
//!    └───────────────────┴────┊─ deliver ──────┴─────────────────┘
//!          without waiting    ┊   in the connection's or the stream's task
//! ```
//!
//! The three shortcuts serve only what the state machine would, and by the same stages. A response with an ESI template
//! is assembled before `deliver`, and each of its fragments begins here again.

use std::{sync::Arc, time::Instant};

use futures_util::FutureExt;
use http::StatusCode;
use starling_proto::cache::{fields, reuse::FetchReason};
use tokio::sync::mpsc;

use super::{
    Answer, Delivery, Exchange,
    deliver::{self, Exit},
    filters::challenges,
    function::{Call, FROM_FUNCTION},
    select,
};
use crate::{
    Service, Shared,
    cache_result::Path,
    content::{
        esi::{self, Inherited, Page},
        recipe,
    },
    lookup,
    request::{
        End, RequestContext, Step,
        prefetch::{REFRESH, Wanted},
    },
    request_log::LogEntry,
    respond,
    rules::{
        Decision, Mode, Protection,
        checks::{Checks, Progress},
    },
    synthetic::Synthetic,
    types::{Begun, Interim, Request, RequestBody, Response},
    upstream::Requester,
};

/// A client's request before it has a key.
struct Received {
    request: Request,
    requester: Requester,
    decision: Decision,
    recipient: Recipient,
    has_shortcuts: bool,
    /// The function that gets the request once it has passed its checks.
    call: Option<Box<Call>>,
}

/// Who gets the response.
enum Recipient {
    Client(LogEntry, Inherited),
    Page(Arc<Page>),
    Function(Arc<Call>),
}

impl Recipient {
    #[inline(always)]
    fn deliver(self, exit: Exit<'_>, delivery: Delivery, decision: &mut Decision) -> Response {
        match self {
            Self::Client(entry, _) => exit.deliver(delivery, decision, entry),
            Self::Page(page) => page.receive(&exit, delivery, decision),
            Self::Function(call) => call.receive(&exit, delivery, decision),
        }
    }

    /// Delivers a response that may be a template.
    async fn finish(self, ctx: &mut RequestContext, mut delivery: Delivery) -> Response {
        let inherited = match &self {
            Self::Client(_, inherited) => Some(inherited),
            Self::Function(_) => Some(&Inherited { mode: Mode::Client, has_shortcuts: true }),
            Self::Page(_) => None,
        };
        if let Some(inherited) = inherited.filter(|_| esi::is_template(&delivery.fields)) {
            delivery = Box::pin(esi::assemble(ctx, inherited, delivery)).await;
        }
        let mut decision = std::mem::take(&mut ctx.decision);
        self.deliver(ctx.exchange().exit(&ctx.requester), delivery, &mut decision)
    }
}

/// Takes a request as far as it gets without waiting. Without `has_shortcuts`, the state machine does all the work.
pub fn begin(
    shared: &Arc<Shared>,
    mut request: Request,
    arrived: Instant,
    has_shortcuts: bool,
    mode: Mode,
) -> Begun {
    let protection = shared.protection.load();
    protection.prepare(&mut request);
    request.fields.remove(esi::DEPTH);
    request.fields.remove(FROM_FUNCTION);
    let requester = shared.recorder.identify(&request);
    let entry = shared.request_log.open(&request, &requester, arrived);
    let recipient = Recipient::Client(entry, Inherited { mode, has_shortcuts });
    let received = Received::new(request, requester, recipient, has_shortcuts);
    route(shared, &protection, received, mode)
}

/// The same for a fragment of a page.
pub fn begin_fragment(shared: &Arc<Shared>, mut request: Request, page: &Arc<Page>) -> Begun {
    let protection = shared.protection.load();
    protection.prepare(&mut request);
    let (requester, has_shortcuts) = (page.requester.clone(), page.has_shortcuts);
    let recipient = Recipient::Page(Arc::clone(page));
    let received = Received::new(request, requester, recipient, has_shortcuts);
    route(shared, &protection, received, page.mode)
}

/// The same for a request of a function. Rules shape it, but the checks are those of the client's request.
pub fn begin_subrequest(call: &Arc<Call>, request: Request) -> Begun {
    let (shared, service, protection) = (&call.shared, &call.service, call.shared.protection.load());
    let mut received =
        Received::new(request, call.requester.clone(), Recipient::Function(Arc::clone(call)), true);
    let Received { request, decision, .. } = &mut received;
    fields::remove_hop_by_hop(&mut request.fields);
    protection.prepare(request);
    request.fields.remove(esi::DEPTH);
    request.fields.set(FROM_FUNCTION, "1");
    if let Err(refusal) = call.apply_recipe(request) {
        return Begun::Answered(received.answer(shared, Some(service), (*refusal).into()));
    }
    let context = shared.context(&protection, service, Mode::Trusted);
    for (name, value) in service.rules.decide(request, &context, decision, None) {
        request.fields.add(name, value);
    }
    (decision.checks, decision.waf) = (call.checks.iter().cloned().collect(), call.waf);
    let is_vouched =
        |name: &[u8]| decision.vouched(&service.rules).any(|known| known.as_str().as_bytes() == name);
    let vouched = request.fields.iter().filter(|(name, _)| is_vouched(name)).collect();
    let service = &*service.with_parts(&decision.parts);
    Checks { shared, service, decision, is_miss: false }.adopt(request, &vouched);
    received.proceed(shared, service)
}

#[inline(always)]
fn route(shared: &Arc<Shared>, protection: &Protection, mut received: Received, mode: Mode) -> Begun {
    let services = shared.services.load();
    let Received { request, requester, decision, recipient, call, .. } = &mut received;
    let Some(service) = services.for_authority(&request.authority) else {
        let delivery = challenges::answer(shared, request).unwrap_or_else(|| unknown_host(request));
        return Begun::Answered(received.answer(shared, None, delivery.by(Path::Fast)));
    };
    if let Recipient::Client(..) = recipient {
        shared.request_log.sampler().observe_place(&service.name, &request.fields);
    }
    let answer = service.pipeline.0.iter().find_map(|filter| filter.request(shared, request));
    let (answer, with_options) = match answer.is_none().then(|| recipe::apply(service, request)) {
        None => (answer, None),
        Some(Ok(with_options)) => (None, with_options),
        Some(Err(refusal)) => (Some(Answer::now(*refusal)), None),
    };
    if !protection.functions.is_empty() && mode == Mode::Client && matches!(recipient, Recipient::Client(..))
    {
        let context = shared.context(protection, service, mode);
        *call = Call::select(shared, service, (request, requester, &with_options), context);
    }
    if mode == Mode::Trusted {
        decision.waf = starling_firewall::Mode::Off;
    }
    let mut results = Vec::new();
    if !service.rules.is_empty() {
        let mode = if answer.is_some() { Mode::Answered } else { mode };
        results = service.rules.decide(request, &shared.context(protection, service, mode), decision, None);
        if let (Some(with_options), Some(answer)) = (&with_options, &mut decision.answer) {
            recipe::restore_options(&mut answer.1, &request.target, with_options);
        }
        // Also a request that is refused before its signature is checked must not leave that in the log.
        if let Recipient::Client(entry, _) = recipient {
            service.rules.unsigned(&request.target, decision).inspect(|target| entry.note_target(target));
        }
    }
    match answer {
        None => {}
        Some(Answer::Now(delivery)) => {
            return Begun::Answered(received.answer(shared, Some(service), delivery.by(Path::Fast)));
        }
        Some(Answer::Later(delivery)) => {
            let (shared, service) = (Arc::clone(shared), Arc::clone(service));
            return Begun::later(move |_, _| async move {
                received.answer(&shared, Some(&service), delivery.await)
            });
        }
    }
    let has_options = request.fields.has("connection");
    fields::remove_hop_by_hop(&mut request.fields);
    if has_options {
        protection.add_place(request);
    }
    results.iter().for_each(|(name, value)| request.fields.add(name, value));
    let service = &*service.with_parts(&decision.parts);
    match (Checks { shared, service, decision, is_miss: false }).start(request, 0) {
        Progress::Passed => received.proceed(shared, service),
        Progress::Refused(refusal) => {
            Begun::Answered(received.answer(shared, Some(service), Delivery::from(*refusal).by(Path::Fast)))
        }
        waiting => {
            let (shared, service) = (Arc::clone(shared), Arc::clone(service));
            Begun::later(move |body, interim| received.check(shared, service, waiting, body, interim))
        }
    }
}

impl Received {
    #[inline(always)]
    fn new(request: Request, requester: Requester, recipient: Recipient, has_shortcuts: bool) -> Self {
        Self { request, requester, decision: Decision::default(), recipient, has_shortcuts, call: None }
    }

    fn answer(mut self, shared: &Arc<Shared>, service: Option<&Service>, delivery: Delivery) -> Response {
        let exit = Exit { shared, service, request: &self.request, requester: &self.requester, key: None };
        self.recipient.deliver(exit, delivery, &mut self.decision)
    }

    async fn check(
        mut self,
        shared: Arc<Shared>,
        service: Arc<Service>,
        waiting: Progress,
        body: RequestBody,
        interim: mpsc::Sender<Interim>,
    ) -> Response {
        let mut checks =
            Checks { shared: &shared, service: &service, decision: &mut self.decision, is_miss: false };
        match checks.finish(&self.request, waiting).await {
            Ok(added) => {
                checks.adopt(&mut self.request, &added);
                self.call.iter_mut().for_each(|call| checks.adopt(&mut call.request, &added));
            }
            Err(refusal) => return self.answer(&shared, Some(&service), (*refusal).into()),
        }
        match self.proceed(&shared, &service) {
            Begun::Answered(response) => response,
            Begun::Waits(resume) => resume(body, interim).await,
        }
    }

    /// Goes on with a request that has passed its checks.
    #[inline(always)]
    fn proceed(mut self, shared: &Arc<Shared>, service: &Arc<Service>) -> Begun {
        if let Some(answer) = self.decision.answer.take() {
            self.decision.logged = Some(answer.0);
            return Begun::Answered(self.answer(
                shared,
                Some(service),
                Delivery::from(answer.1).by(Path::Fast),
            ));
        }
        let Self { mut request, requester, mut decision, recipient, has_shortcuts, call } = self;
        let recipient = match (call, recipient) {
            (Some(call), Recipient::Client(entry, _)) => {
                return Begun::later(move |body, _| call.run(decision, (request, entry), body));
            }
            (_, recipient) => recipient,
        };
        let (bypass, key) = (
            select::bypass(service, &request, decision.bypass),
            select::key(service, &request, &request.target),
        );
        if let Some(mesh) = &shared.mesh {
            mesh.count_request(&key.key, shared.clock.now_ms());
        }
        if bypass.is_none() {
            shared.demand.observe(&key.key, || Wanted::of(service, &request, &key, &decision));
        }
        let has_shortcuts =
            has_shortcuts && bypass.is_none() && !deliver::is_debugged(Some(service), &request);
        let mut template = None;
        if has_shortcuts {
            let exchange = Exchange::new(shared, service, &request, &key);
            if let Some(hit) = exchange.serve(|| shared.store.held(&key.key)) {
                if !esi::is_template(&hit.fields) {
                    let exit = exchange.exit(&requester);
                    return Begun::Answered(recipient.deliver(exit, hit.by(Path::Fast), &mut decision));
                }
                template = Some(Box::new(hit.by(Path::Fast)));
            }
        }
        request.fields.remove(REFRESH);
        let mut ctx = Box::new(RequestContext::new(
            Arc::clone(shared),
            (Arc::clone(service), bypass),
            request,
            key,
            requester,
        ));
        ctx.decision = decision;
        if let Some(template) = template {
            let mut page = async move { recipient.finish(&mut ctx, *template).await }.boxed();
            return (&mut page)
                .now_or_never()
                .map_or_else(|| Begun::Waits(Box::new(|_, _| page)), Begun::Answered);
        }
        Begun::later(move |body, interim| async move {
            ctx.interim = Some(interim);
            let delivery = match ctx.service.staged().filter(|_| bypass.is_none()).cloned() {
                Some(change) => Box::pin(change.timed(wait(&mut ctx, body, has_shortcuts))).await,
                None => wait(&mut ctx, body, has_shortcuts).await,
            };
            recipient.finish(&mut ctx, delivery).await
        })
    }
}

async fn wait(ctx: &mut RequestContext, body: RequestBody, has_shortcuts: bool) -> Delivery {
    let mut step = ctx.first_step();
    if has_shortcuts {
        step = match from_disk(ctx).await {
            Ok(hit) => return hit.by(Path::Disk),
            Err(step) => step,
        };
        if let Step::Fetch(None, reason @ (FetchReason::UriMiss | FetchReason::VaryMiss)) = step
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
            End::Object(object, result) => match respond::object(ctx, &object, result).await {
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
            // A fill may have begun during the wait.
            None if store.is_in_memory(key) => {}
            None => {
                store.count_miss();
                return Err(ctx.missing(FetchReason::UriMiss));
            }
        }
    }
    Err(ctx.lookup().await)
}

fn unknown_host(request: &Request) -> Delivery {
    let text = format!("no service answers for `{}`", request.authority);
    Synthetic::new(StatusCode::MISDIRECTED_REQUEST, "unknown-host", text).into()
}
