//! How a response with a heuristic lifetime gets stored although all visitors send credentials.
//!
//! The first visitor's response is not stored, but leaves its fingerprint. The next fetch goes out without credentials,
//! and its response is stored if it has that fingerprint. Otherwise the visitor's own request follows.

use std::sync::Arc;

use http::{HeaderName, StatusCode, header};
use starling_origin::FetchError;
use starling_proto::FieldList;
use starling_proto::cache::{NoStoreReason, StoredHead, credentials, storing::Fetched, validate, vary};
use starling_store::Object;

use super::{Fill, admission::total_of};
use crate::{
    forward::Forward,
    upstream::{Asked, Purpose, Reply, Upstream, UpstreamRequest},
};

pub(super) enum Confirmation {
    Given(Box<Reply>),
    /// With the fingerprint of what the origin sent instead, if that could be stored.
    Refused(Option<u64>),
}

impl Fill {
    /// Sends `fetch` without its credentials. `stored` is an object with a heuristic lifetime.
    pub(super) async fn confirm(
        &self,
        upstream: &Upstream,
        fetch: &Forward,
        fingerprint: u64,
        stored: Option<&Arc<Object>>,
    ) -> Result<Confirmation, FetchError> {
        let (request, forward) = (&*self.request, &fetch.anonymous(&self.service));
        let request = UpstreamRequest { request, forward, purpose: Purpose::Object, interim: None };
        let mut reply = upstream.ask_origin(&request).await?;
        reply.asked = Asked::Anonymously;
        // A guest's cookie would replace the visitor's session.
        let sets_cookie = reply.headers.take(header::SET_COOKIE).is_some();
        let head = self
            .judge(&reply)
            .ok()
            .map(|judged| judged.0)
            .filter(|head| vary::matches(head, &self.forward.headers));
        let found = head.and_then(|head| credentials::fingerprint(&head, total_of(&reply)));
        // The next version of a shared file needs no second opinion.
        let continues = stored.is_some_and(|old| match reply.status {
            StatusCode::NOT_MODIFIED => validate::freshens(&old.head, &reply.headers),
            status => {
                status == old.head.status
                    && found.is_some()
                    && !sets_cookie
                    && credentials::is_confirmed(&old.head)
            }
        });
        if continues || found == Some(fingerprint) {
            return Ok(Confirmation::Given(Box::new(reply)));
        }
        if let Some(old) = stored.filter(|_| !reply.status.is_server_error()) {
            self.shared.store.remove(old).await;
        }
        Ok(Confirmation::Refused(found))
    }

    /// The fingerprint of a reply that lacks only a confirmation to be stored.
    pub(super) fn unconfirmed(&self, reply: &Reply, reason: NoStoreReason) -> Option<u64> {
        (reason == NoStoreReason::Cookie).then_some(())?;
        let (head, _) = self.judge_with(reply, reply.fetched_by(&self.forward), &[]).ok()?;
        self.needs_confirmation(&head).then(|| credentials::fingerprint(&head, total_of(reply)))?
    }

    /// Whether only this request without its credentials can give the response a lifetime.
    pub(super) fn needs_confirmation(&self, head: &StoredHead) -> bool {
        credentials::is_guessed(head, &self.service.settings.policy)
            && !self.forward.credentials(&self.service).is_empty()
            && vary::matches(head, &self.forward.anonymous(&self.service).headers)
    }

    /// A date cannot confirm the guess of an earlier release, since it may be the same for all visitors.
    pub(super) fn may_validate(&self, head: &StoredHead) -> bool {
        !head.rules.no_cache
            || head.headers.has(&header::ETAG)
            || !credentials::is_guessed(head, &self.service.settings.policy)
    }

    /// Calls `admit` with the request that brought the reply, and the names of its credentials.
    pub(super) fn with_credentials(
        &self,
        reply: &Reply,
        mut admit: impl FnMut(&Fetched<'_, FieldList>, &[HeaderName]) -> Result<StoredHead, NoStoreReason>,
    ) -> Result<StoredHead, NoStoreReason> {
        let (fetched, is_confirmed) = (reply.fetched_by(&self.forward), reply.asked == Asked::Anonymously);
        if is_confirmed && !reply.is_of_cache() {
            return admit(
                &Fetched { request_headers: &self.forward.anonymous(&self.service).headers, ..fetched },
                &[],
            );
        }
        let (mut head, is_doubtful) = match admit(&fetched, &self.forward.credentials(&self.service)) {
            Err(NoStoreReason::Cookie) if reply.is_of_cache() => (admit(&fetched, &[])?, true),
            admitted => (admitted?, false),
        };
        // A peer of an earlier release shares its guesses unconfirmed.
        head.rules.no_cache |=
            reply.is_of_cache() && !is_confirmed && (is_doubtful || credentials::is_confirmed(&head));
        Ok(head)
    }
}
