//! A connection's transport with its input and output buffers.

use std::{
    cell::RefCell,
    fs::File,
    io::{self, IoSlice},
    ops::Range,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use socket2::SockRef;
use tokio::io::{Interest, ReadBuf};

use crate::{client::Shared, transport::Transport};

/// How much is asked of the transport in one read.
const READ_BYTES: usize = 16 << 10;

thread_local! {
    /// A thread's connections all read into this and copy out what arrived, so an idle connection holds no read buffer.
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into_boxed_slice());
}

pub(super) struct Wire<T> {
    pub(super) io: T,
    /// Read but not yet parsed.
    pub(super) input: BytesMut,
    /// Heads and chunk sizes to be written before anything else.
    pub(super) output: BytesMut,
    /// The client will send nothing more.
    pub(super) is_read_closed: bool,
}

impl<T: Transport> Wire<T> {
    pub(super) fn new(io: T) -> Self {
        Self { io, input: BytesMut::new(), output: BytesMut::new(), is_read_closed: false }
    }

    /// Reads more input, at most [`READ_BYTES`]; 0 is the end.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, shared: &Shared) -> Poll<io::Result<usize>> {
        if self.is_read_closed {
            return Poll::Ready(Ok(0));
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buf = ReadBuf::new(scratch);
            match ready!(Pin::new(&mut self.io).poll_read(cx, &mut buf)) {
                // Treat a TLS close without `close_notify` as a normal close.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(()) => {}
            }
            let bytes = buf.filled();
            self.is_read_closed = bytes.is_empty();
            self.input.extend_from_slice(bytes);
            shared.counters.bytes_in.add(bytes.len() as u64);
            Poll::Ready(Ok(bytes.len()))
        })
    }

    /// Writes the output, then `piece`, then `tail`, and flushes. `taken` grows by what the client took.
    pub(super) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        piece: &mut Bytes,
        tail: &mut &'static [u8],
        taken: &mut usize,
    ) -> Poll<io::Result<()>> {
        while !(self.output.is_empty() && piece.is_empty() && tail.is_empty()) {
            let io = Pin::new(&mut self.io);
            let mut bytes = if piece.is_empty() && tail.is_empty() {
                ready!(io.poll_write(cx, &self.output))?
            } else {
                let slices = [IoSlice::new(&self.output), IoSlice::new(piece), IoSlice::new(tail)];
                ready!(io.poll_write_vectored(cx, &slices))?
            };
            if bytes == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            *taken += bytes;
            if bytes == self.output.len() + piece.len() + tail.len() {
                // Unlike advancing, clearing lets the next head use the same memory.
                self.output.clear();
                *piece = Bytes::new();
                *tail = b"";
                break;
            }
            let mut advance = |buf: &mut dyn Buf| {
                let step = bytes.min(buf.remaining());
                buf.advance(step);
                bytes -= step;
            };
            advance(&mut self.output);
            advance(piece);
            advance(tail);
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }

    /// Writes the output, then the part `rest` of a file, by `sendfile`. The transport must be cleartext.
    pub(super) fn poll_send_file(
        &mut self,
        cx: &mut Context<'_>,
        file: &File,
        rest: &mut Range<u64>,
        taken: &mut usize,
    ) -> Poll<io::Result<()>> {
        let socket = self.io.as_cleartext().ok_or(io::ErrorKind::Unsupported)?;
        while !rest.is_empty() {
            ready!(socket.poll_write_ready(cx))?;
            let sent = socket.try_io(Interest::WRITABLE, || {
                if self.output.is_empty() {
                    let count = (rest.end - rest.start) as usize;
                    return Ok(rustix::fs::sendfile(socket, file, Some(&mut rest.start), count)?);
                }
                // The head shares a packet with the first bytes of the body.
                let sent = SockRef::from(socket).send_with_flags(&self.output, nix::libc::MSG_MORE)?;
                self.output.advance(sent);
                Ok(sent)
            });
            match sent {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(bytes) => *taken += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Frees the buffers of an idle connection.
    pub(super) fn tidy(&mut self) {
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        if self.output.is_empty() {
            self.output = BytesMut::new();
        }
    }
}
