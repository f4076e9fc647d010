//! The task of one stream.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http::{StatusCode, Version};
use parking_lot::Mutex;
use starling_base::handler::ClientBody;
use starling_proto::{
    FieldList,
    http2::{Code, Session, StreamGone},
    http3::request::CheckedHead,
};
use tokio::{sync::oneshot, time::timeout};

use super::upload::{RequestBody, Uploads};
use crate::{
    client::Client,
    refusal::Refusal,
    respond::Abort,
    slow_reader::SlowReaderGuard,
    stream::{self, Started, Wire},
    timer::Timer,
};

/// After an early response, a client has this long to end its request. RFC 9113 section 8.1 allows a reset at once, but
/// curl 7.88 then loses the response.
const LINGER_TIME: Duration = Duration::from_secs(2);

/// The state that a connection's task shares with its streams' tasks.
pub(super) struct SharedSession {
    pub session: Mutex<Session>,
    /// Wakes the task of the connection.
    pub writer: AtomicWaker,
    pub uploads: Mutex<Uploads>,
    pub client: Arc<Client>,
}

/// Keeps a stream in its session. The response and the request's body share it, because either may outlive the other.
pub(super) struct StreamRef {
    pub shared: Arc<SharedSession>,
    pub id: u32,
}

/// Serves a request whose head did not end its stream.
pub(super) async fn serve_with_body(stream: StreamRef, head: Result<CheckedHead, Refusal>) {
    let stream = Arc::new(stream);
    let client = &stream.shared.client;
    let has_body = !stream.with(|session, id| session.is_body_read(id));
    let started = Started::new(head, has_body, Version::HTTP_2, client);
    let (in_use, dropped) = oneshot::channel();
    let body = has_body.then(|| RequestBody::new(Arc::clone(&stream), in_use));
    stream::serve(started, body, &mut ResponseSender::new(&stream), client).await;

    let is_open = stream.with(|session, id| session.has_stream(id) && !session.is_body_read(id));
    if is_open {
        // An origin may go on reading the body after its response.
        let _ = dropped.await;
        // The session discards what still arrives, and opens no window for more. So this is ready only at the end.
        let ended = poll_fn(|cx| stream.with(|session, id| session.poll_body(cx, id)));
        let _ = timeout(LINGER_TIME, ended).await;
    }
}

/// Serves a request without a body, whose response has to wait.
pub(super) async fn serve(stream: StreamRef, started: Started) {
    stream::serve(started, None::<RequestBody>, &mut ResponseSender::new(&stream), &stream.shared.client)
        .await;
}

/// Waits until the session has sent the last `unsent` bytes of a hit.
pub(super) async fn finish(stream: StreamRef, mut body: ClientBody, unsent: usize) {
    let mut sender = ResponseSender::new(&stream);
    let mut left = unsent;
    let sent = sender.drain(body.bytes().map_or(unsent, |bytes| bytes as usize), &mut left).await;
    body.sent(unsent - left);
    if sent.is_ok() {
        body.finish();
    }
    stream::ended(sent, &stream.shared.client.shared);
}

impl StreamRef {
    /// Calls the session, and wakes the connection if that gave it something to do.
    pub fn with<R>(&self, call: impl FnOnce(&mut Session, u32) -> R) -> R {
        let mut session = self.shared.session.lock();
        let had_output = session.has_output();
        let result = call(&mut session, self.id);
        let has_work = (session.has_output() && !had_output) || session.is_finished();
        drop(session);
        if has_work {
            self.shared.writer.wake();
        }
        result
    }

    fn send_fields(
        &self,
        status: Option<StatusCode>,
        fields: &FieldList,
        is_last: bool,
    ) -> Result<(), Abort> {
        Ok(self
            .with(|session, id| session.send_fields(id, stream::lines(status.as_ref(), fields), is_last))?)
    }
}

impl Drop for StreamRef {
    fn drop(&mut self) {
        self.with(Session::release);
    }
}

