//! One HTTP/2 connection to an origin, and the requests that share it.
//!
//! This uses the `h2` crate directly, because other clients hide interim responses and whether a request was
//! unprocessed (RFC 9113 section 8.7). An unprocessed request can be retried whatever its method.

use super::{
    BoxError,
    connections::{Name, NewConnection},
    request::TrackedBody,
    sharing::{LARGE_BYTES, Sharing},
    stream::{Meter, Stream},
    window::{Reader, Readers, Windows},
};
use bytes::Bytes;
use h2::{Ping, Reason, SendStream, client};
use http::{
    HeaderMap, Request, Response, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};
use http_body::Body;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use starling_base::timer::Timer;
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    task::AbortHandle,
    time::{Instant, timeout},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// Streams given to one connection, if the origin allows as many.
const STREAMS_MAX: usize = 64;
/// The send buffer per request body.
const SEND_BUFFER_BYTES_MAX: usize = 64 << 10;
/// A connection that is silent for this long is pinged.
const PING_AFTER: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops a task when its last holder is gone.
pub(super) struct Driver(pub(super) AbortHandle);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A connection that requests share.
pub(super) struct Shared {
    sender: client::SendRequest<Bytes>,
    driver: Driver,
    pub(super) meter: Arc<Meter>,
    tasks: TaskTracker,
    readers: Arc<Readers>,
    sharing: Arc<Sharing>,
    /// Whether no request may join those under way.
    is_reserved: AtomicBool,
    /// Whether a large body was dropped. Its rest may fill the origin's socket, and only a close stops that.
    is_spent: AtomicBool,
    /// Whether it has carried a response, which has opened its congestion window.
    has_served: AtomicBool,
    used: Mutex<Instant>,
    pub(super) name: Name,
    pub(super) made: Instant,
}

/// A stream slot on a connection. Dropping it resets an unfinished stream.
pub(super) struct Http2 {
    shared: Arc<Shared>,
    pub(super) reused: bool,
    pub(super) timer: Timer,
    /// Sends what was left of the request when the head came.
    upload: Option<AbortOnDropHandle<()>>,
    size: Size,
}

/// What is known of a response that is being downloaded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    NoDownload,
    Small { read: u64 },
    Large,
}

/// A request that got no answer.
pub(super) struct Unanswered {
    pub(super) error: BoxError,
    pub(super) fate: FailureKind,
    pub(super) body: TrackedBody,
}

/// How a request failed without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The connection ended before the origin processed the request.
    Unprocessed,
    /// The request was unprocessed, and the origin reported a connection error.
    Dropped,
    /// The origin refused the stream without processing it.
    Refused,
    /// The connection ended.
    Lost,
    /// The origin reset the stream.
    Reset,
    /// The response was invalid, or the body failed.
    Malformed,
}

impl FailureKind {
    /// Classifies an `h2` error.
    pub(super) fn of(error: &h2::Error) -> Self {
        let is_orderly = error.reason() == Some(Reason::NO_ERROR);
        match error {
            // GOAWAY ends only unprocessed streams (RFC 9113 section 6.8).
            _ if error.is_remote() && error.is_go_away() && is_orderly => Self::Unprocessed,
            _ if error.is_remote() && error.is_go_away() => match error.reason() {
                Some(Reason::ENHANCE_YOUR_CALM) => Self::Refused,
                _ => Self::Dropped,
            },
            _ if error.is_remote() && error.reason() == Some(Reason::REFUSED_STREAM) => Self::Refused,
            _ if error.is_remote() => Self::Reset,
            _ if error.is_io() || error.is_go_away() => Self::Lost,
            _ => Self::Malformed,
        }
    }
}

impl Shared {
    /// Performs the HTTP/2 handshake.
    pub(super) async fn open(
        new: NewConnection,
        sharing: Arc<Sharing>,
        tasks: &TaskTracker,
    ) -> Result<Arc<Self>, h2::Error> {
        let NewConnection { io, name, made, head_bytes_max } = new;
        let meter = io.meter();
        let mut builder = client::Builder::new();
        builder
            .enable_push(false)
            .max_header_list_size(u32::try_from(head_bytes_max).unwrap_or(u32::MAX))
            .max_send_buffer_size(SEND_BUFFER_BYTES_MAX);
        Readers::prepare(&mut builder);
        let (sender, connection) = builder.handshake(io).await?;
        let readers = Arc::<Readers>::default();
        let task =
            tasks.spawn(drive(connection, meter.clone(), Windows::new(readers.clone(), meter.clone())));
        Ok(Arc::new(Self {
            sender,
            driver: Driver(task.abort_handle()),
            meter,
            tasks: tasks.clone(),
            readers,
            sharing,
            is_reserved: false.into(),
            is_spent: false.into(),
            has_served: false.into(),
            used: Mutex::new(Instant::now()),
            name,
            made,
        }))
    }

