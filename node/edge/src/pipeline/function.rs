//! Where a function takes over a request that has passed its checks, and how its own requests re-enter.
//!
//! A function sees the request as it came. Each of its requests is shaped by the rules anew, and keeps the checks of the
//! client's, so a limit on misses or the firewall still guards the origin.

use std::{collections::HashMap, sync::Arc, time::Instant};

use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use starling_proto::{
    Authority, FieldList,
    cache::{
        fields, path,
        reuse::{self, Reuse},
    },
};
use starling_rules::Condition;
use starling_store::Object;
use tokio::sync::mpsc;

use super::{Delivery, Exchange, deliver::Exit, receive, select};
use crate::{
    Edge, Outcome, Service, Shared,
    cache_result::CacheResult,
    compress,
    content::recipe,
    request_log::{Labels, LogEntry},
    rules::{self, Context, Decision, checks::Check, readings},
    synthetic::Synthetic,
    types::{Begun, ClientBody, Request, RequestBody, Response},
    upstream::Requester,
};

/// The reason of a function's own response in `Cache-Status`.
pub(crate) const FUNCTION: &str = "function";
/// The request field that keeps the tags in a response, so that a copy which the function stores has them. No origin gets it.
pub(crate) const FROM_FUNCTION: &str = "starling-function";

/// The functions of each service. The first whose condition holds gets a request.
pub type Functions = HashMap<String, Vec<(Option<Condition>, Arc<dyn Function>)>>;

pub trait Function: Send + Sync {
    fn name(&self) -> &str;

    /// It appends what the function prints to `console`. A call whose future is dropped ends within seconds.
    fn call<'a>(
        self: Arc<Self>,
        call: Arc<Call>,
        body: RequestBody,
        console: &'a mut String,
    ) -> BoxFuture<'a, Result<Response, Refusal>>;
}

/// Why a function has no response. The client gets 503.
pub struct Refusal {
    pub reason: &'static str,
}

/// A client's request to a function, and that function's way to the cache.
pub struct Call {
    pub request: Request,
    pub service: Arc<Service>,
    function: Arc<dyn Function>,
    /// The client's target, if that asks for a variant of an image. Like rules, the function sees the original's.
    with_options: Option<String>,
    pub(super) shared: Arc<Shared>,
    pub(super) requester: Requester,
    pub(super) checks: Vec<Check>,
    pub(super) waf: starling_firewall::Mode,
    /// How the cache answered its latest request.
    pub(super) last: Mutex<Option<(StatusCode, CacheResult, Option<i64>)>>,
}

impl Edge {
    pub fn set_functions(&self, functions: Functions) {
        let functions = Arc::new(functions);
        self.change_protection(|protection| protection.functions = Arc::clone(&functions));
    }
}

impl Call {
    /// A function may protect, so it needs a match in only one reading of the path.
    #[inline(never)]
    pub(super) fn select(
        shared: &Arc<Shared>,
        service: &Arc<Service>,
        (request, requester, with_options): (&Request, &Requester, &Option<String>),
        context: Context<'_>,
    ) -> Option<Box<Self>> {
        let functions = context.protection.functions.get(&*service.name)?;
        let holds = |when: &Condition| {
            readings::matches_in(when, request, &Context { now: starling_base::clock::unix_ms(), ..context })
                != 0
        };
        let (_, function) = functions.iter().find(|(when, _)| when.as_ref().is_none_or(holds))?;
        let mut request = request.clone();
        fields::remove_hop_by_hop(&mut request.fields);
        request.fields.remove(recipe::RECIPE);
        context.protection.add_place(&mut request);
        Some(Box::new(Self {
            request,
            with_options: with_options.clone(),
            service: Arc::clone(service),
            function: Arc::clone(function),
            shared: Arc::clone(shared),
            requester: requester.clone(),
            checks: Vec::new(),
            waf: Default::default(),
            last: Mutex::default(),
        }))
    }

    pub(super) async fn run(
        mut self: Box<Self>,
        mut decision: Decision,
        (ruled, mut entry): (Request, LogEntry),
        body: RequestBody,
    ) -> Response {
        (self.checks, self.waf) = (decision.checks.to_vec(), decision.waf);
        rules::remove_results(&mut self.request.fields);
        let (call, mut console) = (Arc::<Self>::from(self), String::new());
        let called = Arc::clone(&call.function).call(Arc::clone(&call), body, &mut console).await;
        entry.note_function(call.function.name(), &console);
        let key = select::key(&call.service, &ruled, &ruled.target);
        let exchange = Exchange::new(&call.shared, &call.service, &ruled, &key);
        let delivery = match called {
            Ok(response) => call.delivery(exchange, response),
            Err(Refusal { reason }) => {
                Synthetic::new(StatusCode::SERVICE_UNAVAILABLE, reason, "the function has failed").into()
            }
        };
        exchange.exit(&call.requester).deliver(delivery, &mut decision, entry)
    }