impl From<StreamGone> for Abort {
    fn from(_: StreamGone) -> Self {
        Self::ClientGone
    }
}

struct ResponseSender<'a> {
    stream: &'a StreamRef,
    timer: Timer,
    rate_guard: SlowReaderGuard,
    has_continued: bool,
}

impl<'a> ResponseSender<'a> {
    fn new(stream: &'a StreamRef) -> Self {
        Self { stream, timer: Timer::default(), rate_guard: SlowReaderGuard::default(), has_continued: false }
    }

    /// Waits until the client has room for the last `unsent` bytes of a piece of `length` bytes, and counts them down.
    async fn drain(&mut self, length: usize, unsent: &mut usize) -> Result<(), Abort> {
        let limits = &self.stream.shared.client.shared.limits;
        self.rate_guard.moved(length - *unsent);
        while *unsent > 0 {
            if self.rate_guard.reads_too_slowly(limits) {
                return Err(Abort::WriteRate);
            }
            self.timer.set(limits.write_idle_timeout);
            self.rate_guard.waits();
            let (had_window, before) =
                self.stream.with(|session, id| (session.has_window(id), session.data_bytes()));
            let left =
                poll_fn(|cx| match self.stream.with(|session, id| session.poll_unsent(cx, id, *unsent)) {
                    Poll::Pending => self.timer.poll_expired(cx).map(|()| Ok(*unsent)),
                    left => left,
                })
                .await?;
            // A window may also have opened during the wait, and may be used up again.
            let had_window =
                had_window || left < *unsent || self.stream.with(|session, id| session.has_window(id));
            // A stream with an open window only waited for its turn, so the progress of the whole connection counts for it.
            let of_all =
                if had_window { self.stream.with(|session, _| session.data_bytes()) - before } else { 0 };
            match (*unsent - left).max(of_all as usize) {
                // The connection's task judges a socket that takes nothing.
                0 if had_window && self.stream.with(|session, _| session.has_output()) => {}
                0 => return Err(Abort::WriteIdle),
                bytes => self.rate_guard.came(bytes),
            }
            *unsent = left;
        }
        Ok(())
    }
}

impl Wire for ResponseSender<'_> {
    fn urgency(&self) -> u8 {
        self.stream.with(|session, id| session.urgency(id))
    }

    fn prioritise(&mut self, fields: &FieldList) {
        self.stream.with(|session, id| session.prioritise_response(id, fields));
    }

    fn inform(&mut self, status: StatusCode, fields: &FieldList) {
        let is_awaited = status == StatusCode::CONTINUE && !std::mem::replace(&mut self.has_continued, true);
        // Flow control does not cover heads, so an origin could pile them up behind a client that does not read.
        if is_awaited || !self.stream.with(|session, _| session.is_congested()) {
            let _ = self.stream.send_fields(Some(status), fields, false);
        }
    }

    async fn head(&mut self, status: StatusCode, fields: &FieldList, is_last: bool) -> Result<(), Abort> {
        self.stream.send_fields(Some(status), fields, is_last)
    }

    async fn piece(&mut self, piece: Bytes, is_last: bool) -> Result<(), Abort> {
        let length = piece.len();
        let mut unsent = self.stream.with(|session, id| session.send_data(id, piece, is_last))?;
        self.drain(length, &mut unsent).await
    }

    async fn end(&mut self, trailers: Option<FieldList>) -> Result<(), Abort> {
        match trailers {
            Some(trailers) => self.stream.send_fields(None, &trailers, true),
            None => self.piece(Bytes::new(), true).await,
        }
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.stream.with(|session, id| session.poll_unsent(cx, id, 0)).map(drop)
    }

    fn reset(&mut self, abort: Abort) {
        let code = if matches!(abort, Abort::Source) { Code::Internal } else { Code::Cancel };
        self.stream.with(|session, id| {
            if session.has_stream(id) {
                session.reset(id, code);
            }
        });
    }
}
