//! HTTP/3 as bytes: frames, compressed fields, request heads (RFC 9114, RFC 9204).
//!
//! Nothing here reads a stream: whoever does hands over what has come, in whatever pieces, and is told what it holds.
//! No length that a peer declares costs memory before as much has arrived, and then no more than the limit it was given.
//!
//! The dynamic table of QPACK is left out, as its settings allow: a client then sends fields that can be read on their
//! own, and no request waits for another.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`frames`] | cuts a stream into frames |
//! | [`control`] | what a client says of the connection |
//! | [`fields`] | field sections, read and written |
//! | [`request`] | from a field section to a request head |
//! | [`priority`] | how soon a client wants the response |

pub mod control;
pub mod fields;
pub mod frames;
pub(crate) mod huffman;
pub mod priority;
pub mod request;
mod static_table;
#[cfg(test)]
mod tests;

/// Why a stream or a connection ends (RFC 9114 section 8.1, RFC 9204 section 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// Nothing is wrong.
    NoError = 0x100,
    /// We failed.
    Internal = 0x102,
    /// A stream of a kind that there is not, or is once.
    StreamCreation = 0x103,
    /// A stream ended that has to last.
    ClosedCriticalStream = 0x104,
    /// A frame where it may not stand.
    FrameUnexpected = 0x105,
    /// A frame that does not fit its length.
    Frame = 0x106,
    /// The peer costs too much.
    ExcessiveLoad = 0x107,
    /// An id that cannot be.
    Id = 0x108,
    /// Settings that contradict themselves.
    Settings = 0x109,
    /// The first frame was none of settings.
    MissingSettings = 0x10a,
    /// The request was not looked at.
    RequestRejected = 0x10b,
    /// The answer is of no use any more.
    RequestCancelled = 0x10c,
    /// The stream ended before the request did.
    RequestIncomplete = 0x10d,
    /// A request that contradicts itself.
    Message = 0x10e,
    /// Fields that cannot be read.
    DecompressionFailed = 0x200,
    /// The peer's encoder uses a table that it was not given.
    EncoderStream = 0x201,
    /// The peer's decoder speaks of a table that is not used.
    DecoderStream = 0x202,
}

/// Takes an integer as QUIC writes it off the front (RFC 9000 section 16); none if it is not all there.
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
