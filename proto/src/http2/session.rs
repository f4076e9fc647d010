//! The state of a connection and its streams, and all that the server sends but bodies.

use std::{
    collections::{BTreeMap, VecDeque},
    task::{Context, Poll, Waker},
};

use bytes::{Buf, Bytes, BytesMut};

use super::{
    Code, Output, PAYLOAD_BYTES_MAX, U31_MAX, flag, hpack::Table, kind, receive::Expected, setting,
    stream_map::StreamMap,
};
use crate::priority::Scheduler;

/// A client may send this many bytes of one body before they are read, until [`Session::widen`] allows more.
pub const STREAM_WINDOW: u32 = 256 << 10;
/// The same for all bodies of a connection. Sixteen uploads that wait for their origin leave room for another body.
const CONNECTION_WINDOW: u32 = 17 * STREAM_WINDOW;
/// The initial size of every window (RFC 9113 section 6.9.2).
const DEFAULT_WINDOW: u32 = 65_535;
/// Other frames may exceed [`Limits::output_bytes`] by this much, so that a download does not block the input.
const CONTROL_BYTES_MAX: usize = 16 << 10;
/// The session ignores late frames on this many streams that it has reset.
const RECENT_RESETS_MAX: usize = 256;
pub(super) const SHUTDOWN_PING: &[u8] = b"shutdown";

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub streams_max: u32,
    pub head_bytes_max: usize,
    /// The session frames response bodies until at most this many bytes wait for the transport.
    pub output_bytes: usize,
}

/// The stream was reset, or the connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamGone;

/// One connection. A stream stays in it from its request until a reset or [`Session::release`].
pub struct Session {
    pub(super) limits: Limits,
    pub(super) expected: Expected,
    pub(super) shutdown: Shutdown,
    pub(super) are_settings_acknowledged: bool,
    pub(super) decoder: Table,
    pub(super) encoder: Table,
    pub(super) output: Output,
    pub(super) streams: StreamMap<Stream>,
    /// The unsent bytes of each stream when the connection ended. Its task may not have seen that progress yet.
    unsent_at_abort: BTreeMap<u32, usize>,
    pub(super) last_id: u32,
    pub(super) recent_resets: VecDeque<u32>,
    /// Each stream that the client abandons or breaks adds one. Each complete response subtracts one, as does time.
    pub(super) wasted: u32,
    pub(super) send_window: i64,
    pub(super) initial_send_window: i64,
    pub(super) receive_window: ReceiveWindow,
    pub(super) scheduler: Scheduler,
    /// Bodies are framed until the output has this length.
    pub(super) batch_bytes: usize,
    /// The payload bytes of all DATA frames so far.
    pub(super) data_bytes: u64,
    /// Scratch space for the encoder.
    block: BytesMut,
}

/// The steps of a graceful shutdown (RFC 9113 section 6.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    No,
    /// The session accepts requests in flight until the client answers a PING.
    Announced,
    /// The session has named this stream as its last.
    After(u32),
}

#[derive(Default)]
pub(super) struct Stream {
    pub receive_window: ReceiveWindow,
    pub unread: BytesMut,
    /// The part of the request's `Content-Length` that has not arrived.
    pub length_left: Option<u64>,
    pub is_request_complete: bool,
    pub is_body_unwanted: bool,
    pub reader: Waiter,
    pub send_window: i64,
    pub unsent: Bytes,
    pub ends_with_unsent: bool,
    /// Whether the stream is in the scheduler's queue.
    pub is_queued: bool,
    pub is_response_complete: bool,
    pub sender: Waiter,
}

impl Stream {
    pub fn new(send_window: i64, length_left: Option<u64>) -> Self {
        Self {
            send_window,
            length_left,
            receive_window: ReceiveWindow::new(STREAM_WINDOW),
            ..Self::default()
        }
    }

    /// Only such streams count against SETTINGS_MAX_CONCURRENT_STREAMS.
    pub fn is_active(&self) -> bool {
        !(self.is_request_complete && self.is_response_complete)
    }
}

/// A task that waits for a stream. Removing the stream wakes it.
#[derive(Default)]
pub(super) struct Waiter(Option<Waker>);

impl Waiter {
    fn wait<T>(&mut self, cx: &Context<'_>) -> Poll<T> {
        self.0 = Some(cx.waker().clone());
        Poll::Pending
    }

    pub fn wake(&mut self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.wake();
    }
}

#[derive(Default)]
pub(super) struct ReceiveWindow {
    available: u32,
    /// These bytes are consumed, and the client does not know it yet.
    released: u32,
}

impl ReceiveWindow {
    fn new(available: u32) -> Self {
        Self { available, released: 0 }
    }

    pub fn take(&mut self, bytes: usize) -> Result<(), Code> {
        self.available = self.available.checked_sub(bytes as u32).ok_or(Code::FlowControl)?;
        Ok(())
    }

