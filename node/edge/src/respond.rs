//! Turns the results of the state machine into responses, whose bodies may still have to arrive.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::{
    future::Either,
    stream::{self, BoxStream, StreamExt},
};
use http::{HeaderMap, Method, StatusCode};
use starling_proto::{
    FieldList,
    cache::{
        encoding::{self, Coding},
        fields, precondition,
        range::{Multipart, Piece},
    },
};
use starling_store::Object;
use tokio::sync::oneshot;

use super::{
    blocks::{FillingReader, Refill},
    cache_result::CacheResult,
    compress,
    content::{decoded, recipe},
    fill, hit,
    pipeline::{
        Delivery,
        body::{Content, client_fields, is_shown, partial_head},
        deliver,
    },
    request::RequestContext,
    types::{BodyError, ClientBody},
    upstream::{Reply, ReplyBody},
};

type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

/// The gaps of this many pieces of a multipart body, every second of which is a range, are fetched side by side.
const PIECES_AT_ONCE: usize = 16;

/// The first bytes of this stored body could not be read. Nothing was sent.
pub struct Unreadable(pub Arc<Object>);

/// Builds the client's response from a stored object.
pub async fn object(
    ctx: &RequestContext,
    object: &Arc<Object>,
    result: CacheResult,
) -> Result<Delivery, Unreadable> {
    let (exchange, now) = (ctx.exchange(), ctx.shared.clock.now_ms());
    let mut response =
        Delivery::stored(&object.head, client_fields(object.head.headers.iter(), &ctx.request), result, now);
    if let Some(coding) = exchange
        .coding_to_undo(&response.fields)
        .filter(|_| object.body.total() != Some(0) && exchange.can_read(&response.fields))
    {
        Box::pin(decode(ctx, object, coding, &mut response)).await?;
    } else if let Some(coding) =
        exchange.negotiate(&mut response, object.body.total(), object.head.response_ms)
    {
        let sibling = if coding == Coding::Identity {
            None
        } else {
            Box::pin(compress::choose(ctx, object, coding)).await
        };
        sibling.iter().for_each(|sibling| response.use_sibling(&sibling.head, &ctx.request, now));
        let object = sibling.as_ref().unwrap_or(object);
        deliver::describe(exchange, object, &mut response.fields);
        let content = match exchange.growing_part(response.status, &response.fields, &object.body) {
            Some(part) => {
                response.status = partial_head(&mut response.fields, &part, None);
                Content::Part(part)
            }
            None => exchange.content(&mut response, object.body.total()),
        };
        match content {
            Content::None => {}
            Content::Part(part) => response.body = read(ctx, object, part).await?,
            Content::Parts(multipart) => response.body = read_parts(ctx, object, &multipart),
        }
    }
    ctx.personalise(&mut response.fields);
    Ok(response)
}

/// Gives the response the whole body without the origin's coding. Its length is unknown, so it has no ranges.
async fn decode(
    ctx: &RequestContext,
    object: &Arc<Object>,
    coding: Coding,
    response: &mut Delivery,
) -> Result<(), Unreadable> {
    let exchange = ctx.exchange();
    encoding::mark_encoded(&mut response.fields, coding);
    response.fields.remove("content-encoding");
    deliver::describe(exchange, object, &mut response.fields);
    if exchange.apply_preconditions(response, object.head.response_ms)
        && ctx.request.method != Method::HEAD
        && object.head.status != 204
    {
        let body = compress::chunks(read(ctx, object, 0..object.body.total().unwrap_or(u64::MAX)).await?);
        let body = decoded(Some(coding.as_str().as_bytes()), body).expect("the coding is known");
        response.body =
            compress::encode(exchange, response.status, &mut response.fields, ClientBody::stream(body, None));
    }
    Ok(())
}

fn read_parts(ctx: &RequestContext, object: &Arc<Object>, multipart: &Multipart) -> ClientBody {
    let pieces: Vec<_> = multipart
        .pieces()
        .map(|piece| match piece {
            Piece::Frame(bytes) => Either::Left(bytes),
            Piece::Body(part) => Either::Right(filling(ctx, object, part)),
        })
        .collect();
    let begin = |piece: Either<Bytes, FillingReader>| match piece {
        Either::Left(bytes) => stream::iter([Ok(bytes)]).boxed(),
        Either::Right(mut reader) => {
            reader.look_ahead();
            reader.into_stream()
        }
    };
    let begun = stream::iter(pieces).map(begin).chunks(PIECES_AT_ONCE).flat_map(stream::iter);
    ClientBody::stream(begun.flatten().boxed(), Some(multipart.content_length()))
}

