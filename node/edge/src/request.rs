//! The request state machine.
//!
//! ```text
//! receive ──► Lookup ──► Evaluate ──► Deliver           serve a stored response
//!    │           ▲         │
//!    │           │         ├────► Fetch ──► Deliver      equivalent requests share one fetch
//!    │           └─ retry ─│────────┼─────► Uncacheable  the response is for this client only
//!    │                     ▼        └─────► FetchAlone ──► Deliver | Uncacheable
//!    ├──────────────────► Pass ──► Uncacheable           bypass the cache
//!    └──► Synthetic                                      the node generates the response
//! ```
//!
//! Each arrow is one step. `retry` happens, at most [`LOOKUPS_MAX`] times, when a collapsed fetch returns an object
//! that this request cannot use (another variant, or purged meanwhile).

mod fetch;

use std::{
    ops::Range,
    sync::{Arc, OnceLock},
};

use http::{HeaderMap, Method, StatusCode, header};
use starling_proto::{
    Authority,
    cache::{
        Decision,
        encoding::{self, Coding},
        fields,
        key::{self, PrimaryKey},
        path::Readings,
        purging,
        range::{self, ByteRange, RangeRequest},
        reuse::{self, FetchReason, Reuse, StaleReason, Trust},
        vary,
    },
    purge::Purged,
};
use starling_store::{Object, Variants};

use super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    collapse::{Part, Selecting},
    deliver, fill,
    forward::{self, Forward},
    pass, purge,
    request_log::Labels,
    routes::Redirect,
    service::Service,
    stream::Refill,
    synthetic::Synthetic,
    types::{CHALLENGES, ClientHead, ClientRequest, ClientResponse, RequestBody},
    upstream::{Reply, Requester},
};

/// After this many lookups, a request fetches without collapsing.
const LOOKUPS_MAX: u32 = 8;

/// A range with more gaps than this is fetched whole instead of gap by gap.
const GAPS_MAX: usize = 4;

/// A fill this far behind the first byte a client wants is not waited for.
const WAIT_BYTES_MAX: u64 = 256 << 10;