    /// Whether a request may join those under way.
    pub(super) fn has_room(&self) -> bool {
        !self.is_reserved.load(Relaxed)
            && !self.readers.is_paused()
            && self.readers.streams.load(Relaxed) < STREAMS_MAX.min(self.sender.current_max_send_streams())
    }

    /// Takes a stream slot of a connection that is idle or has room.
    pub(super) fn stream(self: &Arc<Self>, reused: bool, may_share: bool) -> Http2 {
        if self.readers.streams.fetch_add(1, Relaxed) == 0 {
            self.is_reserved.store(!may_share, Relaxed);
        }
        Http2 { shared: self.clone(), reused, timer: Timer::default(), upload: None, size: Size::NoDownload }
    }

    /// Orders idle connections, of which the greatest is best. `None` while the connection is in use.
    pub(super) fn warmth(&self) -> Option<(bool, Instant)> {
        self.idle_since().map(|since| (self.has_served.load(Relaxed), since))
    }

    /// Whether the origin takes new requests here: it has neither ended the connection nor announced its end.
    pub(super) fn is_open(&self) -> bool {
        let ready = self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_))) && !self.is_spent.load(SeqCst)
    }

    /// `None` while the connection is in use.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (self.readers.streams.load(SeqCst) == 0).then(|| *self.used.lock())
    }
}

impl Drop for Http2 {
    fn drop(&mut self) {
        *self.shared.used.lock() = Instant::now();
        let is_spent = self.size == Size::Large;
        self.shared.is_spent.fetch_or(is_spent, SeqCst);
        if self.shared.readers.streams.fetch_sub(1, SeqCst) == 1 && is_spent {
            self.shared.driver.0.abort();
        }
    }
}

impl Http2 {
    /// Counts bytes of the response's body.
    pub(super) fn received(&mut self, bytes: usize) {
        if let Size::Small { read } = &mut self.size {
            *read += bytes as u64;
            if *read >= LARGE_BYTES {
                self.set_large();
            }
        }
    }

    /// Releases the slot after a complete response.
    pub(super) fn finish(mut self) {
        self.shared.has_served.store(true, Relaxed);
        if std::mem::replace(&mut self.size, Size::NoDownload) != Size::Large {
            self.shared.sharing.note_small();
        }
    }

    fn set_large(&mut self) {
        self.size = Size::Large;
        self.shared.is_reserved.store(true, Relaxed);
        self.shared.sharing.note_large();
    }

    pub(super) fn meter(&self) -> Arc<Meter> {
        self.shared.meter.clone()
    }

