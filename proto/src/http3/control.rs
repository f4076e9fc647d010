//! A client's control stream (RFC 9114 section 6.2.1) and QPACK streams (RFC 9204 section 4.2). The latter carry almost
//! nothing, since there is no dynamic table.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    Code,
    frames::{Frame, Frames},
    put_varint, take_varint,
};
use crate::priority::Priority;

/// `SETTINGS_MAX_FIELD_SECTION_SIZE`.
const MAX_FIELD_SECTION_SIZE: u64 = 0x6;
const SETTINGS: u8 = 0x4;
const GOAWAY: u8 = 0x7;
const CONTROL_STREAM: u8 = 0x0;
/// The highest GOAWAY id. It lets all requests proceed until a later GOAWAY lowers it.
pub const EVERY_REQUEST: u64 = (1 << 62) - 4;

/// The type of a unidirectional stream (section 6.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamKind {
    /// Carries SETTINGS and GOAWAY.
    Control,
    /// A push, which only servers send.
    Push,
    /// The QPACK encoder stream.
    Encoder,
    /// The QPACK decoder stream.
    Decoder,
    Unknown,
}

impl StreamKind {
    /// Takes it off the front of a stream; none if it is not all there.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(match take_varint(bytes)? {
            0x0 => Self::Control,
            0x1 => Self::Push,
            0x2 => Self::Encoder,
            0x3 => Self::Decoder,
            _ => Self::Unknown,
        })
    }
}

/// Returns the start of our control stream, which advertises the field section limit (RFC 9114 section 4.2.2).
pub fn greeting(fields_bytes_max: u64) -> Bytes {
    let mut settings = BytesMut::new();
    put_varint(&mut settings, MAX_FIELD_SECTION_SIZE);
    put_varint(&mut settings, fields_bytes_max);
    let mut out = BytesMut::new();
    out.put_slice(&[CONTROL_STREAM, SETTINGS]);
    put_varint(&mut out, settings.len() as u64);
    out.put(settings);
    out.freeze()
}

/// Requests on the stream `id` and later ones will not be looked at (section 5.2).
pub fn goaway(id: u64) -> Bytes {
    let mut payload = BytesMut::new();
    put_varint(&mut payload, id);
    let mut out = BytesMut::new();
    out.put_u8(GOAWAY);
    put_varint(&mut out, payload.len() as u64);
    out.put(payload);
    out.freeze()
}

/// The control stream of a client. It is checked, and only its priorities matter to a server that pushes nothing.
#[derive(Debug)]
pub struct Control {
    frames: Frames,
    pushes_max: u64,
    pushes_end: u64,
}

impl Default for Control {
    fn default() -> Self {
        Self { frames: Frames::of_control(), pushes_max: 0, pushes_end: u64::MAX }
    }
}

impl Control {
    /// Reads the next bytes, and calls `update` with the stream id and the priority of each PRIORITY_UPDATE.
    pub fn take(&mut self, mut input: Bytes, mut update: impl FnMut(u64, Priority)) -> Result<(), Code> {
        while let Some(frame) = self.frames.next(&mut input)? {
            match frame {
                Frame::Settings(settings) => check_settings(&settings)?,
                Frame::MaxPushId(id) => {
                    let id = sole_varint(&id)?;
                    if id < std::mem::replace(&mut self.pushes_max, id) {
                        return Err(Code::Id);
                    }
                }
                Frame::Goaway(id) => {
                    let id = sole_varint(&id)?;
                    if id > std::mem::replace(&mut self.pushes_end, id) {
                        return Err(Code::Id);
                    }
                }
                Frame::PriorityUpdate(payload) => {
                    let mut value = &payload[..];
                    let id = take_varint(&mut value).ok_or(Code::Frame)?;
                    // Only every fourth stream carries a request (RFC 9000 section 2.1).
                    if !id.is_multiple_of(4) {
                        return Err(Code::Id);
                    }
                    update(id, Priority::parse(value));
                }
                // No push was promised that could be cancelled.
                Frame::CancelPush(id) => return sole_varint(&id).and(Err(Code::Id)),
                Frame::Headers(_) | Frame::HeadersTooLong | Frame::Data(_) => {
                    return Err(Code::FrameUnexpected);
                }
            }
        }
        Ok(())
    }
}

fn sole_varint(mut payload: &[u8]) -> Result<u64, Code> {
    take_varint(&mut payload).filter(|_| payload.is_empty()).ok_or(Code::Frame)
}

/// Section 7.2.4.
fn check_settings(mut payload: &[u8]) -> Result<(), Code> {
    let mut seen = Vec::new();
    while !payload.is_empty() {
        let id = take_varint(&mut payload).ok_or(Code::Frame)?;
        take_varint(&mut payload).ok_or(Code::Frame)?;
        if matches!(id, 0x0 | 0x2..=0x5) {
            return Err(Code::Settings);
        }
        seen.push(id);
    }
    seen.sort_unstable();
    match seen.windows(2).any(|pair| pair[0] == pair[1]) {
        true => Err(Code::Settings),
        false => Ok(()),
    }
}

/// The client's QPACK encoder stream.
#[derive(Debug, Default)]
pub struct Encoder;

impl Encoder {
    /// Accepts only instructions that set the table capacity to zero.
    pub fn take(&mut self, input: &[u8]) -> Result<(), Code> {
        const SET_CAPACITY_0: u8 = 0x20;
        match input.iter().all(|byte| *byte == SET_CAPACITY_0) {
            true => Ok(()),
            false => Err(Code::EncoderStream),
        }
    }
}

/// The client's QPACK decoder stream.
#[derive(Debug, Default)]
pub struct Decoder {
    /// Bytes received of an incomplete integer.
    inside: u32,
}

impl Decoder {
    /// Accepts and ignores stream cancellations (RFC 9204 section 4.4.2).
    pub fn take(&mut self, input: &[u8]) -> Result<(), Code> {
        const INTEGER_BYTES_MAX: u32 = 10;
        for byte in input {
            self.inside = match (self.inside, byte) {
                (0, 0x7f) => 1,
                (0, 0x40..0x7f) => 0,
                (1..INTEGER_BYTES_MAX, 0x80..) => self.inside + 1,
                (1..=INTEGER_BYTES_MAX, ..0x80) => 0,
                _ => return Err(Code::DecoderStream),
            };
        }
        Ok(())
    }
}
