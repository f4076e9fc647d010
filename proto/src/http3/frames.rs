//! Cuts a stream into frames (RFC 9114 section 7), and knows which may follow which.

use bytes::{Buf, Bytes, BytesMut};

use super::{Code, take_varint};

const DATA: u64 = 0x0;
const HEADERS: u64 = 0x1;
const CANCEL_PUSH: u64 = 0x3;
const SETTINGS: u64 = 0x4;
const GOAWAY: u64 = 0x7;
const MAX_PUSH_ID: u64 = 0xd;
/// RFC 9218 section 7.2.
const PRIORITY_UPDATE: u64 = 0xf0700;
const PUSH_PRIORITY_UPDATE: u64 = 0xf0701;
/// Longest that a frame of the control stream may be, in bytes. Those in use are far shorter.
const CONTROL_BYTES_MAX: usize = 4096;

/// A frame, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A field section, compressed: the head of a message, and later its trailers.
    Headers(Bytes),
    /// A field section that is longer than it may be. Nothing is read after it.
    HeadersTooLong,
    /// A piece of a body; never empty.
    Data(Bytes),
    /// Settings; the first frame of the control stream, and of no other.
    Settings(Bytes),
    /// The peer takes no push from this one on.
    Goaway(Bytes),
    /// The highest push id that the peer accepts.
    MaxPushId(Bytes),
    /// The peer does not want a push.
    CancelPush(Bytes),
    /// The id of a request, and its new priority.
    PriorityUpdate(Bytes),
}

/// An incremental frame parser for one stream.
#[derive(Debug)]
pub struct Frames {
    place: Place,
    headers_bytes_max: usize,
    state: State,
    /// Type and length of the next frame, as far as they have come: two integers, of eight bytes at most.
    start: [u8; 16],
    started: usize,
}

/// Which frames may come next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    ControlStart,
    Control,
    MessageStart,
    Body,
    AfterTrailers,
}

#[derive(Debug)]
enum State {
    Between,
    Data { left: u64 },
    Skipped { left: u64 },
    Kept { kind: u64, left: usize, so_far: BytesMut },
    Over,
}

impl Frames {
    /// Creates a parser for a request stream, with a limit on encoded field sections.
    pub fn of_message(headers_bytes_max: usize) -> Self {
        Self::new(Place::MessageStart, headers_bytes_max)
    }

    /// Creates a parser for a control stream.
    pub fn of_control() -> Self {
        Self::new(Place::ControlStart, 0)
    }

    fn new(place: Place, headers_bytes_max: usize) -> Self {
        Self { place, headers_bytes_max, state: State::Between, start: [0; 16], started: 0 }
    }

    /// Takes the next frame, or piece of one, off the front of `input`; none when more has to come. After an error
    /// nothing of the stream can be read.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Frame>, Code> {
        loop {
            match &mut self.state {
                State::Between => {
                    let Some((kind, length)) = self.take_start(input) else { return Ok(None) };
                    self.state = self.begin(kind, length)?;
                    if matches!(self.state, State::Over) {
                        return Ok(Some(Frame::HeadersTooLong));
                    }
                }
                State::Data { left: 0 } | State::Skipped { left: 0 } => self.state = State::Between,
                State::Data { left } if input.has_remaining() => {
                    return Ok(Some(Frame::Data(take(input, left))));
                }
                State::Skipped { left } if input.has_remaining() => drop(take(input, left)),
                State::Data { .. } | State::Skipped { .. } => return Ok(None),
                State::Kept { kind, left, so_far } => {
                    let piece = input.split_to((*left).min(input.len()));
                    *left -= piece.len();
                    let (kind, is_whole) = (*kind, *left == 0);
                    if is_whole && so_far.is_empty() {
                        self.state = State::Between;
                        return Ok(Some(whole(kind, piece)));
                    }
                    so_far.extend_from_slice(&piece);
                    if !is_whole {
                        return Ok(None);
                    }
                    let payload = std::mem::take(so_far).freeze();
                    self.state = State::Between;
                    return Ok(Some(whole(kind, payload)));
                }
                State::Over => {
                    input.clear();
                    return Ok(None);
                }
            }
        }
    }

    /// Checks that the stream may end here.
    pub fn end(&self) -> Result<(), Code> {
        let is_between = match self.state {
            State::Between => self.started == 0,
            State::Data { left } | State::Skipped { left } => left == 0,
            State::Kept { .. } => false,
            State::Over => true,
        };
        match self.place {
            Place::Control | Place::ControlStart => Err(Code::ClosedCriticalStream),
            _ if !is_between => Err(Code::Frame),
            Place::MessageStart => Err(Code::RequestIncomplete),
            Place::Body | Place::AfterTrailers => Ok(()),
        }
    }

    fn take_start(&mut self, input: &mut Bytes) -> Option<(u64, u64)> {
        while input.has_remaining() {
            self.start[self.started] = input.get_u8();
            self.started += 1;
            let mut start = &self.start[..self.started];
            if let Some(kind) = take_varint(&mut start)
                && let Some(length) = take_varint(&mut start)
            {
                self.started = 0;
                return Some((kind, length));
            }
        }
        None
    }

    fn begin(&mut self, kind: u64, length: u64) -> Result<State, Code> {
        use Place::{AfterTrailers, Body, Control, ControlStart, MessageStart};
        let kept_bytes_max = match (self.place, kind) {
            (ControlStart, SETTINGS) => {
                self.place = Control;
                CONTROL_BYTES_MAX
            }
            (ControlStart, _) => return Err(Code::MissingSettings),
            (Control, GOAWAY | MAX_PUSH_ID | CANCEL_PUSH | PRIORITY_UPDATE) => CONTROL_BYTES_MAX,
            // No push was promised.
            (Control, PUSH_PRIORITY_UPDATE) => return Err(Code::Id),
            (MessageStart, HEADERS) => {
                self.place = Body;
                self.headers_bytes_max
            }
            (Body, HEADERS) => {
                self.place = AfterTrailers;
                self.headers_bytes_max
            }
            (Body, DATA) => return Ok(State::Data { left: length }),
            // Pushes come from servers, and those of HTTP/2 that have no successor are reserved (section 7.2.8).
            (_, DATA..=0x9 | MAX_PUSH_ID) => return Err(Code::FrameUnexpected),
            (_, PRIORITY_UPDATE | PUSH_PRIORITY_UPDATE) => return Err(Code::FrameUnexpected),
            // Unknown frame types are skipped (section 9).
            _ => return Ok(State::Skipped { left: length }),
        };
        match usize::try_from(length) {
            Ok(left) if left <= kept_bytes_max => Ok(State::Kept { kind, left, so_far: BytesMut::new() }),
            _ if kind == HEADERS => Ok(State::Over),
            _ => Err(Code::ExcessiveLoad),
        }
    }
}

fn take(input: &mut Bytes, left: &mut u64) -> Bytes {
    let length = usize::try_from(*left).map_or(input.len(), |left| left.min(input.len()));
    *left -= length as u64;
    input.split_to(length)
}

fn whole(kind: u64, payload: Bytes) -> Frame {
    match kind {
        HEADERS => Frame::Headers(payload),
        SETTINGS => Frame::Settings(payload),
        GOAWAY => Frame::Goaway(payload),
        MAX_PUSH_ID => Frame::MaxPushId(payload),
        PRIORITY_UPDATE => Frame::PriorityUpdate(payload),
        _ => Frame::CancelPush(payload),
    }
}
