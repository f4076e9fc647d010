//! The value of a field, and how it is written. `std::fmt` and `serde` would cost more than the rest of a line, so
//! they only handle the rare cases.

use std::{
    io::Write as _,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use super::time;

/// One field of a request.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// The field has no value, and the access log leaves it out.
    Absent,
    /// The field has no value.
    Null,
    Bool(bool),
    Number(u64),
    /// A duration, written in milliseconds with three decimals, rounded up.
    Millis(Duration),
    /// Milliseconds since the Unix epoch, written as RFC 3339.
    Time(u64),
    /// Text of our own, which needs no escaping.
    Word(&'static str),
    /// Untrusted bytes.
    Text(&'a [u8]),
    /// A whole number that JSON carries as a string.
    Digits(u64),
    /// Bytes that are written in hexadecimal.
    Hex(&'a [u8; 16]),
    Ip(IpAddr),
    Socket(&'a SocketAddr),
}

impl Value<'_> {
    /// Appends the value as JSON.
    #[inline(always)]
    pub fn write_json(self, out: &mut Vec<u8>) {
        match self {
            Self::Absent | Self::Null => out.extend_from_slice(b"null"),
            Self::Bool(_) | Self::Number(_) | Self::Millis(_) => self.write(out),
            _ => {
                out.push(b'"');
                self.write(out);
                out.push(b'"');
            }
        }
    }

    /// Appends the value without quotes. Text is escaped as in JSON, so that no request can forge a line.
    #[inline(always)]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Absent | Self::Null => {}
            Self::Bool(true) => out.extend_from_slice(b"true"),
            Self::Bool(false) => out.extend_from_slice(b"false"),
            Self::Number(value) | Self::Digits(value) => number(value, out),
            Self::Millis(duration) => {
                let micros =
                    duration.as_secs() * 1_000_000 + u64::from(duration.subsec_nanos().div_ceil(1_000));
                number(micros / 1_000, out);
                out.push(b'.');
                out.extend_from_slice(&time::thousandths(micros));
            }
            Self::Time(ms) => time::write(ms, out),
            Self::Word(word) => out.extend_from_slice(word.as_bytes()),
            Self::Text(text) => escape(text, out),
            Self::Hex(bytes) => hex(bytes, out),
            Self::Ip(address) => write_ip(address, out),
            Self::Socket(address @ SocketAddr::V4(_)) => {
                write_ip(address.ip(), out);
                out.push(b':');
                number(address.port().into(), out);
            }
            Self::Socket(address) => write!(out, "{address}").expect("a vector takes all"),
        }
    }
}

/// Appends the inside of a JSON string. Bytes that are not UTF-8 become U+FFFD.
fn escape(text: &[u8], out: &mut Vec<u8>) {
    // The loop has no early exit, so that the compiler checks many bytes at once.
    let is_special = |byte: u8| !(0x20..0x80).contains(&byte) | (byte == b'"') | (byte == b'\\');
    if text.iter().fold(false, |found, byte| found | is_special(*byte)) {
        let quoted = serde_json::to_vec(&String::from_utf8_lossy(text)).expect("a string is JSON");
        out.extend_from_slice(&quoted[1..quoted.len() - 1]);
    } else {
        out.extend_from_slice(text);
    }
}

#[inline]
fn number(value: u64, out: &mut Vec<u8>) {
    match value {
        0..10 => out.push(b'0' + value as u8),
        10..100 => out.extend_from_slice(&time::thousandths(value)[1..]),
        100..1_000 => out.extend_from_slice(&time::thousandths(value)),
        _ => out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes()),
    }
}

fn hex(bytes: &[u8; 16], out: &mut Vec<u8>) {
    let mut text = [0; 32];
    hex::encode_to_slice(bytes, &mut text).expect("a byte has two digits");
    out.extend_from_slice(&text);
}

/// Writes an address several times as fast as `Display`.
pub fn write_ip(address: IpAddr, out: &mut Vec<u8>) {
    let IpAddr::V4(address) = address else { return write!(out, "{address}").expect("a vector takes all") };
    for octet in address.octets() {
        number(octet.into(), out);
        out.push(b'.');
    }
    out.pop();
}