pub enum Step {
    Lookup,
    /// Decide whether the stored object can be served.
    Evaluate(Arc<Object>),
    /// Fetch, collapsed with equivalent requests.
    Fetch(Option<Arc<Object>>, FetchReason),
    /// Fetch without collapsing.
    FetchAlone(Option<Arc<Object>>, FetchReason),
    /// Bypass the cache.
    Pass(&'static str, Option<Arc<Object>>),
    /// Serve a stored response.
    Deliver(Arc<Object>, CacheResult),
    /// Start a second fill far ahead in an arriving body, and serve from it.
    Skip(Arc<Object>, CacheResult, Range<u64>),
    /// Serve an answer that is for this request only.
    Uncacheable(Box<Reply>, CacheResult),
    Synthetic(Synthetic),
}

/// How a request ends.
pub enum End {
    Object(Arc<Object>, CacheResult),
    /// A response for this request only.
    Uncacheable(Box<Reply>, CacheResult),
    Synthetic(Synthetic),
}

/// The state of one request.
pub struct RequestContext {
    pub shared: Arc<Shared>,
    pub service: Arc<Service>,
    pub key: Arc<PrimaryKey>,
    pub request: Arc<ClientHead>,
    pub requester: Requester,
    /// The offset at which a peer wants the body to end, if the rest can be fetched by range.
    pub until: Option<u64>,
    /// Fetched response fields that are for this client only, such as `Set-Cookie`.
    pub own: HeaderMap,
    /// The request as the origin sees it, built lazily.
    forwarded: OnceLock<Forward>,
    /// The selecting fields of the variant it needs, where they are known.
    selecting: Option<Selecting>,
    /// The number of fetches started when this request first went upstream. Set if their responses are too old for it.
    since: Option<u64>,
    lookups: u32,
}

pub async fn handle(shared: Arc<Shared>, request: ClientRequest) -> ClientResponse {
    let ClientRequest { head: mut request, body, arrived } = request;
    let mut body = Some(body);
    let is_loop = forward::is_loop(&shared, &request.headers);
    // Hop-by-hop fields must not affect the key or the variant.
    fields::strip_hop_by_hop(&mut request.headers);
    let requester = shared.recorder.identify(&request);
    let entry = shared.request_log.open(&request, &requester, arrived);
    let (service, mut step) = match receive(&shared, &request, is_loop).await {
        Received::Known(service, step) => (service, step),
        Received::Answered(service, answer) => {
            let labels = Labels { service: service.as_deref(), key: None, url: "" };
            let mut response = deliver::answer(&shared, &request, answer, entry, labels);
            deliver::debug_ids(labels.service, &request, &requester, &mut response.headers);
            return response;
        }
    };
    let mut ctx = RequestContext::new(shared, service, request, requester);
    if let Some(mesh) = &ctx.shared.mesh {
        mesh.count_request(&ctx.key.key, ctx.shared.clock.now_ms());
    }
    let mut response = loop {
        step = match ctx.run(step, &mut body).await {
            End::Object(object, result) => match deliver::object(&ctx, &object, result).await {
                Ok(delivery) => break delivery.respond(&ctx, entry),
                Err(deliver::Unreadable(damaged)) => ctx.damaged(&damaged).await,
            },
            End::Uncacheable(reply, result) => break deliver::uncacheable(&ctx, *reply, result, entry),
            End::Synthetic(answer) => {
                break deliver::answer(&ctx.shared, &ctx.request, answer, entry, ctx.labels());
            }
        }
    };
    secure(&ctx.service, &ctx.request, &mut response.headers);
    deliver::debug_ids(Some(&ctx.service), &ctx.request, &ctx.requester, &mut response.headers);
    response
}

/// Adds HSTS to HTTPS responses, if the service enables it.
fn secure(service: &Service, request: &ClientHead, headers: &mut HeaderMap) {
    if let Some(hsts) = service.settings.hsts_for(request.scheme) {
        headers.insert(header::STRICT_TRANSPORT_SECURITY, hsts.clone());
    }
}

enum Received {
    Known(Arc<Service>, Step),
    /// A synthetic response, and the service if known.
    Answered(Option<Arc<Service>>, Synthetic),
}

/// Classifies a request before the cache lookup.
async fn receive(shared: &Arc<Shared>, request: &ClientHead, is_loop: bool) -> Received {
    let Some(service) = shared.service_for(request) else {
        let text = format!("no service answers for `{}`", request.authority);
        return Received::Answered(
            None,
            Synthetic::new(StatusCode::MISDIRECTED_REQUEST, "unknown-host", text),
        );
    };
    if is_loop {
        let text = "this request has passed this node before; an origin points back here";
        return Received::Answered(Some(service), Synthetic::new(StatusCode::LOOP_DETECTED, "loop", text));
    }
    if purging::is_purge(request.method.as_str()) {
        let answer = purge::purge(shared, &service, request).await;
        return Received::Answered(Some(service), answer);
    }
    let to_https = if service.settings.https_only { Redirect::to_https(request) } else { None };
    let host = Authority::split(&request.authority).name();
    if to_https.is_some() && (shared.awaits_certificate)(host) {
        return Received::Answered(Some(service), Synthetic::of_awaited_certificate(host));
    }
    if let Some(redirect) = to_https.as_ref().or(service.settings.redirect.as_ref()) {
        let mut answer = redirect.answer(request);
        secure(&service, request, &mut answer.headers);
        return Received::Answered(Some(service), answer);
    }
    let step = first_step(&service, request);
    Received::Known(service, step)
}

pub fn first_step(service: &Service, request: &ClientHead) -> Step {
    match bypass_reason(service, request) {
        Some(reason) => Step::Pass(reason, None),
        None => Step::Lookup,
    }
}

/// Why the request bypasses the cache, as an RFC 9211 `fwd` token.
pub fn bypass_reason(service: &Service, request: &ClientHead) -> Option<&'static str> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return Some(FetchReason::Method.as_fwd());
    }
    if request.options.upgrade.is_some() {
        return Some("request");
    }
    // The body is not part of the key, so the response cannot be shared.
    if request.body_bytes != Some(0) {
        return Some("request");
    }
    let readings = Readings::of(&request.path_and_query);
    // ACME challenge responses change with each order.
    let bypassed = readings.any(|path| path.starts_with(CHALLENGES))
        || service.settings.bypass.iter().any(|rule| rule.matches_readings(&readings, &request.headers));
    bypassed.then_some(FetchReason::Bypass.as_fwd())
}

