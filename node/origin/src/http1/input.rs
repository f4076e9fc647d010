//! What a connection has read but not yet decoded.
//!
//! All connections read into a few large buffers, so one system call takes all that has arrived, and an idle connection holds
//! no memory. A short read is copied out. A long one takes its buffer along, which returns when its bytes are dropped.

use std::{
    cell::RefCell,
    io,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use bytes::{BufMut, Bytes};
use starling_base::memory::budget;
use tokio::io::AsyncRead;
use tokio_util::io::poll_read_buf;

const BUFFER_BYTES: usize = 256 << 10;
const COPIED_BYTES_MAX: usize = 64 << 10;
/// While slow clients hold this much in buffers, reads are [`SHORT_BYTES`] long.
const LENT_BYTES_MAX: u64 = 32 << 20;
const SHORT_BYTES: usize = 16 << 10;
/// For each thread.
const SPARE_BUFFERS_MAX: usize = 2;

static LENT_BYTES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default)]
pub(super) struct Input {
    pub(super) bytes: Bytes,
    /// It came right after the last bytes, and a socket reports it only once.
    error: Option<io::Error>,
}

impl Input {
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
        let mut buffer = Buffer::take();
        buffer.bytes.extend_from_slice(&self.bytes);
        let wanted = if may_lend { BUFFER_BYTES.saturating_sub(self.bytes.len()) } else { 0 };
        let mut room = (&mut buffer.bytes).limit(wanted.max(SHORT_BYTES));
        let mut last = ready!(poll_read_buf(Pin::new(&mut *io), cx, &mut room))?;
        // TLS yields a record or two at a time.
        while last >= SHORT_BYTES / 2
            && let Poll::Ready(read) = poll_read_buf(Pin::new(&mut *io), cx, &mut room)
        {
            last = read.map_err(|error| self.error = Some(error)).unwrap_or(0);
        }
        let read = buffer.bytes.len() - self.bytes.len();
        self.bytes = buffer.into_bytes();
        Poll::Ready(Ok(read))
    }
}

struct Buffer {
    bytes: Vec<u8>,
    is_lent: bool,
}

impl Buffer {
    fn take() -> Self {
        let bytes = SPARE.with_borrow_mut(Vec::pop).unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES));
        Self { bytes, is_lent: false }
    }

    fn into_bytes(mut self) -> Bytes {
        if self.bytes.len() <= COPIED_BYTES_MAX {
            return Bytes::copy_from_slice(&self.bytes);
        }
        LENT_BYTES.fetch_add(BUFFER_BYTES as u64, Relaxed);
        self.is_lent = true;
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.is_lent {
            LENT_BYTES.fetch_sub(BUFFER_BYTES as u64, Relaxed);
        }
        self.bytes.clear();
        // A thread that ends keeps none.
        let _ = SPARE.try_with(|spare| {
            if spare.borrow().len() < SPARE_BUFFERS_MAX {
                spare.borrow_mut().push(std::mem::take(&mut self.bytes));
            }
        });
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
