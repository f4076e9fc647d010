//! Decodes response heads and bodies (RFC 9112). Pure.
//!
//! A head in the usual spelling is read as a request's is. `httparse` reads all others, and decides what is refused.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes};
use http::{StatusCode, Version};
use http_body::Frame;
use httparse::{Header, ParserConfig, Status};
use starling_proto::{FieldList, field_list::is_value};

use crate::{
    BadResponse,
    exchange::Head,
    framing::{FIELDS_MAX, Framing},
};

/// The limit for a chunk's size with its extensions.
const SIZE_LINE_BYTES_MAX: usize = 4 << 10;
/// Room for the fields that a node adds to a response.
const ADDED_LINES: usize = 8;
const ADDED_BYTES: usize = 384;

#[derive(Default)]
pub(super) struct HeadDecoder {
    /// The input had this length when it last held no whole head.
    seen: usize,
}

impl HeadDecoder {
    /// Takes a head from the input, once it is complete.
    pub(super) fn decode(
        &mut self,
        input: &mut Bytes,
        bytes_max: usize,
    ) -> Result<Option<Head>, BadResponse> {
        // A head that trickles in is parsed again only when a line ends.
        let seen = std::mem::replace(&mut self.seen, input.len());
        if input.is_empty() || (seen > 0 && !input[seen..].contains(&b'\n')) {
            return incomplete(input, bytes_max);
        }
        let mut parsed = if seen == 0 { usual_head(&input[..input.len().min(bytes_max)]) } else { None };
        if parsed.is_none() {
            parsed = any_head(input, bytes_max)?;
        }
        let Some((head, length)) = parsed else { return Ok(None) };
        input.advance(length);
        self.seen = 0;
        Ok(Some(head))
    }
}

/// A whole head and its length, if it is of HTTP/1.1 and each field is spelled `name ": " value CRLF`.
fn usual_head(input: &[u8]) -> Option<(Head, usize)> {
    let (code, rest) = input.strip_prefix(b"HTTP/1.1 ")?.split_at_checked(3)?;
    let status = StatusCode::from_bytes(code).ok()?;
    let rest = rest.strip_prefix(b" ")?;
    let reason_bytes = rest.iter().position(u8::is_ascii_control)?;
    let rest = rest[reason_bytes..].strip_prefix(b"\r\n")?;
    let (lines, rest) = rest.split_at(empty_line_start(rest)?);
    let body = rest.strip_prefix(b"\r\n")?;

    let headers = FieldList::parse_with_room(lines, ADDED_LINES, ADDED_BYTES).ok()?;
    if headers.len() > FIELDS_MAX {
        return None;
    }
    // A parsed list keeps the whitespace around its values, and would pass it on to clients.
    let mut start = 0;
    for (name, value) in headers.iter() {
        let space = start + name.len() + 1;
        let end = space + 1 + value.len();
        if lines.get(space) != Some(&b' ') || lines.get(end) != Some(&b'\r') {
            return None;
        }
        start = end + 2;
    }
    Some((Head { status, version: Version::HTTP_11, headers }, input.len() - body.len()))
}

/// The position of the first CR that follows an LF.
fn empty_line_start(text: &[u8]) -> Option<usize> {
    let blocks = text.as_chunks::<16>().0.iter();
    let shifted = text.get(1..)?.as_chunks::<16>().0;
    // Without a branch for each byte, the compiler compares a whole block at once.
    let before = blocks.zip(shifted).take_while(|(block, next)| {
        let pairs = block.iter().zip(*next);
        !pairs.fold(false, |found, (a, b)| found | (((a ^ b'\n') | (b ^ b'\r')) == 0))
    });
    let start = 16 * before.count();
    Some(start + text[start..].windows(2).position(|pair| pair == b"\n\r")? + 1)
}

