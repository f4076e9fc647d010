//! Hands the responses of a connection to `quinn`, in the scheduler's order.
//!
//! `quinn` orders only the bytes in its send window, and lets writers race for room there. So the window is short, and one task
//! writes for all streams while several wait. A response without a rival is written by its own task, which costs less.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, Bytes};
use quinn::SendStream;
use starling_proto::priority::{Path, QuicWindow, Scheduler};

use crate::{client::Client, respond::Abort};

/// A stream writes this much in one turn, if others wait.
const TURN_BYTES: usize = 16 << 10;
/// For each step by which its urgency exceeds the default, a response may go this much further beyond the window. It would
/// otherwise share the link with the less urgent bytes that fill the window.
const URGENCY_STEP_BYTES: u64 = 48 << 10;
const DEFAULT_URGENCY: u8 = 3;

pub(super) struct Outbox {
    pub scheduler: Scheduler,
    quic: quinn::Connection,
    client: Arc<Client>,
    streams: BTreeMap<u64, Outgoing>,
    window: QuicWindow,
    written_bytes: u64,
    /// The task that calls [`Self::write_queue`].
    writer: Waker,
}

struct Outgoing {
    stream: SendStream,
    unsent: [Bytes; 2],
    written_bytes: u64,
    /// The priority that `quinn` has for the stream.
    priority: i32,
    is_gone: bool,
    /// The task that waits for progress.
    sender: Option<Waker>,
}

/// The bytes that `quinn` has taken.
#[derive(Clone, Copy)]
pub(super) struct Written {
    pub of_stream: u64,
    pub of_others: u64,
}

impl Outbox {
    pub fn new(quic: quinn::Connection, client: Arc<Client>) -> Self {
        Self {
            scheduler: Scheduler::default(),
            quic,
            client,
            streams: BTreeMap::new(),
            window: QuicWindow::INITIAL,
            written_bytes: 0,
            writer: Waker::noop().clone(),
        }
    }

    /// Keeps a stream until [`Self::remove`], and returns its id.
    pub fn insert(&mut self, stream: SendStream) -> u64 {
        let id = stream.id().into();
        let unsent = [Bytes::new(), Bytes::new()];
        let outgoing =
            Outgoing { stream, unsent, written_bytes: 0, priority: 0, is_gone: false, sender: None };
        self.streams.insert(id, outgoing);
        id
    }

    pub fn remove(&mut self, id: u64) -> Option<SendStream> {
        self.scheduler.close(id);
        self.streams.remove(&id).map(|outgoing| outgoing.stream)
    }

    pub fn stream(&self, id: u64) -> Option<&SendStream> {
        self.streams.get(&id).map(|outgoing| &outgoing.stream)
    }

    pub fn written(&self, id: u64) -> Written {
        let of_stream = self.streams.get(&id).map_or(0, |outgoing| outgoing.written_bytes);
        Written { of_stream, of_others: self.written_bytes - of_stream }
    }

    pub fn has_unsent(&self, id: u64) -> bool {
        self.streams.get(&id).is_some_and(Outgoing::has_unsent)
    }

    /// Writes what may go at once, and queues the rest. The stream must have nothing unsent. For the rest, the caller polls
    /// [`Self::write_if_alone`] or calls [`Self::wake_writer`].
    pub fn send(&mut self, id: u64, pieces: [Bytes; 2]) {
        let Some(outgoing) = self.streams.get_mut(&id) else { return };
        outgoing.unsent = pieces;
        // The task that writes the rest tries again with a real waker.
        let cx = &mut Context::from_waker(Waker::noop());
        if self.scheduler.precedes_queue(id) {
            let _ = self.poll_turn(cx, id, usize::MAX);
        }

        let steps = DEFAULT_URGENCY.saturating_sub(self.scheduler.urgency(id));
        let excess_bytes = QuicWindow::START_BYTES + u64::from(steps) * URGENCY_STEP_BYTES;
        let start_bytes = excess_bytes.saturating_sub(self.written(id).of_stream);
        if self.has_unsent(id) && start_bytes > 0 && !self.scheduler.is_outranked(id) {
            self.quic.set_send_window(self.window.bytes() + excess_bytes);
            let _ = self.poll_turn(cx, id, start_bytes as usize);
            self.quic.set_send_window(self.window.bytes());
        }

        if self.has_unsent(id) {
            self.scheduler.enqueue(id);
            if !self.scheduler.is_alone(id) {
                self.wake_writer();
            }
        }
    }

    pub fn wake_writer(&self) {
        self.writer.wake_by_ref();
    }

