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
    bytes_received: Arc<AtomicU64>,
}

pub(super) trait Carrier: AsyncRead + AsyncWrite + Send + Sync + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + 'static> Carrier for T {}

impl Stream {
    pub(super) fn plain(stream: impl Carrier, is_http2: bool) -> Self {
        Self { carrier: Box::pin(stream), is_http2, bytes_received: Arc::default() }
    }

    pub(super) fn tls(stream: TlsStream<TcpStream>) -> Self {
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Self::plain(stream, is_http2)
    }

    /// Whether HTTP/2 was negotiated, or is known to be spoken.
    pub(super) fn is_http2(&self) -> bool {
        self.is_http2
    }

    /// The count of bytes received (without those of TLS itself).
    pub(super) fn bytes_received(&self) -> Arc<AtomicU64> {
        self.bytes_received.clone()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(self.carrier.as_mut().poll_read(cx, buf))?;
        let bytes = buf.filled().len() - before;
        self.bytes_received.fetch_add(bytes as u64, Relaxed);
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
