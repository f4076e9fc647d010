//! A response as the client sees it: preconditions, ranges, content coding, fields.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use starling_proto::{
    cache::{
        encoding::{self, Coding},
        fields,
        precondition::{self, Precondition},
        range::{self, ContentRange, Multipart, Piece, Selected},
        status::CACHE_STATUS,
    },
    ring::Hop,
};
use starling_store::Object;

use tokio::sync::oneshot;

use super::{
    Shared,
    cache_result::CacheResult,
    compress, fill, forward,
    mesh::Mesh,
    request::RequestContext,
    request_log::{Labels, LogEntry},
    service::Service,
    stream::{FillingReader, Refill},
    synthetic::Synthetic,
    types::{BodyError, ClientBody, ClientHead, ClientResponse},
    upstream::{Reply, ReplyBody, Requester},
};

const STARLING_DEBUG: HeaderName = HeaderName::from_static("starling-debug");

type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

/// The first bytes of this stored body could not be read. Nothing was sent.
pub struct Unreadable(pub Arc<Object>);

/// A response that is not yet attached to its log entry.
pub struct Delivery {
    status: StatusCode,
    headers: HeaderMap,
    body: ClientBody,
    result: CacheResult,
    ttl_s: Option<i64>,
}

impl Delivery {
    /// Adds this hop's fields and attaches the log entry.
    pub fn respond(mut self, ctx: &RequestContext, entry: LogEntry) -> ClientResponse {
        let shared = &ctx.shared;
        ctx.personalise(&mut self.headers);
        forward::edit(&mut self.headers, &ctx.service.settings.response_headers);
        add_cache_status_and_via(shared, &mut self.headers, &self.result, self.ttl_s, &ctx.request);
        let on_end = entry.decided(self.status, &self.result, ctx.labels());
        ClientResponse { status: self.status, headers: self.headers, body: self.body.with_on_end(on_end) }
    }
}

/// Builds the client's response from a stored object.
pub async fn object(
    ctx: &RequestContext,
    object: &Arc<Object>,
    result: CacheResult,
) -> Result<Delivery, Unreadable> {
    let now = ctx.shared.clock.now_ms();
    let mut delivery = Delivery {
        status: StatusCode::from_u16(object.head.status).unwrap_or(StatusCode::OK),
        headers: HeaderMap::new(),
        body: ClientBody::empty(),
        ttl_s: Some(object.head.ttl_ms(now).div_euclid(1_000)),
        result,
    };
    let request = &ctx.request;
    match precondition::evaluate(&request.method, &request.headers, &object.head) {
        Precondition::Proceed => {}
        Precondition::NotModified => {
            delivery.status = StatusCode::NOT_MODIFIED;
            delivery.headers = precondition::not_modified_headers(&object.head.headers.to_map());
            if compress::offered(ctx, object) {
                compress::validated(ctx, &mut delivery.headers);
            }
            add_age(object, &mut delivery.headers, now);
            return Ok(delivery);
        }
        Precondition::Failed => {
            delivery.status = StatusCode::PRECONDITION_FAILED;
            delivery.headers = precondition::failed_headers(&object.head.headers.to_map());
            delivery.headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
            return Ok(delivery);
        }
    }
    let offered = compress::offered(ctx, object);
    let chosen = if offered { compress::choose(ctx, object).await } else { None };
    let object = chosen.as_ref().unwrap_or(object);
    delivery.headers = object.head.headers.to_map();
    if offered {
        encoding::add_vary_accept_encoding(&mut delivery.headers);
    }
    debug(ctx, object, &mut delivery.headers);
    add_age(object, &mut delivery.headers, now);
    let total = object.body.total();
    let selected = select(ctx, object, total);
    body(ctx, object, total, selected, &mut delivery).await?;
    Ok(delivery)
}

/// Which part of the object this request gets (RFC 9110 section 14.2).
pub fn select(ctx: &RequestContext, object: &Object, total: Option<u64>) -> Selected {
    let headers = &ctx.request.headers;
    match total {
        Some(total)
            if object.head.status == 200
                && object.coding == Coding::Identity
                && precondition::if_range_holds(headers, &object.head) =>
        {
            range::select(&ctx.request.method, headers, total)
        }
        _ => Selected::Whole,
    }
}

