//! HTTP/2 flow control toward origins.
//!
//! The windows of HTTP/2 are large, and a connection is read only while one of its responses wants more. A download on a
//! connection of its own is thus limited by the window of TCP, which grows with the path and closes for a paused reader.
//!
//! A shared connection must be read for the other responses. Its windows shrink while slow readers hold much memory.

use super::stream::{Meter, Stream};
use bytes::Bytes;
use h2::{FlowControl, RecvStream, StreamId, client::Connection};
use http_body::Frame;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker, ready},
};

/// The window of a stream.
const WINDOW: u32 = 16 << 20;
/// The window of a stream while there is much to be read.
const SMALL_WINDOW: u32 = 128 << 10;
/// How much of all responses of a connection may be unread before the windows get small.
const UNREAD_MAX: usize = 16 << 20;
/// The window of a connection: more than the streams can fill, so that slow readers never stop the others.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// The number of received bytes between checks of what is unread.
const LOOK_EVERY: u64 = 64 << 10;
/// A response with this much unread wants no more.
const AHEAD_BYTES: usize = 64 << 10;

/// The streams of one connection.
#[derive(Default)]
pub(super) struct Readers {
    /// This includes those that still wait for their head.
    pub(super) streams: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The bodies, and whether each may stop the connection.
    bodies: HashMap<StreamId, (FlowControl, bool)>,
    /// The connection's task, while it does not read.
    paused: Option<Waker>,
}

/// The windows of one connection.
pub(super) struct Windows {
    readers: Arc<Readers>,
    meter: Arc<Meter>,
    current: u32,
}

/// A response body, whose unread part counts.
pub(super) struct Reader {
    stream: RecvStream,
    id: StreamId,
    readers: Arc<Readers>,
}

impl Readers {
    /// Sets a new connection's initial windows.
    pub(super) fn prepare(builder: &mut h2::client::Builder) {
        builder.initial_window_size(WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    }

    pub(super) fn read(self: &Arc<Self>, mut stream: RecvStream, may_pause: bool) -> Reader {
        let id = stream.stream_id();
        self.state.lock().bodies.insert(id, (stream.flow_control().clone(), may_pause));
        Reader { stream, id, readers: self.clone() }
    }

    /// A connection that is not read may have missed the origin's `GOAWAY`.
    pub(super) fn is_paused(&self) -> bool {
        self.state.lock().paused.is_some()
    }

    fn resume(&self) {
        if let Some(task) = self.state.lock().paused.take() {
            task.wake();
        }
    }
}

impl Windows {
    pub(super) fn new(readers: Arc<Readers>, meter: Arc<Meter>) -> Self {
        meter.allow(LOOK_EVERY);
        Self { readers, meter, current: WINDOW }
    }

    /// Adapts the windows and the reading to what is unread. Call it after each poll of the connection.
    pub(super) fn fit(&mut self, cx: &Context<'_>, connection: &mut Connection<Stream, Bytes>) {
        if self.current == WINDOW && !self.meter.is_at_limit() {
            return;
        }
        let mut state = self.readers.state.lock();
        let (mut unread, mut full) = (0, 0);
        for (flow, may_pause) in state.bodies.values() {
            let bytes = flow.used_capacity();
            unread += bytes;
            full += usize::from(*may_pause && bytes >= AHEAD_BYTES);
        }
        if full >= self.readers.streams.load(Relaxed).max(1) {
            state.paused = Some(cx.waker().clone());
        } else if self.meter.is_at_limit() {
            self.meter.allow(LOOK_EVERY);
            cx.waker().wake_by_ref();
        }
        let window = match unread {
            unread if unread > UNREAD_MAX => SMALL_WINDOW,
            unread if unread < UNREAD_MAX / 2 => WINDOW,
            _ => self.current,
        };
        // Refused while the origin has not yet acknowledged the last change.
        if window != self.current && connection.set_initial_window_size(window).is_ok() {
            self.current = window;
            cx.waker().wake_by_ref();
        }
    }
}

impl Reader {
    /// The next bytes or the trailers; `None` at the end. Cancel-safe.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        Poll::Ready(match ready!(self.stream.poll_data(cx)) {
            Some(Ok(bytes)) => {
                // This fails only if the stream has ended, which the next read reports.
                drop(self.stream.flow_control().release_capacity(bytes.len()));
                if self.stream.flow_control().used_capacity() < AHEAD_BYTES {
                    self.readers.resume();
                }
                Some(Ok(Frame::data(bytes)))
            }
            Some(Err(error)) => Some(Err(error)),
            None => match ready!(self.stream.poll_trailers(cx)) {
                Ok(trailers) => trailers.map(|trailers| Ok(Frame::trailers(trailers))),
                Err(error) => Some(Err(error)),
            },
        })
    }

    #[cfg(test)]
    pub(super) fn unread(&self) -> usize {
        self.readers.state.lock().bodies[&self.id].0.used_capacity()
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // The stream is reset when its last handle is dropped.
        self.readers.state.lock().bodies.remove(&self.id);
        self.readers.resume();
    }
}
