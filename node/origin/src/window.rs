//! HTTP/2 flow control toward origins.
//!
//! Throughput is one window per round trip, so a distant origin needs a large window. Unread data takes memory, so a
//! connection's windows shrink while slow readers hold much of it.

use bytes::Bytes;
use h2::{FlowControl, RecvStream, StreamId, client::Connection};
use http_body::Frame;
use parking_lot::Mutex;
use std::{collections::HashMap, future::poll_fn, sync::Arc};
use tokio::io::{AsyncRead, AsyncWrite};

/// The window of a stream.
const WINDOW: u32 = 8 << 20;
/// The window of a stream while there is much to be read.
const SMALL_WINDOW: u32 = 128 << 10;
/// How much of all responses of a connection may be unread before the windows get small.
const UNREAD_MAX: usize = 16 << 20;
/// The window of a connection: more than the streams can fill, so that slow readers never stop the others.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// The number of received bytes between checks of the unread total.
const LOOK_EVERY: u64 = 256 << 10;

/// The responses of one connection that are being read.
#[derive(Clone, Default)]
pub(super) struct Readers(Arc<Mutex<HashMap<StreamId, FlowControl>>>);

/// The windows of one connection.
pub(super) struct Windows {
    readers: Readers,
    current: u32,
    looked_at: u64,
}

/// A response body, whose unread part counts.
pub(super) struct Reader {
    stream: RecvStream,
    id: StreamId,
    readers: Readers,
}

impl Readers {
    /// Sets a new connection's initial windows.
    pub(super) fn prepare(builder: &mut h2::client::Builder) {
        builder.initial_window_size(WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    }

    pub(super) fn read(&self, mut stream: RecvStream) -> Reader {
        let id = stream.stream_id();
        self.0.lock().insert(id, stream.flow_control().clone());
        Reader { stream, id, readers: self.clone() }
    }

    fn unread(&self) -> usize {
        self.0.lock().values().map(FlowControl::used_capacity).sum()
    }
}

impl Windows {
    pub(super) fn new(readers: Readers) -> Self {
        Self { readers, current: WINDOW, looked_at: 0 }
    }

    /// Adapts the windows to the unread total after `bytes_received` bytes were received. Returns whether an update must be
    /// sent.
    pub(super) fn fit(
        &mut self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        bytes_received: u64,
    ) -> bool {
        if self.current == WINDOW && bytes_received - self.looked_at < LOOK_EVERY {
            return false;
        }
        self.looked_at = bytes_received;
        let window = match self.readers.unread() {
            unread if unread > UNREAD_MAX => SMALL_WINDOW,
            unread if unread < UNREAD_MAX / 2 => WINDOW,
            _ => self.current,
        };
        // Refused while the origin has not yet acknowledged the last change.
        let changed = window != self.current && connection.set_initial_window_size(window).is_ok();
        if changed {
            self.current = window;
        }
        changed
    }
}

impl Reader {
    /// The next bytes or the trailers; `None` at the end. Cancel-safe.
    pub(super) async fn frame(&mut self) -> Option<Result<Frame<Bytes>, h2::Error>> {
        match poll_fn(|cx| self.stream.poll_data(cx)).await {
            Some(Ok(bytes)) => {
                // This fails only if the stream has ended, which the next read reports.
                drop(self.stream.flow_control().release_capacity(bytes.len()));
                Some(Ok(Frame::data(bytes)))
            }
            Some(Err(error)) => Some(Err(error)),
            None => match poll_fn(|cx| self.stream.poll_trailers(cx)).await {
                Ok(trailers) => trailers.map(|trailers| Ok(Frame::trailers(trailers))),
                Err(error) => Some(Err(error)),
            },
        }
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // The stream is reset when its last handle is dropped.
        self.readers.0.lock().remove(&self.id);
    }
}
