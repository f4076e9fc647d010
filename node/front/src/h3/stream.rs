//! One request stream on `quinn`.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use http::{Method, StatusCode, Version};
use quinn::SendStream;
use starling_base::handler::{ClientBody, Response};
use starling_proto::{
    FieldList,
    http3::{Code, fields::Writer, request::CheckedHead},
};
use tokio::time::{Instant, timeout};

use super::{
    Link, number,
    request_reader::{Fault, RequestReader},
    upload::{self, RequestBody},
};
use crate::{
    refusal::Refusal,
    respond::Abort,
    slow_reader::SlowReaderGuard,
    stream::{self, End, Started, Wire},
    timer::Timer,
};

/// A request head, or why there is none.
type Head = Result<CheckedHead, Fault>;

/// How far a stream got without a task.
#[allow(clippy::large_enum_variant, reason = "it is taken apart at once")]
pub(super) enum Answer {
    /// The response was sent or cancelled.
    Ended(End),
    /// The response is partly sent, and the rest waits for the client.
    Waits(ResponseSender, ClientBody),
    /// The response is not all there.
    Started(ResponseSender, Started),
    /// The request has not all arrived, or must wait for the handshake.
    Incomplete(ResponseSender, RequestReader, Option<Head>),
}

/// Takes a stream as far as it gets without waiting.
pub(super) fn begin(mut sender: ResponseSender, mut arriving: RequestReader) -> Answer {
    // The task that continues the stream polls again with a real waker.
    let mut cx = Context::from_waker(Waker::noop());
    let mut head = match arriving.poll_head(&mut cx) {
        Poll::Ready(Ok(head)) => head,
        Poll::Ready(fault) => return Answer::Incomplete(sender, arriving, Some(fault)),
        Poll::Pending => return Answer::Incomplete(sender, arriving, None),
    };
    if !head.method.is_safe() || arriving.poll_is_over(&mut cx) != Poll::Ready(true) {
        return Answer::Incomplete(sender, arriving, Some(Ok(head)));
    }
    let link = Arc::clone(&sender.link);
    if arriving.is_early() {
        mark_early(&mut head, &link);
    }
    link.outbox.lock().scheduler.open(sender.id, &head.fields);
    let started = Started::new(Ok(head), false, Version::HTTP_3, &link.client);
    let (Response { status, fields, body }, data) = match started.into_whole(&link.client) {
        Ok(whole) => whole,
        Err(started) => return Answer::Started(sender, started),
    };
    let mut writer = headers_frame(Some(status), &fields);
    if !data.is_empty() {
        sender.prioritise(&fields);
        writer.begin_data(data.len());
    }
    match sender.send([writer.take(), data]) {
        Poll::Ready(Ok(())) => {
            sender.finish(body);
            Answer::Ended(End::Answered)
        }
        Poll::Ready(Err(abort)) => Answer::Ended(stream::ended(Err(abort), &link.client.shared)),
        Poll::Pending => Answer::Waits(sender, body),
    }
}

/// Serves a request without a body, whose response has to wait.
pub(super) async fn resume(mut sender: ResponseSender, started: Started) -> End {
    let link = Arc::clone(&sender.link);
    stream::serve(started, None::<RequestBody>, &mut sender, &link.client).await
}

/// Sends the rest of a response from memory.
pub(super) async fn finish(mut sender: ResponseSender, body: ClientBody) -> End {
    let sent = sender.flush().await;
    match sent {
        Ok(()) => sender.finish(body),
        Err(cut) => sender.reset(cut),
    }
    stream::ended(sent, &sender.link.client.shared)
}

/// Serves one stream, whose head may have been read.
pub(super) async fn serve(
    mut sender: ResponseSender,
    mut arriving: RequestReader,
    head: Option<Head>,
) -> End {
    let link = Arc::clone(&sender.link);
    let head_timeout = link.client.shared.limits.head_timeout;
    let head = match head {
        Some(head) => head,
        None => timeout(head_timeout, poll_fn(|cx| arriving.poll_head(cx)))
            .await
            .unwrap_or(Err(Fault::Refused(Refusal::HeadTimeout))),
    };
    let (started, has_body) = match head {
        Ok(mut head) => {
            if arriving.is_early() && !mark_early(&mut head, &link) && !link.is_proven().await {
                return End::Cancelled;
            }
            link.outbox.lock().scheduler.open(sender.id, &head.fields);
            match has_body(&mut arriving, &head, head_timeout).await {
                Ok(has_body) => (Started::new(Ok(head), has_body, Version::HTTP_3, &link.client), has_body),
                Err(refusal) => (Started::refused(refusal, head.method == Method::HEAD), false),
            }
        }
        Err(Fault::Refused(refusal)) => (Started::refused(refusal, false), false),
        Err(Fault::Stream(code)) => {
            sender.end_with(code);
            return End::Cancelled;
        }
        Err(Fault::Gone) => return End::Cancelled,
    };
    let body = has_body.then(|| RequestBody::new(arriving, started.body_bytes(), Arc::clone(&link)));
    tokio::select! {
        biased;
        end = stream::serve(started, body, &mut sender, &link.client) => end,
        never = upload::keep_room(&link), if has_body => match never {},
    }
}