async fn body(
    ctx: &RequestContext,
    object: &Arc<Object>,
    total: Option<u64>,
    selected: Selected,
    delivery: &mut Delivery,
) -> Result<(), Unreadable> {
    let headers = &mut delivery.headers;
    match (selected, total) {
        (Selected::One(part), Some(total)) => {
            delivery.status = partial_head(headers, &part, total);
            delivery.body = read(ctx, object, part).await?;
        }
        (Selected::Many(parts), Some(total)) => {
            delivery.status = StatusCode::PARTIAL_CONTENT;
            let of_parts = headers.get(header::CONTENT_TYPE).cloned();
            let multipart = Multipart::new(parts, total, of_parts, rand::random());
            headers.insert(header::CONTENT_TYPE, multipart.content_type());
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(multipart.content_length()));
            delivery.body = read_parts(ctx, object, &multipart);
        }
        (Selected::Unsatisfiable, Some(total)) => delivery.status = unsatisfiable_head(headers, total),
        _ => whole(ctx, object, total, delivery).await?,
    }
    Ok(())
}

/// Turns the fields of a whole response into those of one range, and returns its status.
pub fn partial_head(headers: &mut HeaderMap, part: &Range<u64>, total: u64) -> StatusCode {
    headers.insert(header::CONTENT_RANGE, ContentRange { range: part.clone(), total: Some(total) }.render());
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(part.end - part.start));
    StatusCode::PARTIAL_CONTENT
}

/// The same for a range that lies outside the body.
pub fn unsatisfiable_head(headers: &mut HeaderMap, total: u64) -> StatusCode {
    for name in [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::ETAG, header::LAST_MODIFIED] {
        headers.remove(name);
    }
    headers.insert(header::CONTENT_RANGE, range::unsatisfied(total));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
    StatusCode::RANGE_NOT_SATISFIABLE
}

fn read_parts(ctx: &RequestContext, object: &Arc<Object>, multipart: &Multipart) -> ClientBody {
    let pieces: Vec<Stream> = multipart
        .pieces()
        .map(|piece| match piece {
            Piece::Frame(bytes) => stream::once(async move { Ok(bytes) }).boxed(),
            Piece::Body(part) => filling(ctx, object, part).into_stream(Vec::new()),
        })
        .collect();
    ClientBody::stream(stream::iter(pieces).flatten().boxed(), Some(multipart.content_length()))
}

async fn whole(
    ctx: &RequestContext,
    object: &Arc<Object>,
    total: Option<u64>,
    delivery: &mut Delivery,
) -> Result<(), Unreadable> {
    if matches!(object.head.status, 204 | 304) {
        return Ok(());
    }
    match total {
        Some(total) => {
            delivery.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(total));
        }
        None => {
            delivery.headers.remove(header::CONTENT_LENGTH);
        }
    }
    if ctx.request.method == Method::HEAD {
        return Ok(());
    }
    delivery.body = match object.body.inline() {
        Some(bytes) => ClientBody::full(bytes),
        None => read(ctx, object, 0..total.unwrap_or(u64::MAX)).await?,
    };
    Ok(())
}

/// Reads part of the body. If it may have gaps, the first bytes are read before the head is sent, so that a damaged
/// object can still become a miss.
async fn read(
    ctx: &RequestContext,
    object: &Arc<Object>,
    range: Range<u64>,
) -> Result<ClientBody, Unreadable> {
    let bytes = (range.end != u64::MAX).then(|| range.end - range.start);
    if let Some(inline) = object.body.inline() {
        let (start, end) = (usize::try_from(range.start), usize::try_from(range.end));
        if let (Ok(start), Ok(end)) = (start, end)
            && end <= inline.len()
        {
            return Ok(ClientBody::full(inline.slice(start..end)));
        }
    }
    match filling(ctx, object, range).start(object.body.is_arriving()).await {
        Ok(stream) => Ok(ClientBody::stream(stream, bytes)),
        Err(error) => {
            tracing::debug!(%error, url = %object.url, request_id = ctx.requester.request_id, "a stored object cannot be read");
            Err(Unreadable(Arc::clone(object)))
        }
    }
}