    /// Writes what has room of the only stream in the queue. The writer takes over when a second one joins it.
    pub fn write_if_alone(&mut self, cx: &mut Context<'_>, id: u64) {
        // The caller is awake, and sees its own progress.
        if let Some(outgoing) = self.streams.get_mut(&id) {
            outgoing.sender = None;
        }
        while self.scheduler.is_alone(id) {
            if self.poll_turn(cx, id, usize::MAX).is_pending() {
                return self.fit_window();
            }
        }
    }

    /// Ready when the stream has nothing unsent. Any progress wakes the caller.
    pub fn poll_flushed(&mut self, cx: &Context<'_>, id: u64) -> Poll<Result<(), Abort>> {
        match self.streams.get_mut(&id) {
            Some(outgoing) if outgoing.has_unsent() => {
                outgoing.sender = Some(cx.waker().clone());
                Poll::Pending
            }
            Some(outgoing) if !outgoing.is_gone => Poll::Ready(Ok(())),
            _ => Poll::Ready(Err(Abort::ClientGone)),
        }
    }

    /// Writes until no queued stream has room. The caller is woken when it should call again.
    pub fn write_queue(&mut self, cx: &mut Context<'_>) {
        self.writer.clone_from(cx.waker());
        if self.scheduler.has_queue() {
            self.fit_window();
        }
        loop {
            let order = self.scheduler.order();
            let bytes_max = if order.len() > 1 { TURN_BYTES } else { usize::MAX };
            let Some(index) = order.iter().position(|id| self.poll_turn(cx, *id, bytes_max).is_ready())
            else {
                return;
            };
            // These lack a window of their own. At the front of the queue they would hide the streams that starve.
            for id in &order[..index] {
                self.scheduler.end_turn(*id, 0);
            }

            // The task of an urgent stream gets the chance to send its next piece, before the others take all room.
            let id = order[index];
            if !self.has_unsent(id) && self.scheduler.has_queue() && self.scheduler.precedes_queue(id) {
                return cx.waker().wake_by_ref();
            }
        }
    }

    /// Writes up to `bytes_max` of one stream. Pending if the stream or the connection has no room.
    fn poll_turn(&mut self, cx: &mut Context<'_>, id: u64, bytes_max: usize) -> Poll<()> {
        let Some(outgoing) = self.streams.get_mut(&id) else { return Poll::Pending };
        outgoing.set_priority(self.scheduler.quic_priority(id));
        let bytes = ready!(outgoing.poll_write(cx, bytes_max));
        if let Some(sender) = outgoing.sender.take() {
            sender.wake();
        }

        self.scheduler.end_turn(id, bytes);
        if !outgoing.has_unsent() {
            self.scheduler.dequeue(id);
        }
        self.window.count_written(bytes);
        self.written_bytes += bytes as u64;
        self.client.shared.counters.bytes_out.add(bytes as u64);
        Poll::Ready(())
    }

    fn fit_window(&mut self) {
        let stats = self.quic.stats().path;
        let path = Path { congestion_window_bytes: stats.cwnd, rtt: stats.rtt, rtt_min: self.quic.min_rtt() };
        let longest_bytes = self.streams.values().map(|outgoing| outgoing.written_bytes).max();
        let before = self.window.bytes();
        self.window.fit(&path, longest_bytes.unwrap_or(0));
        if self.window.bytes() != before {
            self.quic.set_send_window(self.window.bytes());
        }
    }
}

impl Outgoing {
    fn has_unsent(&self) -> bool {
        self.unsent.iter().any(|piece| !piece.is_empty())
    }

    fn set_priority(&mut self, priority: i32) {
        if std::mem::replace(&mut self.priority, priority) != priority {
            // This fails only if the stream has ended, which the next write reports.
            let _ = self.stream.set_priority(priority);
        }
    }

    /// Returns the number of bytes written. If the client has left, it drops the rest.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<usize> {
        let [first, second] = &mut self.unsent;
        let of_first = first.len().min(bytes_max);
        let mut offered = [first.slice(..of_first), second.slice(..second.len().min(bytes_max - of_first))];
        let Ok(written) = ready!(pin!(self.stream.write_chunks(&mut offered)).poll(cx)) else {
            self.is_gone = true;
            self.unsent = [Bytes::new(), Bytes::new()];
            return Poll::Ready(0);
        };

        first.chain(second).advance(written.bytes);
        self.written_bytes += written.bytes as u64;
        if !self.has_unsent() {
            // An emptied piece still holds its memory.
            self.unsent = [Bytes::new(), Bytes::new()];
        }
        Poll::Ready(written.bytes)
    }
}
