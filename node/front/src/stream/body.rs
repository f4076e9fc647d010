//! A request body that comes by HTTP/2 or HTTP/3. The client may send more as it is read, not before.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use starling_base::handler::BoxError;
use tokio::sync::Notify;

use super::Moved;
use crate::{client::Shared, refusal::Refusal, slow_reader::SlowReaderGuard, timer::Timer};

/// Where the pieces of a body come from.
pub(crate) trait ChunkSource: Send + Unpin + 'static {
    /// Returns the next chunk and releases its flow-control credit; `None` at the end. Fails if the request is
    /// truncated or malformed.
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Truncated>>>;

    /// Whether it is known that nothing more comes.
    fn is_over(&self) -> bool {
        false
    }

    /// Whether the client cannot send, because other bodies fill the connection's window.
    fn is_held_back(&self) -> bool {
        false
    }
}

pub(crate) struct Truncated;

/// Signals from a body's reader to its stream.
#[derive(Default)]
pub(crate) struct BodySignals {
    pub(super) changed: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_asked_for: bool,
    fault: Option<Refusal>,
}

impl BodySignals {
    pub(super) fn is_asked_for(&self) -> bool {
        self.state.lock().is_asked_for
    }

    /// Why the body cannot be read to its end.
    pub(super) fn fault(&self) -> Option<Refusal> {
        self.state.lock().fault
    }

    fn set(&self, set: impl FnOnce(&mut State)) {
        set(&mut self.state.lock());
        self.changed.notify_one();
    }
}

/// The body of one request.
pub(super) struct StreamBody<P> {
    pieces: P,
    news: Arc<BodySignals>,
    shared: Arc<Shared>,
    /// A gRPC call has one clock for both directions, instead of the timer and the guard.
    call: Option<Moved>,
    timer: Timer,
    rate_guard: SlowReaderGuard,
    bytes_left: Option<u64>,
    taken: u64,
    was_asked_for: bool,
    is_held_back: bool,
    is_over: bool,
}

impl<P> StreamBody<P> {
    pub(super) fn new(
        pieces: P,
        bytes: Option<u64>,
        news: Arc<BodySignals>,
        shared: Arc<Shared>,
        call: Option<Moved>,
    ) -> Self {
        Self {
            pieces,
            news,
            shared,
            call,
            timer: Timer::default(),
            rate_guard: SlowReaderGuard::default(),
            bytes_left: bytes,
            taken: 0,
            was_asked_for: false,
            is_held_back: false,
            is_over: false,
        }
    }

    fn fail(&mut self, refusal: Refusal) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.is_over = true;
        self.news.set(|state| state.fault = Some(refusal));
        Poll::Ready(Some(Err(refusal.into())))
    }
}

impl<P: ChunkSource> Body for StreamBody<P> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let body = self.get_mut();
        if body.is_over {
            return Poll::Ready(None);
        }
        if !std::mem::replace(&mut body.was_asked_for, true) {
            body.news.set(|state| state.is_asked_for = true);
        }
        loop {
            match body.pieces.poll_piece(cx) {
                Poll::Ready(Some(Ok(bytes))) => {
                    body.timer.clear();
                    body.rate_guard.came(bytes.len());
                    body.taken += bytes.len() as u64;
                    if body.taken > body.shared.limits.body_bytes_max {
                        return body.fail(Refusal::BodyTooLarge);
                    }
                    if let Some(moved) = &body.call {
                        moved.fetch_add(bytes.len() as u64, Relaxed);
                    } else if body.rate_guard.sends_too_slowly(&body.shared.limits) {
                        return body.fail(Refusal::BodyTimeout);
                    }
                    if bytes.is_empty() {
                        continue;
                    }
                    if let Some(left) = &mut body.bytes_left {
                        let Some(after) = left.checked_sub(bytes.len() as u64) else {
                            return body.fail(Refusal::BodyCut);
                        };
                        *left = after;
                    }
                    return Poll::Ready(Some(Ok(Frame::data(bytes))));
                }
                Poll::Ready(None) if body.bytes_left.is_none_or(|left| left == 0) => {
                    body.is_over = true;
                    return Poll::Ready(None);
                }
                Poll::Ready(Some(Err(Truncated)) | None) => return body.fail(Refusal::BodyCut),
                Poll::Pending if body.call.is_some() => return Poll::Pending,
                Poll::Pending => {
                    body.rate_guard.waits();
                    body.timer.set_if_clear(body.shared.limits.body_idle_timeout);
                    ready!(body.timer.poll_expired(cx));
                    // A client gets the whole timeout after its window has opened.
                    let was_held_back = std::mem::replace(&mut body.is_held_back, body.pieces.is_held_back());
                    if !was_held_back && !body.is_held_back {
                        return body.fail(Refusal::BodyTimeout);
                    }
                    body.rate_guard = SlowReaderGuard::default();
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.is_over || self.pieces.is_over()
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
