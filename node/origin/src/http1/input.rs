//! What a connection has read but not yet decoded.
//!
//! All connections read into a few large buffers, so one system call takes all that has arrived, and an idle connection holds
//! no memory. A short read is copied out. A long one takes its buffer along, which returns when its bytes are dropped.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use starling_base::{buffer::Buffer, memory::budget};
use tokio::io::{AsyncRead, ReadBuf};

const BUFFER_BYTES: usize = 256 << 10;
const COPIED_BYTES_MAX: usize = 64 << 10;
/// While slow clients hold this much in buffers, reads are [`SHORT_BYTES`] long.
const LENT_BYTES_MAX: u64 = 32 << 20;
const SHORT_BYTES: usize = 16 << 10;

static LENT_BYTES: AtomicU64 = AtomicU64::new(0);

#[derive(Default)]
pub(super) struct Input {
    pub(super) bytes: Bytes,
    /// It came right after the last bytes, and a socket reports it only once.
    error: Option<io::Error>,
}

impl Input {
    /// Whether an idle connection has failed, ended or received anything. What it has received is discarded.
    pub(super) fn is_disturbed(&self, io: &mut (impl AsyncRead + Unpin)) -> bool {
        // A parting 408 fits. Unread bytes would turn the close into a reset.
        let mut room = [MaybeUninit::uninit(); 2 << 10];
        let mut cx = Context::from_waker(Waker::noop());
        self.error.is_some() || Pin::new(io).poll_read(&mut cx, &mut ReadBuf::uninit(&mut room)).is_ready()
    }

    /// Appends what has arrived, and returns its length; 0 is the end.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut (impl AsyncRead + Unpin),
    ) -> Poll<io::Result<usize>> {
        self.error.take().map_or(Ok(()), Err)?;
        if self.bytes.is_empty() {
            // This frees the last buffer during the wait.
            self.bytes = Bytes::new();
        }
        let may_lend = LENT_BYTES.load(Relaxed) < budget().fit(LENT_BYTES_MAX);
        let (kept, least) = (self.bytes.len(), self.bytes.len() + SHORT_BYTES);
        let mut buffer = Buffer::new(if may_lend { least.max(BUFFER_BYTES) } else { least });
        let mut room = ReadBuf::new(buffer.as_mut());
        room.put_slice(&self.bytes);
        let mut read = |room: &mut ReadBuf<'_>| {
            let before = room.remaining();
            Pin::new(&mut *io).poll_read(cx, room).map_ok(|()| before - room.remaining())
        };
        let mut last = ready!(read(&mut room))?;
        // TLS yields a record or two at a time.
        while last >= SHORT_BYTES / 2
            && room.remaining() > 0
            && let Poll::Ready(more) = read(&mut room)
        {
            last = more.map_err(|error| self.error = Some(error)).unwrap_or(0);
        }
        let filled = room.filled().len();
        buffer.truncate(filled);
        self.bytes = match filled {
            ..=COPIED_BYTES_MAX => Bytes::copy_from_slice(buffer.as_ref()),
            _ => Lent::bytes(buffer),
        };
        Poll::Ready(Ok(filled - kept))
    }
}

/// A buffer that counts towards [`LENT_BYTES`].
struct Lent(Buffer);

impl Lent {
    fn bytes(buffer: Buffer) -> Bytes {
        LENT_BYTES.fetch_add(BUFFER_BYTES as u64, Relaxed);
        Bytes::from_owner(Self(buffer))
    }
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        LENT_BYTES.fetch_sub(BUFFER_BYTES as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    async fn read(input: &mut Input, io: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
        poll_fn(|cx| input.poll_read(cx, io)).await?;
        Ok(std::mem::take(&mut input.bytes))
    }

    #[tokio::test]
    async fn reads_are_short_while_readers_hold_all_buffers() {
        let (mut input, mut held) = (Input::default(), Vec::new());
        for byte in 0..=u8::MAX {
            held.push(read(&mut input, &mut &vec![byte; BUFFER_BYTES][..]).await.unwrap());
        }
        assert_eq!((held[0].len(), held[255].len()), (BUFFER_BYTES, SHORT_BYTES));
        assert!(held.iter().zip(0..=u8::MAX).all(|(piece, byte)| *piece == vec![byte; piece.len()]));
        drop(held);
        assert_eq!(read(&mut input, &mut tokio::io::repeat(0)).await.unwrap().len(), BUFFER_BYTES);
    }

    #[tokio::test]
    async fn a_reset_right_after_bytes_is_no_orderly_end() {
        let pieces = [Ok(&[7; SHORT_BYTES / 2][..]), Err(io::ErrorKind::ConnectionReset)];
        let mut io = tokio_util::io::StreamReader::new(futures_util::stream::iter(pieces));
        let mut input = Input::default();
        assert_eq!(read(&mut input, &mut io).await.unwrap().len(), SHORT_BYTES / 2);
        assert_eq!(read(&mut input, &mut io).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
