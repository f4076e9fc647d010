//! The length of a body: `Content-Length` and `Transfer-Encoding` (RFC 9112 sections 6 and 11.2).

use super::vector::{Vector, either};

/// A `POST` with these lines and `hello` behind them.
fn sized(lines: impl AsRef<[u8]>) -> Vec<u8> {
    [b"POST $PATH HTTP/1.1\r\nHost: hostile.test\r\n", lines.as_ref(), b"\r\n\r\nhello"].concat()
}

/// A `POST` with these lines and a chunked `hello` behind them.
fn chunked(lines: impl AsRef<[u8]>) -> Vec<u8> {
    [b"POST $PATH HTTP/1.1\r\nHost: hostile.test\r\n", lines.as_ref(), b"\r\n\r\n5\r\nhello\r\n0\r\n\r\n"]
        .concat()
}

/// `Transfer-Encoding` in a disguise that some parser sees through.
pub fn disguises() -> Vec<Vector> {
    let clause = "RFC 9112 section 11.2";
    let mut vectors = Vec::new();
    // These are distinct names. They may be refused, or treated as ordinary fields beside an unambiguous length.
    for name in [
        "Transfer_Encoding",
        "Transfer.Encoding",
        "Transfer-Encodin",
        "XTransfer-Encoding",
        "Transfer--Encoding",
        "TransferEncoding",
    ] {
        let lines = format!("Content-Length: 5\r\n{name}: chunked");
        vectors.push(either(clause, format!("{name} beside Content-Length"), sized(lines)));
    }
    for name in ["Content_Length", "Content.Length", "Content-Lenght", "ContentLength"] {
        let lines = format!("Content-Length: 5\r\n{name}: 0");
        vectors.push(either(clause, format!("{name} beside Content-Length"), sized(lines)));
    }
    // The framing of the request to the origin is the node's own, whatever the client lists (RFC 9110 section 7.6.1).
    for listed in ["Content-Length", "content-length, keep-alive", "Content-Length, close"] {
        let lines = format!("Connection: {listed}\r\nContent-Length: 5");
        vectors.push(either("RFC 9110 section 7.6.1", format!("Connection: {listed}"), sized(lines)));
    }
    for lines in [
        "Connection: Transfer-Encoding\r\nTransfer-Encoding: chunked",
        "Transfer-Encoding:\tchunked",
        "Transfer-Encoding:chunked",
        "Transfer-Encoding:  \t chunked \t ",
        "tRANSFER-eNCODING: cHUNKED",
    ] {
        vectors.push(either(clause, format!("{lines:?}"), chunked(lines)));
    }
    vectors
}
