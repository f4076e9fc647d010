//! Hits through the owner: a GET for a small object in the owner's memory.
//!
//! The owner chooses the response as for a hit of its own, and never waits or fetches. The requester checks the stamp
//! against its own purges (P1) and keeps no copy. Whatever either side declines becomes an ordinary fetch, with its hedges
//! and failovers.

mod batch;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http::{Method, StatusCode};
use starling_proto::{
    cache::reuse::FetchReason,
    purge::{Subject, Versions},
    ring::{Candidate, Hop, shard_key},
    wire::{self, Found, FullLookup, FullLookups, LOOKUP_TAGS_MAX, Refusal, Reply},
};
use starling_service::route::route_for_peer;
use starling_store::{CachedHead, Object};

pub(super) use self::batch::Batches;
use super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    compress,
    forward::CONDITIONS,
    hit::Declined,
    pipeline::{Delivery, Exchange},
    request::RequestContext,
    service::Services,
    types::{ClientBody, Request, Scheme},
    upstream::{Requester, UpstreamKind},
};

/// A longer body streams through a fetch, which copies it less often.
const BODY_BYTES_MAX: usize = 64 << 10;
/// A request with longer fields takes a fetch, so that a full batch fits into a call.
const FIELDS_BYTES_MAX: usize = 16 << 10;
/// A reply ends with the object that takes it over this size.
const REPLY_BYTES: usize = 1 << 20;

/// The owner compresses a body up to this length for its peers. The result of a longer one would rarely fit.
const SOURCE_BYTES_MAX: u64 = 512 << 10;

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
    let mut sent = request.fields_for_peers(service);
    CONDITIONS.into_iter().for_each(|name| sent.remove(name));

    let lookup = FullLookup {
        is_https: request.scheme == Scheme::Https,
        authority: request.authority.clone(),
        target: request.target_for_peers(),
        fields: Some(wire::write_lines(&sent)).filter(|lines| lines.len() <= FIELDS_BYTES_MAX)?,
    };
    let (owner, found) = mesh.lookups.push(shared, &view, owner, (key.key, lookup))?;
    let found = found.await.ok()?;

    let asked_ms = sent_ms.saturating_sub(found.asked_ago_ms);
    let subject = Subject { service: &service.name, url: &key.url, tags: &found.tags };
    let is_ahead = service.settings.bucket.is_some() && !shared.has_applied(&found.stamp);
    if is_ahead {
        return None;
    }
    if shared.is_outdated((service, request), subject, &found.stamp, asked_ms) {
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

/// Answers the lookups of a peer.
pub(super) fn answer(shared: &Arc<Shared>, lookups: FullLookups) -> Reply {
    if shared.leaving.load(Relaxed) {
        return Reply::Refused(Refusal::Draining);
    }
    // A log line needs the whole request.
    if shared.recorder.log.is_on_for_peers() {
        return Reply::Refused(Refusal::NotServed);
    }
    // The fetches that follow make this node catch up first (P2), and only they can say that it is unfenced.
    if !shared.is_fenced() || !shared.store.stamp().covers(&lookups.versions) {
        return Reply::Found(Vec::new());
    }
    let services = shared.services.load();
    let (mut all, mut bytes) = (Vec::with_capacity(lookups.requests.len()), 0);
    for lookup in lookups.requests {
        let found = find(shared, &services, lookup);
        bytes += found.as_ref().map_or(0, |found| found.fields.len() + found.body.len());
        all.push(found);
        if bytes > REPLY_BYTES {
            break;
        }
    }
    Reply::Found(all)
}

fn find(shared: &Arc<Shared>, services: &Services, lookup: FullLookup) -> Option<Found> {
    let FullLookup { is_https, authority, target, fields } = lookup;
    let is_text = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !(is_text(&authority) && is_text(&target) && target.starts_with('/')) {
        return None;
    }
    // No stored response depends on the client's address.
    let (scheme, peer) = (if is_https { Scheme::Https } else { Scheme::Http }, SocketAddr::from(([0; 4], 0)));
    let request = Request::get(scheme, authority, target, wire::read_lines(&fields)?, peer);
    let (request, routed) = route_for_peer(services, &shared.protection.load(), request)?;
    let (service, key, None) = (&*routed.service, &routed.key, routed.action.bypass()) else { return None };
    let (trust, now) = (shared.trust(service), shared.clock.now_ms());
    let held = shared.store.held(&key.key)?;
    let mut hit = match Exchange::new(shared, service, &request, key).hit(&held, trust, now) {
        Ok(hit) if hit.response.status == StatusCode::OK => hit,
        Err(Declined::Uncompressed) => {
            let requester = Requester { hop: Hop::Owner, ..Requester::client(0, None) };
            let ctx = RequestContext::new(Arc::clone(shared), routed, request, requester);
            shared.spawn(compress_for_peers(ctx));
            return None;
        }
        _ => return None,
    };
    let (stamp, tags) = match &held {
        CachedHead::Packed(packed) => packed.stamp_and_tags(),
        CachedHead::Ready(_) => hit.variant.map(|object| (&object.stamp, object.head.tags.clone()))?,
    };
    hit.response.fields.retain(|name| !matches!(name, b"age" | b"content-length"));
    let found = Found {
        fields: wire::write_lines(&hit.response.fields),
        body: hit.response.body.take_full().filter(|body| body.len() <= BODY_BYTES_MAX)?,
        stamp: Versions::clone(stamp),
        tags: Some(tags).filter(|tags| tags.len() <= LOOKUP_TAGS_MAX)?,
        age_ms: hit.age_ms,
        ttl_ms: hit.ttl_ms.try_into().ok()?,
        asked_ago_ms: now.saturating_sub(hit.request_ms),
    };
    shared.store.count_hit_of(&key.key, &held);
    let counters = &shared.request_log.counters().peers;
    counters.hits.increment();
    counters.body_bytes.add(found.body.len() as u64);
    Some(found)
}

/// Stores the body in the coding that a lookup lacked, so that the PoP compresses it once and the next lookup finds it.
async fn compress_for_peers(mut ctx: RequestContext) {
    let is_short = |object: &Arc<Object>| object.body.total().is_some_and(|total| total <= SOURCE_BYTES_MAX);
    if let Some(object) = ctx.find_servable().await.filter(is_short) {
        compress::choose(&ctx, &object, ctx.exchange().accepted().best(&compress::OFFERED)).await;
    }
}