    fn delivery(
        &self,
        exchange: Exchange<'_>,
        Response { status, mut fields, mut body }: Response,
    ) -> Delivery {
        let last = self.last.lock().take().filter(|last| last.0 == status);
        let (result, ttl_s) = last.map_or_else(
            || {
                let result = CacheResult::new(Outcome::Answered);
                (CacheResult { detail: Some(FUNCTION), has_own_body: true, ..result }, None)
            },
            |(_, result, ttl_s)| (result, ttl_s),
        );
        if status == StatusCode::SWITCHING_PROTOCOLS {
            return Delivery { status, fields, body, result, ttl_s };
        }
        fields::remove_hop_by_hop(&mut fields);
        fields.retain(|name| !fields::is_for_this_cache(name));
        if matches!(status.as_u16(), 204 | 304) {
            fields.remove("content-length");
            body = ClientBody::empty();
        } else if self.request.method != Method::HEAD || body.bytes() != Some(0) {
            fields.remove("content-length");
            body = compress::encode(exchange, status, &mut fields, body);
            body.bytes().into_iter().for_each(|bytes| fields.set_number("content-length", bytes));
        }
        Delivery { status, fields, body, result, ttl_s }
    }

    /// Whether requests for this host stay inside the service. A service for all hosts owns only the client's.
    pub fn owns(&self, authority: &str) -> bool {
        let (wanted, client) = (Authority::split(authority), Authority::split(&self.request.authority));
        let (host, services) = (wanted.name(), self.shared.services.load());
        let is_listed = |listed: &String| match listed.strip_prefix('*') {
            Some(suffix) => !suffix.is_empty() && host.ends_with(suffix),
            None => listed == host,
        };
        (wanted.port().is_none() || wanted.port() == client.port())
            && (host == client.name() || self.service.settings.hosts.iter().any(is_listed))
            && services.for_authority(authority).is_some_and(|found| found.name == self.service.name)
    }

    /// Gets a response of the service, through cache, shield and origin. No function runs for it.
    pub fn fetch(self: &Arc<Self>, request: Request, body: RequestBody) -> BoxFuture<'static, Response> {
        match receive::begin_subrequest(self, request) {
            Begun::Answered(response) => Box::pin(std::future::ready(response)),
            Begun::Waits(resume) => resume(body, mpsc::channel(1).0),
        }
    }

    /// Notes which image variant such a request asks for. A function could not read a difference to a dictionary.
    pub(super) fn apply_recipe(&self, request: &mut Request) -> Result<(), Box<Synthetic>> {
        request.fields.retain(|name| name != b"available-dictionary" && name != recipe::RECIPE.as_bytes());
        match &self.with_options {
            Some(target) if request.target == self.request.target => request.target.clone_from(target),
            // The function has judged this path, and not the original behind it.
            _ if self.service.settings.derives()
                && path::resolved(&self.request.target).contains(recipe::IMAGE_PATH) =>
            {
                return Ok(());
            }
            _ => {}
        }
        recipe::apply(&self.service, request).map(drop)
    }

    /// The function's response has a body of its own, which no error page replaces.
    pub fn note_own_body(&self) {
        let mut last = self.last.lock();
        last.take_if(|last| last.1.outcome == Outcome::Answered);
        last.iter_mut().for_each(|last| last.1.has_own_body = true);
    }

    /// Takes the place of [`Exit::deliver`] for those requests.
    pub(super) fn receive(
        &self,
        exit: &Exit<'_>,
        mut delivery: Delivery,
        decision: &mut Decision,
    ) -> Response {
        if self.service.settings.derives() {
            recipe::finish(&self.service, exit.request, delivery.status, &mut delivery.fields);
        }
        decision.inspected.take().map(|inspected| inspected.close(delivery.status));
        let Delivery { status, fields, body, result, ttl_s } = delivery;
        *self.last.lock() = Some((status, result, ttl_s));
        Response { status, fields, body }
    }

    /// Whether an object that a function stored is fresh, and no purge covers it.
    pub fn may_serve(&self, object: &Object) -> bool {
        let (trust, policy) = (self.shared.trust(&self.service), &self.service.settings.policy);
        let (purged, now) = (self.shared.store.purged(object), self.shared.clock.now_ms());
        let (method, request_headers) = (&Method::GET, &HeaderMap::new());
        let reuse = Reuse { method, request_headers, stored: &object.head, purged, trust, policy, now };
        reuse::decide(&reuse) == reuse::Decision::Serve
    }

    /// Logs what the function printed after its response, in a line of its own.
    pub fn log_late(&self, status: u16, console: &str) {
        let (recorder, started) = (&self.shared.recorder, Instant::now());
        let requester = Requester::client(self.requester.request_id, None);
        let request = Request { fields: FieldList::default(), ..self.request.clone() };
        let Some(mut record) = recorder.begin(&request, &requester) else { return };
        let result = CacheResult { detail: Some("after-response"), ..CacheResult::new(Outcome::Answered) };
        let labels = Labels { service: Some(&self.service), ..Labels::default() };
        crate::recorder::decided(&mut record, started.elapsed(), status, &result, labels);
        // The query may hold a signature.
        record.path.set(request.target.split('?').next());
        record.function.set(Some(self.function.name()));
        record.console.set(Some(console));
        recorder.finish(record, started.elapsed(), 0, true);
    }
}
