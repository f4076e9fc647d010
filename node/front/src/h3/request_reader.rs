//! A request as it arrives, frame by frame.

use std::{
    future::Future,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use quinn::RecvStream;
use starling_proto::http3::{
    Code,
    frames::{Frame, Frames},
    request::{CheckedHead, HeadError, check_trailers},
};

use super::{Link, number};
use crate::{
    refusal::Refusal,
    stream::body::{ChunkSource, Truncated},
};

/// The client's half of a stream.
pub(super) struct RequestReader {
    stream: RecvStream,
    link: Arc<Link>,
    frames: Frames,
    input: Bytes,
    /// All that the client sent is read.
    is_finished: bool,
    /// A peeked frame.
    ahead: Option<Result<Option<Frame>, Fault>>,
}

/// Why a request could not be read.
#[derive(Debug)]
pub(super) enum Fault {
    /// The client left, or its connection is being closed.
    Gone,
    /// The stream holds no valid request.
    Stream(Code),
    /// The front responds with a refusal.
    Refused(Refusal),
}

impl RequestReader {
    pub(super) fn new(stream: RecvStream, link: Arc<Link>) -> Self {
        let frames = Frames::of_message(link.client.shared.limits.head_bytes_max);
        Self { stream, link, frames, input: Bytes::new(), is_finished: false, ahead: None }
    }

    /// Whether the request arrived as 0-RTT data.
    pub(super) fn is_early(&self) -> bool {
        self.stream.is_0rtt()
    }

    pub(super) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<CheckedHead, Fault>> {
        let limits = &self.link.client.shared.limits;
        let (bytes_max, fields_max) = (limits.head_bytes_max, limits.headers_max);
        // The first frame that is not skipped must be HEADERS.
        let Some(Frame::Headers(section)) = ready!(self.poll_frame(cx))? else {
            return Poll::Ready(Err(Fault::Refused(Refusal::HeadTooLarge)));
        };
        Poll::Ready(CheckedHead::read(section, bytes_max, fields_max).map_err(|error| self.fault(error)))
    }

    /// Whether nothing follows what was read.
    pub(super) fn poll_is_over(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if self.ahead.is_none() {
            self.ahead = Some(ready!(self.poll_frame(cx)));
        }
        Poll::Ready(matches!(self.ahead, Some(Ok(None))))
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame>, Fault>> {
        if let Some(ahead) = self.ahead.take() {
            return Poll::Ready(ahead);
        }
        loop {
            match self.frames.next(&mut self.input) {
                Ok(Some(frame)) => return Poll::Ready(Ok(Some(frame))),
                Ok(None) if self.is_finished => {
                    return Poll::Ready(match self.frames.end() {
                        Ok(()) => Ok(None),
                        Err(Code::RequestIncomplete) => Err(Fault::Stream(Code::RequestIncomplete)),
                        Err(code) => Err(self.fail(code)),
                    });
                }
                Ok(None) => {}
                Err(code) => return Poll::Ready(Err(self.fail(code))),
            }
            match ready!(pin!(self.stream.read_chunk(usize::MAX, true)).poll(cx)) {
                Ok(Some(chunk)) => {
                    self.link.client.shared.counters.bytes_in.add(chunk.bytes.len() as u64);
                    self.input = chunk.bytes;
                }
                Ok(None) => self.is_finished = true,
                Err(_) => return Poll::Ready(Err(Fault::Gone)),
            }
        }
    }

    fn fault(&self, error: HeadError) -> Fault {
        match error {
            HeadError::Connection(code) => self.fail(code),
            HeadError::Malformed => Fault::Refused(Refusal::Field),
            HeadError::TooLarge => Fault::Refused(Refusal::HeadTooLarge),
        }
    }

    fn fail(&self, code: Code) -> Fault {
        self.link.fail(code);
        Fault::Gone
    }
}

impl ChunkSource for RequestReader {
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Truncated>>> {
        Poll::Ready(match ready!(self.poll_frame(cx)) {
            Ok(Some(Frame::Data(piece))) => Some(Ok(piece)),
            // Trailers go no further, but malformed ones make the whole request malformed.
            Ok(Some(Frame::Headers(section))) => {
                let bytes_max = self.link.client.shared.limits.head_bytes_max;
                match check_trailers(section, bytes_max).map_err(|error| self.fault(error)) {
                    Ok(()) => return self.poll_piece(cx),
                    Err(_) => Some(Err(Truncated)),
                }
            }
            Ok(None) => None,
            Ok(Some(_)) | Err(_) => Some(Err(Truncated)),
        })
    }
}

impl Drop for RequestReader {
    fn drop(&mut self) {
        if !self.is_finished {
            // RFC 9114 section 4.1: the response does not need the rest.
            let _ = self.stream.stop(number(Code::NoError));
        }
    }
}