/// 0-RTT data may be a replay (RFC 8470). Safe requests proceed at once, marked with `Early-Data`. Returns false
/// for the others, which must wait for the handshake.
///
/// Origins that ignore `Early-Data` get these requests too. A ticket is valid once and at one node, so only the client
/// can repeat them, as it may with any GET.
fn mark_early(head: &mut CheckedHead, link: &Link) -> bool {
    link.client.shared.counters.http3_early.increment();
    if head.method.is_safe() {
        head.fields.set("early-data", "1");
    }
    head.method.is_safe()
}

/// Some clients end the stream shortly after the head. That must not be mistaken for a body of unknown length.
async fn has_body(
    arriving: &mut RequestReader,
    head: &CheckedHead,
    time_limit: Duration,
) -> Result<bool, Refusal> {
    let is_over = poll_fn(|cx| arriving.poll_is_over(cx));
    if head.method.is_safe() && !head.fields.has("content-length") {
        return timeout(time_limit, is_over).await.map(|is_over| !is_over).map_err(|_| Refusal::HeadTimeout);
    }
    Ok(is_over.now_or_never() != Some(true))
}

/// Encodes a head, or trailers if there is no status.
fn headers_frame(status: Option<StatusCode>, fields: &FieldList) -> Writer {
    let mut writer = Writer::default();
    writer.begin();
    stream::lines(status.as_ref(), fields).for_each(|(name, value)| writer.field(name, value));
    writer.end();
    writer
}

/// The sending half of a stream. Dropping it early resets the stream, so that a truncated response does not look
/// complete.
pub(super) struct ResponseSender {
    /// The stream's id in the connection's outbox.
    id: u64,
    link: Arc<Link>,
    gone: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    timer: Timer,
    rate_guard: SlowReaderGuard,
    /// The bytes that `rate_guard` knows of.
    counted_bytes: u64,
}

impl ResponseSender {
    pub(super) fn new(stream: SendStream, link: Arc<Link>) -> Self {
        let id = link.outbox.lock().insert(stream);
        Self {
            id,
            link,
            gone: None,
            timer: Timer::default(),
            rate_guard: SlowReaderGuard::default(),
            counted_bytes: 0,
        }
    }

    /// Hands pieces to the outbox. If the result is pending, [`Self::flush`] must precede the next ones.
    fn send(&self, pieces: [Bytes; 2]) -> Poll<Result<(), Abort>> {
        let mut outbox = self.link.outbox.lock();
        outbox.send(self.id, pieces);
        outbox.poll_flushed(&Context::from_waker(Waker::noop()), self.id)
    }

    /// Writes all pieces, as fast as the client takes them.
    async fn write(&mut self, pieces: [Bytes; 2]) -> Result<(), Abort> {
        match self.send(pieces) {
            Poll::Ready(sent) => sent,
            Poll::Pending => self.flush().await,
        }
    }

    fn has_unsent(&self) -> bool {
        self.link.outbox.lock().has_unsent(self.id)
    }

