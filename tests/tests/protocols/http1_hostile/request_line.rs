//! The request line: method, target, version (RFC 9112 sections 2.3, 3, 3.1, 3.2).

use super::vector::{Vector, broken, either};

const REST: &[u8] = b"\r\nHost: hostile.test\r\n\r\n";

/// A request whose first line is this, and which is well formed but for that.
fn line(text: impl AsRef<[u8]>) -> Vec<u8> {
    [text.as_ref(), REST].concat()
}

/// Input that is not HTTP/1.1 at all.
pub fn other_protocols() -> Vec<Vector> {
    vec![
        broken("RFC 1945 section 4.1", "HTTP/0.9 with nothing after it", "GET $PATH\r\n"),
        broken("RFC 1945 section 4.1", "HTTP/0.9 with fields", "GET $PATH\r\nHost: hostile.test\r\n\r\n"),
        broken("RFC 9113 section 3.4", "a preface cut short", "PRI * HTTP/2.0\r\n\r\nGET $PATH HTTP/1.1\r\n\r\n"),
        broken("RFC 9113 section 3.4", "a preface in lower case", "pri * http/2.0\r\n\r\nsm\r\n\r\n"),
        broken("RFC 9113 section 3.4", "a preface with a field", "PRI * HTTP/2.0\r\nHost: hostile.test\r\n\r\nSM\r\n\r\n"),
        broken(
            "RFC 8446 section 5.1",
            "a TLS ClientHello where cleartext is spoken",
            b"\x16\x03\x01\x00\x2f\x01\x00\x00\x2b\x03\x03aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\x00\x00\x04\x13\x01\x13\x02\x01\x00\r\n\r\n",
        ),
        broken("RFC 9112 section 2.2", "bytes of nothing", [0u8; 64]),
        broken("RFC 9112 section 2.2", "high bytes of nothing", [[0xffu8; 64].as_slice(), b"\r\n\r\n"].concat()),
    ]
}

/// Input that may be refused or forwarded intact.
pub fn tolerated() -> Vec<Vector> {
    let mut vectors = vec![either("RFC 9112 section 2.2", "a leading LF", line("\nGET $PATH HTTP/1.1"))];
    for shape in ["%", "%0", "%zz", "%u0041", "%-1"] {
        let name = format!("{shape:?} where a percent-encoding should be");
        vectors.push(either("RFC 3986 section 2.1", name, line(format!("GET $PATH{shape} HTTP/1.1"))));
    }
    vectors
}
