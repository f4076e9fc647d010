//! A request body, whose window grows with the path.
//!
//! The window follows what the body's reader takes in one round trip, as a receive buffer of TCP does. The connection's window
//! grows by as much, so a stream that pauses later takes no room from the others.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use starling_proto::http2::{STREAM_WINDOW, Session};
use tokio::{sync::oneshot, time::Instant};

use super::stream::StreamRef;
use crate::stream::{
    body::{ChunkSource, Truncated},
    budget::{Loan, WindowBudget},
};

const WINDOW_MAX: u32 = 16 << 20;
/// A window holds this many round trips: a client in slow start doubles its rate, and credit returns in thirds.
const ROUND_TRIPS: u32 = 3;
/// A client that delays its acknowledgement gains nothing beyond this.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// A backlog is read in such pieces, so that a slow reader does not look fast.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// What the uploads of a connection share.
pub(super) struct Uploads {
    /// The time until the client acknowledged the settings. Unlike the kernel's figure, it reaches beyond a TCP proxy.
    pub round_trip: Duration,
    loan: Loan,
    /// The part of the loan that current streams use.
    used: u32,
}

impl Uploads {
    pub fn new(budget: &WindowBudget) -> Self {
        Self { round_trip: Duration::ZERO, loan: Loan::new(budget), used: 0 }
    }
}

pub(super) struct RequestBody {
    stream: Arc<StreamRef>,
    backlog: Bytes,
    window: u32,
    round_ends: Instant,
    read_in_round: u32,
    /// Its drop tells the stream's task that nobody reads the body any more.
    _in_use: oneshot::Sender<()>,
}

impl RequestBody {
    pub fn new(stream: Arc<StreamRef>, in_use: oneshot::Sender<()>) -> Self {
        Self {
            stream,
            backlog: Bytes::new(),
            window: STREAM_WINDOW,
            round_ends: Instant::now(),
            read_in_round: 0,
            _in_use: in_use,
        }
    }

    fn fit_window(&mut self, read: u32) {
        let (now, mut uploads) = (Instant::now(), self.stream.shared.uploads.lock());
        if now >= self.round_ends {
            (self.round_ends, self.read_in_round) = (now + uploads.round_trip.min(ROUND_TRIP_MAX), 0);
        }
        self.read_in_round = (self.read_in_round + read).min(WINDOW_MAX / ROUND_TRIPS);
        let missing =
            (ROUND_TRIPS * self.read_in_round).next_multiple_of(STREAM_WINDOW).saturating_sub(self.window);
        if missing == 0 {
            return;
        }
        let Uploads { loan, used, .. } = &mut *uploads;
        let borrowed = loan.raise_to(*used + missing);
        let growth = missing.min(loan.bytes() - *used);
        *used += growth;
        self.window += growth;
        drop(uploads);
        self.stream.with(|session, id| session.widen(id, growth, borrowed));
    }
}

impl ChunkSource for RequestBody {
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Truncated>>> {
        if self.backlog.is_empty() {
            match ready!(self.stream.with(|session, id| session.poll_body(cx, id))) {
                Some(arrived) => self.backlog = arrived.map_err(|_| Truncated)?,
                None => return Poll::Ready(None),
            }
        }
        let piece = self.backlog.split_to(self.backlog.len().min(PIECE_BYTES_MAX));
        self.fit_window(piece.len() as u32);
        Poll::Ready(Some(Ok(piece)))
    }

    fn is_over(&self) -> bool {
        self.backlog.is_empty() && self.stream.with(|session, id| session.is_body_read(id))
    }

    fn is_held_back(&self) -> bool {
        self.stream.with(|session, _| session.is_receive_window_closed())
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.stream.with(Session::discard_body);
        self.stream.shared.uploads.lock().used -= self.window - STREAM_WINDOW;
    }
}
