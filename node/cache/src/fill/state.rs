//! A fill, its results, and what all its stages ask.

use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode, header};
use starling_base::handler::Interim;
use starling_outcomes::fetch_history::FetchEnd;
use starling_proto::{
    cache::{
        StoredHead, credentials,
        key::PrimaryKey,
        range::{self, RangeRequest},
        reuse::{self, Decision, Reuse, StaleReason, Trust},
    },
    wire::Asked,
};
use starling_service::{RoutedRequest, forward::Forward, service::Service};
use starling_store::Object;
use tokio::sync::mpsc;

use crate::{
    blocks::joining,
    collapse::{FetchOutcome, InFlightFetch, Part, Unstored, UpstreamStatus},
    exchange::Exchange,
    reply::Reply,
    state::Cache,
    upstream::Upstream,
};

pub struct Fill {
    pub cache: Arc<Cache>,
    pub service: Arc<Service>,
    pub key: Arc<PrimaryKey>,
    pub upstream: Upstream,
    pub request: Arc<RoutedRequest>,
    /// The request as the origin sees it, unconditional and whole.
    pub forward: Arc<Forward>,
    /// The client's cache directives.
    pub directives: HeaderMap,
    /// The stored object to revalidate.
    pub stored: Option<Arc<Object>>,
    pub part: Part,
    /// Where 1xx responses go.
    pub interim: Option<mpsc::Sender<Interim>>,
}

pub enum FillResult {
    /// The outcome for all waiters, and the fields that only the leader may see.
    Shared(FetchOutcome, HeaderMap),
    /// A response for the leader only, and why it cannot be shared.
    Unstored(Box<Reply>, Unstored),
}

impl FillResult {
    /// A result without fields for the leader alone.
    pub(super) fn of(outcome: FetchOutcome) -> Self {
        Self::Shared(outcome, HeaderMap::new())
    }
}

impl Fill {
    pub(super) fn exchange(&self) -> Exchange<'_> {
        Exchange { cache: &self.cache, service: &self.service, request: &self.request, key: &self.key }
    }

    pub(super) fn note(&self, end: FetchEnd) {
        self.cache.fetches.note(self.key.key, self.cache.clock.now_ms(), end);
    }

    /// A peer sends a stale object only if that is allowed or its origin failed. Waiters accept it instead of retrying
    /// one by one.
    pub(super) fn completed(
        &self,
        object: Arc<Object>,
        reply: &Reply,
        answered: UpstreamStatus,
    ) -> FetchOutcome {
        let is_stale = reply.shared().is_some_and(|shared| !shared.fetched)
            && !object.head.is_fresh(self.cache.clock.now_ms());
        if !is_stale {
            return FetchOutcome::Object(object, answered);
        }
        let trusted = Reuse { trust: Trust::Full, ..self.reuse(&object) };
        let reason = match reuse::decide(&trusted) {
            Decision::ServeStale(reason) | Decision::ServeStaleAndRevalidate(reason) => reason,
            _ => StaleReason::StaleIfError,
        };
        FetchOutcome::Stale(object, reason, answered.upper)
    }

    /// Removes an object whose key was invalidated during the fetch. An invalidation marks the fetch before it checks
    /// the store, so one of the two always sees the other.
    pub(super) async fn forget_if_outdated(
        &self,
        object: &Arc<Object>,
        reply: &Reply,
        inflight: &InFlightFetch,
    ) -> bool {
        let outdated = inflight.is_outdated() || self.exchange().is_overtaken_by_write(object, reply);
        if outdated {
            self.cache.store.remove(object).await;
        }
        outdated
    }

    pub(super) fn reuse<'a>(&'a self, object: &'a Object) -> Reuse<'a> {
        let (trust, purged) = self.exchange().validity(object);
        Reuse {
            method: &Method::GET,
            request_headers: &self.directives,
            stored: &object.head,
            purged,
            trust,
            policy: &self.service.settings.policy,
            now: self.cache.clock.now_ms(),
        }
    }

    /// Whether a response is served without the origin, at once or after its confirmation.
    pub(super) fn may_become_hit(&self, head: &StoredHead) -> bool {
        head.lifetime.ms > 0
            && (!head.rules.no_cache || credentials::is_unconfirmed(head, &self.service.settings.policy))
    }

    /// Whether the rest of the body can be fetched later. An origin may offer ranges, and yet ignore them.
    pub(super) fn may_stop(&self, head: &StoredHead, total: Option<u64>, reply: &Reply) -> bool {
        let was_asked = match self.upstream.sent.as_ref().filter(|_| reply.asked == Asked::AsSent) {
            Some(sent) => {
                matches!(range::asked(&sent.conditions), RangeRequest::One(_))
                    && !sent.conditions.has(header::IF_RANGE)
            }
            None => self.part != Part::Whole,
        };
        let ignores_range =
            was_asked && reply.status == StatusCode::OK && !reply.was_partial && !reply.is_of_peer();
        !self.upstream.is_copy && !ignores_range && joining::can_cut(&self.service, head, total)
    }
}
