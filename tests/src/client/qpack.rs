//! Field sections of HTTP/3 without a dynamic table (RFC 9204 section 4.5), for fields in printable ASCII.

/// The static table (RFC 9204 appendix A).
#[rustfmt::skip]
const TABLE: [&str; 99] = [
    ":authority", ":path: /", "age: 0", "content-disposition", "content-length: 0", "cookie", "date", "etag",
    "if-modified-since", "if-none-match", "last-modified", "link", "location", "referer", "set-cookie",
    ":method: CONNECT", ":method: DELETE", ":method: GET", ":method: HEAD", ":method: OPTIONS",
    ":method: POST", ":method: PUT", ":scheme: http", ":scheme: https", ":status: 103", ":status: 200",
    ":status: 304", ":status: 404", ":status: 503", "accept: */*", "accept: application/dns-message",
    "accept-encoding: gzip, deflate, br", "accept-ranges: bytes",
    "access-control-allow-headers: cache-control", "access-control-allow-headers: content-type",
    "access-control-allow-origin: *", "cache-control: max-age=0", "cache-control: max-age=2592000",
    "cache-control: max-age=604800", "cache-control: no-cache", "cache-control: no-store",
    "cache-control: public, max-age=31536000", "content-encoding: br", "content-encoding: gzip",
    "content-type: application/dns-message", "content-type: application/javascript",
    "content-type: application/json", "content-type: application/x-www-form-urlencoded",
    "content-type: image/gif", "content-type: image/jpeg", "content-type: image/png",
    "content-type: text/css", "content-type: text/html; charset=utf-8", "content-type: text/plain",
    "content-type: text/plain;charset=utf-8", "range: bytes=0-",
    "strict-transport-security: max-age=31536000",
    "strict-transport-security: max-age=31536000; includesubdomains",
    "strict-transport-security: max-age=31536000; includesubdomains; preload", "vary: accept-encoding",
    "vary: origin", "x-content-type-options: nosniff", "x-xss-protection: 1; mode=block", ":status: 100",
    ":status: 204", ":status: 206", ":status: 302", ":status: 400", ":status: 403", ":status: 421",
    ":status: 425", ":status: 500", "accept-language", "access-control-allow-credentials: FALSE",
    "access-control-allow-credentials: TRUE", "access-control-allow-headers: *",
    "access-control-allow-methods: get", "access-control-allow-methods: get, post, options",
    "access-control-allow-methods: options", "access-control-expose-headers: content-length",
    "access-control-request-headers: content-type", "access-control-request-method: get",
    "access-control-request-method: post", "alt-svc: clear", "authorization",
    "content-security-policy: script-src 'none'; object-src 'none'; base-uri 'none'", "early-data: 1",
    "expect-ct", "forwarded", "if-range", "origin", "purpose: prefetch", "server", "timing-allow-origin: *",
    "upgrade-insecure-requests: 1", "user-agent", "x-forwarded-for", "x-frame-options: deny",
    "x-frame-options: sameorigin",
];

/// The symbols whose Huffman codes have 1, 2, 3 and more bits, in the order of their codes (RFC 7541 appendix B).
#[rustfmt::skip]
const SYMBOLS: [&[u8]; 19] = [
    b"", b"", b"", b"", b"012aceiost", b" %-./3456789=A_bdfghlmnpru", b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz", b"&*,;XZ",
    b"", b"!\"()?", b"'+|", b"#>", b"\0$@[]~", b"^}", b"<`{", b"", b"", b"", b"\\",
];

/// Writes each field as a literal with a literal name.
pub(super) fn encode<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let mut section = vec![0, 0];
    for (name, value) in fields {
        put_integer(&mut section, 0x20, 3, name.len());
        section.extend(name.to_ascii_lowercase().bytes());
        put_integer(&mut section, 0, 7, value.len());
        section.extend(value.bytes());
    }
    section
}

/// Reads the names and values of a section. `None` if it is malformed or refers to the dynamic table.
pub(super) fn decode(section: &[u8]) -> Option<Vec<(String, String)>> {
    let mut rest = section.strip_prefix(&[0, 0])?;
    let mut fields = Vec::new();
    while let Some(first) = rest.first() {
        fields.push(match first {
            0xc0.. => entry(take_integer(&mut rest, 6)?)?,
            0x50..0x60 | 0x70..0x80 => (entry(take_integer(&mut rest, 4)?)?.0, take_string(&mut rest, 7)?),
            0x20..0x40 => (take_string(&mut rest, 3)?, take_string(&mut rest, 7)?),
            _ => return None,
        });
    }
    Some(fields)
}

fn entry(index: usize) -> Option<(String, String)> {
    let line = *TABLE.get(index)?;
    let (name, value) = line.split_once(": ").unwrap_or((line, ""));
    Some((name.to_owned(), value.to_owned()))
}

/// RFC 7541 section 5.1.
fn put_integer(out: &mut Vec<u8>, flags: u8, prefix_bits: u32, value: usize) {
    let prefix_max = (1 << prefix_bits) - 1;
    out.push(flags | value.min(prefix_max) as u8);
    if let Some(mut rest) = value.checked_sub(prefix_max) {
        while rest >= 0x80 {
            out.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    }
}

fn take_integer(bytes: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = usize::from(*bytes.split_off_first()?) & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// The bit before the length says whether the string is Huffman-coded.
fn take_string(bytes: &mut &[u8], prefix_bits: u32) -> Option<String> {
    let is_coded = bytes.first()? & (1 << prefix_bits) != 0;
    let length = take_integer(bytes, prefix_bits)?;
    let text = bytes.split_off(..length)?;
    String::from_utf8(if is_coded { decode_huffman(text)? } else { text.to_vec() }).ok()
}

/// The code is canonical, so `rank` counts from the first code that has `length` bits.
fn decode_huffman(coded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let mut rank = 0;
    let mut length = 0;
    for bit in coded.iter().flat_map(|byte| (0..8).rev().map(move |at| (byte >> at) & 1)) {
        let symbols = SYMBOLS.get(length)?;
        rank = rank * 2 + usize::from(bit);
        if let Some(symbol) = symbols.get(rank) {
            text.push(*symbol);
            rank = 0;
            length = 0;
        } else {
            rank -= symbols.len();
            length += 1;
        }
    }
    (length < 8).then_some(text)
}
