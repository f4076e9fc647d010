//! The protocol data units of RTR (RFC 8210 section 5).

use std::net::IpAddr;

use bytes::{Buf, BytesMut};
use starling_base::text::printable;
use starling_proto::traffic::Prefix;

const HEADER_BYTES: usize = 8;
/// Error reports and router keys are the only long units.
const PDU_BYTES_MAX: usize = 64 << 10;
pub(super) const UNSUPPORTED_VERSION: u16 = 4;

/// A validated ROA payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Roa {
    pub prefix: Prefix,
    pub length_max: u8,
    pub asn: u32,
}

/// The validator's session and the serial number of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub session: u16,
    pub serial: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pdu {
    SerialNotify,
    CacheResponse { session: u16 },
    Prefix { is_announced: bool, roa: Roa },
    EndOfData { position: Position, refresh_s: u32, expire_s: u32 },
    CacheReset,
    RouterKey,
    Error { code: u16, text: String },
}

/// A Serial Query for the changes since a position, or else a Reset Query.
pub(super) fn query(version: u8, since: Option<Position>) -> Vec<u8> {
    match since {
        Some(at) => {
            [&[version, 1][..], &at.session.to_be_bytes(), &[0, 0, 0, 12], &at.serial.to_be_bytes()].concat()
        }
        None => vec![version, 2, 0, 0, 0, 0, 0, 8],
    }
}

/// Takes the next whole unit, with its version. After an error the stream is unusable.
pub(super) fn take(input: &mut BytesMut) -> Result<Option<(u8, Pdu)>, String> {
    let Some(mut header) = input.get(..HEADER_BYTES) else { return Ok(None) };
    let (version, kind, field, length) =
        (header.get_u8(), header.get_u8(), header.get_u16(), header.get_u32() as usize);
    if !(HEADER_BYTES..=PDU_BYTES_MAX).contains(&length) {
        return Err(format!("it does not speak RTR: a unit has {length} bytes"));
    }
    let Some(mut body) = input.get(HEADER_BYTES..length) else { return Ok(None) };
    let malformed = || format!("its unit of type {kind} and {length} bytes is malformed");
    let pdu = match (kind, body.len()) {
        (0, 4) => Pdu::SerialNotify,
        (3, 0) => Pdu::CacheResponse { session: field },
        (4, 12) | (6, 24) => {
            let [flags, length, length_max, _] = body.get_u32().to_be_bytes();
            let address: IpAddr = if kind == 4 {
                body.get_u32().to_be_bytes().into()
            } else {
                body.get_u128().to_be_bytes().into()
            };
            let is_sound = |prefix: &Prefix| (length..=prefix.max_prefix_len()).contains(&length_max);
            let prefix = Prefix::new(address, length).ok().filter(is_sound).ok_or_else(malformed)?.trunc();
            Pdu::Prefix { is_announced: flags & 1 == 1, roa: Roa { prefix, length_max, asn: body.get_u32() } }
        }
        (7, 4 | 16) => {
            let position = Position { session: field, serial: body.get_u32() };
            // Version 0 has no timers. The defaults and the limits are those of section 6.
            let [refresh_s, _, expire_s] =
                [3600, 600, 7200].map(|default| body.try_get_u32().unwrap_or(default));
            Pdu::EndOfData {
                position,
                refresh_s: refresh_s.clamp(1, 86_400),
                expire_s: expire_s.clamp(600, 172_800),
            }
        }
        (8, 0) => Pdu::CacheReset,
        (9, _) => Pdu::RouterKey,
        (10, 8..) => {
            let quoted = body.get_u32() as usize;
            let text = body.get(quoted.saturating_add(4)..).unwrap_or_default();
            Pdu::Error {
                code: field,
                text: printable(String::from_utf8_lossy(&text[..text.len().min(200)]).trim_end_matches('\0')),
            }
        }
        _ => return Err(malformed()),
    };
    input.advance(length);
    Ok(Some((version, pdu)))
}

/// The fuzz target: any bytes are read without a panic, and each unit takes some of them.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let (mut input, mut left) = (BytesMut::from(bytes), bytes.len());
    while let Ok(Some(_)) = take(&mut input) {
        assert!(std::mem::replace(&mut left, input.len()) > input.len());
    }
}