fn filling(ctx: &RequestContext, object: &Arc<Object>, range: Range<u64>) -> FillingReader {
    FillingReader::new(Arc::clone(object), range, Some(Refill::of(ctx)))
}

/// Builds a response that is for this client only.
pub fn uncacheable(
    ctx: &RequestContext,
    reply: Reply,
    mut result: CacheResult,
    entry: LogEntry,
) -> ClientResponse {
    let given = reply.shared().map(|_| reply.age_ms(ctx.shared.clock.now_ms()));
    let Reply { status, mut headers, mut body, source, upper, .. } = reply;
    result.fwd_status = Some(status.as_u16());
    result.origin = Some(source);
    result.upper = upper;
    if let Some(age_ms) = given {
        // A peer sends all stored fields and no `Age`.
        if status == StatusCode::NOT_MODIFIED {
            let cookies = headers.get_all(header::SET_COOKIE).iter().cloned().collect::<Vec<_>>();
            headers = precondition::not_modified_headers(&headers);
            headers.extend(cookies.into_iter().map(|cookie| (header::SET_COOKIE, cookie)));
        }
        headers.insert(header::AGE, HeaderValue::from(age_ms / 1_000));
    }
    let mut bytes = fill::content_length(&headers);
    fields::strip_hop_by_hop(&mut headers);
    fields::strip_for_client(&mut headers);
    if let Some(tunnel) = body.take_tunnel() {
        forward::edit(&mut headers, &ctx.service.settings.response_headers);
        add_cache_status_and_via(&ctx.shared, &mut headers, &result, None, &ctx.request);
        let on_end = entry.decided(status, &result, ctx.labels());
        return ClientResponse { status, headers, body: ClientBody::tunnel(tunnel).with_on_end(on_end) };
    }
    // A failed gRPC call has this form, and its client expects the head to end the stream.
    let is_over = bytes.is_none() && body.is_over();
    let (mut stream, trailers) = body_stream(body);
    if let Some(coding) = compress::for_pass(ctx, status, &headers, bytes) {
        headers = encoding::encoded_headers(&headers, coding);
        stream = compress::encode(stream, coding);
        bytes = None;
    }
    if ctx.request.method == Method::HEAD {
        bytes = None;
        stream = stream::empty().boxed();
    }
    forward::edit(&mut headers, &ctx.service.settings.response_headers);
    add_cache_status_and_via(&ctx.shared, &mut headers, &result, None, &ctx.request);
    let bodiless = is_over || ctx.request.method == Method::HEAD || matches!(status.as_u16(), 204 | 304);
    let body = match bodiless {
        true => ClientBody::empty(),
        false if ctx.request.options.trailers => ClientBody::stream(stream, bytes).with_trailers(trailers),
        false => ClientBody::stream(stream, bytes),
    };
    let on_end = entry.decided(status, &result, ctx.labels());
    ClientResponse { status, headers, body: body.with_on_end(on_end) }
}

/// Splits a body into a stream and its trailers.
pub fn body_stream(body: ReplyBody) -> (Stream, oneshot::Receiver<HeaderMap>) {
    let (sender, trailers) = oneshot::channel();
    let stream = stream::unfold(Some((body, sender)), |state| async move {
        let (mut body, sender) = state?;
        match body.next().await {
            Some(Ok(chunk)) => Some((Ok(chunk), Some((body, sender)))),
            Some(Err(error)) => Some((Err(BodyError(error.to_string().into())), None)),
            None => {
                if let Some(mut trailers) = body.trailers() {
                    fields::strip_trailers(&mut trailers);
                    // The receiver is gone if trailers are not wanted.
                    let _ = sender.send(trailers);
                }
                None
            }
        }
    });
    (stream.boxed(), trailers)
}

pub fn answer(
    shared: &Shared,
    request: &ClientHead,
    answer: Synthetic,
    entry: LogEntry,
    labels: Labels<'_>,
) -> ClientResponse {
    let (status, mut headers, body, result) = answer.into_parts();
    add_cache_status_and_via(shared, &mut headers, &result, None, request);
    let on_end = entry.decided(status, &result, labels);
    let body = if request.method == Method::HEAD { ClientBody::empty() } else { body };
    ClientResponse { status, headers, body: body.with_on_end(on_end) }
}

