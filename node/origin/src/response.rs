//! Origin responses and their streamed bodies.

use super::{
    BoxError, RequestBody, Tunnel, Whereabouts,
    digest::DigestCheck,
    error::{BadResponse, FetchError, FetchErrorKind},
    exchange::{Connection, Incoming},
    member::ActiveRequest,
    request::Progress,
};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, StatusCode};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use starling_base::tasks::Tasks;
use starling_proto::{FieldList, cache::packed::Lines};
use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

/// A response with a validated head.
#[derive(Debug)]
#[non_exhaustive]
pub struct Response {
    /// Never 1xx but for a 101 that was asked for, whose body is a [`Tunnel`].
    pub status: StatusCode,
    /// As received, including hop-by-hop fields. The framing is unambiguous.
    pub headers: FieldList,
    pub body: ResponseBody,
    /// The origin's URL.
    pub origin: Arc<str>,
    /// Whether the body ends when the connection does, so that a cut body looks like a whole one.
    pub complete_by_close: bool,
    /// It is set if redirects were followed.
    pub whereabouts: Option<Arc<Whereabouts>>,
    /// Where a redirect leads: a target at the same origin, or an absolute URL.
    pub(super) destination: Option<Box<str>>,
}

/// A response body. Dropping it early resets the connection or HTTP/2 stream, and releases the permit.
pub struct ResponseBody {
    origin: Arc<str>,
    trailers: Option<Box<HeaderMap>>,
    digest: Option<Box<DigestCheck>>,
    state: State,
}

type Failure = (FetchErrorKind, Option<BoxError>);

enum State {
    Open(Box<Open>),
    /// All of it came with the head.
    Whole(Bytes),
    Ended,
    /// An upgraded connection. The mutex only makes it `Sync`.
    Switched(Box<Mutex<Tunnel>>),
    /// It comes through another node or another body, which also checks its time.
    Relayed(Mutex<RequestBody>),
    Failed,
}

/// Resources held until the body ends.
pub(super) struct Open {
    pub(super) incoming: Incoming,
    pub(super) idle_timeout: Duration,
    /// It is set if the head came before the request was sent.
    pub(super) upload: Option<Upload>,
    /// Dropped before the permit, so that the next request can find the connection.
    pub(super) connection: Connection,
    pub(super) idle_max: Duration,
    pub(super) visit: ActiveRequest,
}

pub(super) struct Upload {
    pub(super) progress: Arc<Progress>,
    /// It goes on after the response has ended.
    pub(super) outlasts_response: bool,
}

impl Open {
    /// Ready when neither the response nor the request has moved for the timeout.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let timer = self.connection.timer();
        timer.set_if_clear(self.idle_timeout);
        loop {
            ready!(timer.poll_expired(cx));
            match self.upload.as_ref().map(|upload| upload.progress.moved()) {
                Some(moved) if moved.elapsed() < self.idle_timeout => timer.set_at(moved + self.idle_timeout),
                _ => return Poll::Ready(()),
            }
        }
    }

    /// The next bytes, which may be none, and whether they are the last.
    fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
        trailers: &mut Option<Box<HeaderMap>>,
    ) -> Poll<Result<(Bytes, bool), Failure>> {
        let polled = self.incoming.poll_frame(cx, &mut self.connection);
        let Poll::Ready(frame) = polled.map_err(|(kind, error)| (kind, Some(error)))? else {
            return self.poll_idle(cx).map(|()| Err((FetchErrorKind::BodyIdleTimeout, None)));
        };
        self.connection.timer().clear();
        Poll::Ready(Ok(match frame.map(Frame::into_data) {
            None => (Bytes::new(), true),
            Some(Ok(bytes)) => {
                let is_end = self.incoming.is_end_stream();
                self.visit.received(bytes.len(), is_end);
                if let Connection::Http2(stream) = &mut self.connection {
                    stream.received(bytes.len());
                }
                (bytes, is_end)
            }
            Some(Err(frame)) => {
                *trailers = frame.into_trailers().ok().map(Box::new);
                (Bytes::new(), false)
            }
        }))
    }

    fn finish(self) {
        self.visit.completed();
        if self.has_upload_left() {
            self.visit.tasks().clone().start(self.finish_upload());
        } else {
            self.release();
        }
    }

    fn has_upload_left(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| upload.outlasts_response) && self.connection.is_uploading()
    }

    async fn finish_upload(mut self) {
        self.connection.timer().clear();
        poll_fn(|cx| match self.connection.poll_upload(cx) {
            Poll::Pending => self.poll_idle(cx),
            ended => ended,
        })
        .await;
        self.release();
    }

    fn release(self) {
        match self.connection {
            Connection::Http1(connection) => self.visit.put_back(connection, self.idle_max),
            Connection::Http2(stream) => stream.finish(),
        }
    }
}

