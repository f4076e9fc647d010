//! The state machine of a request that has to wait.
//!
//! ```text
//!  select ──► Lookup ──► Evaluate ──► Deliver           serve a stored response
//!    │           ▲         ├────► Complete ──► Deliver   the same, once its first missing blocks are coming
//!    │           │         ├────► Fetch ──► Deliver      equivalent requests share one fetch
//!    │           └─ retry ─│────────┼─────► Uncacheable  the response is for this client only
//!    │                     │        ├─────► AsSent ──► Uncacheable   the same, if it cannot answer the client
//!    │                     ▼        └─────► FetchAlone ──► Deliver | Uncacheable | AsSent
//!    └──────────────────► Pass ──► Uncacheable           bypass the cache
//! ```
//!
//! Each arrow is one step, and any step may end in a `Synthetic` error. `retry` happens, at most [`LOOKUPS_MAX`]
//! times, when a collapsed fetch returns an object that this request cannot use (another variant, or purged meanwhile).

mod access;
mod admission;
mod as_sent;
mod fetch;
mod firewall;
mod parts;
pub mod prefetch;
mod source;

use std::sync::{Arc, OnceLock};

use http::{HeaderMap, Method, StatusCode};
use starling_proto::{
    FieldList,
    cache::{
        Decision, NoStoreReason,
        encoding::Coding,
        key::PrimaryKey,
        policy::SharingRule,
        reuse::{self, FetchReason, Reuse, StaleReason, Trust},
        vary,
    },
    purge::Purged,
};
use starling_service::Routed;
use starling_store::{Object, Variants};
use tokio::sync::mpsc;

use super::{
    RoutedRequest, Shared, blocks,
    cache_result::{CacheResult, Outcome},
    collapse::Selecting,
    forward::Forward,
    pass,
    pipeline::{
        Exchange,
        select::{self, Bypass},
    },
    request_log::Labels,
    rules,
    service::Service,
    synthetic::Synthetic,
    types::{Interim, RequestBody},
    upstream::{Purpose, Reply, Requester, Sent},
};

/// After this many lookups, a request fetches without collapsing.
const LOOKUPS_MAX: u32 = 8;

pub enum Step {
    Lookup,
    /// Decide whether the stored object can be served.
    Evaluate(Arc<Object>),
    /// Pass the firewall, and then evaluate this stale object again, which starts its revalidation.
    Inspect(Arc<Object>),
    /// Fetch, collapsed with equivalent requests.
    Fetch(Option<Arc<Object>>, FetchReason),
    /// Fetch without collapsing.
    FetchAlone(Option<Arc<Object>>, FetchReason),
    /// Send the request to the origin as the client sent it, since its response is not stored for this reason.
    AsSent(FetchReason, NoStoreReason),
    /// Bypass the cache.
    Pass(&'static str, Option<Arc<Object>>),
    /// Serve a stored response.
    Deliver(Arc<Object>, CacheResult),
    /// Fetch the first blocks that a stored response lacks, and then serve it.
    Complete(Arc<Object>, CacheResult),
    /// Wait until a body of unknown length has this byte or ends, and then serve it.
    Await(Arc<Object>, CacheResult, u64),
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
    pub request: Arc<RoutedRequest>,
    pub bypass: Bypass,
    /// Where 1xx responses of the origin go. Peers get none.
    pub interim: Option<mpsc::Sender<Interim>>,
    pub requester: Requester,
    pub purpose: Purpose,
    /// The offset at which a peer wants the body to end, if the rest can be fetched by range.
    pub until: Option<u64>,
    /// What the client of a peer has asked for.
    pub sent: Option<Arc<Sent>>,
    /// Fetched response fields that are for this client only, such as `Set-Cookie`.
    pub own: HeaderMap,
    /// The result of the rules of a client's request.
    pub decision: rules::Decision,
    /// The request need not pass [`Self::admit`] any more. A peer's has passed it at the client's node.
    is_admitted: bool,
    /// The same for the firewall.
    is_inspected: bool,
    /// The request as the origin sees it, built lazily.
    forwarded: OnceLock<Arc<Forward>>,
    /// See [`select::directives`].
    directives: HeaderMap,
    /// The selecting fields of the variant it needs, where they are known.
    selecting: Option<Selecting>,
    /// The number of fetches started when this request first went upstream. Set if their responses are too old for it.
    since: Option<u64>,
    /// It has waited for the fetch of another part.
    has_queued: bool,
    arrived_ms: u64,
    lookups: u32,
}

impl RequestContext {
    /// Takes a routed request.
    pub fn new(
        shared: Arc<Shared>,
        Routed { service, action, key }: Routed<'_>,
        request: RoutedRequest,
        requester: Requester,
    ) -> Self {
        Self {
            directives: select::directives(&service, &request),
            is_admitted: requester.hop != starling_proto::ring::Hop::Client,
            is_inspected: requester.hop != starling_proto::ring::Hop::Client,
            decision: rules::Decision::default(),
            arrived_ms: shared.clock.now_ms(),
            shared,
            service: service.into_owned(),
            key: Arc::new(key),
            request: Arc::new(request),
            bypass: action.bypass(),
            interim: None,
            requester,
            until: None,
            purpose: Purpose::Pass,
            has_queued: false,
            sent: None,
            own: HeaderMap::new(),
            forwarded: OnceLock::new(),
            selecting: None,
            since: None,
            lookups: 0,
        }
    }

