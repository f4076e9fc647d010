//! The server side of an HTTP/2 connection, without I/O (RFC 9113, RFC 7541).
//!
//! The caller feeds received bytes to a [`Session`] and writes its [`Output`] to the transport. A cache hit needs no header
//! map here, and a large body is not copied.
//!
//! | a client that | meets |
//! | --- | --- |
//! | resets streams, or provokes resets (CVE-2023-44487, CVE-2025-8671) | GOAWAY when resets outnumber responses by 256 |
//! | sends endless CONTINUATION frames or an HPACK bomb | GOAWAY at a limit on the encoded and the decoded size |
//! | sends PING, SETTINGS or requests and does not read | back-pressure: the session takes no more input |
//! | uploads what nobody reads | the flow-control windows |
//! | sends priorities for streams that it never opens | a short list, which forgets the oldest |
//! | sends unknown frames | nothing: they leave no state |

mod bodies;
mod hpack;
mod output;
mod receive;
mod session;
mod stream_map;
#[cfg(test)]
mod tests;

pub use crate::FieldList;
pub use output::Output;
pub use receive::Request;
pub use session::{Limits, STREAM_WINDOW, Session, StreamGone};

/// The first bytes that a client sends.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const FRAME_HEADER_BYTES: usize = 9;
/// The default of SETTINGS_MAX_FRAME_SIZE. The session neither sends nor accepts a longer payload.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// The highest stream id, and the largest window.
const U31_MAX: u32 = (1 << 31) - 1;

/// The reason for the end of a stream or connection (RFC 9113 section 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    RefusedStream = 7,
    Cancel = 8,
    Compression = 9,
    EnhanceYourCalm = 11,
}

mod kind {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const PRIORITY: u8 = 2;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PUSH_PROMISE: u8 = 5;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
    pub const CONTINUATION: u8 = 9;
    pub const PRIORITY_UPDATE: u8 = 0x10;
}

mod flag {
    pub const ACK: u8 = 0x1;
    pub const END_STREAM: u8 = 0x1;
    pub const END_HEADERS: u8 = 0x4;
    pub const PADDED: u8 = 0x8;
    pub const PRIORITY: u8 = 0x20;
}

mod setting {
    pub const HEADER_TABLE_SIZE: u16 = 1;
    pub const ENABLE_PUSH: u16 = 2;
    pub const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub const INITIAL_WINDOW_SIZE: u16 = 4;
    pub const MAX_FRAME_SIZE: u16 = 5;
    pub const MAX_HEADER_LIST_SIZE: u16 = 6;
    pub const NO_RFC7540_PRIORITIES: u16 = 9;
}

fn require(condition: bool, otherwise: Code) -> Result<(), Code> {
    if condition { Ok(()) } else { Err(otherwise) }
}
