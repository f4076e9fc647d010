//! What the front needs of a connection to a client, cleartext or TLS.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Instant,
};
use tokio_rustls::server::TlsStream;

use super::counters::Counters;

/// What is allocated when the first write is held.
const HELD_BYTES_FIRST: usize = (16 << 10) - HELD_OFFSET;
/// What is held begins so far into its block. Bodies and TLS records begin at a page, and AMD processors copy twenty times
/// slower when the target lies a few bytes further into its page than the source, as it does behind a frame's header.
const HELD_OFFSET: usize = 512;

/// A connection to a client.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Makes the coming drop a reset, so that the client cannot take what it has for the whole.
    fn reset_on_drop(&self);

    /// The socket, if what is written goes to it unchanged.
    fn as_cleartext(&self) -> Option<&TcpStream> {
        None
    }
}

impl Transport for TcpStream {
    fn reset_on_drop(&self) {
        // Failure means that the socket is closed already.
        let _ = self.set_zero_linger();
    }

    fn as_cleartext(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Transport for TlsStream<TcpStream> {
    fn reset_on_drop(&self) {
        self.get_ref().0.reset_on_drop();
    }
}

/// A transport for HTTP/2: gives back bytes that were read to find out that it is HTTP/2, counts, remembers since when the
/// client takes nothing, and has writes leave together.
pub(crate) struct Observed<T> {
    io: T,
    unread: Bytes,
    /// Written, and not handed on yet.
    held: BytesMut,
    /// Copying frames up to here costs less than a system call and a short TLS record for each.
    held_bytes_max: usize,
    view: View,
    counters: Arc<Counters>,
}

/// A look at the transport from outside the connection that owns it.
#[derive(Clone, Default)]
pub(crate) struct View(Arc<State>);

#[derive(Default)]
struct State {
    /// Since when a write has been waiting for the client.
    stalled_since: Mutex<Option<Instant>>,
    /// Flushing waits for more to be written.
    is_holding: AtomicBool,
    /// Something was written since all was flushed. TLS, too, keeps what the socket does not take at once.
    is_unflushed: AtomicBool,
}

impl View {
    /// Since when a write has been waiting for the client, if one is.
    pub(crate) fn stalled_since(&self) -> Option<Instant> {
        *self.0.stalled_since.lock()
    }

    /// Polls what writes to the transport. What it flushes leaves once it has no more to do, in one write:
    /// the `h2` crate flushes behind each frame with data, and each write costs a call and a TLS record.
    pub(crate) fn together<R>(&self, mut poll: impl FnMut() -> Poll<R>) -> Poll<R> {
        self.0.is_holding.store(true, Relaxed);
        let polled = poll();
        self.0.is_holding.store(false, Relaxed);
        match polled.is_pending() && self.0.is_unflushed.load(Relaxed) {
            true => poll(),
            false => polled,
        }
    }
}

impl<T: Transport> Observed<T> {
    /// `write_bytes` is the most that `io` takes in one write: what is held, and the frame that did not fit.
    pub(crate) fn new(io: T, unread: Bytes, counters: Arc<Counters>, write_bytes: usize) -> (Self, View) {
        let held_bytes_max = write_bytes - (16 << 10) - HELD_OFFSET;
        let view = View::default();
        (Self { io, unread, held: BytesMut::new(), held_bytes_max, view: view.clone(), counters }, view)
    }

    fn note(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let mut since = self.view.0.stalled_since.lock();
        match &written {
            Poll::Pending => {
                since.get_or_insert_with(Instant::now);
            }
            Poll::Ready(Ok(bytes)) => {
                *since = None;
                self.counters.bytes_out.add(*bytes as u64);
            }
            Poll::Ready(Err(_)) => {}
        }
        written
    }

    fn reserve(&mut self, more: usize) {
        let length = self.held.len() + more;
        if length > self.held.capacity() {
            let capacity = if length <= HELD_BYTES_FIRST { HELD_BYTES_FIRST } else { self.held_bytes_max };
            let mut held = BytesMut::with_capacity(HELD_OFFSET + capacity);
            held.resize(HELD_OFFSET, 0);
            held.advance(HELD_OFFSET);
            held.extend_from_slice(&self.held);
            self.held = held;
        }
    }

    /// Writes what is held, then `bufs`; answers how much of these.
    fn poll_write_through(&mut self, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        loop {
            let mut slices = [IoSlice::new(&self.held); 8];
            let count = 1 + slices[1..].iter_mut().zip(bufs).map(|(slice, buf)| *slice = *buf).count();
            let written = Pin::new(&mut self.io).poll_write_vectored(cx, &slices[..count]);
            let bytes = ready!(self.note(written))?;
            let of_held = bytes.min(self.held.len());
            self.held.advance(of_held);
            if self.held.is_empty() {
                return Poll::Ready(Ok(bytes - of_held));
            }
            if bytes == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
    }

    fn poll_hand_on(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.held.is_empty() {
            true => Poll::Ready(Ok(())),
            false => self.poll_write_through(cx, &[]).map_ok(|_| ()),
        }
    }
}

impl<T: Transport> AsyncRead for Observed<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        } else {
            let bytes = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread[..bytes]);
            self.unread.advance(bytes);
        }
        self.counters.bytes_in.add((buf.filled().len() - before) as u64);
        Poll::Ready(Ok(()))
    }
}

impl<T: Transport> AsyncWrite for Observed<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.view.0.is_unflushed.store(true, Relaxed);
        let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
        if self.held.len() + bytes > self.held_bytes_max {
            return self.poll_write_through(cx, bufs);
        }
        self.reserve(bytes);
        bufs.iter().for_each(|buf| self.held.extend_from_slice(buf));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.view.0.is_holding.load(Relaxed) {
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_hand_on(cx))?;
        // A connection that waits holds no buffer.
        self.held = BytesMut::new();
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        self.view.0.is_unflushed.store(false, Relaxed);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_hand_on(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Takes all that is written, and sends it when it is flushed, as TLS does on a full socket.
    #[derive(Default)]
    struct Lazy {
        kept: usize,
        sent: Arc<Mutex<usize>>,
    }

    impl Transport for Lazy {
        fn reset_on_drop(&self) {}
    }

    impl AsyncRead for Lazy {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Lazy {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            self.kept += buf.len();
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            *self.sent.lock() += std::mem::take(&mut self.kept);
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn what_is_written_has_left_when_there_is_no_more_to_do() {
        let lazy = Lazy::default();
        let sent = Arc::clone(&lazy.sent);
        let (mut observed, view) = Observed::new(lazy, Bytes::new(), Arc::default(), 32 << 10);
        let mut cx = Context::from_waker(Waker::noop());
        let mut total = 0;
        for bytes in [10, 32 << 10, 10] {
            let piece = vec![b'x'; bytes];
            let mut unwritten = Some(&piece[..]);
            let polled: Poll<()> = view.together(|| {
                if let Some(piece) = unwritten.take() {
                    assert!(matches!(Pin::new(&mut observed).poll_write(&mut cx, piece), Poll::Ready(Ok(n)) if n == bytes));
                }
                assert!(Pin::new(&mut observed).poll_flush(&mut cx).is_ready());
                Poll::Pending
            });
            assert!(polled.is_pending());
            total += bytes;
            assert_eq!(*sent.lock(), total);
        }
    }
}
