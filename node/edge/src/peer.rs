//! Serves requests from peers, with the same state machine as client requests.
//!
//! A peer gets the stored head as the origin sent it, without edits, compression or `Age`. It derives the age from the
//! provenance. Conditions and ranges work as for clients. Unshareable responses are relayed to the one requesting
//! client. If this node cannot serve a request, it refuses, and the peer tries its next candidate.
//!
//! Stored objects are evaluated as for a client. A node that cannot trust its cache goes upstream first, and refuses
//! stored-only fetches.
//!
//! A stored-only fetch never waits, because this node may be waiting for the requester at the same time.

use std::{
    net::SocketAddr,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{Method, StatusCode, header};
use starling_link::Incoming;
use starling_proto::{
    FieldList, NodeId,
    cache::{
        StoredHead, fields,
        precondition::{self, Precondition},
        range::{ContentRange, Selected},
    },
    ring::Hop,
    wire::{self, Fetch, FullLookups, HttpRequest, Provenance, Refusal, RequestParts},
};
use starling_service::route::route_for_peer;
use starling_store::Object;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Shared,
    blocks::{FillingReader, Refill},
    cache_result::{CacheResult, Outcome},
    content::esi,
    lookup,
    pipeline::{body, is_loop},
    recorder::PeerRecord,
    request::{End, RequestContext},
    respond::{self, Unreadable},
    types::{BodyError, Request, Scheme},
    upstream::{Asked, Purpose, Reply, Requester, Sent},
    writes::notice,
};

type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

pub struct PeerReply {
    pub head: wire::Answer,
    pub body: Stream,
}

impl std::fmt::Debug for PeerReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerReply").field("head", &self.head).finish_non_exhaustive()
    }
}

/// Counts a peer request as in flight until dropped.
pub(super) struct Work {
    shared: Arc<Shared>,
    _permit: OwnedSemaphorePermit,
}

impl Work {
    pub(super) fn begin(shared: &Arc<Shared>) -> Result<Self, Refusal> {
        if shared.leaving.load(Relaxed) {
            return Err(Refusal::Draining);
        }
        let permit = Arc::clone(&shared.peer_places).try_acquire_owned().map_err(|_| Refusal::Busy)?;
        shared.request_log.counters().peers.in_flight.increment();
        Ok(Self { shared: Arc::clone(shared), _permit: permit })
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.shared.request_log.counters().peers.in_flight.decrement();
    }
}

/// Answers a fetch that came over the link.
pub async fn answer(shared: Arc<Shared>, incoming: Incoming) {
    let Incoming { from, fetch, mut answering } = incoming;
    let request_id = fetch.trace;
    let served = tokio::select! {
        biased;
        served = serve(&shared, from, fetch) => served,
        () = answering.cancelled() => return,
    };
    let PeerReply { head, body } = match served {
        Ok(reply) => reply,
        Err(refusal) => {
            tracing::debug!(%refusal, %from, request_id, "a peer's fetch is refused");
            return answering.refuse(refusal).await;
        }
    };
    let Ok(sender) = answering.answer(head).await else { return };
    if let Err(error) = sender.send_all(body).await {
        tracing::debug!(%error, %from, request_id, "a body for a peer ended early");
    }
}

/// Serves a fetch, which counts as in flight until the response body is dropped.
pub async fn serve(shared: &Arc<Shared>, from: NodeId, fetch: Fetch) -> Result<PeerReply, Refusal> {
    if fetch.request.method == FullLookups::METHOD {
        return lookup::owner::answer_fetch(shared, &fetch);
    }
    if fetch.request.method == notice::METHOD {
        return notice::answer(shared, &fetch).await;
    }
    // The box keeps the task of a batch small.
    Box::pin(serve_object(shared, from, fetch)).await
}

