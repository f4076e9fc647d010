//! The transport of frames: a TLS connection or a QUIC stream.

use std::{
    io::{self, IoSlice},
    os::fd::AsFd,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    runtime::Handle,
    sync::OwnedSemaphorePermit,
};
use tokio_rustls::TlsStream;
use tokio_util::io::poll_read_buf;

use super::window::GrowingWindow;

/// rustls reads 4 KiB at a time, so the buffer saves system calls.
pub(super) type Tls = TlsStream<BufReader<TcpStream>>;

/// Dropping this closes the TCP connection or stops the QUIC stream at once.
pub(super) enum Transport {
    Tcp(Box<Tls>),
    Quic {
        send: quinn::SendStream,
        recv: quinn::RecvStream,
        /// The client's permit for one stream of the connection.
        _place: Option<OwnedSemaphorePermit>,
        window: Option<GrowingWindow>,
    },
}

impl Transport {
    /// A stream without a permit: an inbound one, or the first of a connection.
    pub(super) fn quic((send, recv): (quinn::SendStream, quinn::RecvStream)) -> Self {
        Self::Quic { send, recv, _place: None, window: None }
    }

    /// Reads up to `spare` available bytes, and waits only if there are none. Returns 0 at the end.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
        spare: usize,
    ) -> Poll<io::Result<usize>> {
        buffer.reserve(spare);
        let mut read = 0;
        while read < spare && buffer.capacity() > buffer.len() {
            let polled = match self {
                Self::Tcp(tls) => poll_read_buf(Pin::new(tls.as_mut()), cx, buffer),
                Self::Quic { recv, .. } => poll_read_buf(Pin::new(recv), cx, buffer),
            };
            match polled {
                // Return the data first. The next read meets the end or the error again.
                Poll::Ready(Ok(0) | Err(_)) | Poll::Pending if read > 0 => break,
                polled => {
                    read += match ready!(polled)? {
                        0 => return Poll::Ready(Ok(0)),
                        bytes => bytes,
                    }
                }
            }
        }
        if let Self::Quic { window: Some(window), .. } = self {
            window.count(read);
        }
        Poll::Ready(Ok(read))
    }

    pub(super) fn socket(&self) -> Option<&TcpStream> {
        let Self::Tcp(tls) = self else { return None };
        Some(tls.get_ref().0.get_ref())
    }

    /// Lets `runtime` poll a TCP socket. Without a spare descriptor it stays with the former one, which only costs time.
    pub(super) fn move_to(&mut self, runtime: &Handle) {
        let Self::Tcp(tls) = self else { return };
        let (socket, _runtime) = (tls.get_mut().0.get_mut(), runtime.enter());
        if let Ok(moved) =
            socket.as_fd().try_clone_to_owned().and_then(|copy| TcpStream::from_std(copy.into()))
        {
            *socket = moved;
        }
    }

    /// Sends the chunks, of which none is empty, then the tail, and flushes. The caller clears both afterwards.
    pub(super) async fn write(&mut self, chunks: &mut Vec<Bytes>, tail: &mut BytesMut) -> io::Result<()> {
        match self {
            Self::Tcp(tls) if chunks.is_empty() => {
                tls.write_all(&tail[..]).await?;
                tls.flush().await
            }
            Self::Tcp(tls) => {
                let mut slices: Vec<_> =
                    chunks.iter().map(|chunk| IoSlice::new(chunk)).chain([IoSlice::new(&tail[..])]).collect();
                let mut rest = &mut slices[..];
                while !rest.is_empty() {
                    match tls.write_vectored(rest).await? {
                        0 => return Err(io::ErrorKind::WriteZero.into()),
                        written => IoSlice::advance_slices(&mut rest, written),
                    }
                }
                tls.flush().await
            }
            Self::Quic { send, .. } => {
                if !tail.is_empty() {
                    chunks.push(tail.split().freeze());
                }
                Ok(send.write_all_chunks(chunks).await?)
            }
        }
    }

    /// Nothing more will be sent. A TCP connection stays open, for the next request.
    pub(super) fn finish(&mut self) {
        if let Self::Quic { send, .. } = self {
            // Failing means that the peer has stopped it, which shows when it is read.
            let _ = send.finish();
        }
    }

    /// Waits until a stream's data is delivered or cannot be. Closing a QUIC connection discards undelivered data,
    /// whereas TCP keeps sending it.
    pub(super) async fn delivered(&mut self) {
        if let Self::Quic { send, .. } = self {
            let _ = send.stopped().await;
        }
    }

    /// Resets the stream, so that the peer does not take truncated data as complete.
    pub(super) fn abort(&mut self) {
        if let Self::Quic { send, recv, .. } = self {
            let _ = send.reset(0u8.into());
            let _ = recv.stop(0u8.into());
        }
    }

    /// Returns when the requester leaves or sends unexpected data. On QUIC the request's side has already ended, so a
    /// requester cancels by stopping the response.
    pub(super) async fn gone(&mut self, buffer: &mut BytesMut) {
        match self {
            Self::Tcp(tls) => {
                let mut tls = Pin::new(tls.as_mut());
                // Any data, end of stream or error ends the request.
                let _ = std::future::poll_fn(|cx| poll_read_buf(tls.as_mut(), cx, buffer)).await;
            }
            Self::Quic { send, .. } => {
                let _ = send.stopped().await;
            }
        }
    }

    /// An idle connection is reusable if it has received neither data nor a close.
    pub(super) fn is_quiet(&mut self) -> bool {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut byte = [0; 1];
        let mut byte = tokio::io::ReadBuf::new(&mut byte);
        match self {
            Self::Tcp(tls) => Pin::new(tls.as_mut()).poll_read(&mut cx, &mut byte).is_pending(),
            Self::Quic { .. } => false,
        }
    }
}
