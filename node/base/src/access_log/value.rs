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
    if needs_escapes(text) {
        let quoted = serde_json::to_vec(&String::from_utf8_lossy(text)).expect("a string is JSON");
        out.extend_from_slice(&quoted[1..quoted.len() - 1]);
    } else {
        out.extend_from_slice(text);
    }
}

/// Reads blocks of 16 bytes, each of which the compiler checks at once. The last block overlaps the one before it.
fn needs_escapes(text: &[u8]) -> bool {
    if let Some(last) = text.last_chunk::<16>() {
        text.as_chunks::<16>().0.iter().any(has_special) || has_special(last)
    } else if let (Some(first), Some(last)) = (text.first_chunk::<8>(), text.last_chunk::<8>()) {
        let mut block = [0; 16];
        block[..8].copy_from_slice(first);
        block[8..].copy_from_slice(last);
        has_special(&block)
    } else {
        text.iter().any(|byte| is_special(*byte))
    }
}

/// Inlined into a loop, this function compiles to several times as many instructions.
#[inline(never)]
fn has_special(block: &[u8; 16]) -> bool {
    let mut marks = [0; 16];
    for (mark, byte) in marks.iter_mut().zip(block) {
        *mark = u8::from(is_special(*byte));
    }
    marks != [0; 16]
}

#[inline]
fn is_special(byte: u8) -> bool {
    !(0x20..0x80).contains(&byte) | (byte == b'"') | (byte == b'\\')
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

/// Computes the digits without a table, so that the compiler makes all of them at once.
fn hex(bytes: &[u8; 16], out: &mut Vec<u8>) {
    let mut text = [[0; 2]; 16];
    for (pair, byte) in text.iter_mut().zip(bytes) {
        *pair = [byte >> 4, byte & 15];
    }
    for digit in text.as_flattened_mut() {
        *digit += if *digit < 10 { b'0' } else { b'a' - 10 };
    }
    out.extend_from_slice(text.as_flattened());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_is_escaped_as_in_json_wherever_it_stands() {
        for length in 1..50 {
            for at in 0..length {
                for byte in [0, 0x1f, b' ', b'"', b'\\', 0x7f, 0x80, 0xff] {
                    let mut text = vec![b'a'; length];
                    text[at] = byte;
                    let mut out = Vec::new();
                    Value::Text(&text).write_json(&mut out);
                    assert_eq!(out, serde_json::to_vec(&String::from_utf8_lossy(&text)).unwrap());
                }
            }
        }
    }

    #[test]
    fn each_byte_has_its_hexadecimal_digits() {
        for bytes in Vec::from_iter(0..=u8::MAX).as_chunks::<16>().0 {
            let mut out = Vec::new();
            Value::Hex(bytes).write(&mut out);
            assert_eq!(out, ::hex::encode(bytes).into_bytes());
        }
    }
}
