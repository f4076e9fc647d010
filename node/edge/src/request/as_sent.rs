//! Guarantee P11: a response that is not stored is the one that the origin would have given that client.
//!
//! The node that asks the origin sends the client's own request, unless it expects to store the response
//! (`fill/origin.rs`). If that expectation fails, or a node of an earlier release has asked, the response may not answer
//! the client's request. Only then does the client's node send it again.

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_proto::{
    cache::{NoStoreReason, range::RangeRequest, reuse::FetchReason},
    ring::Hop,
};

use super::{RequestContext, Step};
use crate::{
    cache_result::{CacheResult, Outcome},
    collapse::Unstored,
    content::recipe,
    fetch_history::FetchEnd,
    forward::{CONDITIONS, Forward},
    synthetic::Synthetic,
    upstream::{Asked, Purpose, Reply, Sent, UpstreamRequest},
};

impl RequestContext {
    /// What the client has asked for, if a fetch for the cache may differ from it.
    pub(super) fn sent(&self) -> Option<Arc<Sent>> {
        let Self { shared, service, request, .. } = self;
        if !self.asks_for_client() {
            return self.sent.clone();
        }
        let may_differ = request.method != Method::GET
            || CONDITIONS.into_iter().any(|name| request.fields.has(name))
            || self.forwarded().other_target(request).is_some();
        may_differ.then(|| Arc::new(Sent::of(&Forward::of(shared, service, request, false))))
    }

    /// The step after this request's own fetch brought a response that is not stored.
    pub(super) fn not_stored(&mut self, reply: Box<Reply>, reason: FetchReason, unstored: Unstored) -> Step {
        // The client's own target may hold a signature that the key lacks.
        self.decision.has_unconfirmed_response = reply.asked == Asked::AsSent;
        match unstored.reason {
            Some(no_store) if self.asks_for_client() && !self.is_answered_by(&reply) => {
                Step::AsSent(reason, no_store)
            }
            no_store => Step::Uncacheable(reply, uncacheable(reason, no_store)),
        }
    }

    /// A whole response also answers a HEAD, a range and a revalidation.
    fn is_answered_by(&self, reply: &Reply) -> bool {
        let has = |name| self.request.fields.has(name);
        // A peer's stored response is a hit for every target with its key.
        let differs = (!reply.is_of_cache() && self.forwarded().other_target(&self.request).is_some())
            || (reply.status.is_success() && (has("if-match") || has("if-unmodified-since")))
            || (reply.status == StatusCode::PARTIAL_CONTENT && has("if-range"))
            || (matches!(reply.status.as_u16(), 206 | 416) && self.asked() == RangeRequest::Other);
        // These statuses do not depend on the request, and the origin needs no further load.
        !differs || reply.asked == Asked::AsSent || matches!(reply.status.as_u16(), 429 | 502..=504)
    }

    /// Whether this node's client wants a response of the origin, which a derived object is not.
    fn asks_for_client(&self) -> bool {
        self.requester.hop == Hop::Client && !self.requester.is_prefill && !recipe::is_derived(&self.request)
    }

    pub(super) async fn pass_as_sent(&mut self, reason: FetchReason, no_store: NoStoreReason) -> Step {
        self.decision.has_unconfirmed_response = true;
        let Self { shared, service, requester, request, interim, .. } = &*self;
        let forward = &Forward::of(shared, service, request, true);
        let asked = UpstreamRequest { request, forward, purpose: Purpose::Pass, interim: interim.clone() };
        let reply = match shared.produce(requester, service, &asked, false).await {
            Ok(reply) => reply,
            Err(error) => return Step::Synthetic(Synthetic::of_failure(&error)),
        };
        let now = shared.clock.now_ms();
        shared.fetches.note(self.key.key, now, FetchEnd::NotStored(reply.status.as_u16(), no_store));
        Step::Uncacheable(Box::new(reply), uncacheable(reason, Some(no_store)))
    }

    /// Whether `Authorization` holds a signature, which may cover any field.
    pub(super) fn is_signed(&self) -> bool {
        self.asks_for_client()
            && self.request.fields.get("authorization").is_some_and(|value| {
                value.starts_with(b"AWS")
                    || value.windows(10).any(|word| word.eq_ignore_ascii_case(b"signature="))
            })
    }
}

fn uncacheable(reason: FetchReason, no_store: Option<NoStoreReason>) -> CacheResult {
    CacheResult {
        fwd: Some(reason.as_fwd()),
        detail: Some(no_store.map_or("as-sent", NoStoreReason::as_str)),
        ..CacheResult::new(Outcome::Uncacheable)
    }
}
