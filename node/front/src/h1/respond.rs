//! Writes one response, while the rest of the request's body may still arrive.

use std::{
    fs::File,
    future::Future,
    io,
    ops::Range,
    pin::pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use starling_base::handler::{BodyError, ClientBody, Response};
use tokio::time::Instant;

use super::{
    incoming::Pump,
    wire::Wire,
    write::{self, Framing, Persistence},
};
use crate::{
    client::{Client, Shared},
    respond::{Abort, body_bytes},
    slow_reader::SlowReaderGuard,
    timer::Timer,
    transport::Transport,
};

/// How much of the next requests is read while one is answered. It is read only to notice a client that leaves.
const READ_AHEAD_BYTES: usize = 4 << 10;
/// A body of a refused or early answered request is read to its end if no more than this is left, so that
/// the connection can go on.
pub(super) const DISCARD_BYTES_MAX: u64 = 64 << 10;

/// Bodies up to here are copied behind their heads: the kernel takes one piece quicker than two.
const COPIED_BYTES_MAX: usize = 1 << 10;

/// Chunks that are ready share a write, also with the last chunk, up to this length.
const GATHERED_BYTES_MAX: usize = 32 << 10;

/// The request properties that affect the response.
pub(super) struct RequestInfo {
    pub(super) is_head: bool,
    pub(super) is_http11: bool,
    /// Whether the client and the limits allow another request.
    pub(super) keep_alive: bool,
}

/// Writes one response.
pub(super) struct Responder<'a, T> {
    pub(super) wire: &'a mut Wire<T>,
    pub(super) timer: &'a mut Timer,
    pub(super) pump: &'a mut Pump,
    pub(super) client: &'a Client,
    pub(super) rate_guard: SlowReaderGuard,
    /// Reading the request's body failed; the connection ends after this response.
    pub(super) is_input_broken: bool,
}

