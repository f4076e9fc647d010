//! The steps of a request, and what it remembers between them.

use std::sync::{Arc, OnceLock};

use http::{HeaderMap, Method, StatusCode};
use starling_outcomes::{cache_result::CacheResult, cause::Cause};
use starling_proto::{
    cache::{
        Decision,
        reuse::{self, FetchReason, Reuse, Trust},
    },
    purge::Purged,
    ring::Hop,
};
use starling_service::{forward::Forward, synthetic::Synthetic};
use starling_store::{Object, Variants};

use crate::{ask::Ask, collapse::Selecting, exchange::Exchange, gate::Departure, reply::Reply, state::Cache};

/// After this many lookups, a request fetches without collapsing.
pub const LOOKUPS_MAX: u32 = 8;

pub enum Step {
    Lookup,
    /// Decide whether the stored object can be served.
    Evaluate(Arc<Object>),
    /// Pass the gate, and then evaluate this stale object again, which starts its revalidation.
    EvaluateAgain(Arc<Object>),
    /// Remove an object that a write or the purge of another name has outdated, and go on without it.
    Remove(Arc<Object>),
    /// Fetch, collapsed with equivalent requests.
    Fetch(Option<Arc<Object>>, FetchReason),
    /// Fetch without collapsing.
    FetchAlone(Option<Arc<Object>>, FetchReason),
    /// Send the request to the origin as the client sent it, since its response is not stored for this reason.
    AsSent(FetchReason, Cause),
    /// Bypass the cache.
    Pass(&'static str, Option<Arc<Object>>),
    /// Serve a stored response.
    Deliver(Arc<Object>, CacheResult),
    /// Fetch the first blocks that a stored response lacks, and then serve it.
    Complete(Arc<Object>, CacheResult),
    /// Wait until a body of unknown length has this byte or ends, and then serve it.
    Await(Arc<Object>, CacheResult, u64),
    /// Serve an answer that is for this request only.
    Unstored(Box<Reply>, CacheResult),
    Failed(Synthetic),
}

impl Step {
    /// How this step takes the request beyond this node's cache, if it does.
    #[inline]
    pub fn departure(&self) -> Option<Departure> {
        match self {
            Self::EvaluateAgain(_) | Self::Fetch(Some(_), _) => Some(Departure::Revalidation),
            Self::Fetch(None, _) => Some(Departure::SharedMiss),
            Self::FetchAlone(..) | Self::AsSent(..) | Self::Pass(..) | Self::Complete(..) => {
                Some(Departure::Miss)
            }
            _ => None,
        }
    }
}

pub struct Query<'a> {
    pub cache: &'a Arc<Cache>,
    pub ask: &'a mut Ask,
    /// Fetched response fields that are for this client only, such as `Set-Cookie`.
    pub own: HeaderMap,
    /// The request as the origin sees it, built lazily.
    forwarded: OnceLock<Arc<Forward>>,
    /// The client's cache directives, if the service obeys them.
    pub directives: HeaderMap,
    /// The selecting fields of the variant it needs, where they are known.
    pub selecting: Option<Selecting>,
    /// The number of fetches started when this request first went upstream. Set if their responses are too old for it.
    pub since: Option<u64>,
    /// It has waited for the fetch of another part.
    pub has_queued: bool,
    pub arrived_ms: u64,
    pub lookups: u32,
}

impl<'a> Query<'a> {
    #[inline]
    pub fn new(cache: &'a Arc<Cache>, ask: &'a mut Ask) -> Self {
        Self {
            directives: cache.exchange(ask).directives(),
            arrived_ms: cache.clock.now_ms(),
            cache,
            ask,
            own: HeaderMap::new(),
            forwarded: OnceLock::new(),
            selecting: None,
            since: None,
            has_queued: false,
            lookups: 0,
        }
    }

    #[inline]
    pub fn exchange(&self) -> Exchange<'_> {
        self.cache.exchange(self.ask)
    }

    /// The storable request as the origin sees it. Variants and shareability are decided on it, so clients that the
    /// origin cannot distinguish share objects (RFC 9111 section 4.1).
    pub fn forwarded(&self) -> &Arc<Forward> {
        let Ask { service, request, bypass, .. } = &*self.ask;
        self.forwarded.get_or_init(|| {
            Arc::new(Forward::storable(&self.cache.marks, service, request, bypass.is_some()))
        })
    }

    pub fn reuse<'r>(&'r self, object: &'r Object, purged: Purged, trust: Trust) -> Reuse<'r> {
        Reuse {
            method: &self.ask.request.method,
            request_headers: &self.directives,
            stored: &object.head,
            purged,
            trust,
            policy: &self.ask.service.settings.policy,
            now: self.cache.clock.now_ms(),
        }
    }

    pub fn decide(&self, object: &Object) -> Decision {
        let (trust, purged) = self.exchange().validity(object);
        // A node that has dropped marks of writes revalidates all that they may have covered.
        let written =
            self.cache.writes.written(&self.ask.service.name, &self.ask.key.url, object.head.request_ms);
        reuse::decide(&self.reuse(object, purged.max(written), trust))
    }

    pub fn choose(&self, variants: &Variants) -> Option<Arc<Object>> {
        self.exchange()
            .choose(variants)
            .filter(|object| self.exchange().can_read(&object.head.headers))
            .cloned()
    }

    /// Chooses the next step when no stored object is usable.
    pub fn missing(&self, reason: FetchReason) -> Step {
        if let Some(refusal) = self.only_if_cached() {
            return refusal;
        }
        if self.is_signed() {
            return Step::AsSent(reason, Cause::Signature);
        }
        let is_unshareable = self.is_unshareable();
        // Otherwise a HEAD fetches an object that is known to be storable, since a GET usually follows.
        if self.ask.request.method == Method::HEAD && (is_unshareable || self.lookups > 0) {
            return Step::Pass(reason.as_fwd(), None);
        }
        if self.lookups >= LOOKUPS_MAX || is_unshareable {
            return Step::FetchAlone(None, reason);
        }
        Step::Fetch(None, reason)
    }

    /// RFC 9111 section 5.2.1.7.
    pub fn only_if_cached(&self) -> Option<Step> {
        reuse::only_if_cached(&self.ask.request.fields).then(|| {
            let text = "the client asked for a stored response only, and none can be used";
            Step::Failed(Synthetic::new(StatusCode::GATEWAY_TIMEOUT, "only-if-cached", text))
        })
    }

    pub fn is_unshareable(&self) -> bool {
        self.cache.fills.is_unshareable(
            &self.ask.key.key,
            || &self.forwarded().headers,
            || self.cache.clock.now_ms(),
        )
    }

    /// Whether this node's client wants a response of the origin, which a derived object is not.
    pub fn asks_for_client(&self) -> bool {
        self.ask.requester.hop == Hop::Client
            && !self.ask.requester.is_prefill
            && !self.ask.request.notes.is_derived()
    }

    /// Whether `Authorization` holds a signature, which may cover any field.
    pub fn is_signed(&self) -> bool {
        self.asks_for_client()
            && self.ask.request.fields.get("authorization").is_some_and(|value| {
                value.starts_with(b"AWS")
                    || value.windows(10).any(|word| word.eq_ignore_ascii_case(b"signature="))
            })
    }
}
