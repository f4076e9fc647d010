//! Hits through the owner: a plain GET for a small object in the owner's memory.
//!
//! The owner chooses the response as on its fast path, and never waits or fetches. The requester checks the stamp against its own
//! purges (P1) and keeps no copy. Whatever either side declines becomes an ordinary fetch, with its hedges and failovers.

mod batch;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::BytesMut;
use http::Version;
use starling_proto::{
    cache::{key::PrimaryKey, reuse::FetchReason},
    purge::{Subject, Versions},
    ring::{Candidate, Hop, shard_key},
    wire::{Found, LOOKUP_TAGS_MAX, Lookup, Lookups, Refusal, Reply},
};
use starling_store::CachedHead;

pub(super) use self::batch::Batches;
use super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    fast_path::Hit,
    service::Services,
    types::{ClientBody, FieldSink, PlainGet, Scheme},
    upstream::UpstreamKind,
};

/// A longer body streams through a fetch, which copies it less often.
const BODY_BYTES_MAX: usize = 64 << 10;
/// A reply ends with the object that takes it over this size.
const REPLY_BYTES: usize = 1 << 20;

/// What the requester reports: the same as after a fetch that the owner answered.
pub(super) fn result() -> CacheResult {
    CacheResult {
        fwd: Some(FetchReason::UriMiss.as_fwd()),
        fwd_status: Some(200),
        ..CacheResult::new(Outcome::Miss)
    }
}

/// Asks the owner, and writes the fields of its response.
pub(super) async fn from_owner(
    shared: &Arc<Shared>,
    hit: &Hit<'_>,
    key: &PrimaryKey,
    sink: &mut impl FieldSink,
) -> Option<(ClientBody, CacheResult)> {
    let (mesh, Hit { service, request, now: sent_ms, .. }) = (shared.mesh.as_ref()?, hit);
    // Only a fetch leaves a copy.
    if mesh.turns_hot(&key.key) || shared.fills.is_unshareable(&key.key, *sent_ms) {
        return None;
    }
    let view = mesh.view();
    let plan = mesh.plan(&view, service, shard_key(key.key, 0), Hop::Client);
    let Candidate::Owner(owner) = *plan.candidates.first()? else { return None };
    let lookup = Lookup {
        is_https: request.scheme == Scheme::Https,
        authority: request.authority.to_owned(),
        target: request.target.to_owned(),
        accept_encoding: request.accept_encoding.map(|codings| String::from_utf8_lossy(codings).into_owned()),
    };
    let (owner, found) = mesh.lookups.push(shared, &view, owner, (key.key, lookup))?;
    let found = found.await.ok()?;

    let subject = Subject { service: &service.name, url: &key.url, tags: &found.tags };
    let is_ahead = service.settings.bucket.is_some() && !shared.has_applied(&found.stamp);
    if is_ahead {
        return None;
    }
    if shared.is_outdated(&key.key, subject, &found.stamp, sent_ms.saturating_sub(found.asked_ago_ms)) {
        mesh.counters.stale_responses.increment();
        return None;
    }
    // The whole round trip counts towards the age, which is thus never too low.
    let waited_ms = shared.clock.now_ms() - sent_ms;
    let ttl_ms = i64::try_from(found.ttl_ms.checked_sub(waited_ms)?).ok()?;
    found.each_field(|name, value| {
        if name != b"strict-transport-security" || hit.hsts().is_none() {
            sink.put(name, value);
        }
    })?;
    let mut number = itoa::Buffer::new();
    let owners_ttl = number.format(found.ttl_ms / 1_000);
    let status = [&owner.hit, owners_ttl, ", ", &shared.owners_hit].concat();
    hit.write_own_fields(
        sink,
        found.age_ms.saturating_add(waited_ms),
        (&status, ttl_ms),
        found.body.len() as u64,
    );
    shared.store.count_miss();
    let counters = mesh.counters.to(UpstreamKind::Owner);
    counters.asked.increment();
    counters.answered.increment();
    let upper = Some(status[..owner.hit.len() + owners_ttl.len()].into());
    Some((
        ClientBody::full(found.body),
        CacheResult { origin: Some(Arc::clone(&owner.name)), upper, ..result() },
    ))
}

/// Answers the lookups of a peer.
pub(super) fn answer(shared: &Shared, lookups: &Lookups) -> Reply {
    if shared.leaving.load(Relaxed) {
        return Reply::Refused(Refusal::Draining);
    }
    // A log line needs the whole request.
    if shared.recorder.log.is_on_for_peers() {
        return Reply::Refused(Refusal::NotServed);
    }
    // The fetches that follow make this node catch up first (P2).
    if !shared.store.stamp().covers(&lookups.versions) {
        return Reply::Found(Vec::new());
    }
    let services = Arc::clone(&shared.services.read());
    let (mut all, mut bytes) = (Vec::with_capacity(lookups.requests.len()), 0);
    for lookup in &lookups.requests {
        let found = find(shared, &services, lookup);
        bytes += found.as_ref().map_or(0, |found| found.fields.len() + found.body.len());
        all.push(found);
        if bytes > REPLY_BYTES {
            break;
        }
    }
    Reply::Found(all)
}

fn find(shared: &Shared, services: &Services, lookup: &Lookup) -> Option<Found> {
    let request = PlainGet {
        scheme: if lookup.is_https { Scheme::Https } else { Scheme::Http },
        version: Version::HTTP_11,
        authority: &lookup.authority,
        target: &lookup.target,
        accept_encoding: lookup.accept_encoding.as_deref().map(str::as_bytes),
        logged_headers: Default::default(),
        peer: SocketAddr::from(([0; 4], 0)),
        takes_file: false,
    };
    let is_text = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !(is_text(request.authority) && is_text(request.target) && request.target.starts_with('/')) {
        return None;
    }
    let hit = Hit::of(shared, services.for_authority(request.authority)?, &request)?;
    hit.with_key(|key| {
        let (held, mut fields) = (shared.store.held(&key.key)?, BytesMut::with_capacity(512));
        let mut selected = hit.select(key, &held, &mut fields)?;
        let (stamp, tags) = match &held {
            CachedHead::Packed(packed) => packed.stamp_and_tags(),
            CachedHead::Ready(_) => {
                selected.variant.map(|object| (&object.stamp, object.head.tags.clone()))?
            }
        };
        let found = Found {
            fields: fields.freeze(),
            body: selected.body.take_full().filter(|body| body.len() <= BODY_BYTES_MAX)?,
            stamp: Versions::clone(stamp),
            tags: Some(tags).filter(|tags| tags.len() <= LOOKUP_TAGS_MAX)?,
            age_ms: selected.age_ms,
            ttl_ms: selected.ttl_ms.try_into().ok()?,
            asked_ago_ms: hit.now.saturating_sub(selected.request_ms),
        };
        shared.store.count_hit(&held);
        let counters = &shared.request_log.counters().peers;
        counters.hits.increment();
        counters.body_bytes.add(found.body.len() as u64);
        Some(found)
    })
}
