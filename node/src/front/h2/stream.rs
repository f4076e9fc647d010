//! One stream, as the `h2` crate has it.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use tokio::time::Instant;

use crate::{
    edge::types::{ClientBody, Handler},
    front::{
        client::{Client, Shared},
        respond::Abort,
        slow_reader::SlowReaderGuard,
        stream::{
            self, End, Wire,
            body::{self, ChunkSource},
            request::{self, Pseudo},
        },
        timer::Timer,
    },
};

/// How much of the window is asked for at a time.
const ASK_BYTES_MAX: usize = 128 << 10;

/// Serves one stream.
pub(super) async fn serve<H: Handler>(
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    client: Arc<Client>,
    handler: H,
) -> End {
    let (parts, stream) = request.into_parts();
    let is_head = parts.method == Method::HEAD;
    let pieces = (!stream.is_end_stream()).then_some(Body(stream));
    let head = request::read(parts.method, Pseudo::of(&parts.uri), parts.headers, pieces.is_some(), &client);
    let mut sender = ResponseSender::new(Stage::Waiting(respond), &client.shared);
    stream::serve(head, is_head, pieces, (&mut sender, Version::HTTP_2), &client, &handler).await
}

/// Sends a body whose head is sent.
pub(super) async fn finish(stream: SendStream<Bytes>, body: ClientBody, client: Arc<Client>) -> End {
    let mut sender = ResponseSender::new(Stage::Sending(stream), &client.shared);
    stream::finish(&mut sender, body, &client.shared).await
}

/// What comes of a request after its head.
struct Body(RecvStream);

impl ChunkSource for Body {
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, body::Truncated>>> {
        Poll::Ready(match ready!(self.0.poll_data(cx)) {
            Some(Ok(bytes)) => {
                // Failing means that the stream is over, which its next piece will say.
                let _ = self.0.flow_control().release_capacity(bytes.len());
                Some(Ok(bytes))
            }
            Some(Err(_)) => Some(Err(body::Truncated)),
            // Trailers go no further, but malformed ones make the whole request malformed.
            None => ready!(self.0.poll_trailers(cx)).err().map(|_| Err(body::Truncated)),
        })
    }

    fn is_over(&self) -> bool {
        self.0.is_end_stream()
    }
}

/// The way back to the client.
struct ResponseSender<'a> {
    stage: Stage,
    shared: &'a Shared,
    timer: Timer,
    rate_guard: SlowReaderGuard,
}

enum Stage {
    /// The head is not sent yet.
    Waiting(SendResponse<Bytes>),
    Sending(SendStream<Bytes>),
}

impl<'a> ResponseSender<'a> {
    fn new(stage: Stage, shared: &'a Shared) -> Self {
        Self { stage, shared, timer: Timer::default(), rate_guard: SlowReaderGuard::default() }
    }

    fn sending(&mut self) -> Result<&mut SendStream<Bytes>, Abort> {
        match &mut self.stage {
            Stage::Sending(stream) => Ok(stream),
            Stage::Waiting(_) => Err(Abort::ClientGone),
        }
    }

    /// Waits until the client takes more.
    async fn capacity(&mut self) -> Result<usize, Abort> {
        let Stage::Sending(stream) = &mut self.stage else { return Err(Abort::ClientGone) };
        self.timer.set(self.shared.limits.write_idle_timeout);
        let since = Instant::now();
        let capacity = poll_fn(|cx| match stream.poll_capacity(cx) {
            Poll::Ready(Some(Ok(bytes))) => Poll::Ready(Ok(bytes)),
            Poll::Ready(Some(Err(_)) | None) => Poll::Ready(Err(Abort::ClientGone)),
            Poll::Pending => self.timer.poll_expired(cx).map(|()| Err(Abort::WriteIdle)),
        })
        .await?;
        self.timer.clear();
        self.rate_guard.waited(since.elapsed());
        if self.rate_guard.reads_too_slowly(&self.shared.limits) {
            return Err(Abort::WriteRate);
        }
        Ok(capacity)
    }
}

impl Wire for ResponseSender<'_> {
    fn inform(&mut self, status: StatusCode, headers: HeaderMap) {
        if let Stage::Waiting(respond) = &mut self.stage {
            let _ = respond.send_informational(head(status, headers));
        }
    }

    async fn head(&mut self, status: StatusCode, headers: HeaderMap, is_last: bool) -> Result<(), Abort> {
        let Stage::Waiting(respond) = &mut self.stage else { return Err(Abort::ClientGone) };
        let stream = respond.send_response(head(status, headers), is_last).map_err(|_| Abort::ClientGone)?;
        self.stage = Stage::Sending(stream);
        Ok(())
    }

    async fn piece(&mut self, mut piece: Bytes, is_last: bool) -> Result<(), Abort> {
        while !piece.is_empty() {
            let stream = self.sending()?;
            stream.reserve_capacity(piece.len().min(ASK_BYTES_MAX));
            let capacity = match stream.capacity() {
                0 => self.capacity().await?,
                capacity => capacity,
            };
            let part = piece.split_to(capacity.min(piece.len()));
            self.rate_guard.moved(part.len());
            let is_last = is_last && piece.is_empty();
            self.sending()?.send_data(part, is_last).map_err(|_| Abort::ClientGone)?;
        }
        Ok(())
    }

    async fn end(&mut self, trailers: Option<HeaderMap>) -> Result<(), Abort> {
        let stream = self.sending()?;
        let ended = match trailers {
            Some(trailers) => stream.send_trailers(trailers),
            None => stream.send_data(Bytes::new(), true),
        };
        ended.map_err(|_| Abort::ClientGone)
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.stage {
            Stage::Waiting(respond) => respond.poll_reset(cx).map(drop),
            Stage::Sending(stream) => stream.poll_reset(cx).map(drop),
        }
    }

    fn reset(&mut self, cut: Abort) {
        let reason = match cut {
            Abort::ClientGone => return,
            Abort::WriteIdle | Abort::WriteRate => Reason::CANCEL,
            Abort::Source => Reason::INTERNAL_ERROR,
        };
        if let Stage::Sending(stream) = &mut self.stage {
            stream.send_reset(reason);
        }
    }
}

fn head(status: StatusCode, headers: HeaderMap) -> Response<()> {
    let mut head = Response::new(());
    *head.status_mut() = status;
    *head.headers_mut() = headers;
    head
}
