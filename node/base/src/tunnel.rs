//! An upgraded origin connection (RFC 9110 section 15.2.2).

use http::HeaderValue;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A bidirectional stream. It holds no origin permit, because it may last for hours.
pub struct Tunnel {
    /// The new protocol, such as `websocket`.
    pub protocol: HeaderValue,
    io: Pin<Box<dyn Duplex>>,
}

trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

impl Tunnel {
    pub fn over(protocol: HeaderValue, io: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self { protocol, io: Box::pin(io) }
    }

    /// The same for a connection of `hyper`.
    pub fn new(protocol: HeaderValue, io: Upgraded) -> Self {
        Self::over(protocol, TokioIo::new(io))
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(cx)
    }
}
