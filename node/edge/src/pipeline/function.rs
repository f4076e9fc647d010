//! Where a function takes over a request that has passed its checks, and how its own requests re-enter.
//!
//! A function sees the request as it came, with the proven identity. Its own requests are [subrequests](super::subrequest).

use std::{borrow::Cow, collections::HashMap, sync::Arc, time::Instant};

use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, StatusCode};

use starling_proto::{
    Authority, FieldList,
    cache::{
        fields,
        key::PrimaryKey,
        reuse::{self, Reuse},
    },
};
use starling_rules::Condition;
use starling_service::{Action, Caller, Routed, route::Trigger};
use starling_store::Object;
use tokio::sync::mpsc;

pub use super::function_cache::CacheSlot;
use super::{
    Delivery, Exchange,
    function_cache::VisitorsKey,
    receive::{self, Received, Recipient, Sender, Site},
    subrequest::{Gathered, Parent},
};
use crate::{
    Edge, Outcome, Protection, Service,
    cache_result::CacheResult,
    compress, pass,
    protection::Current,
    request::RequestContext,
    request_log::Labels,
    rules::Decision,
    synthetic::{FunctionFailure, Synthetic},
    types::{Begun, ClientBody, Request, RequestBody, Response},
    upstream::Requester,
};

#[doc(hidden)]
pub use {
    crate::compress::{OFFERED, encoded, is_compressible},
    starling_service::request::FUNCTION_DEPTH,
};

/// The reason of a function's own response in `Cache-Status`.
pub(crate) const FUNCTION: &str = "function";

/// The functions of each service. The first whose condition holds gets a request.
pub type Functions = HashMap<String, Vec<(Option<Condition>, Arc<dyn Function>)>>;

pub trait Function: Send + Sync {
    fn name(&self) -> &str;

    /// Whether the guards and bypasses of other names do not apply to its requests, nor its condition to other names. The
    /// default keeps the behaviour of 0.3.0.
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

/// Why a function has no response. The client gets 503.
pub struct Refusal {
    pub reason: &'static str,
}

/// A client's request to a function, and that function's way to the cache.
pub struct Call {
    pub request: Request,
    pub service: Arc<Service>,
    function: Arc<dyn Function>,
    pub(super) parent: Arc<Parent>,
    pub(super) key: VisitorsKey,
    pub(super) began_ms: u64,
}

impl Edge {
    pub fn set_functions(&self, functions: Functions) {
        let trigger = |(when, function): &(Option<Condition>, Arc<dyn Function>)| Trigger {
            name: function.name().to_owned(),
            when: when.clone(),
            skips_guards: function.skips_guards(),
            renderer: {
                // A copy of the rules' state must not keep an old version loaded.
                let function = Arc::downgrade(function);
                Box::new(move |request| function.upgrade()?.cached_version(request))
            },
        };
        let triggers = Arc::new(
            functions
                .iter()
                .map(|(service, all)| (service.clone(), all.iter().map(trigger).collect()))
                .collect(),
        );
        let functions = Arc::new(functions);
        self.0.protection.rcu(|known| Current {
            protection: Arc::new(Protection { functions: Arc::clone(&triggers), ..Protection::clone(known) }),
            functions: Arc::clone(&functions),
        });
    }
}

/// Gives a request to the function with this index.
pub(super) fn begin(
    received: Received,
    Site { shared, current, service }: Site<'_>,
    key: PrimaryKey,
    index: usize,
) -> Begun {
    let Received { request, requester, mut decision, mut sender, .. } = received;
    let function = Arc::clone(&current.functions[&*service.name][index].1);
    let exchange = Exchange::new(shared, service, &request, &key);
    let call = Arc::new(Call::new(function, exchange, service, &requester, &decision, Some(&sender)));
    Begun::later(move |body, _| async move {
        let mut console = String::new();
        let called = Arc::clone(&call.function).call(Arc::clone(&call), body, &mut console).await;
        match &mut sender.recipient {
            Recipient::Client(entry) => entry.note_function(call.function.name(), &console),
            Recipient::Parent(outer) => outer.gathered.lock().is_unshared = true,
        }
        call.parent.report_to(&mut decision);
        let exchange = Exchange::new(&call.parent.shared, &call.service, &request, &key);
        let delivery = match called {
            Ok(response) => call.delivery(exchange, response),
            Err(Refusal { reason }) => Synthetic::from(FunctionFailure(reason)).into(),
        };
        if !request.method.is_safe() && call.function.cached_version(&request).is_some() {
            let routed = Routed {
                service: Cow::Borrowed(&call.service),
                action: Action::Function(index),
                key: key.clone(),
            };
            let mut ctx = Box::new(RequestContext::new(
                Arc::clone(exchange.shared),
                routed,
                request.clone(),
                requester.clone(),
            ));
            ctx.decision = decision;
            Box::pin(pass::invalidate(&ctx, delivery.status, &delivery.fields)).await;
            decision = std::mem::take(&mut ctx.decision);
        }
        exchange.exit(&requester).finish(delivery, &mut decision, &mut sender)
    })
}

impl Call {
    /// Without a `sender`, the cache is the caller.
    pub(super) fn new(
        function: Arc<dyn Function>,
        exchange: Exchange<'_>,
        service: &Arc<Service>,
        requester: &Requester,
        decision: &Decision,
        sender: Option<&Sender>,
    ) -> Self {
        let caller = if function.skips_guards() { Caller::TrustedFunction } else { Caller::Function };
        let mut parent = Parent::new(exchange, Arc::clone(service), requester, decision, sender, caller);
        parent.visitor.functions.push(function.name().to_owned());
        parent.visitor.has_missed = sender.is_none();
        Self {
            request: parent.visitor.request.clone(),
            service: Arc::clone(service),
            function,
            parent: Arc::new(parent),
            key: VisitorsKey::new(exchange.request, decision),
            began_ms: exchange.shared.clock.now_ms(),
        }
    }