async fn serve_object(shared: &Arc<Shared>, from: NodeId, fetch: Fetch) -> Result<PeerReply, Refusal> {
    let work = Work::begin(shared);
    let limit = Duration::from_millis(fetch.deadline_ms.into());
    let mut record = PeerRecord::default();
    // A release that names no service would send a template to its client.
    let assembles = fetch.request.headers.iter().any(|(name, _)| name == wire::SERVICE_FIELD);
    let served = match &work {
        Ok(_) => match tokio::time::timeout(limit, reply(shared, from, fetch, &mut record)).await {
            Ok(Ok((reply, _)))
                if !assembles && reply.head.headers.iter().any(|(name, _)| name == esi::MARK) =>
            {
                Err(Refusal::NotServed)
            }
            Ok(served) => served,
            Err(_) => {
                record.answered(504, Some("head-timeout"));
                Err(Refusal::Failed("the response head timed out".to_owned()))
            }
        },
        Err(refusal) => Err(refusal.clone()),
    };
    let peers = &shared.request_log.counters().peers;
    let counter = match &served {
        Ok((_, true)) => &peers.hits,
        Ok((_, false)) => &peers.misses,
        Err(_) => &peers.refused,
    };
    counter.increment();
    record.end_if(served.is_err());
    if matches!(served, Err(Refusal::NotStored)) {
        record.answered(404, Some("not-stored"));
    }
    let (PeerReply { head, body }, _) = served?;
    record.answered(head.status, None);
    let counted = stream::unfold((body, work, record), |(mut body, work, mut record)| async move {
        let chunk = body.next().await;
        record.end_if(chunk.is_none());
        let chunk = chunk?;
        if let (Ok(chunk), Ok(work)) = (&chunk, &work) {
            work.shared.request_log.counters().peers.body_bytes.add(chunk.len() as u64);
            record.sent_bytes += chunk.len() as u64;
        }
        Some((chunk, (body, work, record)))
    });
    Ok(PeerReply { head, body: counted.boxed() })
}

/// Returns the reply, and whether it was a hit.
async fn reply(
    shared: &Arc<Shared>,
    from: NodeId,
    fetch: Fetch,
    record: &mut PeerRecord,
) -> Result<(PeerReply, bool), Refusal> {
    let Fetch { request, hop, stored_only, until, versions, trace: request_id, .. } = fetch;
    let arrived_ms = shared.clock.now_ms();
    let mut request = request_of(request).ok_or(Refusal::NotServed)?;
    let is_prefill = Purpose::is_prefill(&request.fields);
    let (sent, purpose) = (Sent::take(&mut request.fields), Purpose::take(&mut request.fields));
    let services = shared.services.load_full();
    let (request, routed) =
        route_for_peer(&services, &shared.protection.load(), request).ok_or(Refusal::NotServed)?;
    if hop == Hop::Client {
        // Fetches may only come from a lower hop.
        return Err(Refusal::NotServed);
    }
    // An earlier release in another PoP forwards the name that its client sent, which may be that of a staged definition.
    if routed.service.staged().is_some()
        && !shared.mesh.as_ref().is_some_and(|mesh| mesh.view().is_in_ring(&from))
    {
        return Err(Refusal::NotServed);
    }
    if is_loop(shared, &request) {
        return Err(Refusal::Failed("loop".to_owned()));
    }
    let span = shared
        .recorder
        .trace_context(&request)
        .and_then(|headers| shared.recorder.tracer.follow(request_id, &headers));
    let requester =
        Requester { hop, node: Some(from), versions: Some(Arc::new(versions)), request_id, span, is_prefill };
    let mut ctx = RequestContext::new(Arc::clone(shared), routed, request, requester);
    let mut step = ctx.first_step();
    (ctx.purpose, ctx.until, ctx.sent) = (purpose, until, sent.map(Arc::new));
    record.begin(&shared.recorder, &ctx.request, &ctx.requester, ctx.labels());
    if stored_only {
        let object = ctx.find_servable().await.ok_or(Refusal::NotStored)?;
        record.decided(&ctx.shared.hit(), ctx.labels());
        let served = stored(&ctx, &object, ctx.shared.hit(), (arrived_ms, false)).await;
        return served.map(|reply| (reply, true)).map_err(|_| Refusal::NotStored);
    }
    loop {
        step = match ctx.run(step, &mut None).await {
            End::Object(object, result) => {
                record.decided(&result, ctx.labels());
                let is_hit = matches!(result.outcome, Outcome::Hit | Outcome::Stale);
                match stored(&ctx, &object, result, (arrived_ms, true)).await {
                    Ok(reply) => return Ok((reply, is_hit)),
                    Err(Unreadable(damaged)) => ctx.damaged(&damaged).await,
                }
            }
            End::Uncacheable(reply, result) => {
                record.decided(&result, ctx.labels());
                return Ok((uncacheable(&ctx, *reply, result), false));
            }
            End::Synthetic(answer) => {
                record.decided(&answer.result, ctx.labels());
                record.answered(answer.status.as_u16(), None);
                return Err(Refusal::Failed(answer.result.detail.unwrap_or("unsaid").to_owned()));
            }
        }
    }
}

