//! A function as the source behind the cache. It runs at the node that would ask the origin.
//!
//! That node routes the visitor's request once more, to learn which guards it has passed. A response is shared only if the
//! function says so, and if nothing that it was made from depends on the visitor in another way than its key does.
//!
//! The function's version is in the key, and only peers with that version take the fetch. Inner requests, derived
//! objects, and targets that both lose parameters and get a key from rules call the function directly. Guarded content
//! that arrives after a page was admitted fails its body.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use starling_markup::esi::vary_by;
use starling_origin::FetchError;
use starling_proto::{
    FieldList,
    cache::{
        NoStoreReason,
        directives::{Directives, Source},
        fields::{SURROGATE_KEY, list},
        tags::tags,
    },
};
use starling_rules::geo::COUNTRY;
use starling_service::{Action, Caller, Context, RoutedRequest, route, rules::varies_by};
use tokio::time::{Instant, timeout_at};

use super::{Delivery, Exchange, allow_second_pass, deliver::STARLING_DEBUG, function::Call};
use crate::{
    Outcome, Service, Shared,
    cache_result::CacheResult,
    compress::chunks,
    content::{Stream, esi},
    forward::{CONDITIONS, Forward, is_untrusted},
    rules::Decision,
    synthetic::FunctionFailure,
    types::{BodyError, Request, Response},
    upstream::{Reply, Requester},
};

/// Where there are guards, a public body is held back this far, since the function may fetch while it writes.
const HELD_BYTES_MAX: usize = 256 << 10;
const HELD_TIMEOUT: Duration = Duration::from_secs(1);

/// What a function has had from its own service.
#[derive(Default)]
pub(crate) struct Ingredients {
    pub has_own_body: bool,
    /// Some of it has other guards than its page.
    pub is_guarded: bool,
    /// A response was private or stale, or it is a file that each node has anyway.
    pub is_unfit: bool,
    /// The tags and URLs of the parts of the assembled pages among them.
    pub part_tags: BTreeSet<String>,
    /// The tags of a part could not be read.
    pub lacks_part_tags: bool,
    /// The [`directives`] of each response.
    directives: Vec<blake3::Hash>,
    /// The same of the responses that may be for this visitor alone.
    unconfirmed: Vec<blake3::Hash>,
}

impl Ingredients {
    pub fn add(&mut self, fields: &FieldList, result: &CacheResult, is_limited_by_rules: bool) {
        self.is_unfit |= is_limited_by_rules
            || result.outcome == Outcome::Stale
            || result.detail == Some(NoStoreReason::Private.as_str());
        self.directives.push(directives(fields));
    }

    pub fn add_unconfirmed(&mut self, fields: &FieldList) {
        self.unconfirmed.push(directives(fields));
    }

    /// Whether a response has its lifetime from one that may be for this visitor alone (guarantee P16). A script that states
    /// another lifetime speaks for the operator.
    pub fn lends_unconfirmed_lifetime(&self, fields: &FieldList) -> bool {
        self.unconfirmed.contains(&directives(fields))
    }

    /// Whether the response is one that the function has fetched, so that only the origin calls it public. The function may
    /// have admitted the visitor or chosen a variant, and the cache behind it has the response anyway.
    fn is_passed_on(&self, fields: &FieldList) -> bool {
        !self.has_own_body && self.directives.contains(&directives(fields))
    }
}

impl Shared {
    /// Calls the function that the request's notes name. The future is boxed because the function's requests may come here.
    pub(crate) fn render<'a>(
        self: &'a Arc<Self>,
        requester: &'a Requester,
        service: &'a Service,
        request: &'a RoutedRequest,
        forward: &'a Forward,
    ) -> BoxFuture<'a, Result<Reply, FetchError>> {
        render(self, requester, service, request, forward).boxed()
    }
}

async fn render(
    shared: &Arc<Shared>,
    requester: &Requester,
    service: &Service,
    request: &RoutedRequest,
    forward: &Forward,
) -> Result<Reply, FetchError> {
    // The function reads this node's cache and store, so the stamp must not claim what only a peer has applied.
    let (stamp, request_ms) = (shared.store.stamp(), shared.clock.now_ms());
    let (current, services) = (shared.protection.load_full(), shared.services.load_full());
    let function = current.functions.get(&*service.name).and_then(|all| {
        all.iter().find(|(_, function)| Some(function.name()) == request.notes.renderer_name())
    });
    let ((_, function), site) =
        function.zip(services.by_name(&service.name)).ok_or(FunctionFailure("function-unavailable"))?;
    let site = site.unstaged.as_ref().filter(|_| service.staged().is_none()).unwrap_or(site);

    let (mut visitors, mut decision) = (as_arrived(request), Decision::default());
    let routed = route(site, &Context::new(&current, Caller::Renderer), &mut visitors, &mut decision);
    if let Action::Answer(answer) = routed.action {
        let Delivery { status, fields, body, .. } = (*answer).into();
        return Ok(Reply::of_node(shared, status, fields, chunks(body)));
    }
    let (exchange, client) = (
        Exchange::new(shared, site, &visitors, &routed.key),
        Requester::client(requester.request_id, requester.span),
    );
    let mut call = Call::new(Arc::clone(function), exchange, site, &client, &decision, None);
    call.request = as_fetched(request, forward);

    let (call, mut console) = (Arc::new(call), String::new());
    let called = Arc::clone(function).call(Arc::clone(&call), forward.request(None).body, &mut console).await;
    if !console.is_empty() {
        call.log("render", called.as_ref().map_or(503, |response| response.status.as_u16()), &console);
    }
    let response = called.map_err(|refusal| FunctionFailure(refusal.reason))?;
    let (mut reply, is_shared) = call.reply(service, response).await;
    reply.source = format!("function {}", function.name()).into();
    // A bare 304 is not public, and yet renews a stored page.
    (reply.stamp, reply.request_ms) = (stamp, request_ms);
    // Another version may have taken over since the request got its key.
    if is_shared && function.cached_version(request) == request.notes.renderer {
        reply.make_shared(&shared.clock);
    }
    Ok(reply)
}