impl RequestContext {
    pub fn new(
        shared: Arc<Shared>,
        service: Arc<Service>,
        request: ClientHead,
        requester: Requester,
    ) -> Self {
        let key = Arc::new(key::primary_key(
            &service.name,
            request.scheme.as_str(),
            &request.authority,
            &request.path_and_query,
            &request.headers,
            &service.settings.key,
        ));
        let request = Arc::new(request);
        Self {
            shared,
            service,
            key,
            request,
            requester,
            until: None,
            own: HeaderMap::new(),
            forwarded: OnceLock::new(),
            selecting: None,
            since: None,
            lookups: 0,
        }
    }

    /// Takes steps until the request can be answered. Rare steps with large futures are boxed, so that the future of every
    /// request stays small.
    pub async fn run(&mut self, mut step: Step, body: &mut Option<RequestBody>) -> End {
        loop {
            step = match step {
                Step::Lookup => self.lookup().await,
                Step::Evaluate(object) => self.evaluate(object),
                Step::Fetch(stored, reason) => self.fetch(stored, reason).await,
                Step::FetchAlone(stored, reason) => Box::pin(self.alone(stored, reason)).await,
                Step::Pass(reason, stored) => {
                    match Box::pin(pass::pass(self, body.take(), reason, stored)).await {
                        pass::PassOutcome::Forwarded(reply, result) => Step::Uncacheable(reply, result),
                        pass::PassOutcome::Stored(object, result, own) => {
                            self.own = own;
                            Step::Deliver(object, result)
                        }
                        pass::PassOutcome::Failed(answer) => Step::Synthetic(answer),
                    }
                }
                Step::Skip(object, result, rest) => {
                    match Box::pin(Refill::of(self).skip(&object, rest)).await {
                        true => Step::Deliver(object, result),
                        false => Step::Pass(FetchReason::Partial.as_fwd(), None),
                    }
                }
                Step::Deliver(object, result) => return End::Object(object, result),
                Step::Uncacheable(reply, result) => return End::Uncacheable(reply, result),
                Step::Synthetic(answer) => return End::Synthetic(answer),
            }
        }
    }

    /// The storable request as the origin sees it. Variants and shareability are decided on it, so clients that the
    /// origin cannot distinguish share objects (RFC 9111 section 4.1).
    pub fn forwarded(&self) -> &Forward {
        self.forwarded.get_or_init(|| {
            let forward = Forward::of(&self.shared, &self.service, &self.request);
            forward.storable(&self.service.settings.key)
        })
    }

    /// Adds this client's private fields to a stored response. Removes cookies that older versions stored.
    pub fn personalise(&self, headers: &mut HeaderMap) {
        headers.remove(header::SET_COOKIE);
        for name in self.own.keys() {
            headers.remove(name);
        }
        headers.extend(self.own.clone());
    }