/// The request behind a fetch, if it is one that peers may make.
pub fn request_of(mut request: HttpRequest) -> Option<Request> {
    let parts = wire::from_pairs(std::mem::take(&mut request.headers))
        .and_then(|fields| Ok((request.into_parts()?, fields)));
    let (RequestParts { method, is_https, authority, path_and_query, version, client, .. }, fields) =
        parts.inspect_err(|error| tracing::debug!(%error, "a peer's request is malformed")).ok()?;
    let (scheme, peer) = (
        if is_https { Scheme::Https } else { Scheme::Http },
        SocketAddr::new(client.ip().to_canonical(), client.port()),
    );
    Some(Request { method, version, ..Request::get(scheme, authority, path_and_query, fields, peer) })
}

/// Builds the peer's reply from a stored object. `refills` allows fetching missing parts.
async fn stored(
    ctx: &RequestContext,
    object: &Arc<Object>,
    result: CacheResult,
    (arrived_ms, refills): (u64, bool),
) -> Result<PeerReply, Unreadable> {
    let request = &ctx.request;
    let mut status = StatusCode::from_u16(object.head.status).unwrap_or(StatusCode::OK);
    // Older releases stored cookies.
    let mut headers: FieldList =
        object.head.headers.iter().filter(|(name, _)| *name != b"set-cookie").collect();
    let part = match precondition::evaluate(&request.method, &request.fields, &object.head) {
        Precondition::NotModified => {
            // Send all fields, because they update the peer's copy.
            status = StatusCode::NOT_MODIFIED;
            None
        }
        Precondition::Failed => {
            status = StatusCode::PRECONDITION_FAILED;
            precondition::reduce_to_failed(&mut headers);
            None
        }
        Precondition::Proceed => part_for(ctx, object, &mut status, &mut headers),
    };
    ctx.personalise(&mut headers);
    let part = part.filter(|_| request.method != Method::HEAD && object.head.status != 204);
    let body = match part.clone() {
        Some(part) => read(ctx, object, part, refills).await?,
        None => stream::empty().boxed(),
    };
    let now = ctx.shared.clock.now_ms();
    let range = part.unwrap_or(0..0);
    let head = wire::Answer {
        status: status.as_u16(),
        headers: wire::to_pairs(headers),
        stored: Some(provenance(&object.head, &object.stamp, now, arrived_ms)),
        range: (range.start, range.end),
        cache_status: cache_status(ctx, &result, Some(object.head.ttl_ms(now).div_euclid(1_000))),
        source: result.origin.as_deref().unwrap_or(&ctx.shared.node).to_owned()
            + Asked::of_stored(&object.head).mark(),
    };
    Ok(PeerReply { head, body })
}

