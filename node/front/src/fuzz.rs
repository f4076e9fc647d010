//! Properties of the front's parsers that hold for any bytes. `proto/fuzz` supplies the bytes.

use std::sync::{Arc, LazyLock};

use bytes::BytesMut;
use starling_base::handler::Scheme;

use crate::{
    Limits, Refusal,
    alt_svc::Offer,
    client::{Begin, Client, Shared},
    h1::{
        body::{Decoder, Piece},
        head::{self, Length, Scanner},
    },
    proxy_protocol::{self, Read},
};

/// A client whose limits are so small that short inputs reach them.
static CLIENT: LazyLock<Client> = LazyLock::new(|| {
    let limits =
        Limits { request_line_bytes_max: 64, head_bytes_max: 512, headers_max: 8, ..Limits::default() };
    let (shared, address) =
        (Shared::new(limits, Vec::new(), None, Arc::default()), ([127, 0, 0, 1], 80).into());
    let handler: Begin = Arc::new(|_| unreachable!("only the parsers run"));
    Client::new(Arc::new(shared), (handler, Offer::None), (address, address), (Scheme::Http, true), None)
});

/// An HTTP/1.1 head ends at the same byte however it arrives, and the `http` crate accepts all fields that the parser does.
pub fn request(bytes: &[u8]) {
    let (limits, mut scanner) = (&CLIENT.shared.limits, Scanner::default());
    let end = Scanner::default().scan(bytes, limits).ok().flatten();
    let mut scans = (1..=bytes.len()).map(|length| scanner.scan(&bytes[..length], limits));
    assert_eq!(scans.find_map(Result::transpose).and_then(Result::ok), end);
    let Some(end) = end else { return };
    if let Ok(head) = head::parse(&bytes[..end], &CLIENT) {
        let fields = &head.request.fields;
        assert_eq!(fields.to_map().len(), fields.len());
        let (has_length, is_chunked) = (fields.has("content-length"), fields.has("transfer-encoding"));
        assert!(!(has_length && is_chunked) && is_chunked == (head.length == Length::Chunked));
        body(head.length, &bytes[end..]);
    }
}

/// A chunked body is the same however it arrives.
pub fn chunks(bytes: &[u8]) {
    body(Length::Chunked, bytes);
}

/// Later bytes change no decision about a PROXY header, and a header is complete with its last byte.
pub fn proxy_header(bytes: &[u8]) {
    let mut reads = (0..=bytes.len()).map(|length| (length, proxy_protocol::read(&bytes[..length])));
    let (length, first) = reads.find(|(_, read)| *read != Read::More).unwrap_or((0, Read::More));
    assert_eq!(first, proxy_protocol::read(bytes));
    assert!(!matches!(first, Read::Header(claimed, _) if claimed != length));
}

fn body(length: Length, bytes: &[u8]) {
    assert_eq!(decode(length, bytes, &[]), decode(length, bytes, &vec![1; bytes.len()]));
}

/// The body, the rest of the input and whether the body is complete.
pub(crate) type Decoded = Result<(Vec<u8>, Vec<u8>, bool), Refusal>;

/// Decodes a body that arrives in pieces of the lengths in `cuts`, and then all at once.
pub(crate) fn decode(length: Length, stream: &[u8], cuts: &[usize]) -> Decoded {
    let (mut decoder, mut input, mut body) = (Decoder::new(length), BytesMut::new(), Vec::new());
    let (mut rest, mut cuts) = (stream, cuts.iter());
    loop {
        match decoder.decode(&mut input)? {
            Piece::Data(bytes) => body.extend_from_slice(&bytes),
            Piece::End => return Ok((body, [&input[..], rest].concat(), true)),
            Piece::More if rest.is_empty() => return Ok((body, Vec::new(), false)),
            Piece::More => {
                let size = cuts.next().copied().unwrap_or(usize::MAX).clamp(1, rest.len());
                input.extend_from_slice(&rest[..size]);
                rest = &rest[size..];
            }
        }
    }
}