    pub fn exchange(&self) -> Exchange<'_> {
        Exchange::new(&self.shared, &self.service, &self.request, &self.key)
    }

    pub fn first_step(&self) -> Step {
        self.bypass.map_or(Step::Lookup, |reason| Step::Pass(reason, None))
    }

    /// Takes steps until the request can be answered. Rare steps with large futures are boxed, so that the future of every
    /// request stays small.
    pub async fn run(&mut self, mut step: Step, body: &mut Option<RequestBody>) -> End {
        let mut admitted = None;
        loop {
            if !self.is_admitted && step.leaves_cache() {
                match self.admit(&step, body).await {
                    Ok(place) => admitted = place,
                    Err(refusal) => {
                        self.shared.turns.note_excess();
                        return End::Synthetic(*refusal);
                    }
                }
            }
            if self.awaits_inspection()
                && self.reaches_origin(&step)
                && let Err(refusal) = Box::pin(self.inspect(body)).await
            {
                return End::Synthetic(*refusal);
            }
            if let Some((admitted, status)) =
                step.status().and_then(|status| Some((admitted.take()?, status)))
            {
                admitted.end(&self.service, status);
            }
            step = match step {
                Step::Lookup => Box::pin(self.lookup()).await,
                Step::Evaluate(object) if self.invalidated(&object) == Purged::Hard => {
                    Box::pin(self.shared.store.remove(&object)).await;
                    self.missing(FetchReason::UriMiss)
                }
                Step::Evaluate(object) | Step::Inspect(object) => self.evaluate(object),
                Step::Fetch(stored, reason) => {
                    let next = Box::pin(self.fetch(stored, reason)).await;
                    self.unless_overtaken(next)
                }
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
                Step::Complete(object, result) => Box::pin(self.complete(object, result)).await,
                Step::Await(object, result, last) => {
                    let mut reader = object.body.reader_at(last..last + 1, self.requester.hop);
                    match Box::pin(reader.next()).await {
                        Ok(_) => Step::Deliver(object, result),
                        Err(_) => Step::Pass(FetchReason::Partial.as_fwd(), None),
                    }
                }
                Step::AsSent(reason, no_store) => Box::pin(self.pass_as_sent(reason, no_store)).await,
                Step::Deliver(object, result) => return End::Object(object, result),
                Step::Uncacheable(reply, result) => {
                    self.decision.has_unconfirmed_response |= self.has_credentials_of_function();
                    return End::Uncacheable(reply, result);
                }
                Step::Synthetic(answer) => return End::Synthetic(answer),
            }
        }
    }

    /// Whether a function asks with credentials. No stranger confirms a response that is not stored, so its `put` must not share it.
    fn has_credentials_of_function(&self) -> bool {
        self.request.notes.is_for_function
            && self.service.settings.policy.shared == SharingRule::Confirmed
            && !self.forwarded().credentials(&self.service, &self.request).is_empty()
    }

    /// The storable request as the origin sees it. Variants and shareability are decided on it, so clients that the
    /// origin cannot distinguish share objects (RFC 9111 section 4.1).
    pub fn forwarded(&self) -> &Arc<Forward> {
        self.forwarded.get_or_init(|| {
            Arc::new(Forward::storable(&self.shared, &self.service, &self.request, self.bypass.is_some()))
        })
    }

    /// Adds this client's private fields to a stored response.
    pub fn personalise(&self, fields: &mut FieldList) {
        self.own.keys().for_each(|name| fields.remove(name));
        self.own.iter().for_each(|(name, value)| fields.add(name, value));
    }

