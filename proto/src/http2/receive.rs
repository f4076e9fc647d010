//! The frames that a client sends (RFC 9113 section 6). In this file `Err` is a connection error, except in `Stream::receive`.

use bytes::{Buf, BytesMut};

use super::{
    Code, FRAME_HEADER_BYTES, FieldList, PAYLOAD_BYTES_MAX, PREFACE, Session, U31_MAX, flag, kind, require,
    session::{SHUTDOWN_PING, Shutdown, Stream},
    setting,
};
use crate::{
    http3::request::{CheckedHead, HeadError, RequestHead, is_allowed},
    priority::Priority,
};

/// The limit of [`Session::wasted`].
const WASTED_MAX: u32 = 256;
/// A head that exceeds its limit by at most this much gets a 431. A larger one ends the connection.
const OVERSIZE_BYTES_MAX: usize = 64 << 10;
/// Each frame of a header block counts as at least this long, so empty frames reach the limit too.
const FRAGMENT_BYTES_MIN: usize = 256;
/// The weight that Chromium writes for each urgency.
const CHROMIUM_WEIGHTS: [u8; 8] = [255, 219, 182, 146, 109, 73, 36, 0];

/// A new stream. Its fields are in the list that was passed to [`Session::receive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    pub id: u32,
    pub has_body: bool,
}

pub(super) enum Expected {
    Preface,
    Frame,
    Continuation { request: Request, block: Vec<u8>, cost: usize },
    Nothing,
}

struct Frame<'a> {
    kind: u8,
    flags: u8,
    id: u32,
    payload: &'a [u8],
}

impl<'a> Frame<'a> {
    fn parse(input: &'a [u8]) -> Result<Option<Self>, Code> {
        let Some((mut header, rest)) = input.split_at_checked(FRAME_HEADER_BYTES) else { return Ok(None) };
        let (first, flags, id) = (header.get_u32(), header.get_u8(), header.get_u32() & U31_MAX);
        let length = (first >> 8) as usize;
        require(length <= PAYLOAD_BYTES_MAX, Code::FrameSize)?;
        Ok(rest.get(..length).map(|payload| Self { kind: first as u8, flags, id, payload }))
    }

    /// After this check, reading the fixed fields of a payload cannot fail.
    fn check(&self, last_id: u32) -> Result<(), Code> {
        let (id, length) = (self.id, self.payload.len());
        let was_opened = id % 2 == 1 && id <= last_id;
        let (is_placed, is_sized) = match self.kind {
            kind::DATA => (was_opened, true),
            kind::HEADERS => (id % 2 == 1, true),
            kind::PRIORITY => (id != 0, length == 5),
            kind::PRIORITY_UPDATE => (id == 0, length >= 4),
            kind::RST_STREAM => (was_opened, length == 4),
            kind::SETTINGS if self.has(flag::ACK) => (id == 0, length == 0),
            kind::SETTINGS => (id == 0, length.is_multiple_of(6)),
            kind::PING => (id == 0, length == 8),
            kind::GOAWAY => (id == 0, length >= 8),
            kind::WINDOW_UPDATE => (id == 0 || was_opened, length == 4),
            kind::PUSH_PROMISE | kind::CONTINUATION => (false, true),
            _ => (true, true),
        };
        require(is_placed, Code::Protocol)?;
        require(is_sized, Code::FrameSize)
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn unpadded(&self) -> Result<&'a [u8], Code> {
        if !self.has(flag::PADDED) {
            return Ok(self.payload);
        }
        let (padding, rest) = self.payload.split_first().ok_or(Code::FrameSize)?;
        Ok(&rest[..rest.len().checked_sub(usize::from(*padding)).ok_or(Code::Protocol)?])
    }
}

impl Session {
    /// Consumes frames up to the next request. `None` means that the session needs more input or is congested. After an error
    /// the output ends with GOAWAY.
    pub fn receive(&mut self, input: &mut BytesMut, fields: &mut FieldList) -> Result<Option<Request>, Code> {
        self.next_request(input, fields).inspect_err(|code| self.abort(*code))
    }

