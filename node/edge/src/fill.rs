//! A fill: fetches from upstream and stores the response if it is shareable.
//!
//! ```text
//! ask the next candidate; before the origin gets the visitor's request, a stranger's may confirm the copy
//!    ├── error ──────► failed ─────► Stale if allowed, else Failed
//!    ├── 304 ────────► validated ──► Object
//!    ├── 5xx ────────► Stale if allowed, else as below
//!    └── 206, other ─► admit ──────► Object, or Uncacheable (for the leader only)
//! ```
//!
//! Invariant (guarantee P1): the stamp is taken before the origin request is sent, and the stored object is checked
//! against the purge table *after* that. So an object purged during the fetch has a stamp below that purge. A stored
//! body adopts the stamp of a 304 only if this node has applied every entry that the stamp covers.

mod admission;
mod comparison;
mod confirmation;
mod origin;
mod withdrawal;
mod write;

use std::{borrow::Cow, sync::Arc};

use http::{HeaderMap, Method, StatusCode, header};
use starling_origin::{BadResponse, FetchError, FetchErrorKind};
use starling_proto::{
    FieldList,
    cache::{
        NoStoreReason,
        key::PrimaryKey,
        personal,
        reuse::{self, Decision, OriginFailure, Reuse, StaleReason, Trust},
        validate, vary,
    },
    purge::Purged,
};
use starling_store::Object;
use tokio::sync::{mpsc, oneshot};

use self::confirmation::Confirmation;
pub use self::{admission::total_of, origin::Expected, write::pump};
use super::{
    RoutedRequest, Shared, blocks,
    collapse::{FetchOutcome, InFlightFetch, Part, Unstored, UpstreamStatus},
    content::recipe,
    fetch_history::FetchEnd,
    forward::Forward,
    pipeline::Exchange,
    service::Service,
    synthetic::FunctionFailure,
    types::Interim,
    upstream::{Asked, Purpose, Reply, Upstream, UpstreamRequest, range_cut},
};

pub struct Fill {
    pub shared: Arc<Shared>,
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
    Uncacheable(Box<Reply>, Unstored),
}

/// The part of a response that followers must not see.
pub enum LeaderOnly {
    /// Fields to add to the shared response.
    Fields(HeaderMap),
    /// The whole response, and why it cannot be shared.
    Reply(Box<Reply>, Unstored),
}

/// Releases the followers even if the fetch's task is lost.
struct FetchGuard {
    shared: Arc<Shared>,
    key: Arc<PrimaryKey>,
    inflight: Arc<InFlightFetch>,
    completed: bool,
}

impl FetchGuard {
    fn of(fill: &Fill, inflight: &Arc<InFlightFetch>) -> Self {
        let (shared, key) = (Arc::clone(&fill.shared), Arc::clone(&fill.key));
        Self { shared, key, inflight: Arc::clone(inflight), completed: false }
    }

    fn complete(&mut self, outcome: FetchOutcome) {
        self.completed = true;
        self.shared.fills.complete(self.key.key, &self.inflight, outcome);
    }
}

impl Drop for FetchGuard {
    fn drop(&mut self) {
        if !self.completed {
            self.complete(FetchOutcome::Pending);
        }
    }
}

impl Fill {
    /// Runs the fetch in its own task, which outlives the client. Unshareable parts go to `leader`.
    pub fn lead(self, inflight: Arc<InFlightFetch>, leader: oneshot::Sender<LeaderOnly>) {
        let shared = Arc::clone(&self.shared);
        let mut guard = FetchGuard::of(&self, &inflight);
        shared.spawn(shared.turns.after_hits(Box::pin(async move {
            match self.run(&inflight).await {
                FillResult::Shared(outcome, fields) => {
                    let _ = leader.send(LeaderOnly::Fields(fields));
                    guard.complete(outcome);
                }
                FillResult::Uncacheable(reply, reason) => {
                    self.remember(&reply, reason);
                    guard.complete(FetchOutcome::Unshareable(reason));
                    // If the leader is gone, the reply is dropped, which cancels the transfer.
                    let _ = leader.send(LeaderOnly::Reply(reply, reason));
                }
            }
        })));
    }

