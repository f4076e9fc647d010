//! One stream of HTTP/2 or HTTP/3: a request in, a response out.
//!
//! Both versions carry the same messages. This module handles validation, timeouts and responses, and a [`Wire`]
//! handles the encoding.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`request`] | checks a request head |
//! | [`body`] | a request body |
//! | [`fast_path`] | answers that need no task of their own |

pub(super) mod body;
pub(super) mod fast_path;
pub(super) mod request;

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, StatusCode, Version,
    header::{CONTENT_LENGTH, CONTENT_TYPE, DATE},
};
use http_body_util::{BodyExt, Empty};
use starling_base::handler::{
    BodyError, ClientBody, ClientHead, ClientRequest, ClientResponse, ConnectionOptions, Handler, Interim,
};
use tokio::sync::mpsc;

use self::body::{BodySignals, ChunkSource, StreamBody};
use super::{
    client::{Client, Shared},
    forwarded,
    h1::date_now,
    refusal::Refusal,
    respond::{Abort, body_bytes, remove_connection_fields},
};

/// Interim responses that may wait; more are dropped.
const INTERIM_QUEUE: usize = 8;

/// The sending half of a stream.
pub(super) trait Wire: Send {
    /// Sends an interim response. A failure surfaces on the next send.
    fn inform(&mut self, status: StatusCode, headers: HeaderMap);

    /// Sends the head of the response; `is_last` if nothing follows it.
    fn head(
        &mut self,
        status: StatusCode,
        headers: HeaderMap,
        is_last: bool,
    ) -> impl Future<Output = Result<(), Abort>> + Send;

    /// Sends a piece of the body, as fast as the client takes it.
    fn piece(&mut self, piece: Bytes, is_last: bool) -> impl Future<Output = Result<(), Abort>> + Send;

    /// Ends a response that was not ended with `is_last`.
    fn end(&mut self, trailers: Option<HeaderMap>) -> impl Future<Output = Result<(), Abort>> + Send;

    /// Ready when the client does not want the response any more.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// Resets the stream, so that the client sees that the response is incomplete.
    fn reset(&mut self, cut: Abort);
}

/// How a stream ended, for abuse detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Answered,
    /// The client reset it.
    Cancelled,
}

/// Serves one stream, whose request has a body if `pieces` are there.
pub(super) async fn serve<W: Wire, P: ChunkSource, H: Handler>(
    head: Result<request::Head, Refusal>,
    is_head: bool,
    pieces: Option<P>,
    (wire, version): (&mut W, Version),
    client: &Client,
    handler: &H,
) -> End {
    let shared = &client.shared;
    let answered = match head {
        Ok(head) => answer(head, pieces, (&mut *wire, version), client, handler).await,
        Err(refusal) => Err(Some(refusal)),
    };
    match answered {
        Ok(response) => ended(send(response, wire, is_head).await, shared),
        Err(Some(refusal)) => {
            refuse(wire, refusal, shared, is_head).await;
            End::Answered
        }
        Err(None) => {
            shared.counters.client_aborts.increment();
            End::Cancelled
        }
    }
}

pub(super) fn pairs(headers: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    headers.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()))
}

pub(super) fn ended(sent: Result<(), Abort>, shared: &Shared) -> End {
    match sent.inspect_err(|abort| abort.count(&shared.counters)) {
        Err(Abort::ClientGone) => End::Cancelled,
        _ => End::Answered,
    }
}

