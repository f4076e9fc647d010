//! What a fill asks of the origin.
//!
//! A request may have an effect, and only its response shows whether it can be stored. So the origin gets the client's own
//! request, until a response suggests that a fetch for the cache would be stored.

use std::sync::Arc;

use http::{HeaderValue, Method, header};
use starling_origin::FetchError;
use starling_proto::{
    Key, UnixMs,
    cache::{StoredHead, credentials},
};
use starling_store::Object;

use super::Fill;
use crate::{
    collapse::{InFlightFetches, Part, Unstored},
    forward::Forward,
    upstream::{Asked, Reply, Upstream, UpstreamRequest},
};

/// What the origin's responses suggest about the next one of their key.
#[derive(Clone, Copy, Default)]
pub struct Expected {
    /// Whether a fetch for the cache would be stored; `None` while every response was.
    is_storable: Option<bool>,
    /// A range claimed to be the whole body. Some applications claim that of any range, so the next fetch has none.
    is_short: bool,
    /// A stranger has not got the stored copy, so no confirmation is tried before this time.
    pub(super) confirms_from_ms: UnixMs,
    /// The id of an unconfirmed body that answered a request without credentials, so that its date can validate it.
    pub(super) guests_body: Option<u64>,
}

impl InFlightFetches {
    /// Whether a stranger's request may be tried for this key.
    pub fn may_confirm(&self, key: &Key, now: UnixMs) -> bool {
        self.expected.get(key).is_none_or(|expected| expected.confirms_from_ms <= now)
    }

    pub(super) fn edit_expected(&self, key: Key, edit: impl FnOnce(&mut Expected)) {
        let mut expected = self.expected.get(&key).unwrap_or_default();
        edit(&mut expected);
        self.expected.insert(key, expected);
    }
}

impl Fill {
    pub(super) async fn ask_origin(
        &self,
        upstream: &Upstream,
        request: UpstreamRequest<'_>,
        stored: Option<&Arc<Object>>,
    ) -> Result<Reply, FetchError> {
        let expected = self.shared.fills.expected.get(&self.key.key).unwrap_or_default();
        let is_storable = expected.is_storable.unwrap_or_else(|| {
            let is_reused = |object: &Arc<Object>| {
                self.may_become_hit(&object.head) || self.forward.other_target(&self.request).is_none()
            };
            stored.is_some_and(is_reused) || self.forward.is_for_bucket
        });
        let forward = if expected.is_short && stored.is_none() { &*self.forward } else { request.forward };
        let as_sent = if is_storable { None } else { self.as_sent(upstream, forward) };
        let forward = as_sent.as_ref().unwrap_or(forward);
        let mut reply = upstream.ask_origin(&UpstreamRequest { forward, ..request }).await?;
        if as_sent.is_some() {
            reply.asked = Asked::AsSent;
        }
        Ok(reply)
    }

    /// Whether a response is served without the origin, at once or after its confirmation.
    pub(super) fn may_become_hit(&self, head: &StoredHead) -> bool {
        head.lifetime.ms > 0
            && (!head.rules.no_cache || credentials::is_unconfirmed(head, &self.service.settings.policy))
    }

    /// The client's request, if `fetch` asks for something else.
    fn as_sent(&self, upstream: &Upstream, fetch: &Forward) -> Option<Forward> {
        let (sent, target) = (upstream.sent.as_ref()?, self.forward.other_target(&self.request));
        let is_kept = |(name, value): (_, &HeaderValue)| {
            name == header::RANGE && fetch.headers.get("range") == Some(value.as_bytes())
        };
        if !sent.is_head && target.is_none() && sent.conditions.iter().all(is_kept) {
            return None;
        }
        let mut forward = Forward::clone(&self.forward);
        forward.method = if sent.is_head { Method::HEAD } else { Method::GET };
        forward.path_and_query = target.unwrap_or(forward.path_and_query);
        forward.headers.extend(&sent.conditions);
        Some(forward)
    }

    /// Notes what the origin's reply suggests. Keys that were never storable take no room.
    pub(super) fn learn(&self, reply: &Reply, unstored: Option<&Unstored>, has_object: bool) {
        let is_known = self.shared.fills.expected.contains_key(&self.key.key);
        let is_storable =
            unstored.is_none_or(|unstored| unstored.may_store_next && self.judge(reply).is_ok());
        let is_promising = unstored.is_some() && is_storable;
        if is_known || is_promising || (unstored.is_some() && has_object) {
            self.shared.fills.edit_expected(self.key.key, |expected| {
                expected.is_storable = Some(is_storable);
                expected.is_short = is_promising && self.part != Part::Whole && reply.is_whole_range();
            });
        }
    }
}