/// Every use of a stored response carries `Age` (RFC 9111 section 5.1).
fn add_age(object: &Object, headers: &mut HeaderMap, now: u64) {
    fields::strip_for_client(headers);
    headers.insert(header::AGE, HeaderValue::from(object.head.age_ms(now) / 1_000));
}

/// See RFC 9211 and RFC 9110 section 7.6.3.
fn add_cache_status_and_via(
    shared: &Shared,
    headers: &mut HeaderMap,
    result: &CacheResult,
    ttl_s: Option<i64>,
    request: &ClientHead,
) {
    if let Some(upper) = result.upper.as_deref().and_then(|upper| HeaderValue::from_str(upper).ok()) {
        headers.append(CACHE_STATUS, upper);
    }
    result.hop(&shared.node, ttl_s).append_to(headers);
    headers.append(header::VIA, shared.via.member(request.version));
}

fn is_debugged(service: Option<&Service>, request: &ClientHead) -> bool {
    request.headers.get(STARLING_DEBUG).is_some_and(|value| value == "1")
        && (service.is_some_and(|service| service.settings.debug) || request.peer.ip().is_loopback())
}

/// Adds the ids of the request and of its trace to `Starling-Debug`, whatever the response is.
pub fn debug_ids(
    service: Option<&Service>,
    request: &ClientHead,
    requester: &Requester,
    headers: &mut HeaderMap,
) {
    if !is_debugged(service, request) {
        return;
    }
    let parts = [
        headers.get(STARLING_DEBUG).and_then(|value| value.to_str().ok()).map(str::to_owned),
        Some(format!("request_id={}", requester.request_id)),
        requester.span.map(|span| format!("trace_id={}", span.trace_hex())),
    ];
    if let Ok(value) = HeaderValue::from_str(&parts.into_iter().flatten().collect::<Vec<_>>().join("; ")) {
        headers.insert(STARLING_DEBUG, value);
    }
}

/// Answers `Starling-Debug: 1` with the object's placement and the applied purge versions.
fn debug(ctx: &RequestContext, object: &Object, headers: &mut HeaderMap) {
    if !is_debugged(Some(&ctx.service), &ctx.request) {
        return;
    }
    let place = |versions: &starling_proto::purge::Versions| {
        let places: Vec<String> = versions.iter().map(|(region, at)| format!("{region}/{at}")).collect();
        places.join(" ")
    };
    let node = &ctx.shared.node;
    let (owner, shield, hop, candidates) = match &ctx.shared.mesh {
        Some(mesh) => {
            let view = mesh.view();
            let plan = mesh.plan(&view, &ctx.service, ctx.key.key, Hop::Client);
            let candidates: Vec<String> =
                plan.candidates.iter().map(|candidate| Mesh::describe(&view, *candidate)).collect();
            let owner = view.ring.owner(&ctx.key.key).unwrap_or(view.me);
            // Without a shield, the owner contacts the origin.
            let shield_region = ctx.service.settings.shield_region.as_ref();
            let shield = mesh.shields().shield(shield_region, &ctx.key.key).unwrap_or(owner);
            (view.name_of(&owner), view.name_of(&shield), plan.hop, candidates.join(" "))
        }
        None => (node.clone(), node.clone(), Hop::Shield, "origin".to_owned()),
    };
    let text = format!(
        "key={}; stamp=\"{}\"; versions=\"{}\"; trust={}; owner=\"{owner}\"; shield=\"{shield}\"; hop={}; ways=\"{candidates}\"",
        ctx.key.key,
        place(&object.stamp),
        place(&ctx.shared.store.stamp()),
        ctx.shared.trust_label(),
        match hop {
            Hop::Client => "client",
            Hop::Owner => "owner",
            Hop::Shield | Hop::Origin => "shield",
        },
    );
    if let Ok(value) = HeaderValue::from_str(&text) {
        headers.insert(STARLING_DEBUG, value);
    }
}