impl<T: Transport> Responder<'_, T> {
    /// Writes the response. Returns whether the connection can be reused.
    pub(super) async fn run(mut self, asked: &RequestInfo, response: &mut Response) -> Result<bool, Abort> {
        let bytes = body_bytes(response);
        let status = response.status;
        let framing = Framing::of(asked.is_head, asked.is_http11, status, bytes);
        let keep_alive = asked.keep_alive
            && framing != Framing::UntilClose
            && !self.client.is_leaving()
            && (self.can_discard() || (asked.is_http11 && self.pump.outlasts(status)));
        let persistence = match keep_alive {
            false => Persistence::Close,
            true if asked.is_http11 => Persistence::Default,
            true => Persistence::KeepAlive,
        };
        write::head(&mut self.wire.output, status, &mut response.fields, framing, persistence);
        self.body(framing, &mut response.body).await?;
        Ok(keep_alive && !self.is_input_broken)
    }

    /// Whether the rest of the request body can be discarded. A client that got no `100 Continue` may or may not send
    /// it (RFC 9110 section 10.1.1), so its connection cannot be reused.
    fn can_discard(&self) -> bool {
        !self.pump.owes_continue() && self.pump.bytes_left().is_none_or(|left| left <= DISCARD_BYTES_MAX)
    }

    async fn body(&mut self, framing: Framing, body: &mut ClientBody) -> Result<(), Abort> {
        if framing == Framing::Bodyless {
            return self.send(Bytes::new(), b"").await;
        }
        if let Some((file, part)) = body.as_file_part() {
            return self.file(&file, part, body).await;
        }
        let mut left = if let Framing::Length(bytes) = framing { Some(bytes) } else { None };
        if let (Some(bytes), Some(whole)) = (left, body.take_full()) {
            if whole.len() as u64 != bytes {
                return Err(Abort::Source);
            }
            return self.whole(whole, body).await;
        }
        loop {
            if let Some(left) = &mut left {
                *left = left.checked_sub(self.files(body).await?).ok_or(Abort::Source)?;
            }
            let Some(piece) = self.next(body).await? else { break };
            let Ok(piece) = piece else {
                if framing == Framing::Chunked {
                    self.send(Bytes::new(), b"").await?;
                }
                return Err(Abort::Source);
            };
            let length = piece.len();
            if length == 0 {
                continue;
            }
            if let Some(left) = &mut left {
                *left = left.checked_sub(length as u64).ok_or(Abort::Source)?;
            }
            if framing == Framing::Chunked {
                write::chunk_size(&mut self.wire.output, length);
                if self.wire.output.len() + length <= GATHERED_BYTES_MAX {
                    self.wire.output.extend_from_slice(&piece);
                    self.wire.output.extend_from_slice(b"\r\n");
                } else {
                    self.send(piece, b"\r\n").await?;
                }
            } else {
                self.send(piece, b"").await?;
            }
            body.sent(length);
        }
        if left.is_some_and(|left| left > 0) {
            return Err(Abort::Source);
        }
        if framing == Framing::Chunked {
            write::last_chunk(&mut self.wire.output, body.take_trailers().as_ref());
        }
        self.send(Bytes::new(), b"").await
    }

    /// Writes an in-memory body.
    async fn whole(&mut self, whole: Bytes, body: &mut ClientBody) -> Result<(), Abort> {
        let length = whole.len();
        let mut rest = whole;
        if length <= COPIED_BYTES_MAX {
            self.wire.output.extend_from_slice(&rest);
            rest.clear();
        }
        self.send(rest, b"").await?;
        body.sent(length);
        Ok(())
    }

    /// Writes a body that is a part of a file.
    async fn file(&mut self, file: &File, part: Range<u64>, body: &mut ClientBody) -> Result<(), Abort> {
        let mut rest = part.clone();
        let sent = self.drive(|wire, cx, taken| wire.poll_send_file(cx, file, &mut rest, taken)).await;
        body.sent((rest.start - part.start) as usize);
        sent
    }

    /// Writes the next bytes of a stream for as long as it has them in files, and returns their number.
    async fn files(&mut self, body: &mut ClientBody) -> Result<u64, Abort> {
        let Some(stream) = body.as_file_stream().filter(|_| self.wire.io.as_cleartext().is_some()) else {
            return Ok(0);
        };
        let mut bytes = 0;
        let write = self.drive(|wire, cx, taken| {
            loop {
                // An offer holds only for the moment, so each wait is followed by a new one.
                ready!(wire.io.socket().poll_write_ready(cx))?;
                let mut sent = None;
                stream.send_file(&mut |file, part| {
                    let start = part.start;
                    sent = Some(wire.poll_send_file(cx, file, part, taken));
                    bytes += part.start - start;
                });
                let Some(sent) = sent else { return Poll::Ready(Ok(())) };
                ready!(sent)?;
            }
        });
        let written = write.await;
        body.sent(bytes as usize);
        written.map(|()| bytes)
    }

    /// Waits for the next piece of the body, and flushes buffered output meanwhile.
    async fn next(&mut self, body: &mut ClientBody) -> Result<Option<Result<Bytes, BodyError>>, Abort> {
        let mut next = pin!(body.next());
        self.pump.note_response(self.wire);
        std::future::poll_fn(|cx| {
            if let Poll::Ready(piece) = next.as_mut().poll(cx) {
                return Poll::Ready(Ok(piece));
            }
            // TLS may hold bytes even if the output is empty.
            let mut taken = 0;
            match self.wire.poll_send(cx, &mut Bytes::new(), &mut &b""[..], &mut taken) {
                Poll::Ready(Ok(())) => self.timer.clear(),
                Poll::Ready(Err(_)) => return Poll::Ready(Err(Abort::ClientGone)),
                Poll::Pending if self.is_stalled(cx) => return Poll::Ready(Err(Abort::WriteIdle)),
                Poll::Pending => {}
            }
            self.rate_guard.moved(taken);
            self.client.shared.counters.bytes_out.add(taken as u64);
            match self.poll_input(cx) {
                Poll::Pending => self.pump.poll_left(cx, self.wire).map(|()| Err(Abort::ClientGone)),
                gone => gone,
            }
        })
        .await
    }

    /// Writes the buffered output, `piece` and `tail` in full.
    async fn send(&mut self, mut piece: Bytes, mut tail: &'static [u8]) -> Result<(), Abort> {
        self.drive(|wire, cx, taken| wire.poll_send(cx, &mut piece, &mut tail, taken)).await
    }

    /// Polls a write to its end, within the limits for slow clients. The write adds what the client took to its counter.
    async fn drive(
        &mut self,
        mut write: impl FnMut(&mut Wire<T>, &mut Context<'_>, &mut usize) -> Poll<io::Result<()>>,
    ) -> Result<(), Abort> {
        let mut taken = 0;
        let mut waiting_since: Option<Instant> = None;
        let sent = std::future::poll_fn(|cx| {
            let before = taken;
            let sent = write(self.wire, cx, &mut taken);
            self.rate_guard.moved(taken - before);
            if let Some(since) = waiting_since.take() {
                self.rate_guard.waited(since.elapsed());
            }
            match sent {
                Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
                Poll::Ready(Err(_)) => return Poll::Ready(Err(Abort::ClientGone)),
                Poll::Pending => waiting_since = Some(Instant::now()),
            }
            if self.rate_guard.reads_too_slowly(&self.client.shared.limits) {
                return Poll::Ready(Err(Abort::WriteRate));
            }
            if taken > before {
                self.timer.clear();
            }
            if self.is_stalled(cx) {
                return Poll::Ready(Err(Abort::WriteIdle));
            }
            self.poll_input(cx)
        })
        .await;
        self.timer.clear();
        self.client.shared.counters.bytes_out.add(taken as u64);
        sent
    }

    /// Whether the client has taken nothing for too long while a write waits. If not, the timer wakes the task in time.
    fn is_stalled(&mut self, cx: &mut Context<'_>) -> bool {
        let limit = self.client.shared.limits.write_idle_timeout;
        self.timer.set_if_clear(limit);
        while self.timer.poll_expired(cx).is_ready() {
            match limit.saturating_sub(self.wire.io.stall_time()) {
                Duration::ZERO => return true,
                left => self.timer.set(left),
            }
        }
        false
    }

    /// Moves the request's body, and notices a client that is gone. Never ready with `Ok`.
    fn poll_input<R>(&mut self, cx: &mut Context<'_>) -> Poll<Result<R, Abort>> {
        if let Poll::Ready(refusal) = self.pump.poll(cx, self.wire, &self.client.shared, false) {
            self.client.shared.counters.refuse(refusal);
            self.is_input_broken = true;
        }
        match poll_gone(cx, self.wire, self.pump, &self.client.shared) {
            Poll::Ready(()) => Poll::Ready(Err(Abort::ClientGone)),
            Poll::Pending => Poll::Pending,
        }
    }
}

/// Ready when the client has reset the connection.
pub(super) fn poll_gone<T: Transport>(
    cx: &mut Context<'_>,
    wire: &mut Wire<T>,
    pump: &Pump,
    shared: &Shared,
) -> Poll<()> {
    // Body bytes are read only on the reader's demand.
    let may_read = pump.bytes_left() == Some(0);
    while may_read && !wire.is_read_closed && wire.input.len() < READ_AHEAD_BYTES {
        match wire.poll_read(cx, shared) {
            Poll::Ready(Ok(_)) => {}
            Poll::Ready(Err(_)) => return Poll::Ready(()),
            Poll::Pending => break,
        }
    }
    Poll::Pending
}