impl Call {
    /// Also returns whether the reply may be stored.
    async fn reply(self: Arc<Self>, service: &Service, response: Response) -> (Reply, bool) {
        let (shared, Response { status, mut fields, body }) = (&self.parent.shared, response);
        let mut body = chunks(self.frame(status, &mut fields, body, |_, body| body));
        fields.remove(esi::MARK);
        fields.remove(STARLING_DEBUG);
        // A 304 without the field keeps the stored tags.
        if !service.settings.tags.is_empty() && (status != 304 || fields.has(SURROGATE_KEY.as_str())) {
            fields.add(SURROGATE_KEY.as_str(), service.settings.tags.join(" "));
        }
        if status != 304 {
            self.add_part_tags(&mut fields);
        }
        let tags = tags(&fields, &service.settings.policy.tag_headers).unwrap_or_default();
        let lacks_tags = status != 304 && !self.has_part_tags(&tags);
        // Only the function sees these fields.
        if varies_by(&fields, "cf-ipcountry") {
            vary_by(&mut fields, COUNTRY);
        }
        let is_by_address = varies_by(&fields, "cf-connecting-ip") || varies_by(&fields, "x-real-ip");
        let is_passed_on = self.parent.gathered.lock().ingredients.is_passed_on(&fields);
        let is_public = !is_by_address && !is_passed_on && !lacks_tags && says_public(service, &fields);
        if is_public && service.rules.judges_names {
            body = held_back(body).await;
        }
        let is_guarded = self.is_guarded();
        let gathered = self.parent.gathered.lock();
        let is_shared =
            is_public && !is_guarded && !gathered.ingredients.is_unfit && !gathered.dependence.is_transient;
        if is_shared {
            // A body that fails is neither stored nor completed for those who wait.
            let call = Arc::clone(&self);
            let checked = body.map(move |chunk| match call.is_guarded() {
                true => Err(BodyError("the function has put guarded content into a public response".into())),
                false => chunk,
            });
            body = checked.boxed();
        } else {
            gathered.dependence.limit(&self.service, &mut fields);
        }
        let mut reply = Reply::of_node(shared, status, fields, body);
        if let Some((_, result, ttl_s)) = gathered.last.as_ref().filter(|_| is_passed_on) {
            reply.upper = result.hop(&shared.node, *ttl_s).render().to_str().ok().map(Into::into);
        }
        (reply, is_shared)
    }

    /// Whether the call has had something that another visitor of its page might not get.
    fn is_guarded(&self) -> bool {
        let (gathered, own) = (self.parent.gathered.lock(), &self.parent.visitor.depends_on);
        gathered.is_unshared
            || gathered.ingredients.is_guarded
            || gathered.dependence.rules.iter().any(|rule| !own.contains(rule))
    }
}

/// The request as the rules of the client's node found it.
fn as_arrived(request: &RoutedRequest) -> RoutedRequest {
    let target = if request.notes.is_rewritten() { &request.target } else { request.origin_target() };
    Request { target: target.to_owned(), ..request.head.clone() }.into()
}

/// What the function sees. Like an origin, it gets the cache's conditions, and no field with which a client poses as a proxy.
fn as_fetched(request: &RoutedRequest, forward: &Forward) -> Request {
    let target = if request.notes.is_rewritten() { &request.target } else { &forward.path_and_query };
    let mut head = Request { method: forward.method.clone(), target: target.clone(), ..request.head.clone() };
    head.fields.retain(|name| !is_untrusted(name) && forward.headers.has(name));
    for name in CONDITIONS.into_iter().chain(["accept-encoding", "cookie", "referer"]) {
        head.fields.remove(name);
        forward.headers.all(name).for_each(|value| head.fields.add(name, value));
    }
    if head.fields.has("cdn-loop") {
        allow_second_pass(&mut head.fields);
    }
    head
}

/// A plain `max-age` does not count, since a function's author may expect only browsers to read it.
fn says_public(service: &Service, headers: &FieldList) -> bool {
    let (said, source) = Directives::governing(headers, service.settings.policy.read_surrogate_control);
    said.public || said.s_maxage.is_some() || (source != Source::CacheControl && said.max_age.is_some())
}

/// Stands for what a response says to caches.
fn directives(fields: &FieldList) -> blake3::Hash {
    let lines = ["cache-control", "cdn-cache-control", "surrogate-control"]
        .into_iter()
        .flat_map(|name| fields.all(name));
    blake3::hash(&lines.flat_map(list).collect::<Vec<_>>().join(&b','))
}

async fn held_back(mut body: Stream) -> Stream {
    let (mut held, mut bytes, deadline) = (Vec::new(), 0, Instant::now() + HELD_TIMEOUT);
    while bytes < HELD_BYTES_MAX
        && let Ok(Some(chunk)) = timeout_at(deadline, body.next()).await
    {
        bytes += chunk.as_ref().map_or(HELD_BYTES_MAX, |chunk| chunk.len() + size_of_val(chunk));
        held.push(chunk);
    }
    stream::iter(held).chain(body).boxed()
}