    /// Checks the fields of the request that [`Self::receive`] has just returned. It resets a malformed request.
    pub fn checked_head(
        &mut self,
        id: u32,
        fields: &FieldList,
        fields_max: usize,
    ) -> Result<CheckedHead, HeadError> {
        if fields.size() > self.limits.head_bytes_max {
            self.charge(fields);
            return Err(HeadError::TooLarge);
        }
        let head = CheckedHead::of(fields.clone(), fields_max)
            .and_then(|head| if head.path() == Some(b"") { Err(HeadError::Malformed) } else { Ok(head) });
        if matches!(head, Err(HeadError::Malformed)) {
            self.stream_error(id, Code::Protocol);
        }
        head
    }

    /// [`Self::checked_head`], with the fields in a map.
    pub fn request_head(
        &mut self,
        id: u32,
        fields: &FieldList,
        fields_max: usize,
    ) -> Result<RequestHead, HeadError> {
        self.checked_head(id, fields, fields_max).map(RequestHead::from)
    }

    pub fn awaits_preface(&self) -> bool {
        matches!(self.expected, Expected::Preface)
    }

    fn next_request(
        &mut self,
        input: &mut BytesMut,
        fields: &mut FieldList,
    ) -> Result<Option<Request>, Code> {
        match self.expected {
            Expected::Nothing => return Ok(None),
            Expected::Preface => {
                require(input.iter().zip(PREFACE).all(|(a, b)| a == b), Code::Protocol)?;
                let Some(first) = Frame::parse(input.get(PREFACE.len()..).unwrap_or_default())? else {
                    return Ok(None);
                };
                require(first.kind == kind::SETTINGS, Code::Protocol)?;
                input.advance(PREFACE.len());
                self.expected = Expected::Frame;
            }
            _ => {}
        }
        loop {
            require(self.wasted < WASTED_MAX, Code::EnhanceYourCalm)?;
            let Some(frame) = Frame::parse(input)?.filter(|_| !self.is_congested()) else { return Ok(None) };
            let (request, length) = (self.on_frame(&frame, fields)?, frame.payload.len());
            input.advance(FRAME_HEADER_BYTES + length);
            if request.is_some() {
                return Ok(request);
            }
        }
    }

    fn on_frame(&mut self, frame: &Frame<'_>, fields: &mut FieldList) -> Result<Option<Request>, Code> {
        if let Expected::Continuation { request, mut block, cost } =
            std::mem::replace(&mut self.expected, Expected::Frame)
        {
            require(frame.kind == kind::CONTINUATION && frame.id == request.id, Code::Protocol)?;
            let cost = cost + frame.payload.len().max(FRAGMENT_BYTES_MIN);
            require(cost <= self.block_bytes_max(), Code::EnhanceYourCalm)?;
            block.extend_from_slice(frame.payload);
            if frame.has(flag::END_HEADERS) {
                return self.on_block(request, &block, fields);
            }
            self.expected = Expected::Continuation { request, block, cost };
            return Ok(None);
        }
        frame.check(self.last_id)?;
        match frame.kind {
            kind::HEADERS => return self.on_headers(frame, fields),
            kind::DATA => self.on_data(frame)?,
            kind::PRIORITY => self.on_priority(frame)?,
            kind::PRIORITY_UPDATE => self.on_priority_update(frame.payload)?,
            kind::RST_STREAM => self.on_reset(frame.id),
            kind::SETTINGS if !frame.has(flag::ACK) => self.on_settings(frame.payload)?,
            kind::SETTINGS => self.are_settings_acknowledged = true,
            kind::PING if !frame.has(flag::ACK) => self.output.frame(kind::PING, flag::ACK, 0, frame.payload),
            kind::PING if self.shutdown == Shutdown::Announced && frame.payload == SHUTDOWN_PING => {
                self.stop_accepting()
            }
            kind::GOAWAY => self.stop_accepting(),
            kind::WINDOW_UPDATE => self.on_window_update(frame.id, u31(frame.payload))?,
            _ => {}
        }
        Ok(None)
    }