impl Drop for ResponseBody {
    /// A reader stops at the declared length, and HTTP/2 may tell the end only after that. An upload whose client has left fails by itself.
    fn drop(&mut self) {
        let goes_on = |open: &Open| matches!(open.connection, Connection::Http2(_)) && open.has_upload_left();
        if matches!(&self.state, State::Open(open) if goes_on(open))
            && let State::Open(open) = std::mem::replace(&mut self.state, State::Ended)
        {
            open.visit.tasks().clone().start(open.finish_upload());
        }
    }
}

impl fmt::Debug for ResponseBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl ResponseBody {
    pub(super) fn new(mut open: Open, headers: &FieldList) -> Self {
        let origin = open.visit.origin().clone();
        // A wrong digest counts against the origin, so its request stays open.
        let has_digest = headers.has("content-digest") || headers.has("repr-digest");
        let state = if open.incoming.is_end_stream() {
            State::Ended
        } else if let (Connection::Http1(connection), Incoming::Http1(body)) =
            (&mut open.connection, &open.incoming)
            && !has_digest
            && let Some(whole) = connection.take_whole(body)
        {
            open.visit.received(whole.len(), true);
            State::Whole(whole)
        } else {
            return Self::of(State::Open(Box::new(open)), origin);
        };
        open.finish();
        Self::of(state, origin)
    }

    pub(super) fn switched(origin: Arc<str>, tunnel: Tunnel) -> Self {
        Self::of(State::Switched(Box::new(Mutex::new(tunnel))), origin)
    }

    /// A body that another node receives from `origin`.
    pub fn relayed(body: RequestBody, origin: Arc<str>) -> Self {
        Self::of(State::Relayed(Mutex::new(body)), origin)
    }

    fn of(state: State, origin: Arc<str>) -> Self {
        Self { origin, trailers: None, digest: None, state }
    }

    /// Takes the body if it came with its head, and has no digest to be checked.
    pub fn take_whole(&mut self) -> Option<Bytes> {
        let (State::Whole(whole), None) = (&mut self.state, &self.digest) else { return None };
        let whole = std::mem::take(whole);
        self.state = State::Ended;
        Some(whole)
    }

    /// Makes the body end in an error, instead of its last bytes, if it differs from a digest in its head.
    pub fn verify_digest(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.verify_digest_in(status, headers);
    }

    /// The same for any form of the head.
    pub fn verify_digest_in(&mut self, status: StatusCode, headers: &impl Lines) {
        if self.digest.is_none() {
            self.digest = DigestCheck::of(status, headers).map(Box::new);
        }
    }

    /// Makes a whole body end in an error if it differs from the hash that its path names, as for a registry's blob.
    pub fn verify_name(&mut self, path: &str, headers: &FieldList) {
        self.digest = DigestCheck::named_by(path, headers).map(Box::new);
    }

    /// The URL of the server that sends it.
    pub fn origin(&self) -> &Arc<str> {
        &self.origin
    }

    /// Whether the path over which it arrives keeps losing packets.
    #[doc(hidden)]
    pub fn loses_packets(&self) -> bool {
        matches!(&self.state, State::Open(open) if open.connection.meter().loses_packets())
    }