    pub fn labels(&self) -> Labels<'_> {
        Labels { service: Some(&*self.service), key: Some(&self.key.key), url: &self.key.url }
    }

    fn reuse<'a>(&'a self, object: &'a Object, purged: Purged, trust: Trust) -> Reuse<'a> {
        Reuse {
            method: &self.request.method,
            request_headers: &self.request.headers,
            stored: &object.head,
            purged,
            trust,
            policy: &self.service.settings.policy,
            now: self.shared.clock.now_ms(),
        }
    }

    fn decide(&self, object: &Object) -> Decision {
        let (trust, purged) = self.shared.validity(&self.service, object);
        reuse::decide(&self.reuse(object, purged, trust))
    }

    async fn lookup(&mut self) -> Step {
        let Some(variants) = self.shared.store.lookup(&self.key.key).await else {
            return self.missing(FetchReason::UriMiss);
        };
        match self.choose(&variants) {
            Some(object) => Step::Evaluate(object),
            None => {
                self.selecting = self.selecting_fields(&variants);
                self.missing(FetchReason::VaryMiss)
            }
        }
    }

    /// The newest variant that this request selects (RFC 9111 section 4.1).
    fn choose(&self, variants: &Variants) -> Option<Arc<Object>> {
        let mut identities = variants.objects.iter().filter(|object| object.coding == Coding::Identity);
        identities.find(|object| self.selects(object)).cloned()
    }

    /// Whether the variant matches this request, regardless of freshness.
    fn selects(&self, object: &Object) -> bool {
        object.key_text == self.key.text
            && self.varies_as(object)
            && encoding::is_acceptable(&object.head.headers, &self.request.headers)
    }

    fn varies_as(&self, object: &Object) -> bool {
        let is_edited =
            || self.service.settings.request_headers.iter().any(|e| *e.name() == header::ACCEPT_ENCODING);
        match &object.head.vary[..] {
            [] => true,
            // Most pages vary only by this field, so avoid building the forwarded request.
            [(name, value)] if name == "accept-encoding" && !is_edited() => {
                value.as_deref() == encoding::origin_accept_encoding(&self.request.headers)
            }
            _ => vary::matches(&object.head, &self.forwarded().headers),
        }
    }

    /// Finds a fresh object that has all requested bytes, without fetching or waiting for a fill.
    pub async fn find_servable(&self) -> Option<Arc<Object>> {
        let variants = self.shared.store.lookup(&self.key.key).await?;
        let object = self.choose(&variants)?;
        if self.decide(&object) != Decision::Serve {
            return None;
        }
        let whole = || 0..self.until.or(object.body.total()).unwrap_or(u64::MAX);
        let part = self.part_of(&object).unwrap_or_else(whole);
        let is_here = self.request.method == Method::HEAD || object.body.has(part);
        is_here.then_some(object)
    }

    fn selecting_fields(&self, variants: &Variants) -> Option<Selecting> {
        let newest = variants.objects.iter().find(|object| object.key_text == self.key.text)?;
        vary::selecting(&newest.head.headers, &self.forwarded().headers).ok()
    }

    fn evaluate(&mut self, object: Arc<Object>) -> Step {
        match self.decide(&object) {
            Decision::Serve => self.serve(object, None),
            Decision::ServeStale(reason) => self.serve(object, Some(reason)),
            Decision::ServeStaleAndRevalidate(reason) => {
                self.revalidate_behind(&object);
                self.serve(object, Some(reason))
            }
            Decision::Revalidate(reason) if self.request.method == Method::HEAD => {
                self.only_if_cached().unwrap_or(Step::Pass(reason.as_fwd(), Some(object)))
            }
            // Every request must revalidate, so collapsing gains nothing.
            Decision::Revalidate(reason) if object.head.rules.no_cache || object.head.lifetime.ms == 0 => {
                self.only_if_cached().unwrap_or(Step::FetchAlone(Some(object), reason))
            }
            Decision::Revalidate(reason) => {
                self.only_if_cached().unwrap_or(Step::Fetch(Some(object), reason))
            }
            Decision::Fetch(reason) => self.missing(reason),
        }
    }

    /// Serves a usable object if the requested bytes are stored or arriving.
    fn serve(&self, object: Arc<Object>, stale: Option<StaleReason>) -> Step {
        let result = match stale {
            Some(reason) => CacheResult { detail: Some(reason.as_str()), ..CacheResult::new(Outcome::Stale) },
            None => self.hit(),
        };
        let is_head = self.request.method == Method::HEAD;
        let body = &object.body;
        // Order matters: an arriving body may become whole at any moment, but not the reverse.
        if body.is_arriving_at(self.requester.hop) || body.is_whole() || (is_head && body.total().is_some()) {
            return self.deliver_or_skip(object, result);
        }
        match self.part_of(&object) {
            // A few gaps are filled during delivery.
            Some(part) if object.body.gaps(part.clone()) <= GAPS_MAX => match self.only_if_cached() {
                Some(refusal) if !object.body.has(part) => refusal,
                _ => Step::Deliver(object, result),
            },
            // No fill is fetching the rest, so fetch again.
            _ => self.missing(FetchReason::Partial),
        }
    }

    pub fn hit(&self) -> CacheResult {
        let detail = (!self.shared.is_fenced()).then_some("unfenced");
        CacheResult { detail, ..CacheResult::new(Outcome::Hit) }
    }

    /// Delivers the body, unless the client's first byte is far ahead of the fill. Then a second fill starts there and
    /// the first one ends there. A range that is short, not resumable, or not the whole remainder is fetched
    /// separately.
    fn deliver_or_skip(&self, object: Arc<Object>, result: CacheResult) -> Step {
        let Some(part) = self.part_of(&object) else { return Step::Deliver(object, result) };
        let far = object.body.bytes_before(part.start);
        if far.is_none_or(|far| far <= WAIT_BYTES_MAX) {
            return Step::Deliver(object, result);
        }
        if let Some(refusal) = self.only_if_cached() {
            return refusal;
        }
        // Fetch a few bytes twice rather than leave a gap after them.
        let is_rest = object.body.coming_until(part.start) == Some(part.end);
        let is_long = part.end - part.start > WAIT_BYTES_MAX;
        match is_rest && is_long && fill::is_cut_at(&object.head, object.body.total(), part.start) {
            true => Step::Skip(object, result, part),
            false => Step::Pass(FetchReason::Partial.as_fwd(), None),
        }
    }

    /// The requested range, if the total length is known. For a sharded object, the whole body counts as a range.
    fn part_of(&self, object: &Object) -> Option<Range<u64>> {
        let total = object.body.total()?;
        match self.asked() {
            RangeRequest::One(asked) => asked.within(total),
            RangeRequest::None if self.is_sharded(object) => Some(0..self.until.unwrap_or(total).min(total)),
            _ => None,
        }
    }

    /// Whether ranges of the object are owned by several nodes.
    fn is_sharded(&self, object: &Object) -> bool {
        let shard_bytes = self.shared.mesh.as_ref().map(|mesh| mesh.settings.shard_bytes);
        let shard_bytes = shard_bytes.filter(|bytes| *bytes > 0);
        shard_bytes.is_some_and(|bytes| fill::is_cut_at(&object.head, object.body.total(), bytes))
    }

    /// Drops an object whose body is unreadable, and retries without it.
    pub async fn damaged(&mut self, object: &Arc<Object>) -> Step {
        self.lookups += 1;
        if object.body.is_arriving() {
            // The object is intact, but its missing bytes come from a fill that this request must not wait for.
            return Step::FetchAlone(None, FetchReason::Partial);
        }
        self.shared.store.remove(object).await;
        match object.coding {
            _ if self.lookups > LOOKUPS_MAX => {
                let text = "the content could not be read";
                Step::Synthetic(Synthetic::new(StatusCode::BAD_GATEWAY, FetchReason::Damaged.as_str(), text))
            }
            Coding::Identity => self.missing(FetchReason::Damaged),
            // The identity response is still usable.
            _ => Step::Lookup,
        }
    }

    /// Chooses the next step when no stored object is usable.
    fn missing(&self, reason: FetchReason) -> Step {
        if let Some(refusal) = self.only_if_cached() {
            return refusal;
        }
        let is_unshareable = self.shared.fills.is_unshareable(&self.key.key, self.shared.clock.now_ms());
        // Otherwise a HEAD fetches the whole object, since a GET usually follows.
        if self.request.method == Method::HEAD && (is_unshareable || self.lookups > 0) {
            return Step::Pass(reason.as_fwd(), None);
        }
        if self.lookups >= LOOKUPS_MAX || is_unshareable {
            return Step::FetchAlone(None, reason);
        }
        Step::Fetch(None, reason)
    }

    /// RFC 9111 section 5.2.1.7.
    fn only_if_cached(&self) -> Option<Step> {
        reuse::only_if_cached(&self.request.headers).then(|| {
            let text = "the client asked for a stored response only, and none can be used";
            Step::Synthetic(Synthetic::new(StatusCode::GATEWAY_TIMEOUT, "only-if-cached", text))
        })
    }

    fn asked(&self) -> RangeRequest {
        if self.request.method == Method::GET {
            range::asked(&self.request.headers)
        } else {
            RangeRequest::None
        }
    }

    /// The first requested byte, if the request names one.
    pub fn offset(&self) -> u64 {
        match self.asked() {
            RangeRequest::One(ByteRange::FromTo(first, _) | ByteRange::From(first)) => first,
            _ => 0,
        }
    }

    /// The part to fetch: the client's range, if it is a single range that does not cover the whole body.
    fn part(&self) -> Part {
        match (self.asked(), self.request.headers.get(header::RANGE)) {
            (RangeRequest::One(ByteRange::From(0)) | RangeRequest::None | RangeRequest::Other, _)
            | (_, None) => Part::Whole,
            (RangeRequest::One(_), Some(range)) => Part::Range(range.clone()),
        }
    }
}
