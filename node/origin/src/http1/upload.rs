//! Writes a request, as fast as its body arrives and the origin takes it.

use std::{
    fmt::Write,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, BytesMut};
use http_body::Body;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;

use crate::{
    BoxError, RequestBody,
    request::{TrackedBody, empty},
    stream::Stream,
    target::Outgoing,
};

/// No more of the body is taken while this much waits for the origin.
const OUTPUT_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Upload {
    output: BytesMut,
    /// `None` for a request without one. The mutex only makes it `Sync`.
    body: Option<Mutex<TrackedBody>>,
    is_chunked: bool,
    /// Whether `body` has more.
    has_more: bool,
    /// Whether the origin may have got any byte.
    has_written: bool,
    state: State,
}

#[derive(Default, PartialEq)]
enum State {
    Sending,
    #[default]
    Sent,
    /// The origin takes no more, but its response may still be readable.
    Refused,
}

impl Upload {
    pub(super) fn begin(&mut self, outgoing: &Outgoing, body: TrackedBody) {
        outgoing.write_http1(&mut self.output);
        (self.is_chunked, self.has_more) = (body.size_hint().exact().is_none(), !body.is_end_stream());
        self.body = self.has_more.then(|| Mutex::new(body.kept()));
        (self.has_written, self.state) = (false, State::Sending);
    }

    /// Sends what it can, and wakes the task when there is more to do. It fails if the client's body does.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, io: &mut Stream) -> Result<(), BoxError> {
        while self.state == State::Sending {
            while self.output.len() < OUTPUT_BYTES && self.take_piece(cx)? {}
            if self.output.is_empty() {
                match Pin::new(&mut *io).poll_flush(cx) {
                    Poll::Ready(Err(_)) => self.state = State::Refused,
                    Poll::Ready(Ok(())) if !self.has_more => self.state = State::Sent,
                    _ => break,
                }
                continue;
            }
            match Pin::new(&mut *io).poll_write(cx, &self.output) {
                Poll::Ready(Ok(0) | Err(_)) => self.state = State::Refused,
                Poll::Ready(Ok(bytes)) => {
                    self.has_written = true;
                    self.output.advance(bytes);
                }
                Poll::Pending => break,
            }
        }
        Ok(())
    }

    pub(super) fn is_sending(&self) -> bool {
        self.state == State::Sending
    }

    /// The whole body, if nothing of the request was sent.
    pub(super) fn take_unsent(&mut self) -> Option<RequestBody> {
        (!self.has_written)
            .then(|| self.body.take().map_or_else(|| Some(empty()), |body| body.into_inner().into_whole()))?
    }

    /// Releases the body, and returns whether all of the request was sent.
    pub(super) fn end(&mut self) -> bool {
        if self.body.take().is_some() {
            self.output = BytesMut::new();
        }
        self.state == State::Sent
    }

    /// Moves a piece of the body to the output. Returns false if none is ready.
    fn take_piece(&mut self, cx: &mut Context<'_>) -> Result<bool, BoxError> {
        let Some(body) = self.body.as_mut().map(Mutex::get_mut).filter(|_| self.has_more) else {
            return Ok(false);
        };
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(cx)? else { return Ok(false) };
        self.has_more = frame.is_some() && !body.is_end_stream();
        match frame.map(|frame| frame.into_data().unwrap_or_default()) {
            // Trailers go no further, and an empty chunk would end the body.
            Some(data) if data.is_empty() => {}
            data if self.is_chunked => {
                let data = data.unwrap_or_default();
                write!(self.output, "{:x}\r\n", data.len())?;
                self.output.extend_from_slice(&data);
                self.output.extend_from_slice(b"\r\n");
            }
            data => self.output.extend_from_slice(&data.unwrap_or_default()),
        }
        Ok(true)
    }
}
