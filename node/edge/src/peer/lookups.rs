//! The owner's side of [lookups](starling_cache::lookup). It sends what memory and the page cache have at once, and each other object when its disk has read it.

use std::{
    iter::Enumerate,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, FuturesUnordered},
};
use http::StatusCode;
use starling_base::handler::{BodyError, Request, Scheme};
use starling_cache::{Ask, Declined, Exchange, Requester, Want, lookup::parts::Part};
use starling_proto::{
    purge::Versions,
    ring::Hop,
    wire::{
        self, Facts, Fetch, Found, FullAnswer, FullLookup, FullLookups, LOOKUP_BODY_BYTES_MAX,
        LOOKUP_TAGS_MAX, Refusal, Reply, Routing, former,
    },
};
use starling_service::{Action, Routed, route::route_for_peer};
use starling_store::CachedHead;

use super::work::{PeerResponse, Work};
use crate::pipeline::Pipeline;

/// A part ends with the object that takes it over this size, so that bodies leave while the processor's cache has them.
const PART_BYTES: usize = 128 << 10;
/// The same for the reply to a call, which declines the rest.
const REPLY_BYTES: usize = 1 << 20;

/// The work on one lookup.
type Finding = BoxFuture<'static, Option<Found>>;

pub fn answer_fetch(
    pipeline: &Arc<Pipeline>,
    fetch: &Fetch,
    facts: Option<Facts>,
) -> Result<PeerResponse, Refusal> {
    let lookups = FullLookups::of_fetch(fetch).map_err(|_| Refusal::NotServed)?;
    let routings = match facts {
        Some(Facts::Lookups(routings)) if routings.len() == lookups.requests.len() => routings,
        Some(_) => return Err(Refusal::NotServed),
        None => Vec::new(),
    };
    findings(pipeline, lookups, routings, true).map(respond)
}

pub fn respond(findings: impl ExactSizeIterator<Item = Finding> + Send + 'static) -> PeerResponse {
    let parts =
        stream::unfold(
            Search::new(findings),
            |mut search| async move { Some((search.next().await?, search)) },
        );
    let chunks = parts.map(|part| match part.into_chunks() {
        Ok(chunks) => Ok(stream::iter(chunks).map(Ok)),
        Err(error) => Err(BodyError(error.to_string().into())),
    });
    let (headers, cache_status, source) = Default::default();
    let head =
        wire::Answer { status: 200, headers, stored: None, range: (0, u64::MAX), cache_status, source };
    PeerResponse { head: FullAnswer::plain(head), body: chunks.try_flatten().boxed() }
}

/// A call has one reply, which must not wait for the disk. It declines what memory lacks.
pub fn answer_call(pipeline: &Arc<Pipeline>, lookups: FullLookups) -> Reply {
    findings(pipeline, lookups, Vec::new(), false).map_or_else(Reply::Refused, |findings| {
        let mut all = Vec::new();
        for (position, found) in Search::new(findings).ready(REPLY_BYTES).results {
            all.resize(position, None);
            all.push(found);
        }
        Reply::Found(all)
    })
}

/// Without `routings`, each lookup has its own among its fields.
fn findings(
    pipeline: &Arc<Pipeline>,
    lookups: FullLookups,
    routings: Vec<Routing>,
    reads_disk: bool,
) -> Result<impl ExactSizeIterator<Item = Finding> + use<>, Refusal> {
    if pipeline.is_leaving.load(Relaxed) {
        return Err(Refusal::Draining);
    }
    // A log line needs the whole request.
    if pipeline.node.recorder.log.is_on_for_peers() {
        return Err(Refusal::NotServed);
    }
    // The fetches that follow make this node catch up first (P2), and only they can say that it is unfenced.
    let cache = &pipeline.node.cache;
    let is_current = cache.is_fenced() && cache.store.stamp().covers(&lookups.versions);
    let pipeline = is_current.then(|| Arc::clone(pipeline));
    let mut routings = routings.into_iter();
    Ok(lookups.requests.into_iter().map(move |lookup| {
        let pipeline = pipeline.clone();
        let routing = routings.next();
        async move { find(&pipeline?, lookup, routing, reads_disk).await }.boxed()
    }))
}

/// The work on one batch.
struct Search<I> {
    requests: Enumerate<I>,
    reads: FuturesUnordered<BoxFuture<'static, (usize, Option<Found>)>>,
}

