//! Requests that bypass the cache: other methods, bypass rules, and HEAD for a stale or unshareable object.
//!
//! The response may still change the cache. The gate learns of a write, a HEAD updates the stored GET (RFC 9111 section 4.3.5),
//! and a POST response may be reusable for GET (RFC 9110 section 9.3.3).

use std::sync::Arc;

use http::{Method, StatusCode, header};
use starling_base::handler::RequestBody;
use starling_origin::{FetchError, forwarding::overrides_method};
use starling_outcomes::cache_result::{CacheResult, Outcome};
use starling_proto::{
    FieldList,
    cache::{
        StoredHead, credentials, key, personal,
        storing::{self, Fetched},
        validate,
    },
    purge::Purged,
    wire::Purpose,
};
use starling_service::{forward::Forward, synthetic::Synthetic};
use starling_store::{Admission, Object};

use super::state::{Query, Step};
use crate::{
    ask::{Ask, ForVisitor, Want},
    blocks::pump::pump,
    collapse::UpstreamStatus,
    gate::Gate,
    reply::{Reply, content_length},
    siblings,
    source::{Errand, SourceRequest},
    upstream::UpstreamRequest,
};

impl Query<'_> {
    /// Forwards a request upstream. `stored` is the object that a HEAD may update.
    pub async fn pass(
        &mut self,
        reason: &'static str,
        stored: Option<Arc<Object>>,
        gate: &mut impl Gate,
    ) -> Step {
        let Ask { service, request, bypass, .. } = &*self.ask;
        let mut forward = Forward::of(&self.cache.marks, service, request, bypass.is_some());
        if stored.is_some() {
            // The response updates the stored object, so request its keyed target.
            forward.path_and_query = self.forwarded().path_and_query.clone();
        }
        let reply = match self.send_on(&forward, gate.take_body()).await {
            Ok(reply) => reply,
            Err(error) => return Step::Failed(Synthetic::of_failure(&error)),
        };

        let result = CacheResult { fwd: Some(reason), ..CacheResult::new(Outcome::Pass) };
        if let Some(object) = stored {
            Box::pin(self.update_by_head(&object, &reply)).await;
        } else if !request.method.is_safe() {
            Box::pin(gate.note_write(self.ask, reply.status, &reply.headers)).await;
            if let Some(head) = self.head_for_get(&reply) {
                return Box::pin(self.store_post(head, *reply, result)).await;
            }
        }
        Step::Unstored(reply, result)
    }

    /// A request that a cache could answer goes through the tiers, and any other straight to the source.
    async fn send_on(&self, forward: &Forward, body: Option<RequestBody>) -> Result<Box<Reply>, FetchError> {
        let Ask { service, requester, request, bypass, .. } = &*self.ask;
        let interim = self.ask.interim();
        let Some(reason) = bypass else {
            let asked =
                UpstreamRequest { request, forward, purpose: Purpose::Pass, interim: interim.as_ref() };
            return Box::pin(async { self.upstream(self.offset()).ask(&asked).await }).await;
        };
        let errand = Errand::Bypass(reason, body);
        self.cache.ask_source(SourceRequest { requester, service, request, forward, interim, errand }).await
    }

    fn fetched<'r>(&'r self, reply: &'r Reply) -> Fetched<'r, FieldList> {
        let request = &self.ask.request;
        Fetched { method: &request.method, path: &request.target, ..reply.fetched_by(self.forwarded()) }
    }

    /// The head to store for later GETs, if this is the response to a POST that stands for them.
    fn head_for_get(&self, reply: &Reply) -> Option<StoredHead> {
        let Ask { service, request, want, .. } = &*self.ask;
        if request.method != Method::POST || !reply.headers.has(header::CONTENT_LOCATION) {
            return None;
        }
        // The key must cover the whole target that the origin has got.
        let is_keyed = key::keyed_target(&request.target, &service.settings.key) == request.target
            && request.notes.target.is_none()
            && !overrides_method(&request.fields);
        let status = reply.status.as_u16();
        let is_allowed = matches!(want, Want::Response(ForVisitor { may_store: true, .. }))
            && service.cause_against_sharing(request, status, &reply.headers).is_none()
            && self.cache.check_storing(service, request, status, &reply.headers).is_ok()
            && !reply.changes_key(service, request);
        if !is_keyed || !is_allowed {
            return None;
        }
        let head =
            storing::post_stores_for_get(&self.fetched(reply), &request.authority, &service.settings.policy);
        head.ok().filter(|head| !self.needs_confirmation(head))
    }

    async fn store_post(&mut self, head: StoredHead, reply: Reply, result: CacheResult) -> Step {
        self.own = personal::fields_of(&head, &reply.headers);
        let result = UpstreamStatus::of(&reply, true).describe(result);
        let new = self.exchange().new_object(head, &(0..u64::MAX), content_length(&reply.headers), &reply);
        let (object, mut writer) = self.cache.store.begin(new);
        writer.pace_by_first_reader();
        writer.set_admission(Admission::Popular, false);
        self.cache.store.commit(&object).await;
        self.cache.background.spawn(pump(
            Arc::clone(self.cache),
            object.body.id(),
            reply.body,
            writer,
            self.ask.requester.request_id,
        ));
        Step::Deliver(object, result)
    }

    /// Whether the response may be for this visitor alone (guarantee P16).
    fn needs_confirmation(&self, head: &StoredHead) -> bool {
        let names = self.forwarded().credentials(&self.ask.service, &self.ask.request);
        credentials::needs_confirmation(head, &names, &self.ask.service.settings.policy)
    }

    /// RFC 9111 section 4.3.5: a HEAD response freshens or invalidates the stored GET.
    async fn update_by_head(&self, object: &Arc<Object>, reply: &Reply) {
        let store = &self.cache.store;
        // A HEAD cannot show that an unconfirmed body is this visitor's too.
        let policy = &self.ask.service.settings.policy;
        if reply.status != StatusCode::OK || credentials::is_unconfirmed(&object.head, policy) {
            return;
        }
        if !validate::head_agrees(&object.head, &reply.headers) {
            return store.remove(object).await;
        }
        // A HEAD cannot validate a body that was purged, or that an unapplied purge might match.
        if !self.cache.has_applied(&reply.stamp) || self.exchange().purged(object) != Purged::No {
            return;
        }
        match validate::freshen(&object.head, &self.fetched(reply), policy) {
            // The next GET revalidates the copy, and can confirm it.
            Ok(head) if self.needs_confirmation(&head) => {}
            Ok(head) => {
                Box::pin(siblings::freshen(store, object, head, &reply.stamp)).await;
            }
            Err(reason) if reason.is_of_request() => {}
            Err(_) => store.remove(object).await,
        }
    }
}
