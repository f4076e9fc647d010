//! Whether a response may be for its visitor alone, and so is stored unconfirmed (guarantee P16).

use http::{HeaderName, header};
use starling_outcomes::cause::Cause;
use starling_proto::{
    FieldList,
    cache::{
        NoStoreReason, StoredHead, credentials,
        storing::{Fetched, LifetimeSource},
        validate,
    },
    wire::Asked,
};
use starling_service::synthetic::BUCKET;
use starling_store::Object;

use super::{comparison, state::Fill};
use crate::reply::Reply;

impl Fill {
    /// Notes how a new unconfirmed copy came from the origin. `is_first` if it replaces none.
    pub(super) fn note_unconfirmed(&self, object: &Object, is_first: bool) {
        if is_first && !self.cache.fills.may_confirm(&self.key.key, self.cache.clock.now_ms()) {
            self.cache.fills.edit_expected(self.key.key, |expected| expected.confirms_from_ms = 0);
        }
        if !object.head.headers.has(&header::ETAG) && self.credentials().is_empty() {
            let body = object.body.id();
            self.cache.fills.edit_expected(self.key.key, |expected| expected.guests_body = Some(body));
        }
    }

    /// Whether this node knows that a request without credentials has brought the copy's body.
    pub(super) fn is_guests_copy(&self, object: &Object) -> bool {
        let expected = self.cache.fills.expected.get(&self.key.key);
        expected.is_some_and(|expected| expected.guests_body == Some(object.body.id()))
    }

    /// Whether a 304 to this request would show that the copy is this visitor's too. An entity tag identifies a personalised
    /// body, but a date is the same for all visitors.
    pub(super) fn may_validate(&self, object: &Object) -> bool {
        !credentials::is_unconfirmed(&object.head, &self.service.settings.policy)
            || object.head.headers.has(&header::ETAG)
            || comparison::is_program_file(&object.head)
            || (self.is_guests_copy(object) && self.credentials().is_empty())
    }

    pub(super) fn credentials(&self) -> Vec<HeaderName> {
        self.forward.credentials(&self.service, &self.request)
    }

    /// The head of `old` after a response that has validated it.
    pub(super) fn freshened(&self, old: &Object, reply: &Reply) -> Result<StoredHead, Cause> {
        self.check_update(old, reply)?;
        let policy = &self.service.settings.policy;
        self.with_credentials(reply, |fetched, names| {
            Ok(validate::freshen_with(&old.head, fetched, policy, names)?)
        })
    }

    /// Whether the operator lets `old` stay stored if this reply to its revalidation sets a cookie. The head of the copy would not
    /// show that, since a cookie never enters it.
    pub(super) fn check_update(&self, old: &Object, reply: &Reply) -> Result<(), Cause> {
        if !reply.headers.has(header::SET_COOKIE) {
            return Ok(());
        }
        // A 304 leaves out most fields.
        let unchanged = old.head.headers.iter().filter(|(name, _)| !reply.headers.has(name));
        let fields: FieldList = unchanged.chain(reply.headers.iter()).collect();
        self.cache.check_storing(&self.service, &self.request, old.head.status, &fields)
    }

    /// Calls `admit` with the request that brought the reply, and the names of its credentials. The head is unconfirmed if it
    /// may be for this visitor alone.
    pub(super) fn with_credentials(
        &self,
        reply: &Reply,
        mut admit: impl FnMut(&Fetched<'_, FieldList>, &[HeaderName]) -> Result<StoredHead, Cause>,
    ) -> Result<StoredHead, Cause> {
        let fetched = reply.fetched_by(&self.forward);
        if reply.asked == Asked::ForAll {
            if reply.is_of_cache() || !self.forward.headers.has(header::AUTHORIZATION) {
                return admit(&fetched, &[]);
            }
            let mut strangers = self.forward.headers.clone();
            strangers.remove(header::AUTHORIZATION);
            return admit(&Fetched { request_headers: &strangers, ..fetched }, &[]);
        }

        let names = self.credentials();
        let mut head = match admit(&fetched, &names) {
            Err(Cause::Http(NoStoreReason::Cookie)) => {
                // A guess is worth keeping for its confirmation, or for revalidations by its tag.
                let mut head = admit(&fetched, &[])?;
                let is_useful = head.lifetime.source == LifetimeSource::Heuristic
                    && !head.rules.no_cache
                    && (head.lifetime.ms > 0 || head.headers.has(&header::ETAG));
                if !is_useful && !reply.is_of_cache() {
                    return Err(NoStoreReason::Cookie.into());
                }
                head.rules.no_cache = true;
                head
            }
            admitted => admitted?,
        };
        // A bucket answers all visitors alike.
        let is_doubtful = &*reply.source != BUCKET
            && credentials::needs_confirmation(&head, &names, &self.service.settings.policy);
        head.rules.no_cache |= is_doubtful || reply.asked == Asked::ForOne;
        Ok(head)
    }
}