/// Reads part of the body. If it may have gaps, the first bytes are read before the head is sent, so that a damaged
/// object can still become a miss.
async fn read(
    ctx: &RequestContext,
    object: &Arc<Object>,
    range: Range<u64>,
) -> Result<ClientBody, Unreadable> {
    let bytes = (range.end != u64::MAX).then(|| range.end - range.start);
    if let Some(body) = bytes.and_then(|_| hit::from_memory(&object.body, range.clone())) {
        return Ok(body);
    }
    match Box::pin(filling(ctx, object, range).start_body(bytes, ctx.request.takes_file)).await {
        Ok(body) => Ok(body),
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
pub fn uncacheable(ctx: &RequestContext, reply: Reply, mut result: CacheResult) -> Delivery {
    let age_ms = reply.shared().map(|_| reply.age_ms(ctx.shared.clock.now_ms()));
    let Reply { status, headers: mut fields, mut body, source, upper, response_ms, .. } = reply;
    (result.fwd_status, result.origin, result.upper) = (Some(status.as_u16()), Some(source), upper);
    let bytes = fill::content_length(&fields);
    fields.retain(|name| is_shown(name, &ctx.request));
    if let Some(age_ms) = age_ms {
        // A peer sends all stored fields and no `Age`.
        if status == StatusCode::NOT_MODIFIED {
            let cookies: FieldList = fields.iter().filter(|(name, _)| *name == b"set-cookie").collect();
            precondition::reduce_to_not_modified(&mut fields);
            fields.extend(cookies.iter());
        }
        fields.set_number("age", age_ms / 1_000);
    }
    if status == StatusCode::NOT_MODIFIED
        && precondition::lists_weakened(&ctx.request.fields, "if-none-match")
    {
        precondition::weaken_etag(&mut fields);
    }
    fields::remove_hop_by_hop(&mut fields);
    // A failed gRPC call has no length and no body, and its client expects the head to end the stream.
    let is_over = bytes.is_none() && body.is_over();
    let body = if let Some(tunnel) = body.take_tunnel() {
        ClientBody::tunnel(tunnel)
    } else if is_over || ctx.request.method == Method::HEAD || matches!(status.as_u16(), 204 | 304) {
        if compress::is_compressible(&ctx.service, status.as_u16(), &fields, bytes) {
            encoding::vary_by_coding(&mut fields);
        }
        ClientBody::empty()
    } else if let Some(whole) = bytes.and_then(|_| body.take_whole()) {
        compress::encode(ctx.exchange(), status, &mut fields, ClientBody::full(whole))
    } else {
        let (trailers, receiver) = ctx.request.options.trailers.then(oneshot::channel).unzip();
        let body = ClientBody::stream(body_stream(body, trailers), bytes);
        let body = compress::encode(ctx.exchange(), status, &mut fields, body);
        receiver.into_iter().fold(body, ClientBody::with_trailers)
    };
    let mut delivery = Delivery { status, fields, body, result, ttl_s: None };
    // The origin was asked for the whole original, and has not seen the client's conditions.
    if recipe::is_derived(&ctx.request) && !ctx.exchange().apply_preconditions(&mut delivery, response_ms) {
        delivery.body = ClientBody::empty();
    }
    delivery
}

/// Streams a body, and then sends its trailers to `trailers`.
pub fn body_stream(body: ReplyBody, trailers: Option<oneshot::Sender<HeaderMap>>) -> Stream {
    let stream = stream::unfold(Some((Box::new(body), trailers)), |state| async move {
        let (mut body, sender) = state?;
        match body.next().await {
            Some(Ok(chunk)) => Some((Ok(chunk), Some((body, sender)))),
            Some(Err(error)) => Some((Err(BodyError(error.to_string().into())), None)),
            None => {
                let (sender, mut trailers) = sender.zip(body.trailers())?;
                fields::strip_trailers(&mut trailers);
                // The client may have left.
                let _ = sender.send(trailers);
                None
            }
        }
    });
    stream.boxed()
}
