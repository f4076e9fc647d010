//! The bytes of a connection: by TCP, in TLS, or through a Unix socket or a connector.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use starling_base::tcp;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::client::TlsStream;

use super::{connector::RequestCounter, loss::Losses, target::OriginUrl};

/// A kept connection is dead if the origin's machine has not acknowledged a request after this time.
pub(super) const DEAD_AFTER: Duration = Duration::from_secs(3);
/// The kernel must have tried this often meanwhile.
const UNANSWERED_MIN: u8 = 2;

/// A connection to an origin that counts received bytes.
pub(super) struct Stream {
    carrier: Pin<Box<dyn Carrier>>,
    is_http2: bool,
    meter: Arc<Meter>,
    losses: Losses,
}

/// The bytes that a connection has received, without those of TLS itself.
pub(super) struct Meter {
    received: AtomicU64,
    /// Reads stay pending from this count on, and wake nobody.
    limit: AtomicU64,
    /// The next read that has to wait checks whether the connection is dead.
    is_doubted: AtomicBool,
    is_dead: AtomicBool,
    loses_packets: AtomicBool,
    /// The task of an HTTP/2 connection.
    reader: AtomicWaker,
    pub(super) behind: OnceLock<Box<Behind>>,
}

/// What a connector has said about one of its connections.
pub(super) struct Behind {
    /// The origin by its own host and port, which its redirects may name.
    pub(super) place: OriginUrl,
    pub(super) counter: RequestCounter,
}

impl Meter {
    /// Whether the connection leads through a connector that is stopping or gone.
    pub(super) fn is_retired(&self) -> bool {
        self.behind.get().is_some_and(|behind| behind.counter.is_retired())
    }

    pub(super) fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Lets the connection read about this much more. The caller must then poll it again.
    pub(super) fn allow(&self, bytes: u64) {
        self.limit.store(self.received() + bytes, Relaxed);
    }

    /// Makes the connection fail if it is dead. The task that reads an HTTP/1.1 connection must then poll it again.
    pub(super) fn doubt(&self) {
        self.is_doubted.store(true, Relaxed);
        self.reader.wake();
    }

    pub(super) fn is_dead(&self) -> bool {
        self.is_dead.load(Relaxed)
    }

    pub(super) fn loses_packets(&self) -> bool {
        self.loses_packets.load(Relaxed)
    }

    pub(super) fn is_at_limit(&self) -> bool {
        self.received() >= self.limit.load(Relaxed)
    }
}

/// What carries the bytes of a connection.
pub trait Carrier: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Carrier for UnixStream {}

impl Carrier for TcpStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Carrier for TlsStream<Box<dyn Carrier>> {
    fn socket(&self) -> Option<&TcpStream> {
        self.get_ref().0.socket()
    }
}

impl Stream {
    pub(super) fn plain(stream: Box<dyn Carrier>, is_http2: bool) -> Self {
        let meter = Arc::new(Meter {
            received: 0.into(),
            limit: u64::MAX.into(),
            is_doubted: false.into(),
            is_dead: false.into(),
            loses_packets: false.into(),
            reader: AtomicWaker::new(),
            behind: OnceLock::new(),
        });
        Self { carrier: Box::into_pin(stream), is_http2, meter, losses: Losses::default() }
    }

    pub(super) fn tls(stream: TlsStream<Box<dyn Carrier>>) -> Self {
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Self::plain(Box::new(stream), is_http2)
    }

    /// Notes the connector through which it leads, if any.
    pub(super) fn through(self, behind: Option<Behind>) -> Self {
        if let Some(behind) = behind {
            self.meter.behind.get_or_init(|| Box::new(behind));
        }
        self
    }

    pub(super) fn is_retired(&self) -> bool {
        self.meter.is_retired()
    }

    /// Whether HTTP/2 was negotiated, or is known to be spoken.
    pub(super) fn is_http2(&self) -> bool {
        self.is_http2
    }

    pub(super) fn meter(&self) -> Arc<Meter> {
        self.meter.clone()
    }

    /// Fails a doubted connection that acknowledges nothing. The kernel answers even for a busy origin, so that is not cut off.
    fn poll_death(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_http2 {
            self.meter.reader.register(cx.waker());
        }
        if !self.meter.is_doubted.load(Relaxed) {
            return Poll::Pending;
        }
        self.meter.is_doubted.store(false, Relaxed);
        let is_dead = |info: tcp::Info| {
            info.unanswered >= UNANSWERED_MIN && info.since_acknowledgement >= DEAD_AFTER / 2
        };
        if !self.carrier.socket().and_then(tcp::info).is_some_and(is_dead) {
            return Poll::Pending;
        }
        self.meter.is_dead.store(true, Relaxed);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "a kept connection acknowledges nothing")))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.meter.is_at_limit() {
            return Poll::Pending;
        }
        let before = buf.filled().len();
        if self.carrier.as_mut().poll_read(cx, buf)?.is_pending() {
            return self.poll_death(cx);
        }
        let Self { carrier, meter, losses, .. } = &mut *self;
        meter.received.fetch_add((buf.filled().len() - before) as u64, Relaxed);
        if let Some(loses_packets) = losses.look(meter.received(), || tcp::info(carrier.socket()?)) {
            meter.loses_packets.store(loses_packets, Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.carrier.as_mut().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.carrier.as_mut().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.carrier.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.carrier.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.carrier.as_mut().poll_shutdown(cx)
    }
}
