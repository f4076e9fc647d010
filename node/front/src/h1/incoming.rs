//! Streams a request body from the connection to its reader.
//!
//! The reader may be in another task, such as an origin connection. The body is read on demand, one chunk at a time. So
//! a slow reader applies back-pressure, an unwanted body is not read, and `100 Continue` is sent on first demand (RFC
//! 9110 section 10.1.1).

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::{BufMut, Bytes};
use futures_util::task::AtomicWaker;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Empty};
use starling_base::handler::{BoxError, RequestBody};
use tokio::sync::mpsc;

use super::{
    body::{Decoder, Piece},
    head::Length,
    wire::Wire,
};
use crate::{
    client::Shared, refusal::Refusal, slow_reader::SlowReaderGuard, timer::Timer, transport::Transport,
};

/// A client that has left looks like one that has only closed its sending side, as `nc` does. The second kind gets an answer
/// that comes within this time. nginx does not wait at all.
const HALF_CLOSED_TIME: Duration = Duration::from_millis(500);

type PieceSender = mpsc::Sender<Result<Bytes, Refusal>>;

/// The connection's end of a request body.
pub(super) struct Pump {
    decoder: Decoder,
    /// `None` once the body is complete, has failed, or has no reader.
    reader: Option<(PieceSender, Arc<Demand>)>,
    timer: Timer,
    rate_guard: SlowReaderGuard,
    bytes: u64,
    is_complete: bool,
    owes_continue: bool,
}

/// The reader's demand for more data.
#[derive(Default)]
struct Demand {
    wanted: AtomicBool,
    complete: AtomicBool,
    waker: AtomicWaker,
}

/// The reader's end of a request body.
struct Reader {
    receiver: mpsc::Receiver<Result<Bytes, Refusal>>,
    demand: Arc<Demand>,
    bytes_left: Option<u64>,
    is_over: bool,
}

/// Both ends of the body of a request.
#[inline]
pub(super) fn of(length: Length, expects_continue: bool) -> (Pump, RequestBody) {
    let mut pump = Pump {
        decoder: Decoder::new(length),
        reader: None,
        timer: Timer::default(),
        rate_guard: SlowReaderGuard::default(),
        bytes: 0,
        is_complete: length == Length::Known(0),
        owes_continue: expects_continue,
    };
    if pump.is_complete {
        return (pump, Empty::new().map_err(|never| match never {}).boxed_unsync());
    }
    let ((sender, receiver), demand) = (mpsc::channel(1), Arc::<Demand>::default());
    pump.reader = Some((sender, Arc::clone(&demand)));
    let reader = Reader { receiver, demand, bytes_left: pump.decoder.bytes_left(), is_over: false };
    (pump, reader.boxed_unsync())
}

impl Pump {
    /// Whether the whole body was taken from the connection.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether the client is still waiting for `100 Continue`.
    pub(super) fn owes_continue(&self) -> bool {
        self.owes_continue && !self.is_complete
    }

    /// The same, for a caller that then sends it.
    pub(super) fn take_owed_continue(&mut self) -> bool {
        std::mem::take(&mut self.owes_continue)
    }

    /// Bytes still to come, when that is known.
    pub(super) fn bytes_left(&self) -> Option<u64> {
        self.decoder.bytes_left()
    }

    /// Whether there are bytes to come that a reader will take.
    pub(super) fn is_wanted(&self) -> bool {
        self.bytes_left() != Some(0) && self.reader.as_ref().is_some_and(|(sender, _)| !sender.is_closed())
    }

    /// Whether the upload goes on after a response with this status (RFC 9112 section 9.5).
    pub(super) fn outlasts(&self, status: StatusCode) -> bool {
        status.is_success() && !self.owes_continue && self.is_wanted()
    }

    /// Ready when the client has closed its side of the connection, and has been sent nothing for a while.
    pub(super) fn poll_left<T>(&mut self, cx: &mut Context<'_>, wire: &Wire<T>) -> Poll<()> {
        if !wire.is_read_closed {
            return Poll::Pending;
        }
        self.timer.set_if_clear(HALF_CLOSED_TIME);
        self.timer.poll_expired(cx)
    }

    /// The response has moved, so [`Self::poll_left`] waits anew.
    pub(super) fn note_response<T>(&mut self, wire: &Wire<T>) {
        if wire.is_read_closed {
            self.timer.clear();
        }
    }

