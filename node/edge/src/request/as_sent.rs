//! Guarantee P11: a response that is not stored is the one that the origin would have given that client.
//!
//! A fetch for the cache is an unconditional GET of the keyed target. If its response cannot be stored, and the client
//! asked for something else, the client's node sends the request again as it came. The key remembers that, so later
//! requests go out only once. The response to a request as it came is never stored, since unkeyed input has reached it.

use http::{Method, StatusCode};
use starling_proto::{
    cache::{
        NoStoreReason,
        reuse::FetchReason,
        storing::{self, Fetched},
    },
    ring::Hop,
};

use super::{RequestContext, Step};
use crate::{
    cache_result::{CacheResult, Outcome},
    collapse::Part,
    content::recipe,
    fetch_history::FetchEnd,
    fill,
    forward::{self, CONDITIONS, Forward},
    synthetic::Synthetic,
    upstream::Reply,
};

impl RequestContext {
    /// The step after this request's own fetch of `part` brought a response that is not stored.
    pub(super) fn not_stored(
        &self,
        reply: Box<Reply>,
        part: &Part,
        reason: FetchReason,
        no_store: NoStoreReason,
    ) -> Step {
        // These statuses do not depend on the request, and the origin needs no further load.
        let is_overloaded = matches!(reply.status.as_u16(), 429 | 502..=504);
        if self.is_changed_by_fetch(part) && !is_overloaded {
            return Step::AsSent(reason, no_store);
        }
        Step::Uncacheable(reply, uncacheable(reason, no_store))
    }

    /// Why a fetch for the cache would be in vain, if it would also have to be repeated.
    pub(super) fn expected_no_store(&self) -> Option<NoStoreReason> {
        if self.asks_for_client() && self.is_signed() {
            return Some(NoStoreReason::Authorization);
        }
        let remembered = self.shared.fills.passed(&self.key.key, self.shared.clock.now_ms())?;
        let applies = !remembered.is_of_request() || self.is_particular();
        (applies && self.is_changed_by_fetch(&self.part())).then_some(remembered)
    }

    /// Whether a fetch of `part` asks for something else than this node's client did.
    pub(super) fn is_changed_by_fetch(&self, part: &Part) -> bool {
        let request = &self.request;
        let is_dropped = |name: &str| request.fields.has(name) && (name != "range" || *part == Part::Whole);
        self.asks_for_client()
            && (request.method != Method::GET
                || CONDITIONS.into_iter().any(is_dropped)
                || forward::spelled(crate::rules::origin_target(request)) != self.forwarded().path_and_query)
    }

    /// Whether this node's client wants a response of the origin, which a derived object is not.
    fn asks_for_client(&self) -> bool {
        self.requester.hop == Hop::Client && !recipe::is_derived(&self.request)
    }

    pub(super) async fn pass_as_sent(&self, reason: FetchReason, no_store: NoStoreReason) -> Step {
        let Self { shared, service, requester, .. } = self;
        let request = Forward::of(shared, service, &self.request, true).request(self.interim.clone());
        let reply = match shared.ask_source(requester, service, request, shared.store.stamp(), false).await {
            Ok(reply) => reply,
            Err(error) => return Step::Synthetic(Synthetic::of_failure(&error)),
        };
        let now = shared.clock.now_ms();
        if !self.is_signed() {
            shared.fills.remember_pass(self.key.key, self.refusal_of(&reply), now);
        }
        shared.fetches.note(self.key.key, now, FetchEnd::NotStored(reply.status.as_u16(), no_store));
        Step::Uncacheable(Box::new(reply), uncacheable(reason, no_store))
    }

    /// Why the whole response that this one stands for could not be stored.
    fn refusal_of(&self, reply: &Reply) -> Option<NoStoreReason> {
        let is_whole = !matches!(reply.status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED);
        let fetched = Fetched {
            method: &Method::GET,
            request_headers: &self.forwarded().headers,
            path: &self.forwarded().path_and_query,
            request_ms: reply.request_ms,
            response_ms: reply.response_ms,
            status: if is_whole { reply.status } else { StatusCode::OK },
            headers: &reply.headers,
            initial_age_ms: reply.given_age_ms(),
        };
        match storing::admit(&fetched, &self.service.settings.policy) {
            Ok(head) if forward::is_per_client(&head) => Some(NoStoreReason::VaryAny),
            Ok(_) if !self.shared.store.fits(fill::content_length(&reply.headers)) => {
                Some(NoStoreReason::TooLarge)
            }
            admitted => admitted.err(),
        }
    }

    /// Whether `Authorization` holds a signature, which may cover any field.
    fn is_signed(&self) -> bool {
        self.request.fields.get("authorization").is_some_and(|value| {
            value.starts_with(b"AWS")
                || value.windows(10).any(|word| word.eq_ignore_ascii_case(b"signature="))
        })
    }
}

fn uncacheable(reason: FetchReason, no_store: NoStoreReason) -> CacheResult {
    CacheResult {
        fwd: Some(reason.as_fwd()),
        detail: Some(no_store.as_str()),
        ..CacheResult::new(Outcome::Uncacheable)
    }
}