/// Runs the handler. Returns `Err(None)` if the client cancelled.
async fn answer<W: Wire, P: ChunkSource, H: Handler>(
    head: request::Head,
    pieces: Option<P>,
    (wire, version): (&mut W, Version),
    client: &Client,
    handler: &H,
) -> Result<ClientResponse, Option<Refusal>> {
    let arrived = Instant::now();
    client.shared.counters.count_request(version);
    if pieces.is_none() {
        tokio::select! {
            biased;
            hit = fast_path::tiered(&head, version, client, handler) => if let Some(hit) = hit { return Ok(hit) },
            () = poll_fn(|cx| wire.poll_gone(cx)) => return Err(None),
        }
    }
    let news = Arc::new(BodySignals::default());
    let body = match pieces {
        Some(pieces) => {
            StreamBody::new(pieces, head.body_bytes, news.clone(), client.shared.clone()).boxed_unsync()
        }
        None => Empty::new().map_err(|never| match never {}).boxed_unsync(),
    };
    let (interim_sender, mut interim) = mpsc::channel(INTERIM_QUEUE);
    let mut owes_continue = head.expects_continue;
    let mut headers = head.headers;
    let (peer, scheme) =
        forwarded::of(client.peer, client.scheme, &mut headers, &client.shared.trusted_proxies);
    let options = ConnectionOptions::of(&headers, version, head.body_bytes);
    let head = ClientHead {
        method: head.method,
        scheme,
        authority: head.authority,
        path_and_query: head.path_and_query,
        version,
        headers,
        body_bytes: head.body_bytes,
        peer,
        interim: interim_sender,
        options,
    };
    let mut handling = pin!(handler.handle(ClientRequest { head, body, arrived }));
    let response = loop {
        tokio::select! {
            biased;
            response = &mut handling => break response,
            Some(next) = interim.recv() => inform(wire, next),
            () = news.changed.notified() => {
                if let Some(refusal) = news.fault() {
                    return Err(Some(refusal));
                }
                if news.is_asked_for() && std::mem::take(&mut owes_continue) {
                    inform(wire, Interim { status: StatusCode::CONTINUE, headers: HeaderMap::new() });
                }
            }
            () = poll_fn(|cx| wire.poll_gone(cx)) => return Err(None),
        }
    };
    while let Ok(next) = interim.try_recv() {
        inform(wire, next);
    }
    match news.fault() {
        Some(refusal) => Err(Some(refusal)),
        None => Ok(response),
    }
}

/// Sends an interim response (RFC 9113 section 8.1, RFC 9114 section 4.1). `101` exists in neither version.
fn inform(wire: &mut impl Wire, Interim { status, mut headers }: Interim) {
    if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
        remove_connection_fields(&mut headers);
        wire.inform(status, headers);
    }
}

async fn refuse(wire: &mut impl Wire, refusal: Refusal, shared: &Shared, is_head: bool) {
    shared.counters.refuse(refusal);
    let text = format!("{refusal}\n");
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CONTENT_LENGTH, text.len().into());
    headers.insert(DATE, date_now());
    // Failing means that the client has reset the stream, and is not waiting for a reason.
    if wire.head(refusal.status(), headers, is_head).await.is_ok() && !is_head {
        let _ = wire.piece(text.into(), true).await;
    }
}

async fn send<W: Wire>(mut response: ClientResponse, wire: &mut W, is_head: bool) -> Result<(), Abort> {
    let bytes = body_bytes(&response);
    let status = response.status;
    let has_no_body = is_head || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let mut headers = std::mem::take(&mut response.headers);
    remove_connection_fields(&mut headers);
    headers.entry(DATE).or_insert_with(date_now);
    match bytes {
        _ if status == StatusCode::NO_CONTENT => drop(headers.remove(CONTENT_LENGTH)),
        Some(bytes) if !has_no_body => drop(headers.insert(CONTENT_LENGTH, bytes.into())),
        _ => {}
    }
    let is_empty = has_no_body || bytes == Some(0);
    if let Err(cut) = wire.head(status, headers, is_empty).await {
        wire.reset(cut);
        return Err(cut);
    }
    if is_empty {
        response.body.finish();
        return Ok(());
    }
    send_body(wire, bytes, response.body).await
}

async fn send_body<W: Wire>(wire: &mut W, bytes: Option<u64>, mut body: ClientBody) -> Result<(), Abort> {
    if let Err(cut) = send_pieces(wire, bytes, &mut body).await {
        wire.reset(cut);
        return Err(cut);
    }
    body.finish();
    Ok(())
}

async fn send_pieces<W: Wire>(wire: &mut W, bytes: Option<u64>, body: &mut ClientBody) -> Result<(), Abort> {
    let mut left = bytes;
    while let Some(piece) = next(wire, body).await? {
        let piece = piece.map_err(|_| Abort::Source)?;
        let length = piece.len();
        if let Some(left) = &mut left {
            *left = left.checked_sub(length as u64).ok_or(Abort::Source)?;
        }
        let is_last = left == Some(0) && !body.may_have_trailers();
        wire.piece(piece, is_last).await?;
        body.sent(length);
        if is_last {
            return Ok(());
        }
    }
    if left.is_some_and(|left| left > 0) {
        return Err(Abort::Source);
    }
    wire.end(body.take_trailers()).await
}

/// The next piece of the body, unless the client resets the stream meanwhile.
async fn next<W: Wire>(
    wire: &mut W,
    body: &mut ClientBody,
) -> Result<Option<Result<Bytes, BodyError>>, Abort> {
    let mut next = pin!(body.next());
    poll_fn(|cx| match next.as_mut().poll(cx) {
        Poll::Ready(piece) => Poll::Ready(Ok(piece)),
        Poll::Pending => wire.poll_gone(cx).map(|()| Err(Abort::ClientGone)),
    })
    .await
}