    fn on_headers(&mut self, frame: &Frame<'_>, fields: &mut FieldList) -> Result<Option<Request>, Code> {
        let mut block = frame.unpadded()?;
        if frame.has(flag::PRIORITY) {
            require(u31(block.split_off(..5).ok_or(Code::FrameSize)?) != frame.id, Code::Protocol)?;
        }
        let request = Request { id: frame.id, has_body: !frame.has(flag::END_STREAM) };
        if frame.has(flag::END_HEADERS) {
            return self.on_block(request, block, fields);
        }
        self.expected = Expected::Continuation { request, block: block.to_vec(), cost: block.len() };
        Ok(None)
    }

    fn on_block(
        &mut self,
        request: Request,
        block: &[u8],
        fields: &mut FieldList,
    ) -> Result<Option<Request>, Code> {
        // Every block changes the decoder's table, including one of a stream that is refused.
        self.decoder.decode(block, self.block_bytes_max(), fields)?;
        let Request { id, has_body } = request;
        if id <= self.last_id {
            self.charge(fields);
            return self.on_trailers(request, fields).map(|()| None);
        }
        self.last_id = id;
        if matches!(self.shutdown, Shutdown::After(_)) || self.is_full() {
            self.charge(fields);
            self.reset(id, Code::RefusedStream);
            return Ok(None);
        }
        // The caller refuses a length that is repeated or is no number.
        let length =
            fields.get("content-length").and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
        let mut stream = Stream::new(self.initial_send_window, length);
        if let Err(code) = stream.receive(&[], !has_body) {
            self.stream_error(id, code);
            return Ok(None);
        }
        self.streams.insert(id, stream);
        self.scheduler.observe(fields);
        Ok(Some(request))
    }

    /// Trailers go no further, but malformed ones make the whole request malformed.
    fn on_trailers(&mut self, Request { id, has_body }: Request, fields: &FieldList) -> Result<(), Code> {
        let Some(stream) = self.streams.get_mut(id) else {
            return require(self.recent_resets.contains(&id), Code::Protocol);
        };
        let is_valid = !has_body && fields.iter().all(|(name, value)| is_allowed(name, value));
        if let Err(code) = stream.receive(&[], true).and(require(is_valid, Code::Protocol)) {
            self.stream_error(id, code);
        }
        Ok(())
    }

    fn on_data(&mut self, frame: &Frame<'_>) -> Result<(), Code> {
        let (id, data, mut discarded) = (frame.id, frame.unpadded()?, frame.payload.len());
        self.receive_window.take(discarded)?;
        match self.streams.get_mut(id) {
            Some(stream) => match stream
                .receive_window
                .take(discarded)
                .and_then(|()| stream.receive(data, frame.has(flag::END_STREAM)))
            {
                Ok(()) if stream.is_body_unwanted => stream.unread.clear(),
                Ok(()) => {
                    discarded -= data.len();
                    if !stream.is_request_complete {
                        stream.receive_window.release(discarded, id, &mut self.output);
                    }
                }
                Err(code) => self.stream_error(id, code),
            },
            None if self.recent_resets.contains(&id) => {}
            None => self.reset(id, Code::StreamClosed),
        }
        self.receive_window.release(discarded, 0, &mut self.output);
        Ok(())
    }

    /// The tree of RFC 7540 is ignored. But Chromium sends no PRIORITY_UPDATE over HTTP/2. It raises an image that comes into view
    /// with an exclusive dependency, whose weight stands for the new urgency.
    fn on_priority(&mut self, frame: &Frame<'_>) -> Result<(), Code> {
        require(u31(frame.payload) != frame.id, Code::Protocol)?;
        let is_exclusive = frame.payload[0] & 0x80 != 0;
        if is_exclusive
            && let Some(urgency) = CHROMIUM_WEIGHTS.iter().position(|weight| *weight == frame.payload[4])
        {
            self.scheduler.update_urgency(frame.id.into(), urgency as u8);
        }
        Ok(())
    }