    pub fn labels(&self) -> Labels<'_> {
        Labels { service: Some(&*self.service), key: Some(&self.key.key), url: &self.key.url }
    }

    fn reuse<'a>(&'a self, object: &'a Object, purged: Purged, trust: Trust) -> Reuse<'a> {
        Reuse {
            method: &self.request.method,
            request_headers: &self.directives,
            stored: &object.head,
            purged,
            trust,
            policy: &self.service.settings.policy,
            now: self.shared.clock.now_ms(),
        }
    }

    fn decide(&self, object: &Object) -> Decision {
        let (trust, purged) = self.exchange().validity(object);
        // A node that has dropped marks of writes revalidates all that they may have covered.
        let written = self.shared.written(&self.service.name, &self.key.url, object.head.request_ms);
        reuse::decide(&self.reuse(object, purged.max(written), trust))
    }

    pub async fn lookup(&mut self) -> Step {
        let Some(variants) = self.variants().await else {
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

    /// What is stored for the request. A fresh file under its former key stays in use there until it expires.
    async fn variants(&mut self) -> Option<Arc<Variants>> {
        if let Some(variants) = self.shared.store.lookup(&self.key.key).await {
            return Some(variants);
        }
        let former = starling_service::key::former(&self.service, &self.request)?;
        let variants = Box::pin(self.shared.store.lookup(&former.key)).await?;
        let object = Exchange { key: &former, ..self.exchange() }.choose(&variants)?;
        let is_usable =
            starling_service::key::is_valid_under_former(&object.head, self.shared.clock.now_ms())
                && self.decide(object) == Decision::Serve;
        (is_usable && self.invalidated(object) == Purged::No).then_some(())?;
        self.key = Arc::new(former);
        Some(variants)
    }

    fn invalidated(&self, object: &Object) -> Purged {
        self.exchange().object_invalidated(object)
    }

    /// Begins again if the request has joined a fetch that was under way before it, and that a write has overtaken. The next
    /// fetch begins after the request, so a stream of writes cannot starve it.
    fn unless_overtaken(&self, step: Step) -> Step {
        let (Step::Deliver(object, result) | Step::Complete(object, result) | Step::Await(object, result, _)) =
            &step
        else {
            return step;
        };
        let was_under_way = result.collapsed && object.head.request_ms < self.arrived_ms;
        if was_under_way && self.exchange().is_written_since(object) {
            return self.missing(FetchReason::UriMiss);
        }
        step
    }

    fn choose(&self, variants: &Variants) -> Option<Arc<Object>> {
        self.exchange()
            .choose(variants)
            .filter(|object| self.exchange().can_read(&object.head.headers))
            .cloned()
    }

    /// Finds a fresh object that has all requested bytes, without fetching or waiting for a fill.
    pub async fn find_servable(&mut self) -> Option<Arc<Object>> {
        let variants = self.variants().await?;
        let object = self.choose(&variants)?;
        if self.decide(&object) != Decision::Serve || self.invalidated(&object) != Purged::No {
            return None;
        }
        self.wanted(&object).into_iter().all(|part| object.body.has(part)).then_some(object)
    }

    fn selecting_fields(&self, variants: &Variants) -> Option<Selecting> {
        let newest = variants.objects.iter().find(|object| object.key_text == self.key.text)?;
        vary::selecting(&newest.head.headers, &self.forwarded().headers).ok()
    }

    fn evaluate(&mut self, object: Arc<Object>) -> Step {
        match self.decide(&object) {
            Decision::Serve if self.is_refresh_of(&object) => Step::Fetch(Some(object), FetchReason::Stale),
            Decision::Serve => self.serve(object, None),
            Decision::ServeStale(reason) => self.serve(object, Some(reason)),
            Decision::ServeStaleAndRevalidate(reason) => {
                if !self.awaits_inspection() {
                    self.revalidate_behind(&object);
                } else if !self.shared.fills.has(&self.key.key) {
                    return Step::Inspect(object);
                }
                self.serve(object, Some(reason))
            }
            Decision::Revalidate(reason) if self.request.method == Method::HEAD => {
                self.only_if_cached().unwrap_or(Step::Pass(reason.as_fwd(), Some(object)))
            }
            Decision::Revalidate(reason @ FetchReason::Unconfirmed) if self.may_share_confirmation() => {
                self.only_if_cached().unwrap_or(Step::Fetch(Some(object), reason))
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

    fn serve(&self, object: Arc<Object>, stale: Option<StaleReason>) -> Step {
        let result = match stale {
            Some(reason) => CacheResult { detail: Some(reason.as_str()), ..CacheResult::new(Outcome::Stale) },
            None => self.shared.hit(),
        };
        self.deliver(object, result)
    }

    /// Drops an object whose body is unreadable, and retries without it.
    pub async fn damaged(&mut self, object: &Arc<Object>) -> Step {
        self.lookups += 1;
        let is_intact = object.body.is_arriving() || blocks::is_in_blocks(&self.service, object);
        if is_intact && self.lookups <= LOOKUPS_MAX {
            // Only this request cannot get the missing bytes, as when they come from a fill that it must not wait for.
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
    pub fn missing(&self, reason: FetchReason) -> Step {
        if let Some(refusal) = self.only_if_cached() {
            return refusal;
        }
        if self.is_signed() {
            return Step::AsSent(reason, NoStoreReason::Authorization);
        }
        let is_unshareable = self.is_unshareable();
        // Otherwise a HEAD fetches an object that is known to be storable, since a GET usually follows.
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
        reuse::only_if_cached(&self.request.fields).then(|| {
            let text = "the client asked for a stored response only, and none can be used";
            Step::Synthetic(Synthetic::new(StatusCode::GATEWAY_TIMEOUT, "only-if-cached", text))
        })
    }
}
