//! A function as the source behind the cache. It runs at the node that would ask the origin.
//!
//! That node routes the visitor's request once more, to learn which guards it has passed. A response is shared only if the
//! function says so, and if nothing that it was made from depends on the visitor in another way than its key does.
//!
//! The function's version is in the key, and only peers with that version take the fetch. Inner requests, derived
//! objects, and targets that both lose parameters and get a key from rules call the function directly. Guarded content
//! that arrives after a page was admitted fails its body.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use starling_base::handler::{BodyError, Request, Response};
use starling_cache::{
    Delivery, Exchange, Reply, Requester, TEMPLATE,
    coding::{Stream, chunks},
};
use starling_markup::esi::vary_by;
use starling_origin::{FetchError, forwarding::is_untrusted};
use starling_proto::{
    FieldList,
    cache::{
        directives::{Directives, Source},
        fields::SURROGATE_KEY,
        tags::tags,
    },
};
use starling_rules::geo::COUNTRY;
use starling_service::{
    Action, Caller, Context, RoutedRequest,
    forward::{CONDITIONS, Forward, allow_second_pass},
    route,
    rules::{Decision, varies_by},
    service::Service,
    synthetic::FunctionFailure,
};
use tokio::time::{Instant, timeout_at};

use crate::{exit::debug::STARLING_DEBUG, function::call::Call, pipeline::Pipeline};

/// Where there are guards, a public body is held back this far, since the function may fetch while it writes.
const HELD_BYTES_MAX: usize = 256 << 10;
const HELD_TIMEOUT: Duration = Duration::from_secs(1);

/// Calls the function that the request's notes name.
pub async fn render(
    pipeline: &Arc<Pipeline>,
    requester: &Requester,
    service: &Service,
    request: &RoutedRequest,
    forward: &Forward,
) -> Result<Reply, FetchError> {
    let cache = &pipeline.node.cache;
    // The function reads this node's cache and store, so the stamp must not claim what only a peer has applied.
    let stamp = cache.store.stamp();
    let request_ms = cache.clock.now_ms();
    let current = pipeline.current.load_full();
    let services = pipeline.node.services.load_full();
    let function = current.functions.get(&*service.name).and_then(|all| {
        all.iter().find(|(_, function)| Some(function.name()) == request.notes.renderer_name())
    });
    let ((_, function), site) =
        function.zip(services.by_name(&service.name)).ok_or(FunctionFailure("function-unavailable"))?;
    let site = if service.staged().is_some() { site } else { site.unstaged.as_ref().unwrap_or(site) };

    let (mut visitors, mut decision) = (as_arrived(request), Decision::default());
    let routed = route(site, &Context::new(&current, Caller::Renderer), &mut visitors, &mut decision);
    if let Action::Answer(answer) = routed.action {
        let Delivery { status, fields, body, .. } = (*answer).into();
        return Ok(cache.reply(status, fields, chunks(body)));
    }
    let exchange = Exchange { cache, service: site, request: &visitors, key: &routed.key };
    let client = Requester::client(requester.request_id, requester.span);
    let mut call =
        Call::new(pipeline.clone(), Arc::clone(function), exchange, site, &client, &decision, None);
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
        reply.make_shared(&cache.clock);
    }
    Ok(reply)
}

impl Call {
    /// Also returns whether the reply may be stored.
    async fn reply(self: Arc<Self>, service: &Service, response: Response) -> (Reply, bool) {
        let cache = &self.parent.node().cache;
        let Response { status, mut fields, body } = response;
        let mut body = chunks(self.frame(status, &mut fields, body, |_, body| body));
        fields.remove(TEMPLATE);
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
            let checked = body.map(move |chunk| {
                if call.is_guarded() {
                    return Err(BodyError(
                        "the function has put guarded content into a public response".into(),
                    ));
                }
                chunk
            });
            body = checked.boxed();
        } else {
            gathered.dependence.limit(&self.service, &mut fields);
        }
        let mut reply = cache.reply(status, fields, body);
        if is_passed_on && let Some((_, result, ttl_s)) = &gathered.last {
            reply.upper = result.hop(&cache.name, *ttl_s).render().to_str().ok().map(Into::into);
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
        head.fields.extend(forward.headers.all(name).map(|value| (name, value)));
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
