//! What a fill asks of the origin.
//!
//! A request may have an effect, and only its response shows whether it can be stored. So the origin gets the client's own
//! request, until a response suggests that a fetch for the cache would be stored.

use std::sync::Arc;

use http::{HeaderValue, Method, StatusCode, header};
use starling_origin::FetchError;
use starling_proto::{
    UnixMs,
    cache::{NoStoreReason, credentials},
};
use starling_store::Object;

use super::{Fill, confirmation::Confirmation};
use crate::{
    collapse::{Part, Unstored},
    content::recipe,
    forward::Forward,
    upstream::{Asked, Reply, Upstream, UpstreamRequest},
};

const REFUSED_MS: u64 = 60_000;

/// What a response that was not stored suggests about the next one of its key.
#[derive(Clone, Copy, Default)]
pub struct Expected {
    is_storable: bool,
    /// A range claimed to be the whole body. Some applications claim that of any range, so the next fetch has none.
    is_short: bool,
    /// The fingerprint of a response to credentials, which a request without them may confirm.
    unconfirmed: Option<u64>,
    /// The origin has refused a confirmation, so none is tried before this time.
    refused_until_ms: UnixMs,
}

impl Fill {
    pub(super) async fn ask_origin(
        &self,
        upstream: &Upstream,
        request: UpstreamRequest<'_>,
        stored: Option<&Arc<Object>>,
    ) -> Result<Reply, FetchError> {
        let is_derived = recipe::is_derived(&self.request);
        let expected = self.shared.fills.expected.get(&self.key.key).unwrap_or_else(|| {
            let is_reused = |object: &Arc<Object>| {
                (object.head.lifetime.ms > 0 && !object.head.rules.no_cache)
                    || self.forward.other_target(&self.request).is_none()
            };
            Expected {
                is_storable: stored.is_some_and(is_reused) || self.forward.is_for_bucket,
                ..Expected::default()
            }
        });
        let forward = if expected.is_short && stored.is_none() { &*self.forward } else { request.forward };
        let guessed = stored.filter(|object| !is_derived && self.needs_confirmation(&object.head));
        let fingerprint = guessed
            .and_then(|object| credentials::fingerprint(&object.head, object.body.total()))
            .or(expected.unconfirmed)
            .filter(|_| !is_derived && self.may_confirm(&expected));
        let mut refusal = None;
        if let Some(fingerprint) = fingerprint {
            match Box::pin(self.confirm(upstream, forward, fingerprint, guessed)).await? {
                Confirmation::Given(reply) => return Ok(*reply),
                Confirmation::Refused(found) => refusal = Some(found),
            }
        }
        // A 304 for credentials would renew nothing.
        let is_own = guessed.is_some() || refusal.is_some();
        let forward = if guessed.is_some() { &*self.forward } else { forward };
        let as_sent = if expected.is_storable && !is_own { None } else { self.as_sent(upstream, forward) };
        let forward = as_sent.as_ref().unwrap_or(forward);
        let mut reply = upstream.ask_origin(&UpstreamRequest { forward, ..request }).await?;
        if as_sent.is_some() {
            reply.asked = Asked::AsSent;
        }
        // If both requests got the same, the file has only changed since its fingerprint was taken.
        if refusal
            .is_some_and(|found| found.is_none() || found != self.unconfirmed(&reply, NoStoreReason::Cookie))
        {
            let refused_until_ms = reply.response_ms + REFUSED_MS;
            self.shared.fills.expected.insert(self.key.key, Expected { refused_until_ms, ..expected });
        }
        Ok(reply)
    }

    fn may_confirm(&self, expected: &Expected) -> bool {
        expected.refused_until_ms <= self.shared.clock.now_ms()
            && !self.forward.headers.has(header::AUTHORIZATION)
            && !self.forward.credentials(&self.service).is_empty()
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
        let (table, key) = (&self.shared.fills.expected, self.key.key);
        let known = table.get(&key);
        let is_storable =
            unstored.is_none_or(|unstored| unstored.may_store_next && self.judge(reply).is_ok());
        // The answer to a HEAD or to conditions does not show that a GET has no effect.
        let has_body = reply.status != StatusCode::NOT_MODIFIED
            && !(reply.asked == Asked::AsSent
                && self.upstream.sent.as_ref().is_some_and(|sent| sent.is_head));
        let before = known.unwrap_or_default();
        let unconfirmed = match unstored {
            Some(unstored) if has_body => unstored.reason.and_then(|reason| self.unconfirmed(reply, reason)),
            // Other parts and variants need their confirmation too.
            _ => before.unconfirmed,
        };
        let is_promising = unstored.is_some() && (is_storable || unconfirmed.is_some());
        let is_short = is_promising && self.part != Part::Whole && reply.is_whole_range();
        if known.is_some() || is_promising || (unstored.is_some() && has_object) {
            table.insert(key, Expected { is_storable, is_short, unconfirmed, ..before });
        }
    }
}