    pub(super) fn is_uploading(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| !upload.is_finished())
    }

    pub(super) fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.upload.as_mut().map_or(Poll::Ready(()), |upload| Pin::new(upload).poll(cx).map(drop))
    }

    pub(super) fn is_tls(&self) -> bool {
        self.shared.name.sni.is_some()
    }

    /// Sends a request and waits for the head of its answer. Interim responses go to `inform`.
    pub(super) async fn send(
        &mut self,
        request: Request<TrackedBody>,
        mut inform: impl FnMut(StatusCode, HeaderMap),
    ) -> Result<Response<Reader>, Unanswered> {
        let (head, body) = request.into_parts();
        let mut body = body.kept();
        let mut sender = self.shared.sender.clone();
        let is_whole = body.is_end_stream();
        let sent = match poll_fn(|cx| sender.poll_ready(cx)).await {
            Ok(()) => sender.send_request(Request::from_parts(head, ()), is_whole),
            Err(error) => Err(error),
        };
        let (mut response, mut stream) = match sent {
            Ok(sent) => sent,
            // Nothing of it was sent, however the connection ended.
            Err(error) => {
                return Err(Unanswered { fate: FailureKind::Unprocessed, error: error.into(), body });
            }
        };
        let answered = {
            let mut upload =
                pin!(async { if is_whole { Ok(()) } else { upload(&mut body, &mut stream).await } });
            let mut uploaded = false;
            poll_fn(|cx| {
                while let Poll::Ready(Some(Ok(interim))) = response.poll_informational(cx) {
                    let (head, ()) = interim.into_parts();
                    inform(head.status, head.headers);
                }
                if let Poll::Ready(answer) = Pin::new(&mut response).poll(cx) {
                    return Poll::Ready(answer.map(|response| (response, uploaded)).map_err(SendError::Http));
                }
                if !uploaded && let Poll::Ready(ended) = upload.as_mut().poll(cx) {
                    uploaded = true;
                    if let Err(error) = ended {
                        return Poll::Ready(Err(SendError::Body(error)));
                    }
                }
                Poll::Pending
            })
            .await
        };
        match answered {
            Ok((response, uploaded)) => {
                if !uploaded && !is_whole {
                    let task = self.shared.tasks.spawn(async move {
                        // Errors surface through the response.
                        drop(upload(&mut body, &mut stream).await);
                    });
                    self.upload = Some(AbortOnDropHandle::new(task));
                }
                let field = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
                // An upload needs the origin's window updates, and a gRPC server expects answers to its pings.
                let is_grpc = field(CONTENT_TYPE).is_some_and(|value| value.starts_with("application/grpc"));
                let is_download = self.upload.is_none() && !is_grpc && !response.body().is_end_stream();
                if is_download {
                    match field(CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok()) {
                        Some(LARGE_BYTES..) => self.set_large(),
                        _ => self.size = Size::Small { read: 0 },
                    }
                }
                Ok(response.map(|stream| self.shared.readers.read(stream, is_download)))
            }
            Err(SendError::Http(error)) => {
                Err(Unanswered { fate: FailureKind::of(&error), error: error.into(), body })
            }
            Err(SendError::Body(error)) => {
                stream.send_reset(Reason::CANCEL);
                Err(Unanswered { fate: FailureKind::Malformed, error, body })
            }
        }
    }
}

enum SendError {
    Http(h2::Error),
    Body(BoxError),
}

/// Sends a body as fast as the origin accepts it. Cancel-safe.
async fn upload(body: &mut TrackedBody, stream: &mut SendStream<Bytes>) -> Result<(), BoxError> {
    loop {
        // Read the body only when there is send capacity, so that its progress reflects the origin's.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            match poll_fn(|cx| stream.poll_capacity(cx)).await {
                Some(Ok(_)) => {}
                // The stream has ended, which the response reports.
                Some(Err(_)) | None => return Ok(()),
            }
        }
        let Some(frame) = body.frame().await else {
            drop(stream.send_data(Bytes::new(), true));
            return Ok(());
        };
        let sent = match frame?.into_data() {
            Ok(bytes) => {
                let is_last = body.is_end_stream();
                let sent = stream.send_data(bytes, is_last);
                if is_last { return Ok(()) } else { sent }
            }
            Err(frame) => match frame.into_trailers() {
                Ok(trailers) => {
                    drop(stream.send_trailers(trailers));
                    return Ok(());
                }
                Err(_) => continue,
            },
        };
        if sent.is_err() {
            return Ok(());
        }
    }
}

/// Drives the connection, and closes it if it falls silent with open streams.
async fn drive(mut connection: client::Connection<Stream, Bytes>, meter: Arc<Meter>, mut windows: Windows) {
    let mut pings = connection.ping_pong().expect("taken once");
    let mut progress = pin!(poll_fn(|cx| {
        let ended = Pin::new(&mut connection).poll(cx);
        if ended.is_pending() {
            windows.fit(cx, &mut connection);
        }
        ended
    }));
    let mut received_before = 0;
    let mut is_alive = || {
        let received = meter.received();
        std::mem::replace(&mut received_before, received) != received || meter.is_at_limit()
    };
    while timeout(PING_AFTER, &mut progress).await.is_err() {
        if is_alive() {
            continue;
        }
        let mut answered = pin!(pings.ping(Ping::opaque()));
        loop {
            tokio::select! {
                _ = &mut progress => return,
                answered = timeout(PING_TIMEOUT, &mut answered) => match answered {
                    Ok(Ok(_)) => break,
                    // The answer may lie behind data that a slow reader has yet to take.
                    Err(_) if is_alive() => {}
                    _ => return,
                },
            }
        }
    }
}