    /// Ready when the stream has written more than `known_bytes`, with whether that was all.
    fn poll_progress(&mut self, cx: &mut Context<'_>, known_bytes: u64) -> Poll<Result<bool, Abort>> {
        let mut outbox = self.link.outbox.lock();
        outbox.write_if_alone(cx, self.id);
        let is_whole = outbox.poll_flushed(cx, self.id)?.is_ready();
        if is_whole || outbox.written(self.id).of_stream > known_bytes {
            return Poll::Ready(Ok(is_whole));
        }
        drop(outbox);

        // While the connection's window is full, a write does not report that the client has stopped the stream.
        if self.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(Abort::ClientGone));
        }
        self.timer.poll_expired(cx).map(|()| Err(Abort::WriteIdle))
    }

    /// Waits until the outbox has written all of this stream, unless the client is too slow.
    async fn flush(&mut self) -> Result<(), Abort> {
        let link = Arc::clone(&self.link);
        let limits = &link.client.shared.limits;
        loop {
            let since = Instant::now();
            let before = link.outbox.lock().written(self.id);
            self.timer.set(limits.write_idle_timeout);
            let is_whole = poll_fn(|cx| self.poll_progress(cx, before.of_stream)).await;
            let waited = since.elapsed();
            let after = link.outbox.lock().written(self.id);
            self.rate_guard.moved((after.of_stream - self.counted_bytes) as usize);
            self.counted_bytes = after.of_stream;

            // A stream is not slow if the client reads the other streams fast enough.
            let of_others = u128::from(after.of_others - before.of_others);
            let is_behind =
                of_others > 0 && of_others * 1000 >= u128::from(limits.write_rate_min) * waited.as_millis();
            match is_whole {
                Err(Abort::WriteIdle) if is_behind => continue,
                Err(cut) => return Err(cut),
                Ok(_) if !is_behind => self.rate_guard.waited(waited),
                Ok(_) => {}
            }
            if self.rate_guard.reads_too_slowly(limits) {
                return Err(Abort::WriteRate);
            }
            if is_whole == Ok(true) {
                return Ok(());
            }
        }
    }

    /// Ends a response from memory.
    fn finish(&mut self, mut body: ClientBody) {
        self.finish_stream();
        body.sent(body.bytes().unwrap_or_default() as usize);
        body.finish();
    }

    fn finish_stream(&mut self) {
        if let Some(mut stream) = self.link.outbox.lock().remove(self.id) {
            // This fails only if the client has cancelled.
            let _ = stream.finish();
        }
    }

    /// Resets the stream, unless it has ended.
    fn end_with(&mut self, code: Code) {
        if let Some(mut stream) = self.link.outbox.lock().remove(self.id) {
            let _ = stream.reset(number(code));
        }
    }
}

impl Wire for ResponseSender {
    fn urgency(&self) -> u8 {
        self.link.outbox.lock().scheduler.urgency(self.id)
    }

    fn prioritise(&mut self, fields: &FieldList) {
        self.link.outbox.lock().scheduler.respond(self.id, fields);
    }

    fn inform(&mut self, status: StatusCode, fields: &FieldList) {
        if !self.has_unsent()
            && self.send([headers_frame(Some(status), fields).take(), Bytes::new()]).is_pending()
        {
            self.link.outbox.lock().wake_writer();
        }
    }

    async fn head(&mut self, status: StatusCode, fields: &FieldList, is_last: bool) -> Result<(), Abort> {
        // An interim response may still wait.
        if self.has_unsent() {
            self.flush().await?;
        }
        self.write([headers_frame(Some(status), fields).take(), Bytes::new()]).await?;
        if is_last {
            self.finish_stream();
        }
        Ok(())
    }

    async fn piece(&mut self, piece: Bytes, is_last: bool) -> Result<(), Abort> {
        if !piece.is_empty() {
            let mut writer = Writer::default();
            writer.begin_data(piece.len());
            self.write([writer.take(), piece]).await?;
        }
        if is_last {
            self.finish_stream();
        }
        Ok(())
    }

    async fn end(&mut self, trailers: Option<FieldList>) -> Result<(), Abort> {
        if let Some(trailers) = trailers {
            self.write([headers_frame(None, &trailers).take(), Bytes::new()]).await?;
        }
        self.finish_stream();
        Ok(())
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let gone = self.gone.get_or_insert_with(|| {
            let stopped = self.link.outbox.lock().stream(self.id).map(SendStream::stopped);
            Box::pin(async move {
                if let Some(stopped) = stopped {
                    let _ = stopped.await;
                }
            })
        });
        ready!(gone.as_mut().poll(cx));
        self.gone = None;
        Poll::Ready(())
    }

    fn reset(&mut self, cut: Abort) {
        match cut {
            Abort::ClientGone | Abort::WriteIdle | Abort::WriteRate => self.end_with(Code::RequestCancelled),
            Abort::Source => self.end_with(Code::Internal),
        }
    }
}

impl Drop for ResponseSender {
    fn drop(&mut self) {
        self.end_with(Code::RequestCancelled);
    }
}