    /// Whether it ended with the head, and nothing is to come.
    pub fn is_over(&self) -> bool {
        matches!(self.state, State::Ended) && self.trailers.is_none()
    }

    /// The tunnel after a 101.
    pub fn take_tunnel(&mut self) -> Option<Tunnel> {
        match std::mem::replace(&mut self.state, State::Ended) {
            State::Switched(tunnel) => Some(tunnel.into_inner()),
            other => {
                self.state = other;
                None
            }
        }
    }

    /// The next bytes; `None` at the end, and also after an error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Bytes, FetchError>> {
        let mut waiting = None;
        if let State::Open(open) = &mut self.state {
            open.connection.timer().clear();
            waiting = open.visit.waiting();
        }
        let next = poll_fn(|cx| self.poll_next(cx)).await;
        drop(waiting);
        next
    }

    /// Returns the whole body, or at least this much of it. The body still yields those bytes.
    pub(super) async fn peek(&mut self, bytes_max: usize) -> Result<Bytes, FetchError> {
        let mut start = Vec::new();
        while start.len() < bytes_max
            && let Some(chunk) = self.next().await
        {
            start.extend_from_slice(&chunk?);
        }
        let start = Bytes::from(start);

        if !matches!(self.state, State::Ended) {
            let rest = std::mem::replace(self, Self::of(State::Ended, Arc::clone(&self.origin)));
            let rest = stream::unfold(rest, |mut rest| async move { Some((rest.next().await?, rest)) });
            let frames =
                stream::iter([Ok(start.clone())]).chain(rest).map_ok(Frame::data).err_into::<BoxError>();
            self.state = State::Relayed(Mutex::new(StreamBody::new(frames).boxed_unsync()));
        } else if !start.is_empty() {
            self.state = State::Whole(start.clone());
        }
        Ok(start)
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, FetchError>>> {
        loop {
            let (bytes, is_end) = match &mut self.state {
                State::Ended | State::Switched(_) | State::Failed => return Poll::Ready(None),
                State::Relayed(body) => {
                    let frame = ready!(Pin::new(body.get_mut()).poll_frame(cx)).transpose();
                    let frame = frame.map_err(|error| self.fail(FetchErrorKind::Reset, Some(error)))?;
                    let bytes = frame.and_then(|frame| frame.into_data().ok());
                    let is_end = bytes.is_none();
                    (bytes.unwrap_or_default(), is_end)
                }
                State::Whole(whole) => (std::mem::take(whole), true),
                State::Open(open) => ready!(open.poll_data(cx, &mut self.trailers))
                    .map_err(|(kind, error)| self.fail(kind, error))?,
            };
            self.check(&bytes, is_end)?;
            if is_end && let State::Open(open) = std::mem::replace(&mut self.state, State::Ended) {
                open.finish();
            }
            if !bytes.is_empty() {
                return Poll::Ready(Some(Ok(bytes)));
            }
        }
    }

    /// The trailer fields, once the body has ended.
    pub fn trailers(&mut self) -> Option<HeaderMap> {
        self.trailers.take().map(|trailers| *trailers)
    }

    #[cfg(test)]
    pub(super) fn unread(&self) -> usize {
        if let State::Open(open) = &self.state
            && let Incoming::Http2(reader) = &open.incoming
        {
            reader.unread()
        } else {
            0
        }
    }

    fn check(&mut self, bytes: &[u8], is_end: bool) -> Result<(), FetchError> {
        match self.digest.as_mut().is_none_or(|digest| digest.accepts(bytes, is_end)) {
            true => Ok(()),
            false => Err(self.fail(FetchErrorKind::BadResponse(BadResponse::Digest), None)),
        }
    }

    fn fail(&mut self, kind: FetchErrorKind, error: Option<BoxError>) -> FetchError {
        let error = FetchError { kind, origin: self.origin.clone(), source: error };
        if let State::Open(open) = std::mem::replace(&mut self.state, State::Failed) {
            let Open { connection, visit, .. } = *open;
            drop(connection);
            visit.failed(&error);
        }
        error
    }
}
