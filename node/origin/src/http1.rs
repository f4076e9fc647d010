//! An HTTP/1.1 connection to an origin, used by one request at a time.

use super::{
    connections::{Name, NewConnection},
    error::FetchErrorKind,
    exchange::{ExchangeError, SendState, kind},
    framing::FIELDS_MAX,
    http2::Driver,
    request::TrackedBody,
};

use hyper::{Request, Response, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

/// How long a connection that just gave its response may take to be ready for the next.
const SETTLE: Duration = Duration::from_millis(100);
/// The smallest buffer that the codec takes.
const BUFFER_MIN: usize = 8 << 10;

/// Dropping this closes the connection.
pub(super) struct Http1 {
    sender: http1::SendRequest<TrackedBody>,
    _driver: Driver,
    /// Bytes received, to tell whether anything of an answer came.
    bytes_received: Arc<AtomicU64>,
    pub(super) name: Name,
    pub(super) made: Instant,
    /// Until when it may be used again; none before the first response.
    idles_until: Option<Instant>,
}

impl Http1 {
    pub(super) async fn open(new: NewConnection, tasks: &TaskTracker) -> hyper::Result<Self> {
        let NewConnection { io, name, made, head_bytes_max } = new;
        let bytes_received = io.bytes_received();
        let mut builder = http1::Builder::new();
        builder
            .max_headers(FIELDS_MAX)
            .max_header_size(head_bytes_max)
            .max_buf_size(head_bytes_max.max(BUFFER_MIN))
            .allow_obsolete_multiline_headers_in_responses(true);
        let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
        // The connection runs in its own task. Its errors surface through the request.
        let task = tasks.spawn(async move { drop(connection.with_upgrades().await) });
        Ok(Self {
            sender,
            _driver: Driver(task.abort_handle()),
            bytes_received,
            name,
            made,
            idles_until: None,
        })
    }

    /// Whether a request was sent on it before.
    pub(super) fn is_reused(&self) -> bool {
        self.idles_until.is_some()
    }

    /// Sends a request and waits for the head of its answer.
    pub(super) async fn send(
        &mut self,
        request: Request<TrackedBody>,
    ) -> Result<Response<Incoming>, ExchangeError> {
        let bytes_received = self.bytes_received.load(Relaxed);
        let progress = request.body().progress();
        let mut error = match self.sender.try_send_request(request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if let Some(request) = error.take_message() {
            let body = request.into_body().into_whole();
            let reach = if body.is_some() { SendState::Unsent } else { SendState::Sent };
            return Err(ExchangeError::new(FetchErrorKind::Reset, error.into_error(), reach, body));
        }
        let error = error.into_error();
        if progress.failed() {
            return Err(ExchangeError::new(FetchErrorKind::RequestBody, error, SendState::Sent, None));
        }
        let kind = kind(&error);
        let is_unanswered =
            kind == FetchErrorKind::Reset && self.bytes_received.load(Relaxed) == bytes_received;
        let reach = if is_unanswered { SendState::Unanswered } else { SendState::Sent };
        Err(ExchangeError::new(kind, error, reach, None))
    }

    /// Marks the connection idle; `None` if it is closed or not reusable.
    pub(super) fn rest(mut self, until: Instant) -> Option<Self> {
        self.idles_until = Some(until);
        (!self.is_over(Instant::now())).then_some(self)
    }

    /// Whether it is closed, or has idled too long.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.sender.is_closed() || self.idles_until.is_some_and(|until| now >= until)
    }

    /// Whether it takes the next request.
    pub(super) async fn is_ready(&mut self) -> bool {
        matches!(timeout(SETTLE, poll_fn(|cx| self.sender.poll_ready(cx))).await, Ok(Ok(())))
    }
}
