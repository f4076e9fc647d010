//! Origin responses and their streamed bodies.

use super::{
    BoxError, RequestBody, Tunnel,
    digest::DigestCheck,
    error::{BadResponse, FetchError, FetchErrorKind},
    exchange::{Connection, Incoming},
    member::ActiveRequest,
};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::{fmt, sync::Arc, time::Duration};
use tokio::time::timeout;

/// A response with a validated head.
#[derive(Debug)]
pub struct Response {
    /// Never 1xx but for a 101 that was asked for, whose body is a [`Tunnel`].
    pub status: StatusCode,
    /// As received, including hop-by-hop fields. The framing is unambiguous.
    pub headers: HeaderMap,
    pub body: ResponseBody,
    /// The origin's URL.
    pub origin: Arc<str>,
    /// Whether the body ends when the connection does, so that a cut body looks like a whole one.
    pub complete_by_close: bool,
}

/// A response body. Dropping it early resets the connection or HTTP/2 stream, and releases the permit.
pub struct ResponseBody {
    incoming: Incoming,
    idle_timeout: Duration,
    origin: Arc<str>,
    trailers: Option<HeaderMap>,
    digest: Option<Box<DigestCheck>>,
    state: State,
}

enum State {
    Open(Box<Open>),
    Ended,
    /// An upgraded connection. The mutex only makes it `Sync`.
    Switched(Box<Mutex<Tunnel>>),
    /// It comes through another node, which also checks its time and digest.
    Relayed(Mutex<RequestBody>),
    Failed,
}

/// Resources held until the body ends.
pub(super) struct Open {
    /// Dropped before the permit, so that the next request can find the connection.
    pub(super) connection: Connection,
    pub(super) idle_max: Duration,
    pub(super) visit: ActiveRequest,
}

impl fmt::Debug for ResponseBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl ResponseBody {
    pub(super) fn new(incoming: Incoming, idle_timeout: Duration, open: Open) -> Self {
        let origin = open.visit.origin().clone();
        let state = State::Open(Box::new(open));
        let mut body = Self { incoming, idle_timeout, origin, trailers: None, digest: None, state };
        body.end_if_over();
        body
    }

    pub(super) fn switched(incoming: Incoming, origin: Arc<str>, tunnel: Tunnel) -> Self {
        let state = State::Switched(Box::new(Mutex::new(tunnel)));
        Self { incoming, idle_timeout: Duration::ZERO, origin, trailers: None, digest: None, state }
    }

    /// A body that another node receives from `origin`.
    pub fn relayed(body: RequestBody, origin: Arc<str>) -> Self {
        let (incoming, state) = (Incoming::Relayed, State::Relayed(Mutex::new(body)));
        Self { incoming, idle_timeout: Duration::ZERO, origin, trailers: None, digest: None, state }
    }

    /// Makes the body end in an error, instead of its last bytes, if it differs from a digest in its head.
    pub fn verify_digest(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.digest = DigestCheck::of(status, headers).map(Box::new);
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
        if let State::Relayed(body) = &mut self.state {
            return match body.get_mut().frame().await? {
                Ok(frame) => frame.into_data().ok().map(Ok),
                Err(error) => Some(Err(self.fail(FetchErrorKind::Reset, Some(error)))),
            };
        }
        while let State::Open(open) = &mut self.state {
            let waiting = open.visit.waiting();
            let frame = timeout(self.idle_timeout, self.incoming.frame(&mut open.connection)).await;
            drop(waiting);
            match frame {
                Err(_) => return Some(Err(self.fail(FetchErrorKind::BodyIdleTimeout, None))),
                Ok(Some(Err((kind, error)))) => return Some(Err(self.fail(kind, Some(error)))),
                Ok(None) => {
                    if let Err(error) = self.check(&[], true) {
                        return Some(Err(error));
                    }
                    self.end();
                }
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(bytes) => {
                        open.visit.received(bytes.len());
                        if let Connection::Http2(stream) = &mut open.connection {
                            stream.received(bytes.len());
                        }
                        if let Err(error) = self.check(&bytes, self.incoming.is_end_stream()) {
                            return Some(Err(error));
                        }
                        self.end_if_over();
                        if !bytes.is_empty() {
                            return Some(Ok(bytes));
                        }
                    }
                    Err(frame) => self.trailers = frame.into_trailers().ok(),
                },
            }
        }
        None
    }

    /// The trailer fields, once the body has ended.
    pub fn trailers(&mut self) -> Option<HeaderMap> {
        self.trailers.take()
    }

    #[cfg(test)]
    pub(super) fn unread(&self) -> usize {
        if let Incoming::Http2(reader) = &self.incoming { reader.unread() } else { 0 }
    }

    fn check(&mut self, bytes: &[u8], is_end: bool) -> Result<(), FetchError> {
        match self.digest.as_mut().is_none_or(|digest| digest.accepts(bytes, is_end)) {
            true => Ok(()),
            false => Err(self.fail(FetchErrorKind::BadResponse(BadResponse::Digest), None)),
        }
    }

    fn end_if_over(&mut self) {
        if self.incoming.is_end_stream() {
            self.end();
        }
    }

    fn end(&mut self) {
        if let State::Open(open) = std::mem::replace(&mut self.state, State::Ended) {
            let Open { connection, idle_max, visit } = *open;
            match connection {
                Connection::Http1(connection) => visit.put_back(connection, idle_max),
                Connection::Http2(stream) => stream.finish(),
            }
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
