//! The DATA frames of responses. A body waits in its stream, where another can still overtake it, until the transport takes the
//! next batch of frames.

use bytes::{Buf, Bytes};

use super::{FRAME_HEADER_BYTES, FieldList, PAYLOAD_BYTES_MAX, Session, StreamGone, flag, session::Stream};
use crate::priority::Scheduler;

impl Session {
    /// Sets how many bytes are framed for one write, up to [`super::Limits::output_bytes`].
    pub fn set_batch_bytes(&mut self, bytes: usize) {
        self.batch_bytes = bytes.min(self.limits.output_bytes);
    }

    /// Whether bodies wait only for the transport.
    pub fn has_backlog(&self) -> bool {
        self.scheduler.has_queue() && self.send_window > 0
    }

    /// Whether a body of this length would be framed at once, whatever its priority.
    pub fn is_clear_for(&self, id: u32, bytes: usize) -> bool {
        !self.scheduler.has_queue() && self.has_room_for(id, bytes)
    }

    /// Reads the priority of a request whose response may have to wait for others.
    pub fn prioritise(&mut self, id: u32, request: &FieldList) {
        if self.has_stream(id) {
            self.scheduler.open(id.into(), request);
        }
    }

    /// Reads the priority of the response to a request that [`Self::prioritise`] has read.
    pub fn prioritise_response(&mut self, id: u32, response: &FieldList) {
        self.scheduler.respond(id.into(), response);
    }

    pub fn urgency(&self, id: u32) -> u8 {
        self.scheduler.urgency(id.into())
    }

    /// Queues a part of a body, and returns how many bytes of it have to wait. The caller sends nothing more on the stream until
    /// [`Self::poll_unsent`] returns zero.
    pub fn send_data(&mut self, id: u32, data: Bytes, is_last: bool) -> Result<usize, StreamGone> {
        let is_due = data.is_empty()
            || (self.scheduler.precedes_queue(id.into()) && self.has_room_for(id, data.len()));
        let stream = self.streams.get_mut(id).ok_or(StreamGone)?;
        stream.unsent = data;
        stream.ends_with_unsent = is_last;
        if is_due {
            while self.frame_data(id) {}
        }

        let stream = self.streams.get_mut(id).ok_or(StreamGone)?;
        stream.update_queue(id, &mut self.scheduler);
        Ok(stream.unsent.len())
    }

    /// Fills the batch with frames in the scheduler's order.
    pub(super) fn schedule(&mut self) {
        while self.data_room() > 0
            && let Some(first) = self.scheduler.first()
        {
            let id = first as u32;
            self.frame_data(id);
            let Some(stream) = self.streams.get_mut(id) else { return };
            stream.update_queue(id, &mut self.scheduler);

            // Its task can fetch the next piece during the write. Less urgent bytes would otherwise fill each such gap.
            let is_between_pieces = stream.unsent.is_empty() && !stream.is_response_complete;
            if is_between_pieces && self.scheduler.precedes_queue(first) {
                return;
            }
        }
    }

    /// The bytes of bodies that the batch and the connection's window still take.
    fn data_room(&self) -> usize {
        let space = self.batch_bytes.saturating_sub(self.output.remaining() + FRAME_HEADER_BYTES);
        space.min(self.send_window as usize)
    }

    fn has_room_for(&self, id: u32, bytes: usize) -> bool {
        let further_headers = bytes / PAYLOAD_BYTES_MAX * FRAME_HEADER_BYTES;
        bytes + further_headers <= self.data_room()
            && self.streams.get(id).is_some_and(|stream| bytes as i64 <= stream.send_window)
    }

    /// Returns whether the stream sent a frame and has more.
    fn frame_data(&mut self, id: u32) -> bool {
        let room = self.data_room().min(PAYLOAD_BYTES_MAX);
        let Some(stream) = self.streams.get_mut(id) else { return false };
        let bytes = stream.unsent.len().min(room).min(stream.send_window.max(0) as usize);
        let is_last = stream.ends_with_unsent && bytes == stream.unsent.len();
        if bytes == 0 && !is_last {
            return false;
        }
        stream.send_window -= bytes as i64;
        self.send_window -= bytes as i64;
        self.data_bytes += bytes as u64;
        stream.is_response_complete = is_last;
        self.output.data(if is_last { flag::END_STREAM } else { 0 }, id, stream.unsent.split_to(bytes));
        self.scheduler.end_turn(id.into(), bytes);
        stream.sender.wake();
        !stream.unsent.is_empty()
    }
}

impl Stream {
    /// Keeps the stream in the scheduler's queue exactly while it has both bytes and a window. Call it when either has changed.
    pub(super) fn update_queue(&mut self, id: u32, scheduler: &mut Scheduler) {
        let can_send = !self.unsent.is_empty() && self.send_window > 0;
        if can_send && !self.is_queued {
            scheduler.enqueue(id.into());
        } else if !can_send && self.is_queued {
            scheduler.dequeue(id.into());
        }
        self.is_queued = can_send;
    }
}
