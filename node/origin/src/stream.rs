//! The bytes of a connection: by TCP, in TLS, or through a Unix socket.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::client::TlsStream;

/// A connection to an origin that counts received bytes.
pub(super) struct Stream {
    carrier: Pin<Box<dyn Carrier>>,
    is_http2: bool,
    meter: Arc<Meter>,
}

/// The bytes that a connection has received, without those of TLS itself.
pub(super) struct Meter {
    received: AtomicU64,
    /// Reads stay pending from this count on, and wake nobody.
    limit: AtomicU64,
}

impl Meter {
    pub(super) fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Lets the connection read about this much more. The caller must then poll it again.
    pub(super) fn allow(&self, bytes: u64) {
        self.limit.store(self.received() + bytes, Relaxed);
    }

    pub(super) fn is_at_limit(&self) -> bool {
        self.received() >= self.limit.load(Relaxed)
    }
}

pub(super) trait Carrier: AsyncRead + AsyncWrite + Send + Sync + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + 'static> Carrier for T {}

impl Stream {
    pub(super) fn plain(stream: impl Carrier, is_http2: bool) -> Self {
        let meter = Arc::new(Meter { received: 0.into(), limit: u64::MAX.into() });
        Self { carrier: Box::pin(stream), is_http2, meter }
    }

    pub(super) fn tls(stream: TlsStream<TcpStream>) -> Self {
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Self::plain(stream, is_http2)
    }

    /// Whether HTTP/2 was negotiated, or is known to be spoken.
    pub(super) fn is_http2(&self) -> bool {
        self.is_http2
    }

    pub(super) fn meter(&self) -> Arc<Meter> {
        self.meter.clone()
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
        ready!(self.carrier.as_mut().poll_read(cx, buf))?;
        let bytes = buf.filled().len() - before;
        self.meter.received.fetch_add(bytes as u64, Relaxed);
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