    /// Feeds the reader on demand. `may_continue` holds until the final response head is written. Returns ready only on
    /// failure, after notifying the reader.
    pub(super) fn poll<T: Transport>(
        &mut self,
        cx: &mut Context<'_>,
        wire: &mut Wire<T>,
        shared: &Shared,
        may_continue: bool,
    ) -> Poll<Refusal> {
        let Some((_, demand)) = &self.reader else { return Poll::Pending };
        demand.waker.register(cx.waker());
        if !demand.wanted.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        if self.take_owed_continue() && may_continue {
            wire.output.put_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
        }
        loop {
            match self.decode(wire, shared) {
                Ok(Piece::Data(bytes)) => {
                    self.timer.clear();
                    // The channel is empty on demand, so this fails only if the reader is gone.
                    self.reader.take_if(|(sender, demand)| {
                        demand.wanted.store(false, Ordering::Release);
                        sender.try_send(Ok(bytes)).is_err()
                    });
                    return Poll::Pending;
                }
                Ok(Piece::End) => {
                    if let Some((_sender, demand)) = self.reader.take() {
                        demand.complete.store(true, Ordering::Release);
                    }
                    return Poll::Pending;
                }
                Ok(Piece::More) => match wire.poll_read(cx, shared) {
                    Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(self.fail(Refusal::BodyCut)),
                    Poll::Ready(Ok(bytes)) => {
                        self.timer.clear();
                        self.rate_guard.came(bytes);
                        if self.rate_guard.sends_too_slowly(&shared.limits) {
                            return Poll::Ready(self.fail(Refusal::BodyTimeout));
                        }
                    }
                    Poll::Pending => {
                        self.rate_guard.waits();
                        self.timer.set_if_clear(shared.limits.body_idle_timeout);
                        return match self.timer.poll_expired(cx) {
                            Poll::Ready(()) => Poll::Ready(self.fail(Refusal::BodyTimeout)),
                            Poll::Pending => Poll::Pending,
                        };
                    }
                },
                Err(refusal) => return Poll::Ready(self.fail(refusal)),
            }
        }
    }

    /// Discards a buffered piece of an unwanted body.
    pub(super) fn discard<T: Transport>(
        &mut self,
        wire: &mut Wire<T>,
        shared: &Shared,
    ) -> Result<Piece, Refusal> {
        self.reader = None;
        self.decode(wire, shared)
    }

    fn decode<T: Transport>(&mut self, wire: &mut Wire<T>, shared: &Shared) -> Result<Piece, Refusal> {
        let piece = self.decoder.decode(&mut wire.input)?;
        match &piece {
            Piece::Data(bytes) => self.bytes += bytes.len() as u64,
            Piece::End => self.is_complete = true,
            Piece::More => {}
        }
        // Reject an oversized chunk before its data arrives.
        if self.bytes.saturating_add(self.decoder.bytes_promised()) > shared.limits.body_bytes_max {
            return Err(Refusal::BodyTooLarge);
        }
        Ok(piece)
    }

    fn fail(&mut self, refusal: Refusal) -> Refusal {
        if let Some((sender, _)) = self.reader.take() {
            // A full channel means that the reader is behind; the closed channel will tell it.
            let _ = sender.try_send(Err(refusal));
        }
        refusal
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.receiver.close();
        self.demand.waker.wake();
    }
}

impl Body for Reader {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let reader = self.get_mut();
        if reader.is_end_stream() {
            return Poll::Ready(None);
        }
        let piece = match reader.receiver.poll_recv(cx) {
            Poll::Pending => {
                if !reader.demand.wanted.swap(true, Ordering::AcqRel) {
                    reader.demand.waker.wake();
                }
                return Poll::Pending;
            }
            Poll::Ready(Some(piece)) => piece,
            Poll::Ready(None) if reader.demand.complete.load(Ordering::Acquire) => {
                reader.is_over = true;
                return Poll::Ready(None);
            }
            Poll::Ready(None) => Err(Refusal::BodyCut),
        };
        reader.is_over = piece.is_err();
        if let (Ok(bytes), Some(left)) = (&piece, &mut reader.bytes_left) {
            *left = left.saturating_sub(bytes.len() as u64);
        }
        Poll::Ready(Some(piece.map(Frame::data).map_err(BoxError::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.is_over || self.bytes_left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
