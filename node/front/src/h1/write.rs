//! Encodes response heads (RFC 9112 sections 4 to 6).

use bytes::{BufMut, BytesMut};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE},
};
use starling_proto::FieldList;

use super::date;
use crate::{
    refusal::Refusal,
    respond::{declare_length, is_connection_field},
};

/// How the client finds the end of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// There is no body, whatever the head says (RFC 9110 section 6.4.1).
    Bodyless,
    Length(u64),
    Chunked,
    /// HTTP/1.0 and no length: the end of the connection.
    UntilClose,
}

impl Framing {
    /// RFC 9112 section 6.3; `bytes` is the length of the body when it is known.
    pub(super) fn of(is_head: bool, is_http11: bool, status: StatusCode, bytes: Option<u64>) -> Self {
        match bytes {
            _ if is_head || status.is_informational() => Self::Bodyless,
            _ if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) => Self::Bodyless,
            Some(bytes) => Self::Length(bytes),
            None if is_http11 => Self::Chunked,
            None => Self::UntilClose,
        }
    }
}

/// The `Connection` field of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Persistence {
    Close,
    KeepAlive,
    /// The HTTP version's default.
    Default,
}

/// Writes the head of a final response, whose fields are [complete](crate::client::Client::complete).
pub(super) fn head(
    output: &mut BytesMut,
    status: StatusCode,
    fields: &mut FieldList,
    framing: Framing,
    persistence: Persistence,
) {
    match framing {
        Framing::Length(bytes) => declare_length(fields, bytes),
        // A HEAD response or a 304 may tell the length that the body would have had; a 204 has none.
        Framing::Bodyless if status != StatusCode::NO_CONTENT => {}
        Framing::Bodyless | Framing::Chunked | Framing::UntilClose => fields.remove("content-length"),
    }
    start(output, status);
    fields.write_http1(output);
    if framing == Framing::Chunked {
        field(output, TRANSFER_ENCODING.as_str().as_bytes(), b"chunked");
    }
    match persistence {
        Persistence::Close => field(output, CONNECTION.as_str().as_bytes(), b"close"),
        Persistence::KeepAlive => field(output, CONNECTION.as_str().as_bytes(), b"keep-alive"),
        Persistence::Default => {}
    }
    output.extend_from_slice(b"\r\n");
}

/// Writes the head of a 101: the connection goes on in `protocol` (RFC 9110 section 15.2.2).
pub(super) fn switch(output: &mut BytesMut, fields: &FieldList, protocol: &HeaderValue) {
    start(output, StatusCode::SWITCHING_PROTOCOLS);
    for (name, value) in fields.iter() {
        if name != b"content-length" {
            field(output, name, value);
        }
    }
    field(output, CONNECTION.as_str().as_bytes(), b"upgrade");
    field(output, UPGRADE.as_str().as_bytes(), protocol.as_bytes());
    output.extend_from_slice(b"\r\n");
}

/// Writes what follows the last chunk: fields, if there are any (RFC 9112 section 7.1.2).
pub(super) fn last_chunk(output: &mut BytesMut, trailers: Option<&HeaderMap>) {
    output.extend_from_slice(b"0\r\n");
    for (name, value) in trailers.into_iter().flatten() {
        field(output, name.as_str().as_bytes(), value.as_bytes());
    }
    output.extend_from_slice(b"\r\n");
}

/// Writes an interim response (RFC 9110 section 15.2). `101` is not one: it ends HTTP on the connection.
pub(super) fn interim(output: &mut BytesMut, status: StatusCode, headers: &HeaderMap) {
    if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    start(output, status);
    for (name, value) in headers {
        if !is_connection_field(name.as_ref()) && name != CONTENT_LENGTH {
            field(output, name.as_str().as_bytes(), value.as_bytes());
        }
    }
    output.extend_from_slice(b"\r\n");
}

/// Writes a whole response to a request that was refused.
pub(super) fn refusal(output: &mut BytesMut, refusal: Refusal, is_head: bool) {
    let status = refusal.status();
    let text = format!("{refusal}\n");
    start(output, status);
    field(output, b"content-type", b"text/plain; charset=utf-8");
    field(output, b"date", date::now().as_bytes());
    field(output, b"content-length", text.len().to_string().as_bytes());
    if status == StatusCode::METHOD_NOT_ALLOWED {
        field(output, b"allow", b"GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS");
    }
    field(output, b"connection", b"close");
    output.extend_from_slice(b"\r\n");
    if !is_head {
        output.extend_from_slice(text.as_bytes());
    }
}

pub(super) fn chunk_size(output: &mut BytesMut, bytes: usize) {
    let mut digits = [0; 16];
    let mut at = digits.len();
    let mut rest = bytes;
    loop {
        at -= 1;
        digits[at] = b"0123456789abcdef"[rest & 15];
        rest >>= 4;
        if rest == 0 {
            break;
        }
    }
    output.extend_from_slice(&digits[at..]);
    output.extend_from_slice(b"\r\n");
}

fn start(output: &mut BytesMut, status: StatusCode) {
    output.reserve(512);
    if status == StatusCode::OK {
        output.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
        return;
    }
    output.extend_from_slice(b"HTTP/1.1 ");
    output.extend_from_slice(status.as_str().as_bytes());
    output.put_u8(b' ');
    output.extend_from_slice(status.canonical_reason().unwrap_or_default().as_bytes());
    output.extend_from_slice(b"\r\n");
}

#[inline]
fn field(output: &mut BytesMut, name: &[u8], value: &[u8]) {
    output.extend_from_slice(name);
    output.extend_from_slice(b": ");
    output.extend_from_slice(value);
    output.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_response_can_always_be_found() {
        let of = |is_head, is_http11, status: u16, bytes| {
            Framing::of(is_head, is_http11, StatusCode::from_u16(status).unwrap(), bytes)
        };
        assert_eq!(of(false, true, 200, Some(5)), Framing::Length(5));
        assert_eq!(of(false, true, 200, None), Framing::Chunked);
        assert_eq!(of(false, false, 200, None), Framing::UntilClose);
        assert_eq!(of(true, true, 200, None), Framing::Bodyless);
        assert_eq!(of(false, true, 304, None), Framing::Bodyless);
        assert_eq!(of(false, true, 204, Some(0)), Framing::Bodyless);
    }

    #[test]
    fn a_head_has_one_length() {
        let mut headers = [("content-length", "99"), ("date", "D"), ("etag", "E")].into_iter().collect();
        let mut output = BytesMut::new();
        head(&mut output, StatusCode::OK, &mut headers, Framing::Length(1234567890), Persistence::Close);
        let expected = "HTTP/1.1 200 OK\r\ndate: D\r\netag: E\r\ncontent-length: 1234567890\r\nconnection: close\r\n\r\n";
        assert_eq!(std::str::from_utf8(&output), Ok(expected));
    }

    #[test]
    fn chunk_sizes_are_hexadecimal() {
        for (bytes, line) in [(0, "0\r\n"), (10, "a\r\n"), (0x1_0f00, "10f00\r\n")] {
            let mut output = BytesMut::new();
            chunk_size(&mut output, bytes);
            assert_eq!(&output[..], line.as_bytes());
        }
    }
}