    fn delivery(
        &self,
        exchange: Exchange<'_>,
        Response { status, mut fields, mut body }: Response,
    ) -> Delivery {
        let last = self.parent.gathered.lock().last.take().filter(|last| last.0 == status);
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
        fields.retain(|name| !fields::is_for_this_cache(name));
        body = self.frame(status, &mut fields, body, |fields, body| {
            compress::encode(exchange, status, fields, body)
        });
        Delivery { status, fields, body, result, ttl_s }
    }

    /// Makes the head of the function's response agree with its body after `encode`.
    pub(super) fn frame(
        &self,
        status: StatusCode,
        fields: &mut FieldList,
        mut body: ClientBody,
        encode: impl FnOnce(&mut FieldList, ClientBody) -> ClientBody,
    ) -> ClientBody {
        fields::remove_hop_by_hop(fields);
        if matches!(status.as_u16(), 204 | 304) {
            fields.remove("content-length");
            body = ClientBody::empty();
        } else if self.request.method != Method::HEAD || body.bytes() != Some(0) {
            fields.remove("content-length");
            body = encode(fields, body);
            body.bytes().into_iter().for_each(|bytes| fields.set_number("content-length", bytes));
        }
        body
    }

    /// Whether requests for this host stay inside the service. A service for all hosts owns only the client's.
    pub fn owns(&self, authority: &str) -> bool {
        let (wanted, client) = (Authority::split(authority), Authority::split(&self.request.authority));
        let (host, services) = (wanted.name(), self.parent.shared.services.load());
        let is_listed = |listed: &String| match listed.strip_prefix('*') {
            Some(suffix) => !suffix.is_empty() && host.ends_with(suffix),
            None => listed == host,
        };
        (wanted.port().is_none() || wanted.port() == client.port())
            && (host == client.name() || self.service.settings.hosts.iter().any(is_listed))
            && services.for_authority(authority).is_some_and(|found| found.name == self.service.name)
    }

    /// Gets a response of the service, through cache, shield and origin.
    pub fn fetch(self: &Arc<Self>, request: Request, body: RequestBody) -> BoxFuture<'static, Response> {
        receive::complete(self.parent.fetch(request, |_| {}), body, mpsc::channel(1).0)
    }

    /// The function's response has a body of its own, which no error page replaces.
    pub fn note_own_body(&self) {
        let Gathered { last, ingredients, .. } = &mut *self.parent.gathered.lock();
        ingredients.has_own_body = true;
        last.take_if(|last| last.1.outcome == Outcome::Answered);
        last.iter_mut().for_each(|last| last.1.has_own_body = true);
    }

    /// Whether an object that a function stored is fresh, and no purge or write covers it.
    pub fn may_serve(&self, object: &Object) -> bool {
        let (trust, policy) = (self.parent.shared.trust(&self.service), &self.service.settings.policy);
        let (shared, asked_ms) = (&self.parent.shared, object.head.request_ms);
        let written = shared.written(&object.service, &object.url, asked_ms);
        let purged =
            shared.store.purged(object).max(written).max(shared.parts_written(object.subject(), asked_ms));
        let now = shared.clock.now_ms();
        let (method, request_headers) = (&Method::GET, &HeaderMap::new());
        let reuse = Reuse { method, request_headers, stored: &object.head, purged, trust, policy, now };
        reuse::decide(&reuse) == reuse::Decision::Serve
    }

    /// Logs what the function printed after its response, in a line of its own.
    pub fn log_late(&self, status: u16, console: &str) {
        self.log("after-response", status, console);
    }

    pub(super) fn log(&self, reason: &'static str, status: u16, console: &str) {
        let (recorder, started) = (&self.parent.shared.recorder, Instant::now());
        let requester = Requester::client(self.parent.requester.request_id, None);
        let request = Request { fields: FieldList::default(), ..self.request.clone() };
        let Some(mut record) = recorder.begin(&request, &requester) else { return };
        let result = CacheResult { detail: Some(reason), ..CacheResult::new(Outcome::Answered) };
        let labels = Labels { service: Some(&self.service), ..Labels::default() };
        crate::recorder::decided(&mut record, started.elapsed(), status, &result, labels);
        // The query may hold a signature.
        record.path.set(request.target.split('?').next());
        record.function.set(Some(self.function.name()));
        record.console.set(Some(console));
        recorder.finish(record, started.elapsed(), 0, true);
    }
}