    /// RFC 9218 section 7.1.
    fn on_priority_update(&mut self, payload: &[u8]) -> Result<(), Code> {
        let id = u31(payload);
        require(id % 2 == 1, Code::Protocol)?;
        if id > self.last_id || self.has_stream(id) {
            self.scheduler.update(id.into(), Priority::parse(&payload[4..]));
        }
        Ok(())
    }

    fn on_reset(&mut self, id: u32) {
        if self.streams.get(id).is_some_and(Stream::is_active)
            && self.remove(id).is_some_and(|stream| !stream.is_response_complete)
        {
            self.wasted += 1;
        }
    }

    fn on_settings(&mut self, mut payload: &[u8]) -> Result<(), Code> {
        let before = self.initial_send_window;
        while payload.has_remaining() {
            match (payload.get_u16(), payload.get_u32()) {
                (setting::HEADER_TABLE_SIZE, bytes) => self.encoder.limit(bytes as usize),
                (setting::ENABLE_PUSH, value) => require(value <= 1, Code::Protocol)?,
                (setting::MAX_FRAME_SIZE, bytes) => {
                    require((1 << 14..1 << 24).contains(&bytes), Code::Protocol)?
                }
                (setting::INITIAL_WINDOW_SIZE, bytes) => {
                    require(bytes <= U31_MAX, Code::FlowControl)?;
                    self.initial_send_window = bytes.into();
                }
                _ => {}
            }
        }
        let change = self.initial_send_window - before;
        if change != 0 {
            for (id, stream) in self.streams.iter_mut() {
                grow(&mut stream.send_window, change)?;
                stream.update_queue(*id, &mut self.scheduler);
            }
        }
        self.output.frame(kind::SETTINGS, flag::ACK, 0, &[]);
        Ok(())
    }

    fn on_window_update(&mut self, id: u32, bytes: u32) -> Result<(), Code> {
        let update = |window: &mut i64| require(bytes > 0, Code::Protocol).and(grow(window, bytes.into()));
        if id == 0 {
            update(&mut self.send_window)?;
        } else if let Some(stream) = self.streams.get_mut(id) {
            match update(&mut stream.send_window) {
                Ok(()) => stream.update_queue(id, &mut self.scheduler),
                Err(code) => self.stream_error(id, code),
            }
        }
        Ok(())
    }

    fn stream_error(&mut self, id: u32, code: Code) {
        self.wasted += 1;
        self.reset(id, code);
    }

    /// A few bytes can decode to many. Large blocks that serve no request count like abandoned streams.
    fn charge(&mut self, fields: &FieldList) {
        self.wasted += (fields.size() / PAYLOAD_BYTES_MAX) as u32;
    }

    fn is_full(&self) -> bool {
        let max = self.limits.streams_max as usize;
        self.streams.len() >= max
            && self.streams.iter().filter(|(_, stream)| stream.is_active()).count() >= max
    }

    fn block_bytes_max(&self) -> usize {
        self.limits.head_bytes_max.saturating_add(OVERSIZE_BYTES_MAX)
    }
}

impl Stream {
    /// Appends to the request's body, which must match its `Content-Length` (RFC 9113 section 8.1.1).
    fn receive(&mut self, data: &[u8], is_last: bool) -> Result<(), Code> {
        require(!self.is_request_complete, Code::StreamClosed)?;
        if let Some(left) = &mut self.length_left {
            *left = left
                .checked_sub(data.len() as u64)
                .filter(|left| *left == 0 || !is_last)
                .ok_or(Code::Protocol)?;
        }
        self.unread.extend_from_slice(data);
        self.is_request_complete = is_last;
        if is_last || !data.is_empty() {
            self.reader.wake();
        }
        Ok(())
    }
}

fn grow(window: &mut i64, bytes: i64) -> Result<(), Code> {
    *window += bytes;
    require(*window <= U31_MAX.into(), Code::FlowControl)
}

fn u31(mut bytes: &[u8]) -> u32 {
    bytes.get_u32() & U31_MAX
}
