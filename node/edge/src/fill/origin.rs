//! What a fill asks of the origin.
//!
//! A request may have an effect, and only its response shows whether it can be stored. So the origin gets the client's own
//! request, until a response suggests that a fetch for the cache would be stored.

use std::sync::Arc;

use http::{Method, header};
use starling_origin::FetchError;
use starling_store::Object;

use super::Fill;
use crate::{
    collapse::{Part, Unstored},
    forward::Forward,
    upstream::{Asked, Reply, Upstream, UpstreamRequest},
};

/// What a response that was not stored suggests about the next one of its key.
#[derive(Clone, Copy, Default)]
pub struct Expected {
    is_storable: bool,
    /// A range claimed to be the whole body. Some applications claim that of any range, so the next fetch has none.
    is_short: bool,
}

impl Fill {
    pub(super) async fn ask_origin(
        &self,
        upstream: &Upstream,
        request: UpstreamRequest<'_>,
        stored: Option<&Arc<Object>>,
    ) -> Result<Reply, FetchError> {
        let expected = self.shared.fills.expected.get(&self.key.key).unwrap_or_else(|| {
            let is_reused = |object: &Arc<Object>| {
                (object.head.lifetime.ms > 0 && !object.head.rules.no_cache)
                    || self.forward.other_target(&self.request).is_none()
            };
            Expected {
                is_storable: stored.is_some_and(is_reused) || !self.has_origins(),
                ..Expected::default()
            }
        });
        let forward = if expected.is_short && stored.is_none() { &*self.forward } else { request.forward };
        let as_sent = if expected.is_storable { None } else { self.as_sent(upstream, forward) };
        let forward = as_sent.as_ref().unwrap_or(forward);
        let mut reply = upstream.ask_origin(&UpstreamRequest { forward, ..request }).await?;
        if as_sent.is_some() {
            reply.asked = Asked::AsSent;
        }
        Ok(reply)
    }

    /// A bucket answers all visitors alike, and without effects.
    fn has_origins(&self) -> bool {
        !self.service.settings.pool.origins.is_empty()
    }

    /// The client's request, if `fetch` asks for something else.
    fn as_sent(&self, upstream: &Upstream, fetch: &Forward) -> Option<Forward> {
        let (sent, target) = (upstream.sent.as_ref()?, self.forward.other_target(&self.request));
        let is_kept =
            |(name, value)| name == header::RANGE && fetch.headers.get(header::RANGE) == Some(value);
        if !sent.is_head && target.is_none() && sent.conditions.iter().all(is_kept) {
            return None;
        }
        let mut forward = Forward::clone(&self.forward);
        forward.method = if sent.is_head { Method::HEAD } else { Method::GET };
        forward.path_and_query = target.unwrap_or(forward.path_and_query);
        forward.headers.extend(sent.conditions.clone());
        Some(forward)
    }

    /// Notes what the origin's reply suggests. Keys that were never storable take no room.
    pub(super) fn learn(&self, reply: &Reply, unstored: Option<&Unstored>, has_object: bool) {
        let (table, key) = (&self.shared.fills.expected, self.key.key);
        let known = table.get(&key);
        let is_storable =
            unstored.is_none_or(|unstored| unstored.may_store_next && self.judge(reply).is_ok());
        let is_short =
            is_storable && unstored.is_some() && self.part != Part::Whole && reply.is_whole_range();
        if known.is_some() || (unstored.is_some() && (is_storable || has_object)) {
            table.insert(key, Expected { is_storable, is_short });
        }
    }
}
