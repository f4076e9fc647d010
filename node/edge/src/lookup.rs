//! Hits through the owner: a GET for a small object in the owner's cache.
//!
//! The owner chooses the response as for a hit of its own, and never fetches. The requester checks the stamp
//! against its own purges (P1) and keeps no copy. Whatever either side declines becomes an ordinary fetch, with its hedges
//! and failovers.
//!
//! A lookup comes before this node's own disk, and finds fresh bodies of up to 256 KiB. A miss costs one more round
//! trip. So does the first request for a coding, after which the owner compresses the body for all its peers. Ranges,
//! `If-Match`, `If-Unmodified-Since` and traced requests take a fetch. An owner gets only fetches while it is slow or
//! unfenced, or logs its peers' requests.

mod batch;
pub mod owner;
mod parts;

use std::sync::Arc;

use http::{Method, StatusCode};
use starling_proto::{
    cache::reuse::FetchReason,
    purge::Subject,
    ring::{Candidate, Hop, shard_key},
    wire::{self, FullLookup},
};

pub(super) use self::batch::Batches;
use super::{
    cache_result::{CacheResult, Outcome},
    forward::CONDITIONS,
    pipeline::Delivery,
    request::{RequestContext, Step},
    types::{ClientBody, Scheme},
    upstream::UpstreamKind,
    writes::PeerTimes,
};

/// A request with longer fields takes a fetch, so that a full batch fits into a call.
const FIELDS_BYTES_MAX: usize = 16 << 10;

/// Asks the owner for a request that this node has no object for.
pub(super) async fn from_owner(ctx: &RequestContext, reason: FetchReason) -> Option<Delivery> {
    let RequestContext { shared, service, request, key, .. } = ctx;
    let mesh = shared.mesh.as_ref()?;
    // A compressed body has a weak ETag, which only a 304 can use. Only a fetch passes a trace on, and leaves a copy.
    let is_suited = request.method == Method::GET
        && !["range", "if-match", "if-unmodified-since"].iter().any(|name| request.fields.has(name))
        && ctx.requester.span.is_none()
        && !mesh.is_hot(&key.key);
    if !is_suited || !shared.is_fenced() || !shared.trust.is_caught_up() {
        return None;
    }
    let (view, sent_ms) = (mesh.view(), shared.clock.now_ms());
    let plan = mesh.plan(&view, service, shard_key(key.key, 0), Hop::Client);
    let Candidate::Owner(owner) = *plan.candidates.first()? else { return None };
    let owner = mesh.lookups.owner(&view, owner)?;
    let is_worth_it = owner.futility.allows_request() || are_misses_restricted(ctx);
    if !is_worth_it || !matches!(ctx.missing(reason), Step::Fetch(..)) {
        return None;
    }
    let mut sent = request.fields_for_peers(service);
    CONDITIONS.into_iter().for_each(|name| sent.remove(name));

    let lookup = FullLookup {
        is_https: request.scheme == Scheme::Https,
        authority: request.authority.clone(),
        target: request.target_for_peers(),
        fields: Some(wire::write_lines(&sent)).filter(|lines| lines.len() <= FIELDS_BYTES_MAX)?,
    };
    let found = owner.push(shared, key.key, lookup)?.await.ok()?;

    let asked_ms = sent_ms.saturating_sub(found.asked_ago_ms);
    let subject = Subject { service: &service.name, url: &key.url, tags: &found.tags };
    let is_ahead = service.settings.bucket.is_some() && !shared.has_applied(&found.stamp);
    if is_ahead {
        return None;
    }
    if shared.is_outdated((service, request), subject, &found.stamp, PeerTimes { asked_ms, sent_ms }) {
        mesh.counters.stale_responses.increment();
        return None;
    }
    // The whole round trip counts towards the age, which is thus never too low.
    let waited_ms = shared.clock.now_ms() - sent_ms;
    let ttl_ms = i64::try_from(found.ttl_ms.checked_sub(waited_ms)?).ok()?;
    let mut fields = found.field_list()?;
    fields.set_number("age", found.age_ms.saturating_add(waited_ms) / 1_000);
    fields.set_number("content-length", found.body.len() as u64);
    let counters = mesh.counters.to(UpstreamKind::Owner);
    counters.asked.increment();
    counters.answered.increment();
    // The client learns the same as after a fetch that the owner answered.
    let result = CacheResult {
        fwd: Some(reason.as_fwd()),
        fwd_status: Some(200),
        origin: Some(Arc::clone(&owner.name)),
        upper: Some([&owner.hit, itoa::Buffer::new().format(found.ttl_ms / 1_000)].concat().into()),
        ..CacheResult::new(Outcome::Miss)
    };
    let (body, ttl_s) = (ClientBody::empty(), Some(ttl_ms / 1_000));
    let mut response = Delivery { status: StatusCode::OK, fields, body, result, ttl_s };
    if ctx.exchange().apply_preconditions(&mut response, asked_ms) {
        response.body = ClientBody::full(found.body);
    }
    Some(response)
}

/// Whether anything could refuse or delay the request as a miss. It must then not be taken for one without a lookup.
fn are_misses_restricted(ctx: &RequestContext) -> bool {
    ctx.decision.checks.iter().any(|check| check.is_of_miss)
        || ctx.service.settings.waf.is_some()
        || ctx.service.pool.queue_percent() > 0
        || ctx.shared.overload.level() > 0.0
}