    fn widen(&mut self, bytes: u32, stream: u32, output: &mut Output) {
        if bytes > 0 {
            let credit = bytes + std::mem::take(&mut self.released);
            output.frame(kind::WINDOW_UPDATE, 0, stream, &credit.to_be_bytes());
            self.available += credit;
        }
    }

    /// The threshold follows what is left of the window, so bytes that other streams hold cannot suppress an update.
    pub fn release(&mut self, bytes: usize, stream: u32, output: &mut Output) {
        self.released += bytes as u32;
        if self.released > self.available / 2 {
            output.frame(kind::WINDOW_UPDATE, 0, stream, &self.released.to_be_bytes());
            self.available += std::mem::take(&mut self.released);
        }
    }
}

/// The connection as a whole.
impl Session {
    pub fn new(limits: Limits) -> Self {
        let settings = [
            (setting::MAX_CONCURRENT_STREAMS, limits.streams_max),
            (setting::INITIAL_WINDOW_SIZE, STREAM_WINDOW),
            (setting::MAX_HEADER_LIST_SIZE, u32::try_from(limits.head_bytes_max).unwrap_or(u32::MAX)),
            // Without it, a client may stop sending PRIORITY_UPDATE (RFC 9218 section 2.1.1).
            (setting::NO_RFC7540_PRIORITIES, 1),
        ];
        let settings = settings.map(|(name, value)| [&name.to_be_bytes()[..], &value.to_be_bytes()].concat());
        let mut output = Output::default();
        output.frame(kind::SETTINGS, 0, 0, &settings.concat());
        output.frame(kind::WINDOW_UPDATE, 0, 0, &(CONNECTION_WINDOW - DEFAULT_WINDOW).to_be_bytes());
        Self {
            limits,
            expected: Expected::Preface,
            shutdown: Shutdown::No,
            are_settings_acknowledged: false,
            decoder: Table::default(),
            encoder: Table::default(),
            output,
            streams: StreamMap::default(),
            unsent_at_abort: BTreeMap::new(),
            last_id: 0,
            recent_resets: VecDeque::new(),
            wasted: 0,
            send_window: DEFAULT_WINDOW.into(),
            initial_send_window: DEFAULT_WINDOW.into(),
            receive_window: ReceiveWindow::new(CONNECTION_WINDOW),
            scheduler: Scheduler::default(),
            batch_bytes: limits.output_bytes,
            data_bytes: 0,
            block: BytesMut::new(),
        }
    }

    /// Frames the next batch, and exchanges it for `drained`, which must be empty. This fixes the order of its bytes, so call it
    /// only when the transport needs them.
    pub fn swap_output(&mut self, drained: &mut Output) {
        self.schedule();
        std::mem::swap(&mut self.output, drained);
    }

    pub fn has_output(&self) -> bool {
        self.output.has_remaining() || self.has_backlog()
    }

    /// A congested session takes no input until its output is written.
    pub fn is_congested(&self) -> bool {
        self.output.remaining() > self.limits.output_bytes + CONTROL_BYTES_MAX
    }

    /// This becomes true one round trip after the start.
    pub fn are_settings_acknowledged(&self) -> bool {
        self.are_settings_acknowledged
    }

    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// Whether unread bodies keep the client from sending any other.
    pub fn is_receive_window_closed(&self) -> bool {
        self.receive_window.available == 0
    }

    pub fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// Whether the connection can close once its output is written.
    pub fn is_finished(&self) -> bool {
        matches!(self.shutdown, Shutdown::After(_)) && self.is_idle()
    }

    /// Forgets this many abandoned streams. A page that often cancels requests, as a map does, is no attack.
    pub fn forgive(&mut self, streams: u32) {
        self.wasted = self.wasted.saturating_sub(streams);
    }

    /// Begins a graceful shutdown.
    pub fn go_away(&mut self) {
        if self.shutdown == Shutdown::No {
            self.shutdown = Shutdown::Announced;
            self.send_goaway(U31_MAX, Code::NoError);
            self.output.frame(kind::PING, 0, 0, SHUTDOWN_PING);
        }
    }

    /// Completes a graceful shutdown: the streams so far are the last.
    pub fn stop_accepting(&mut self) {
        if !matches!(self.shutdown, Shutdown::After(_)) {
            self.refuse_new_streams(Code::NoError);
        }
    }

    /// Ends the connection and all its streams.
    pub fn abort(&mut self, code: Code) {
        self.refuse_new_streams(code);
        self.expected = Expected::Nothing;
        self.unsent_at_abort.extend(self.streams.iter().map(|(id, stream)| (*id, stream.unsent.len())));
        self.streams = StreamMap::default();
        self.scheduler = Scheduler::default();
    }

    /// Frees the buffers that hold nothing.
    pub fn shrink(&mut self) {
        self.block = BytesMut::new();
        if !self.has_output() {
            self.output = Output::default();
        }
    }

    fn refuse_new_streams(&mut self, code: Code) {
        let last = if let Shutdown::After(last) = self.shutdown { last } else { self.last_id };
        self.shutdown = Shutdown::After(last);
        self.send_goaway(last, code);
    }