/// A head in any spelling and its length, once it is complete. Its large table stays out of the caller's stack frame.
#[inline(never)]
fn any_head(input: &[u8], bytes_max: usize) -> Result<Option<(Head, usize)>, BadResponse> {
    let (mut lines, mut parsed) =
        ([const { MaybeUninit::uninit() }; FIELDS_MAX], httparse::Response::new(&mut []));
    let mut config = ParserConfig::default();
    // RFC 9112 sections 4, 5.1 and 5.2 let a proxy read these.
    config
        .allow_multiple_spaces_in_response_status_delimiters(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    let length =
        match config.parse_response_with_uninit_headers(&mut parsed, input, &mut lines).map_err(refusal)? {
            Status::Complete(length) if length > bytes_max => return Err(BadResponse::HeadTooLarge),
            Status::Complete(length) => length,
            Status::Partial => return incomplete(input, bytes_max),
        };
    let head = Head {
        status: parsed.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(BadResponse::Malformed)?,
        version: if parsed.version == Some(1) { Version::HTTP_11 } else { Version::HTTP_10 },
        headers: to_list(&input[..length], parsed.headers)?,
    };
    Ok(Some((head, length)))
}

pub(crate) struct BodyDecoder {
    state: State,
    trailer_bytes_max: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    /// So many bytes are left of the body.
    Length(u64),
    UntilClose,
    ChunkSize,
    /// So many bytes are left of a chunk, and then its line end.
    Chunk(u64),
    Trailers,
}

impl BodyDecoder {
    /// The body is empty until it is [framed](Self::frame).
    pub(super) fn new(trailer_bytes_max: usize) -> Self {
        Self { state: State::Length(0), trailer_bytes_max }
    }

    pub(crate) fn frame(&mut self, framing: Framing) {
        self.state = match framing {
            Framing::None => State::Length(0),
            Framing::Length(bytes) => State::Length(bytes),
            Framing::Marked => State::ChunkSize,
            Framing::Close => State::UntilClose,
        };
    }

    pub(crate) fn is_over(&self) -> bool {
        self.state == State::Length(0)
    }

    /// Whether exactly so many bytes complete the body.
    pub(super) fn ends_after(&self, bytes: usize) -> bool {
        self.state == State::Length(bytes as u64)
    }

    pub(super) fn ends_with_close(&self) -> bool {
        self.state == State::UntilClose
    }

    /// Takes the next bytes or the trailers from the input. Returns `None` if it needs more, or if the body is over.
    pub(super) fn decode(&mut self, input: &mut Bytes) -> Result<Option<Frame<Bytes>>, BadResponse> {
        while !input.is_empty() && !self.is_over() {
            match &mut self.state {
                State::Chunk(0) if input[..] == *b"\r" => break,
                State::Chunk(0) if input.starts_with(b"\r\n") => {
                    input.advance(2);
                    self.state = State::ChunkSize;
                }
                State::Chunk(0) => return Err(BadResponse::Malformed),
                State::Length(left) | State::Chunk(left) => {
                    let data = input.split_to((*left).min(input.len() as u64) as usize);
                    *left -= data.len() as u64;
                    return Ok(Some(Frame::data(data)));
                }
                State::UntilClose => return Ok(Some(Frame::data(std::mem::take(input)))),
                State::ChunkSize => match chunk_size(input)? {
                    Some(size) => self.state = if size == 0 { State::Trailers } else { State::Chunk(size) },
                    None => break,
                },
                State::Trailers if input.starts_with(b"\r\n") => {
                    input.advance(2);
                    self.state = State::Length(0);
                }
                State::Trailers => return self.trailers(input),
            }
        }
        Ok(None)
    }

    fn trailers(&mut self, input: &mut Bytes) -> Result<Option<Frame<Bytes>>, BadResponse> {
        let mut lines = vec![httparse::EMPTY_HEADER; FIELDS_MAX];
        let Status::Complete((length, lines)) =
            httparse::parse_headers(input, &mut lines).map_err(refusal)?
        else {
            return incomplete(input, self.trailer_bytes_max);
        };
        if length > self.trailer_bytes_max {
            return Err(BadResponse::HeadTooLarge);
        }
        let trailers = to_list(&input[..length], lines)?.to_map();
        input.advance(length);
        self.state = State::Length(0);
        Ok(Some(Frame::trailers(trailers)))
    }
}

/// Takes the line before a chunk, once it is complete. `httparse` alone would accept a line without digits, and a bare
/// LF within it.
fn chunk_size(input: &mut Bytes) -> Result<Option<u64>, BadResponse> {
    let Some(end) = input.iter().take(SIZE_LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
        let may_follow = input.len() < SIZE_LINE_BYTES_MAX && input[0].is_ascii_hexdigit();
        return if may_follow { Ok(None) } else { Err(BadResponse::Malformed) };
    };
    match httparse::parse_chunk_size(&input[..=end]) {
        Ok(Status::Complete((length, size))) if input[0].is_ascii_hexdigit() => {
            input.advance(length);
            Ok(Some(size))
        }
        _ => Err(BadResponse::Malformed),
    }
}

/// Lists the `lines` of `text`, with room for the fields that a node adds.
fn to_list(text: &[u8], lines: &[Header<'_>]) -> Result<FieldList, BadResponse> {
    let mut headers = FieldList::with_capacity(lines.len() + ADDED_LINES, text.len() + ADDED_BYTES);
    for Header { name, value } in lines {
        let after_name = || text.get(text.element_offset(name.as_bytes().first()?)? + name.len());
        let is = |known| name.eq_ignore_ascii_case(known);
        // A server before this node may have framed the message without such a field.
        if after_name() != Some(&b':') && (is("transfer-encoding") || is("content-length")) {
            return Err(BadResponse::Malformed);
        }
        let added = if is_value(value) {
            headers.add_any_case(name.as_bytes(), value)
        } else {
            headers.add_any_case(name.as_bytes(), &unfolded(value)?)
        };
        added.map_err(|_| BadResponse::Malformed)?;
    }
    Ok(headers)
}

/// RFC 9112 section 5.2: a fold becomes a space.
#[cold]
fn unfolded(value: &[u8]) -> Result<Vec<u8>, BadResponse> {
    let parts: Vec<_> = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    Some(parts.join(&b' ')).filter(|value| is_value(value)).ok_or(BadResponse::Malformed)
}

fn incomplete<T>(input: &[u8], bytes_max: usize) -> Result<Option<T>, BadResponse> {
    if input.len() < bytes_max { Ok(None) } else { Err(BadResponse::HeadTooLarge) }
}

fn refusal(error: httparse::Error) -> BadResponse {
    if error == httparse::Error::TooManyHeaders { BadResponse::HeadTooLarge } else { BadResponse::Malformed }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The fields, the body and the rest of the input.
    type Read = (http::HeaderMap, Vec<u8>, Vec<u8>);

    /// Reads a chunked response that arrives in pieces of `step` bytes.
    fn read(text: &[u8], step: usize) -> Result<Option<Read>, BadResponse> {
        let (mut heads, mut body, mut input) = (HeadDecoder::default(), BodyDecoder::new(200), Bytes::new());
        let (mut fields, mut data, mut pieces) = (None, Vec::new(), text.chunks(step));
        body.frame(Framing::Marked);
        while !body.is_over() {
            let Some(piece) = pieces.next() else { return Ok(None) };
            input = [&input, piece].concat().into();
            if fields.is_none() {
                fields = heads.decode(&mut input, 200)?.map(|head| head.headers.to_map());
            }
            while let Some(fields) = &mut fields
                && let Some(frame) = body.decode(&mut input)?
            {
                data.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
                fields.extend(frame.into_trailers().unwrap_or_default());
            }
        }
        Ok(fields.map(|fields| (fields, data, input.iter().chain(pieces.flatten()).copied().collect())))
    }

    #[test]
    fn a_response_is_the_same_however_it_arrives() {
        let text = b"HTTP/1.1 200 OK\r\nA: b\r\n c\r\nE:\r\n\r\n2;x=y\r\nab\r\nA \r\n0123456789\r\n0\r\nT: u\r\n\r\nnext";
        for step in 1..=text.len() {
            let (fields, body, rest) = read(text, step).unwrap().unwrap();
            assert_eq!(["a", "e", "t"].map(|name| fields[name].to_str().unwrap()), ["b c", "", "u"]);
            assert_eq!((&body[..], &rest[..]), (&b"ab0123456789"[..], &b"next"[..]));
        }
    }

    #[test]
    fn chunks_that_two_readers_could_frame_differently_are_refused() {
        let long = format!("1;{}", "x".repeat(SIZE_LINE_BYTES_MAX));
        for chunks in [
            "\r\n",
            ";a\r\n",
            "+1\r\n",
            "0x1\r\n",
            "1\na",
            "1;a\nb\r\n",
            "1\r\nab",
            "1\r\na\n",
            "11111111111111111\r\n",
            &long,
        ] {
            let text = format!("HTTP/1.1 200 OK\r\n\r\n{chunks}");
            assert_eq!(read(text.as_bytes(), 1), Err(BadResponse::Malformed), "{chunks:?}");
        }
    }

    #[test]
    fn a_usual_head_is_what_httparse_reads() {
        let written = |(head, length): (Head, usize)| {
            let mut lines = bytes::BytesMut::new();
            head.headers.write_http1(&mut lines);
            (head.status, head.version, head.headers.to_map(), lines, length)
        };
        let mut usual = 0;
        let text =
            b"HTTP/1.1 200 OK\r\nContent-Length: 20\r\nE: \r\nA-b: c d\r\n\r\nthe body: of it\r\n\r\n.";
        for at in 0..text.len() {
            for byte in 0..=u8::MAX {
                for removed in 0..3 {
                    let rest = text.get(at + removed..).unwrap_or_default();
                    let changed = [&text[..at], &[byte][..], rest].concat();
                    let Some(head) = usual_head(&changed) else { continue };
                    assert_eq!(
                        Some(written(head)),
                        any_head(&changed, 200).unwrap().map(written),
                        "{changed:?}"
                    );
                    usual += 1;
                }
            }
        }
        assert!(usual > 10_000, "{usual}");
    }

    proptest! {
        #[test]
        fn no_split_changes_a_result(rest in "(a: ?b| c|[0-2]|;|\r\n|\r\n|\r\n|\n|\r|\\x00){0,24}", step in 1..9_usize) {
            let text = format!("HTTP/1.1 200 OK\r\n{rest}\r\n\r\n");
            prop_assert_eq!(read(text.as_bytes(), step), read(text.as_bytes(), text.len()));
        }
    }
}
