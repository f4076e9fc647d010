//! An HTTP/1.1 connection to an origin, used by one request at a time.
//!
//! It has no task. Whoever waits for the response also sends the request, so a request costs no task switch.

mod decode;
mod input;
mod upload;

use std::{
    future::poll_fn,
    io::{self, Cursor},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, Version};
use http_body::Frame;
use starling_base::timer::Timer;
use starling_proto::cache::fields;
use tokio::{io::AsyncReadExt, time::Instant};

pub(super) use self::decode::BodyDecoder;
use self::{decode::HeadDecoder, input::Input, upload::Upload};
use super::{
    BoxError, Tunnel,
    connections::{Name, NewConnection},
    error::FetchErrorKind,
    exchange::{ExchangeError, Head, SendState},
    request::TrackedBody,
    stream::{Meter, Stream},
    target::Outgoing,
};

pub(super) type Failure = (FetchErrorKind, BoxError);

/// Dropping this closes the connection.
pub(super) struct Http1 {
    io: Stream,
    input: Input,
    pub(super) timer: Timer,
    upload: Upload,
    head_bytes_max: usize,
    /// Whether the last response allows another request.
    is_persistent: bool,
    pub(super) name: Name,
    pub(super) made: Instant,
    /// Until when it may be used again; none before the first response.
    idles_until: Option<Instant>,
}

impl Http1 {
    pub(super) fn new(NewConnection { io, name, made, head_bytes_max }: NewConnection) -> Box<Self> {
        let (input, timer, upload) = Default::default();
        Box::new(Self {
            io,
            input,
            timer,
            upload,
            head_bytes_max,
            is_persistent: false,
            name,
            made,
            idles_until: None,
        })
    }

    /// Whether a request was sent on it before.
    pub(super) fn is_reused(&self) -> bool {
        self.idles_until.is_some()
    }

    /// Sends a request and waits for the head of its answer. Interim responses go to `inform`.
    pub(super) async fn send(
        &mut self,
        outgoing: &Outgoing,
        body: TrackedBody,
        mut inform: impl FnMut(StatusCode, HeaderMap),
    ) -> Result<(Head, BodyDecoder), ExchangeError> {
        self.upload.begin(outgoing, body);
        let (mut decoder, mut has_read) = (HeadDecoder::default(), false);
        let head = poll_fn(|cx| {
            self.upload.advance(cx, &mut self.io).map_err(|error| (FetchErrorKind::RequestBody, error))?;
            loop {
                match decoder.decode(&mut self.input.bytes, self.head_bytes_max).map_err(malformed)? {
                    Some(head)
                        if head.status.is_informational()
                            && head.status != StatusCode::SWITCHING_PROTOCOLS =>
                    {
                        inform(head.status, head.headers.to_map());
                    }
                    Some(head) => return Poll::Ready(Ok(head)),
                    None if ready!(self.poll_read(cx)).map_err(reset)? > 0 => has_read = true,
                    None => return Poll::Ready(Err(reset(io::ErrorKind::UnexpectedEof.into()))),
                }
            }
        });
        let (kind, source): Failure = match head.await {
            Ok(head) => {
                self.is_persistent = is_persistent(&head);
                return Ok((head, BodyDecoder::new(self.head_bytes_max)));
            }
            Err(failure) => failure,
        };
        let is_unanswered = kind == FetchErrorKind::Reset && !has_read;
        Err(match is_unanswered.then(|| self.upload.take_unsent()) {
            Some(Some(body)) => ExchangeError::new(kind, source, SendState::Unsent, Some(body)),
            Some(None) => ExchangeError::new(kind, source, SendState::Unanswered, None),
            None => ExchangeError::new(kind, source, SendState::Sent, None),
        })
    }

    /// The next bytes or the trailers of the response; `None` at its end. The rest of the request is sent meanwhile.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        body: &mut BodyDecoder,
    ) -> Poll<Result<Option<Frame<Bytes>>, Failure>> {
        self.upload.advance(cx, &mut self.io).map_err(|error| (FetchErrorKind::RequestBody, error))?;
        loop {
            let frame = body.decode(&mut self.input.bytes).map_err(malformed)?;
            if frame.is_some() || body.is_over() {
                return Poll::Ready(Ok(frame));
            }
            if ready!(self.poll_read(cx)).map_err(reset)? == 0 {
                self.is_persistent = false;
                return Poll::Ready(if body.ends_with_close() {
                    Ok(None)
                } else {
                    Err(reset(io::ErrorKind::UnexpectedEof.into()))
                });
            }
        }
    }

    pub(super) fn meter(&self) -> Arc<Meter> {
        self.io.meter()
    }

    pub(super) fn is_uploading(&self) -> bool {
        self.upload.is_sending()
    }

    /// Ready when the request is sent, or either side has failed.
    pub(super) fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let goes_on = self.upload.advance(cx, &mut self.io).is_ok() && self.upload.is_sending();
        if goes_on { Poll::Pending } else { Poll::Ready(()) }
    }

    /// The rest of a body of known length, if all of it has been read.
    pub(super) fn take_whole(&mut self, body: &BodyDecoder) -> Option<Bytes> {
        body.ends_after(self.input.bytes.len()).then(|| std::mem::take(&mut self.input.bytes))
    }

    /// The connection after a 101.
    pub(super) fn into_tunnel(self, protocol: HeaderValue) -> Tunnel {
        let (reader, writer) = tokio::io::split(self.io);
        Tunnel::over(protocol, tokio::io::join(Cursor::new(self.input.bytes).chain(reader), writer))
    }

    /// Marks the connection idle after a whole response; `None` if it is not reusable. After an early response, request
    /// bytes may still be unsent. Bytes after a response would become part of the next.
    pub(super) fn rest(mut self: Box<Self>, until: Instant, now: Instant) -> Option<Box<Self>> {
        self.idles_until = Some(until);
        // Even an empty rest holds its buffer.
        let rest = std::mem::take(&mut self.input.bytes);
        (self.is_persistent && self.upload.end() && rest.is_empty() && now < until).then_some(self)
    }

    /// Marks a new connection idle. It counts as reused from then on, since the origin may close it at any time.
    pub(super) fn idle_until(&mut self, until: Instant) {
        self.idles_until = Some(until);
    }

    /// Whether an idle connection has idled too long, or the origin has closed it or sent something.
    pub(super) fn is_over(&mut self, now: Instant) -> bool {
        self.idles_until.is_some_and(|until| now >= until)
            || self.io.is_retired()
            || self.input.is_disturbed(&mut self.io)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.input.poll_read(cx, &mut self.io)
    }
}

/// RFC 9112 section 9.3.
fn is_persistent(head: &Head) -> bool {
    let has = |wanted: &[u8]| {
        let mut options = head.headers.all("connection").flat_map(fields::list);
        options.any(|option| option.eq_ignore_ascii_case(wanted))
    };
    !has(b"close") && (head.version == Version::HTTP_11 || has(b"keep-alive"))
}

fn malformed(bad: super::BadResponse) -> Failure {
    (FetchErrorKind::BadResponse(bad), bad.into())
}

fn reset(error: io::Error) -> Failure {
    (FetchErrorKind::Reset, error.into())
}
