//! One request stream on `quinn`.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use http::{Method, StatusCode, Version};
use quinn::{SendStream, WriteError};
use starling_base::handler::{ClientBody, Response};
use starling_proto::{
    FieldList,
    http3::{Code, fields::Writer, priority, request::CheckedHead},
};
use tokio::time::{Instant, timeout};

use super::{
    HEADROOM_BYTES, Link, number,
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

/// This much of each response need not wait for room in the connection's send window.
const START_BYTES: u64 = 64 << 10;

/// A request head, or why there is none.
type Head = Result<CheckedHead, Fault>;

/// How far a stream got without a task.
#[allow(clippy::large_enum_variant, reason = "it is taken apart at once")]
pub(super) enum Answer {
    /// The response was sent or cancelled.
    Ended(End),
    /// The response is partly sent, and the rest waits for the client.
    Waits(ResponseSender, [Bytes; 2], ClientBody),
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
    sender.prioritise(&head.fields);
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
    let mut pieces = [writer.take(), data];
    match sender.poll_write(&mut cx, &mut pieces) {
        Poll::Ready(Ok(())) => {
            sender.finish(body);
            Answer::Ended(End::Answered)
        }
        Poll::Ready(Err(abort)) => Answer::Ended(stream::ended(Err(abort), &link.client.shared)),
        Poll::Pending => Answer::Waits(sender, pieces, body),
    }
}

/// Serves a request without a body, whose response has to wait.
pub(super) async fn resume(mut sender: ResponseSender, started: Started) -> End {
    let link = Arc::clone(&sender.link);
    stream::serve(started, None::<RequestBody>, &mut sender, &link.client).await
}

/// Sends the rest of a response from memory.
pub(super) async fn finish(mut sender: ResponseSender, mut pieces: [Bytes; 2], body: ClientBody) -> End {
    let sent = sender.write(&mut pieces).await;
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
            sender.prioritise(&head.fields);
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
    stream: SendStream,
    link: Arc<Link>,
    /// An interim response that the client did not take at once.
    unsent: Bytes,
    gone: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    timer: Timer,
    rate_guard: SlowReaderGuard,
    /// Bytes that the client has accepted.
    taken: u64,
    urgency: u8,
    is_over: bool,
}

impl ResponseSender {
    pub(super) fn new(stream: SendStream, link: Arc<Link>) -> Self {
        let (timer, rate_guard) = (Timer::default(), SlowReaderGuard::default());
        Self {
            stream,
            link,
            unsent: Bytes::new(),
            gone: None,
            timer,
            rate_guard,
            taken: 0,
            urgency: priority::DEFAULT,
            is_over: false,
        }
    }

    /// Writes as much as flow control allows, and removes it from `pieces`.
    fn poll_write(&mut self, cx: &mut Context<'_>, pieces: &mut [Bytes]) -> Poll<Result<(), Abort>> {
        while let Some(first) = pieces.iter().position(|piece| !piece.is_empty()) {
            let polled = pin!(self.stream.write_chunks(&mut pieces[first..])).poll(cx);
            let written = match polled {
                Poll::Ready(written) => written.map(|written| written.bytes),
                Poll::Pending if self.taken < START_BYTES => {
                    ready!(self.poll_write_ahead(cx, &mut pieces[first]))
                }
                Poll::Pending => return Poll::Pending,
            };
            let bytes = written.map_err(|_| Abort::ClientGone)?;
            self.rate_guard.moved(bytes);
            self.taken += bytes as u64;
            self.link.took(bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the start of a response beyond the send window. Writers race for room in that window, and priorities order only
    /// what is in it, so downloads could keep a small response out for seconds.
    fn poll_write_ahead(
        &mut self,
        cx: &mut Context<'_>,
        piece: &mut Bytes,
    ) -> Poll<Result<usize, WriteError>> {
        let length = piece.len().min((START_BYTES - self.taken) as usize);
        self.link.fit_send_window(HEADROOM_BYTES);
        let written = Pin::new(&mut self.stream).poll_write(cx, &piece[..length]);
        self.link.fit_send_window(0);
        written.map_ok(|bytes| piece.split_to(bytes).len())
    }

    /// Writes all pieces, as fast as the client takes them.
    async fn write(&mut self, pieces: &mut [Bytes]) -> Result<(), Abort> {
        let link = Arc::clone(&self.link);
        let limits = &link.client.shared.limits;
        loop {
            let (since, taken, taken_of_all) = (Instant::now(), self.taken, link.taken());
            self.timer.set(limits.write_idle_timeout);
            let is_whole = poll_fn(|cx| match self.poll_write(cx, pieces) {
                // While the connection's window is full, a write does not report that the client has stopped the stream.
                Poll::Pending if self.poll_gone(cx).is_ready() => Poll::Ready(Err(Abort::ClientGone)),
                Poll::Pending if self.taken == taken => {
                    self.timer.poll_expired(cx).map(|()| Err(Abort::WriteIdle))
                }
                Poll::Pending => Poll::Ready(Ok(false)),
                Poll::Ready(written) => Poll::Ready(written.map(|()| true)),
            })
            .await;
            let waited = since.elapsed();
            // A stream is not slow if the client reads the other streams fast enough.
            let of_others = u128::from((link.taken() - taken_of_all).saturating_sub(self.taken - taken));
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
            link.fit_send_window(0);
        }
    }

    /// Ends a response from memory.
    fn finish(&mut self, mut body: ClientBody) {
        self.finish_stream();
        body.sent(body.bytes().unwrap_or_default() as usize);
        body.finish();
    }

    fn finish_stream(&mut self) {
        self.is_over = true;
        // This fails only if the client has cancelled.
        let _ = self.stream.finish();
    }

    fn end_with(&mut self, code: Code) {
        self.is_over = true;
        let _ = self.stream.reset(number(code));
    }
}

impl Wire for ResponseSender {
    fn urgency(&self) -> u8 {
        self.urgency
    }

    fn prioritise(&mut self, fields: &FieldList) {
        if let Some(urgency) = priority::stated_urgency(fields)
            && urgency != self.urgency
        {
            self.urgency = urgency;
            // This fails only if the stream has ended, which the next write reports.
            let _ = self.stream.set_priority(i32::from(priority::DEFAULT) - i32::from(urgency));
        }
    }

    fn inform(&mut self, status: StatusCode, fields: &FieldList) {
        if self.unsent.is_empty() {
            let mut pieces = [headers_frame(Some(status), fields).take()];
            let _ = self.poll_write(&mut Context::from_waker(Waker::noop()), &mut pieces);
            [self.unsent] = pieces;
        }
    }

    async fn head(&mut self, status: StatusCode, fields: &FieldList, is_last: bool) -> Result<(), Abort> {
        let mut pieces = [std::mem::take(&mut self.unsent), headers_frame(Some(status), fields).take()];
        self.write(&mut pieces).await?;
        if is_last {
            self.finish_stream();
        }
        Ok(())
    }

    async fn piece(&mut self, piece: Bytes, is_last: bool) -> Result<(), Abort> {
        if !piece.is_empty() {
            let mut writer = Writer::default();
            writer.begin_data(piece.len());
            self.write(&mut [writer.take(), piece]).await?;
        }
        if is_last {
            self.finish_stream();
        }
        Ok(())
    }

    async fn end(&mut self, trailers: Option<FieldList>) -> Result<(), Abort> {
        if let Some(trailers) = trailers {
            self.write(&mut [headers_frame(None, &trailers).take()]).await?;
        }
        self.finish_stream();
        Ok(())
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let gone = self.gone.get_or_insert_with(|| {
            let stopped = self.stream.stopped();
            Box::pin(async move { drop(stopped.await) })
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
        if !self.is_over {
            self.end_with(Code::RequestCancelled);
        }
    }
}