/// Selects the byte range to send and updates the head to match.
fn part_for(
    ctx: &RequestContext,
    object: &Object,
    status: &mut StatusCode,
    headers: &mut FieldList,
) -> Option<Range<u64>> {
    if let Some(part) = ctx.exchange().growing_part(*status, headers, &object.body) {
        *status = body::partial_head(headers, &part, None);
        return Some(part);
    }
    let total = object.body.total();
    match (ctx.exchange().ranges(*status, headers, total), total) {
        (Selected::One(part), Some(total)) => {
            *status = body::partial_head(headers, &part, Some(total));
            Some(part)
        }
        (Selected::Unsatisfiable, Some(total)) => {
            *status = body::unsatisfiable_head(headers, total);
            None
        }
        // The requester extracts multiple ranges itself.
        (_, Some(total)) => {
            headers.set_number("content-length", total);
            Some(0..ctx.end_of_whole(object, total))
        }
        (_, None) => {
            headers.remove("content-length");
            Some(0..u64::MAX)
        }
    }
}

/// Reads part of the body. If it may have gaps, the first bytes are read before the head is sent.
async fn read(
    ctx: &RequestContext,
    object: &Arc<Object>,
    part: Range<u64>,
    refills: bool,
) -> Result<Stream, Unreadable> {
    if let Some(whole) = object.body.inline() {
        let part = whole.slice(part.start as usize..whole.len().min(part.end as usize));
        return Ok(stream::iter([Ok(part)]).boxed());
    }
    let reader = FillingReader::new(Arc::clone(object), part, refills.then(|| Refill::of(ctx)));
    match Box::pin(reader.start()).await {
        Ok(stream) => Ok(stream),
        Err(error) => {
            tracing::debug!(%error, url = %object.url, request_id = ctx.requester.request_id, "a stored object cannot be read");
            Err(Unreadable(Arc::clone(object)))
        }
    }
}

/// An answer that is for the peer's client only.
fn uncacheable(ctx: &RequestContext, reply: Reply, mut result: CacheResult) -> PeerReply {
    result.fwd_status = Some(reply.status.as_u16());
    result.upper = reply.upper.clone();
    let mut headers = reply.headers;
    fields::remove_hop_by_hop(&mut headers);
    let is_bodiless = ctx.request.method == Method::HEAD || matches!(reply.status.as_u16(), 204 | 304);
    let part = headers.get(header::CONTENT_RANGE).and_then(ContentRange::parse);
    let range = part.map_or((0, u64::MAX), |part| (part.range.start, part.range.end));
    let head = wire::Answer {
        status: reply.status.as_u16(),
        headers: wire::to_pairs(headers),
        stored: None,
        range,
        cache_status: cache_status(ctx, &result, None),
        source: [&*reply.source, reply.asked.mark()].concat(),
    };
    let body = if is_bodiless { stream::empty().boxed() } else { respond::body_stream(reply.body, None) };
    PeerReply { head, body }
}

/// Describes when the response was fetched. It uses durations, because the peer's clock differs.
fn provenance(
    head: &StoredHead,
    stamp: &starling_proto::purge::Versions,
    now: u64,
    arrived_ms: u64,
) -> Provenance {
    Provenance {
        stamp: stamp.clone(),
        resident_ms: head.resident_ms(now),
        response_delay_ms: head.response_ms.saturating_sub(head.request_ms),
        initial_age_ms: head.initial_age_ms,
        fetched: head.request_ms >= arrived_ms,
    }
}

fn cache_status(ctx: &RequestContext, result: &CacheResult, ttl_s: Option<i64>) -> String {
    let member = result.hop(&ctx.shared.node, ttl_s).render();
    let member = member.to_str().unwrap_or_default();
    match &result.upper {
        Some(upper) => format!("{upper}, {member}"),
        None => member.to_owned(),
    }
}