    fn send_goaway(&mut self, last: u32, code: Code) {
        self.output.frame(kind::GOAWAY, 0, 0, [last, code as u32].map(u32::to_be_bytes).as_flattened());
    }
}

/// Single streams.
impl Session {
    /// Sends an interim response, a response head or trailers. Names are in lower case.
    pub fn send_fields<'a>(
        &mut self,
        id: u32,
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        is_last: bool,
    ) -> Result<(), StreamGone> {
        self.stream(id)?.is_response_complete = is_last;
        self.block.clear();
        self.encoder.encode(fields, &mut self.block);
        let (mut kind, mut flags, mut rest) =
            (kind::HEADERS, if is_last { flag::END_STREAM } else { 0 }, &self.block[..]);
        while let Some(full) = rest.split_off(..PAYLOAD_BYTES_MAX) {
            self.output.frame(kind, flags, id, full);
            (kind, flags) = (kind::CONTINUATION, 0);
        }
        self.output.frame(kind, flags | flag::END_HEADERS, id, rest);
        Ok(())
    }

    /// Returns the number of bytes that still wait, once it is lower than `known`.
    pub fn poll_unsent(
        &mut self,
        cx: &Context<'_>,
        id: u32,
        known: usize,
    ) -> Poll<Result<usize, StreamGone>> {
        if let Some(unsent) = self.unsent_at_abort.get(&id).filter(|unsent| **unsent < known) {
            return Poll::Ready(Ok(*unsent));
        }
        let stream = self.stream(id)?;
        if stream.unsent.len() < known {
            Poll::Ready(Ok(stream.unsent.len()))
        } else {
            stream.sender.wait(cx)
        }
    }

    /// Takes what has arrived of the request's body; `None` is its end.
    pub fn poll_body(&mut self, cx: &Context<'_>, id: u32) -> Poll<Option<Result<Bytes, StreamGone>>> {
        let stream = self.streams.get_mut(id).ok_or(StreamGone)?;
        if stream.unread.is_empty() {
            return if stream.is_request_complete { Poll::Ready(None) } else { stream.reader.wait(cx) };
        }
        let bytes = std::mem::take(&mut stream.unread).freeze();
        if !stream.is_request_complete {
            stream.receive_window.release(bytes.len(), id, &mut self.output);
        }
        self.receive_window.release(bytes.len(), 0, &mut self.output);
        Poll::Ready(Some(Ok(bytes)))
    }

    /// Enlarges the receive windows of a stream and of the connection for good. The caller keeps both below 2 GiB.
    pub fn widen(&mut self, id: u32, stream_bytes: u32, connection_bytes: u32) {
        self.receive_window.widen(connection_bytes, 0, &mut self.output);
        if let Some(stream) = self.streams.get_mut(id).filter(|stream| !stream.is_request_complete) {
            stream.receive_window.widen(stream_bytes, id, &mut self.output);
        }
    }

    /// Drops the rest of a request's body, so it holds no part of the connection's window.
    pub fn discard_body(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(id) {
            stream.is_body_unwanted = true;
            self.receive_window.release(std::mem::take(&mut stream.unread).len(), 0, &mut self.output);
        }
    }

    pub fn has_window(&self, id: u32) -> bool {
        self.streams.get(id).is_some_and(|stream| stream.send_window > 0)
    }

    pub fn is_body_read(&self, id: u32) -> bool {
        self.streams.get(id).is_some_and(|stream| stream.is_request_complete && stream.unread.is_empty())
    }

    pub fn has_stream(&self, id: u32) -> bool {
        self.streams.get(id).is_some()
    }

    /// Forgets a stream that the server is done with. If either side is incomplete, the client gets a reset.
    pub fn release(&mut self, id: u32) {
        let Some(stream) = self.remove(id) else { return };
        if !stream.is_response_complete {
            return self.reset(id, Code::Cancel);
        }
        self.wasted = self.wasted.saturating_sub(1);
        if !stream.is_request_complete {
            // RFC 9113 section 8.1: the client stops its upload and keeps the response.
            self.reset(id, Code::NoError);
        }
    }

    pub fn reset(&mut self, id: u32, code: Code) {
        self.remove(id);
        if self.recent_resets.len() == RECENT_RESETS_MAX {
            self.recent_resets.pop_front();
        }
        self.recent_resets.push_back(id);
        self.output.frame(kind::RST_STREAM, 0, id, &(code as u32).to_be_bytes());
    }

    pub(super) fn remove(&mut self, id: u32) -> Option<Stream> {
        let stream = self.streams.remove(id)?;
        self.scheduler.close(id.into());
        self.receive_window.release(stream.unread.len(), 0, &mut self.output);
        Some(stream)
    }

    fn stream(&mut self, id: u32) -> Result<&mut Stream, StreamGone> {
        self.streams.get_mut(id).ok_or(StreamGone)
    }
}