impl<I: ExactSizeIterator<Item = Finding>> Search<I> {
    fn new(findings: I) -> Self {
        Self { requests: findings.enumerate(), reads: FuturesUnordered::new() }
    }

    async fn next(&mut self) -> Option<Part> {
        match self.requests.len() {
            0 => Some(Part { results: vec![self.reads.next().await?], is_continued: false }),
            _ => Some(self.ready(PART_BYTES)),
        }
    }

    /// Takes the next requests, and leaves those that must wait in `reads`.
    fn ready(&mut self, bytes_max: usize) -> Part {
        let (mut results, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some((position, mut finding)) = self.requests.next()
        {
            if let Some(found) = finding.as_mut().now_or_never() {
                bytes += found.as_ref().map_or(0, |found| found.fields.len() + found.body.len());
                results.push((position, found));
            } else {
                self.reads.push(finding.map(move |found| (position, found)).boxed());
            }
        }
        Part { results, is_continued: self.requests.len() > 0 }
    }
}

async fn find(
    pipeline: &Arc<Pipeline>,
    lookup: FullLookup,
    routing: Option<Routing>,
    reads_disk: bool,
) -> Option<Found> {
    let FullLookup { is_https, authority, mut target, fields } = lookup;
    let is_text = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !(is_text(&authority) && is_text(&target) && target.starts_with('/')) {
        return None;
    }
    let mut fields = wire::read_lines(&fields)?;
    let routing = routing.unwrap_or_else(|| former::take_routing(&mut target, &mut fields));
    let scheme = if is_https { Scheme::Https } else { Scheme::Http };
    // No stored response depends on the client's address.
    let request = Request::get(scheme, authority, target, fields, SocketAddr::from(([0; 4], 0)));
    let node = &pipeline.node;
    let services = node.services.load();
    let (request, routed) = route_for_peer(&services, &pipeline.current.load(), request, routing)?;
    let Routed { service, key, action: Action::Cache } = &routed else { return None };

    let trust = node.cache.trust(service);
    let hot = node.cache.store.hot(&key.key);
    let shared;
    let held = if let Some(hot) = &hot {
        &hot.held
    } else {
        shared = match node.cache.store.held(&key.key) {
            Some(held) => held,
            None if !reads_disk || node.cache.store.is_in_memory(&key.key) => return None,
            None => {
                // Like a fetch, a read counts towards the node's load and its limit.
                let _work = Work::begin(pipeline).ok()?;
                Box::pin(node.cache.store.load(&key.key)).await?
            }
        };
        &shared
    };
    let now = node.cache.clock.now_ms();
    let mut hit = match (Exchange { cache: &node.cache, service, request: &request, key }).hit(
        held,
        hot.as_deref(),
        trust,
        now,
    ) {
        Ok(hit) if hit.response.status == StatusCode::OK => hit,
        Err(Declined::Uncompressed) => {
            let requester = Requester { hop: Hop::Owner, ..Requester::client(0, None) };
            let ask = Ask::new(routed, request, requester, Want::Nothing);
            node.cache.background.spawn(Arc::clone(&node.cache).compress(ask));
            return None;
        }
        _ => return None,
    };
    let (stamp, tags) = match held {
        CachedHead::Packed(packed) => packed.stamp_and_tags(),
        CachedHead::Ready(_) => hit.variant.map(|object| (&object.stamp, object.head.tags.clone()))?,
    };
    hit.response.fields.retain(|name| !matches!(name, b"age" | b"content-length"));
    let found = Found {
        fields: wire::write_lines(&hit.response.fields),
        body: hit.response.body.take_full().filter(|body| body.len() <= LOOKUP_BODY_BYTES_MAX)?,
        stamp: Versions::clone(stamp),
        tags: Some(tags).filter(|tags| tags.len() <= LOOKUP_TAGS_MAX)?,
        age_ms: hit.age_ms,
        ttl_ms: hit.ttl_ms.try_into().ok()?,
        asked_ago_ms: now.saturating_sub(hit.request_ms),
    };
    if hot.is_some() {
        node.cache.store.count_hit(held);
    } else {
        node.cache.store.count_hit_of(&key.key, held);
    }
    let counters = &node.request_log.counters().peers;
    counters.hits.increment();
    counters.body_bytes.add(found.body.len() as u64);
    Some(found)
}