    /// Runs the fill for one request, without collapsing.
    pub async fn alone(&self) -> FillResult {
        let inflight = self.shared.fills.alone(self.key.key);
        let guard = FetchGuard::of(self, &inflight);
        let filled = self.run(&inflight).await;
        drop(guard);
        if let FillResult::Uncacheable(reply, reason) = &filled {
            self.remember(reply, *reason);
        }
        filled
    }

    /// Suspends collapsing for this variant if the reason also applies to other requests.
    fn remember(&self, reply: &Reply, reason: Unstored) {
        let is_of_all = self.part == Part::Whole
            || (reply.status.is_success()
                && matches!(reason.reason, Some(NoStoreReason::NoStore | NoStoreReason::Private)));
        // A derived object is withheld while a pool is full, and must still be made by one node afterwards.
        if is_of_all && !reason.is_of_request() && !recipe::is_derived(&self.request) {
            let request = &self.forward.headers;
            let vary = vary::selecting(&reply.headers, request).unwrap_or_default();
            self.shared.fills.remember_unshareable(self.key.key, vary, request, self.shared.clock.now_ms());
        }
    }

    fn exchange(&self) -> Exchange<'_> {
        Exchange::new(&self.shared, &self.service, &self.request, &self.key)
    }

    fn note(&self, end: FetchEnd) {
        self.shared.fetches.note(self.key.key, self.shared.clock.now_ms(), end);
    }

    /// A multipart response is not stored. If it shows that the file could be, it only stands in for a fetch of its blocks.
    async fn run(&self, inflight: &InFlightFetch) -> FillResult {
        let first = self.fetch(inflight).await;
        let is_storable = matches!(&first, FillResult::Uncacheable(reply, Unstored { reason: None, may_store_next: true })
      if reply.is_multipart() && !reply.is_of_peer());
        if is_storable
            && let stored @ FillResult::Shared(FetchOutcome::Object(..), _) =
                Box::pin(self.fetch(inflight)).await
        {
            return stored;
        }
        first
    }

    /// Fetches until a response is usable.
    async fn fetch(&self, inflight: &InFlightFetch) -> FillResult {
        let mut stored = self.stored.clone();
        let mut upstream = self.upstream.clone();
        loop {
            stored = stored.filter(|object| self.exchange().purged(object) != Purged::Hard);
            let mut forward = Cow::Borrowed(&*self.forward);
            let condition = stored.as_ref().filter(|object| {
                (object.body.is_intact() || blocks::is_resumable(&self.service, object))
                    && self.may_validate(object)
                    && validate::set_validators(&object.head, &mut forward.to_mut().headers)
            });
            let mut is_cut = false;
            if let Part::Range(range) = &self.part {
                let cut = range_cut(range, upstream.shard_end());
                is_cut = cut.is_some();
                forward.to_mut().headers.set(header::RANGE, cut.as_ref().unwrap_or(range));
            }
            let upstream_request = UpstreamRequest {
                request: &self.request,
                forward: &forward,
                purpose: Purpose::Object,
                interim: self.interim.clone(),
            };
            let sent_ms = self.shared.clock.now_ms();
            let mut refusal = None;
            let reply = match upstream.ask_peers(&upstream_request).await {
                Some(reply) => reply,
                None => {
                    if let Some(old) = &stored {
                        match Box::pin(self.confirm(&upstream, &forward, old, inflight)).await {
                            Confirmation::Ended(result) => return result,
                            Confirmation::NotDue => {}
                            Confirmation::Refused(found) => refusal = Some(found),
                        }
                    }
                    self.ask_origin(&upstream, upstream_request, stored.as_ref()).await
                }
            };
            let reply = match reply {
                Ok(reply) => reply,
                Err(error) => return shared(self.failed(error, stored.as_ref())),
            };
            // A peer may still have the version that this node's copy has replaced.
            if reply.status != StatusCode::NOT_MODIFIED
                && stored
                    .as_ref()
                    .is_some_and(|own| reply.is_older_than(own, sent_ms, self.shared.clock.now_ms()))
            {
                upstream.skip();
                continue;
            }
            match (&stored, &refusal) {
                (Some(old), Some(refusal)) => self.note_refusal(refusal, old, &reply),
                (Some(old), None) => self.note_peers_refusal(old, &reply),
                (None, _) => {}
            }
            let is_as_sent = reply.asked == Asked::AsSent;
            if reply.status != StatusCode::NOT_MODIFIED || is_as_sent {
                match self.receive(reply, stored.as_ref(), &upstream, inflight).await {
                    // A truncated range does not satisfy the client's request.
                    FillResult::Uncacheable(reply, _) if (is_cut && !is_as_sent) || reply.is_cut() => {
                        upstream.go_whole();
                        continue;
                    }
                    filled => return filled,
                }
            }
            let Some(old) = condition else {
                if reply.is_of_peer() {
                    upstream.skip();
                    continue;
                }
                return shared(FetchOutcome::Failed(Arc::new(FetchError {
                    kind: FetchErrorKind::BadResponse(BadResponse::NotModified),
                    origin: reply.source,
                    source: None,
                })));
            };
            if let Some(outcome) = Box::pin(self.validated(old, &reply, inflight)).await {
                let fields = outcome.object().map(|object| personal::fields_of(&object.head, &reply.headers));
                return FillResult::Shared(outcome, fields.unwrap_or_default());
            }
            // The 304 is for another representation, or forbids storing. Retry unconditionally.
            stored = None;
        }
    }

    /// Falls back to the stale object if that is allowed.
    fn failed(&self, error: FetchError, stored: Option<&Arc<Object>>) -> FetchOutcome {
        if !error.is_clients_fault() {
            self.note(FetchEnd::Failed(
                FunctionFailure::of(&error).map_or(error.kind.as_str(), |failure| failure.0),
            ));
        }
        let failure = if error.is_timeout() { OriginFailure::TimedOut } else { OriginFailure::Disconnected };
        if !error.is_clients_fault()
            && let Some(object) = stored
            && let Ok(reason) = reuse::serve_stale_on(failure, &self.reuse(object))
        {
            tracing::debug!(%error, url = %self.key.url, request_id = self.upstream.request_id(), "a stale response is served: {}", reason.as_str());
            return FetchOutcome::Stale(Arc::clone(object), reason, None);
        }
        FetchOutcome::Failed(Arc::new(error))
    }

    /// RFC 9111 section 4.3.4.
    async fn validated(
        &self,
        old: &Arc<Object>,
        reply: &Reply,
        inflight: &InFlightFetch,
    ) -> Option<FetchOutcome> {
        // The old body must not adopt a stamp that covers purges this node has not applied, since they might match it.
        // After this check, the next one sees all of them.
        if !self.shared.has_applied(&reply.stamp) {
            return None;
        }
        // A hard purge leaves nothing to validate, even if it arrived during the fetch.
        let is_purged = self.exchange().purged(old) == Purged::Hard;
        if is_purged || inflight.is_outdated() || !validate::freshens(&old.head, &reply.headers) {
            return None;
        }
        match self.freshened(old, reply) {
            // A later `Date` does not show that the file was final when it was fetched.
            Ok(head)
                if blocks::is_large(old.body.total())
                    && !blocks::is_resumable(&self.service, old)
                    && blocks::can_join(&self.service, &head, old.body.total()) =>
            {
                None
            }
            Ok(head) => {
                let object = self.shared.store.freshen(old, head, Arc::clone(&reply.stamp)).await?;
                if self.forget_if_outdated(&object, reply, inflight).await {
                    return None;
                }
                self.note(FetchEnd::Stored(Arc::clone(&reply.stamp)));
                Some(self.completed(object, reply, answered(reply, true, true)))
            }
            // A reason specific to this request does not affect the validated response.
            Err(reason) if reason.is_of_request() => {
                Some(FetchOutcome::Object(Arc::clone(old), answered(reply, true, true)))
            }
            Err(_) => {
                self.shared.store.remove(old).await;
                None
            }
        }
    }

    async fn receive(
        &self,
        mut reply: Reply,
        stored: Option<&Arc<Object>>,
        upstream: &Upstream,
        inflight: &InFlightFetch,
    ) -> FillResult {
        if reply.status.is_server_error()
            && let Some(object) = stored
            && let Ok(reason) =
                reuse::serve_stale_on(OriginFailure::Status(reply.status), &self.reuse(object))
        {
            return shared(FetchOutcome::Stale(Arc::clone(object), reason, reply.upper));
        }
        let admitted = self.admit(&mut reply, upstream);
        if !reply.is_of_peer() {
            self.learn(&reply, admitted.as_ref().err(), stored.is_some());
            match admitted.as_ref().map_err(|unstored| unstored.reason) {
                Ok(_) => self.note(FetchEnd::Stored(Arc::clone(&reply.stamp))),
                Err(Some(reason)) => self.note(FetchEnd::NotStored(reply.status.as_u16(), reason)),
                Err(None) => {}
            }
        }
        match admitted {
            Ok((head, part, total)) => {
                let fields = personal::fields_of(&head, &reply.headers);
                let is_unconfirmed_of_origin = head.rules.no_cache && !reply.is_of_cache();
                reply.verify_digest();
                let outcome = Box::pin(self.store(head, part, total, reply, upstream, inflight)).await;
                if is_unconfirmed_of_origin && let Some(object) = outcome.object() {
                    self.note_unconfirmed(object, stored.is_none());
                }
                FillResult::Shared(outcome, fields)
            }
            Err(reason) => {
                let now = self.shared.clock.now_ms();
                let outlived = stored.filter(|old| {
                    !reason.is_of_request() && !old.head.is_fresh(now) && replaces(reply.status)
                });
                if let Some(object) = outlived {
                    Box::pin(self.shared.store.remove(object)).await;
                } else if withdrawal::is_refusal(reply.status)
                    && let Some(object) = stored
                {
                    Box::pin(self.forbid_stale(object, reply.fed_by)).await;
                }
                FillResult::Uncacheable(Box::new(reply), reason)
            }
        }
    }

    /// A peer sends a stale object only if that is allowed or its origin failed. Waiters accept it instead of retrying
    /// one by one.
    fn completed(&self, object: Arc<Object>, reply: &Reply, answered: UpstreamStatus) -> FetchOutcome {
        let is_stale = reply.shared().is_some_and(|shared| !shared.fetched)
            && !object.head.is_fresh(self.shared.clock.now_ms());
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
    async fn forget_if_outdated(
        &self,
        object: &Arc<Object>,
        reply: &Reply,
        inflight: &InFlightFetch,
    ) -> bool {
        let outdated = inflight.is_outdated() || self.exchange().is_overtaken_by_write(object, reply);
        if outdated {
            self.shared.store.remove(object).await;
        }
        outdated
    }

    fn reuse<'a>(&'a self, object: &'a Object) -> Reuse<'a> {
        let (trust, purged) = self.exchange().validity(object);
        Reuse {
            method: &Method::GET,
            request_headers: &self.directives,
            stored: &object.head,
            purged,
            trust,
            policy: &self.service.settings.policy,
            now: self.shared.clock.now_ms(),
        }
    }
}

/// A result without leader-only fields.
fn shared(outcome: FetchOutcome) -> FillResult {
    FillResult::Shared(outcome, HeaderMap::new())
}

pub fn content_length(headers: &FieldList) -> Option<u64> {
    str::from_utf8(headers.get("content-length")?.trim_ascii()).ok()?.parse().ok()
}

/// Whether an unstored response invalidates the stored one. An error does so only if it says that the resource is gone.
fn replaces(status: StatusCode) -> bool {
    !(status.is_client_error() || status.is_server_error())
        || matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE)
}

pub fn answered(reply: &Reply, validated: bool, stored: bool) -> UpstreamStatus {
    UpstreamStatus {
        status: reply.status.as_u16(),
        validated,
        stored,
        origin: Arc::clone(&reply.source),
        upper: reply.upper.clone(),
    }
}
