//! HTTP/3 as bytes: frames, compressed fields, request heads (RFC 9114, RFC 9204).
//!
//! This module does no I/O: callers pass in bytes in arbitrary chunks. A declared length costs no memory until the
//! bytes arrive, and never more than the limit.
//!
//! The dynamic table of QPACK is left out, as its settings allow: a client then sends fields that can be read on their
//! own, and no request waits for another.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`frames`] | cuts a stream into frames |
//! | [`control`] | the client's unidirectional streams |
//! | [`fields`] | field sections, read and written |
//! | [`request`] | from a field section to a request head |

pub mod control;
pub mod fields;
pub mod frames;
pub(crate) mod huffman;
pub mod request;
mod static_table;
#[cfg(test)]
mod tests;

/// Why a stream or a connection ends (RFC 9114 section 8.1, RFC 9204 section 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    NoError = 0x100,
    Internal = 0x102,
    /// A stream type that is forbidden, or duplicates a unique one.
    StreamCreation = 0x103,
    ClosedCriticalStream = 0x104,
    FrameUnexpected = 0x105,
    /// A frame that does not fit its length.
    Frame = 0x106,
    ExcessiveLoad = 0x107,
    /// An invalid stream or push id.
    Id = 0x108,
    /// An invalid SETTINGS payload.
    Settings = 0x109,
    /// The first frame was not SETTINGS.
    MissingSettings = 0x10a,
    /// The request was not processed.
    RequestRejected = 0x10b,
    /// The answer is of no use any more.
    RequestCancelled = 0x10c,
    /// The stream ended before the request did.
    RequestIncomplete = 0x10d,
    /// A malformed request.
    Message = 0x10e,
    /// Fields that cannot be read.
    DecompressionFailed = 0x200,
    /// The peer's encoder uses a table that it was not given.
    EncoderStream = 0x201,
    /// The peer's decoder refers to the unused dynamic table.
    DecoderStream = 0x202,
}

/// Reads a QUIC variable-length integer (RFC 9000 section 16); `None` if incomplete.
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = 1 << (bytes.first()? >> 6);
    let (integer, rest) = bytes.split_at_checked(length)?;
    let first = u64::from(integer[0] & 0x3f);
    *bytes = rest;
    Some(integer[1..].iter().fold(first, |value, byte| value << 8 | u64::from(*byte)))
}

/// Writes an integer below 2^62 as QUIC does.
pub fn put_varint(out: &mut impl bytes::BufMut, value: u64) {
    match value {
        0..0x40 => out.put_u8(value as u8),
        0x40..0x4000 => out.put_u16(0x4000 | value as u16),
        0x4000..0x4000_0000 => out.put_u32(0x8000_0000 | value as u32),
        _ => out.put_u64(0xc000_0000_0000_0000 | value),
    }
}
