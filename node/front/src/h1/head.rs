//! Finds and reads a request head (RFC 9112 sections 2 to 6), and knows nothing of sockets.
//!
//! Request smuggling relies on two parsers repairing a message differently, so nothing is repaired here. The only
//! leniency is the empty line before a request line (RFC 9112 section 2.2).
//!
//! Field names may contain underscores. CGI-like servers confuse them with hyphens, so the edge also removes
//! look-alikes of the fields it strips.

use bytes::{Buf, BytesMut};
use http::{Method, Version};
use memchr::{memchr, memchr_iter};
use starling_base::handler::{Request, Scheme};
use starling_proto::{
    FieldList,
    cache::fields::trim,
    field_list::{self, LineError},
};

use crate::{client::Client, cookies::join_cookies, refusal::Refusal, settings::Limits, target};

/// Looks for the end of a head that arrives in pieces; no byte is looked at twice.
#[derive(Default)]
pub(crate) struct Scanner {
    at: usize,
    line_start: usize,
    lines: usize,
}

impl Scanner {
    /// The length of the head, once `input` holds all of it. `input` may only grow between calls.
    pub(crate) fn scan(&mut self, input: &[u8], limits: &Limits) -> Result<Option<usize>, Refusal> {
        let start = self.at;
        for offset in memchr_iter(b'\n', &input[start..]) {
            let line_feed = start + offset;
            if line_feed == self.line_start || input[line_feed - 1] != b'\r' {
                return Err(Refusal::LineEnd);
            }
            let line_bytes = line_feed - 1 - self.line_start;
            match self.lines {
                0 if line_bytes == 0 => return Err(Refusal::LineEnd),
                0 if line_bytes > limits.request_line_bytes_max => return Err(Refusal::LineTooLong),
                _ if line_feed >= limits.head_bytes_max => return Err(Refusal::HeadTooLarge),
                _ if line_bytes == 0 => return Ok(Some(line_feed + 1)),
                lines if lines > limits.headers_max => return Err(Refusal::HeadTooLarge),
                _ => {}
            }
            self.lines += 1;
            self.line_start = line_feed + 1;
            self.at = self.line_start;
        }
        self.at = input.len();
        // A final CR may be the start of the line end, which does not count.
        if self.lines == 0 && input.strip_suffix(b"\r").unwrap_or(input).len() > limits.request_line_bytes_max
        {
            return Err(Refusal::LineTooLong);
        }
        if input.len() >= limits.head_bytes_max {
            return Err(Refusal::HeadTooLarge);
        }
        Ok(None)
    }
}

/// How long the body of a request is (RFC 9112 section 6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Length {
    Known(u64),
    Chunked,
}

/// A validated, unambiguous request head.
#[derive(Debug)]
pub(crate) struct Head {
    /// Without `Host`, and with `Expect` only if the client waits.
    pub(crate) request: Request,
    pub(crate) length: Length,
    /// The client waits for `100 Continue` before it sends the body.
    pub(crate) expects_continue: bool,
    /// Whether the client is prepared to send another request.
    pub(crate) keep_alive: bool,
}

/// Reads the first head of an input that ends with an empty line, and removes it.
///
/// The input is nearly always one valid head, which needs no [`Scanner`]. Otherwise the scanner finds the head's end, and its
/// refusals go first.
#[inline]
pub(super) fn take(input: &mut BytesMut, client: &Client) -> Result<Head, Refusal> {
    let whole = parse(input, client);
    if whole.is_ok() {
        input.clear();
        return whole;
    }
    let bytes = Scanner::default().scan(input, &client.shared.limits)?.ok_or(Refusal::LineEnd)?;
    take_scanned(input, bytes, client)
}

/// Reads the head whose length a [`Scanner`] found, and removes it from the input.
pub(super) fn take_scanned(input: &mut BytesMut, bytes: usize, client: &Client) -> Result<Head, Refusal> {
    let head = parse(&input[..bytes], client);
    input.advance(bytes);
    head
}

/// Reads exactly one head. It accepts none that a [`Scanner`] refuses, or ends elsewhere.
pub(crate) fn parse(head: &[u8], client: &Client) -> Result<Head, Refusal> {
    let limits = &client.shared.limits;
    let (line, rest) = line(head)?;
    if line.len() > limits.request_line_bytes_max {
        return Err(Refusal::LineTooLong);
    }
    if head.len() > limits.head_bytes_max {
        return Err(Refusal::HeadTooLarge);
    }
    let (method, target, is_http11) = request_line(line)?;
    let lines = rest.strip_suffix(b"\r\n").ok_or(Refusal::LineEnd)?;
    let mut fields = FieldList::parse(lines).map_err(|error| match error {
        LineError::LineEnd => Refusal::LineEnd,
        LineError::Field => Refusal::Field,
    })?;
    let line_count = fields.len();
    if line_count > limits.headers_max {
        return Err(Refusal::HeadTooLarge);
    }

    let authority = match fields.get("host") {
        Some(host) => target::authority(host)?.into_owned(),
        // RFC 9112 section 3.2 demands it of HTTP/1.1.
        None if !is_http11 => client.default_authority(),
        None => return Err(Refusal::Host),
    };
    fields.remove("host");
    let host_lines = line_count - fields.len();
    if host_lines > 1 {
        return Err(Refusal::Host);
    }
    let target = origin_form(&method, target, &authority, client.scheme)?;

    let length = length(&fields, is_http11)?;
    let expects_continue = match fields.get("expect") {
        // RFC 9110 section 10.1.1: a 100-continue expectation in HTTP/1.0 is ignored.
        _ if !is_http11 => false,
        None => false,
        Some(value) if value.eq_ignore_ascii_case(b"100-continue") => length != Length::Known(0),
        Some(_) => return Err(Refusal::Expectation),
    };
    if !expects_continue {
        fields.remove("expect");
    }
    join_cookies(&mut fields);
    let keep_alive = keep_alive(&fields, is_http11)?;
    let version = if is_http11 { Version::HTTP_11 } else { Version::HTTP_10 };
    let body_bytes = if let Length::Known(bytes) = length { Some(bytes) } else { None };
    let request = Request {
        method,
        version,
        body_bytes,
        ..Request::get(client.scheme, authority, target, fields, client.peer)
    };
    Ok(Head { request, length, expects_continue, keep_alive })
}

/// The text up to the next line end, and what follows that.
#[inline]
fn line(text: &[u8]) -> Result<(&[u8], &[u8]), Refusal> {
    let (line, rest) = text.split_at(memchr(b'\r', text).ok_or(Refusal::LineEnd)?);
    Ok((line, rest.strip_prefix(b"\r\n").ok_or(Refusal::LineEnd)?))
}

/// RFC 9112 section 3: exactly one space between the parts.
fn request_line(line: &[u8]) -> Result<(Method, &[u8], bool), Refusal> {
    let Some((start, [b' ', version @ ..])) = line.split_last_chunk::<{ " HTTP/1.1".len() }>() else {
        return Err(Refusal::RequestLine);
    };
    let space = start.iter().position(|byte| *byte == b' ').ok_or(Refusal::RequestLine)?;
    let method = &start[..space];
    let target = &start[space + 1..];
    if memchr(b' ', target).is_some() {
        return Err(Refusal::RequestLine);
    }
    let is_http11 = match version {
        b"HTTP/1.1" => true,
        b"HTTP/1.0" => false,
        [b'H', b'T', b'T', b'P', b'/', major, b'.', minor]
            if major.is_ascii_digit() && minor.is_ascii_digit() =>
        {
            return Err(Refusal::Version);
        }
        _ => return Err(Refusal::RequestLine),
    };
    match Method::from_bytes(method).map_err(|_| Refusal::RequestLine)? {
        Method::CONNECT => Err(Refusal::Connect),
        Method::TRACE => Err(Refusal::Trace),
        _ if target.is_empty() => Err(Refusal::RequestLine),
        method => Ok((method, target, is_http11)),
    }
}

/// The value of a field that may occur only once.
#[inline(always)]
fn single<'a>(
    fields: &'a FieldList,
    name: &'static str,
    otherwise: Refusal,
) -> Result<Option<&'a [u8]>, Refusal> {
    let mut values = fields.all(name);
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(otherwise),
    }
}

/// Brings a target into origin-form (RFC 9112 section 3.2).
fn origin_form(method: &Method, target: &[u8], host: &str, scheme: Scheme) -> Result<String, Refusal> {
    let path = match target {
        [b'/', ..] => target,
        b"*" if method == Method::OPTIONS => return Ok("*".to_owned()),
        _ => {
            let prefix_bytes = scheme.as_str().len() + "://".len();
            let (prefix, rest) = target.split_at_checked(prefix_bytes).ok_or(Refusal::Target)?;
            let (name, slashes) = prefix.split_at(scheme.as_str().len());
            if !name.eq_ignore_ascii_case(scheme.as_str().as_bytes()) || slashes != b"://" {
                return Err(Refusal::Target);
            }
            let ends = |byte: &u8| matches!(byte, b'/' | b'?');
            let (named, path) = rest.split_at(rest.iter().position(ends).unwrap_or(rest.len()));
            // RFC 9112 section 3.2.2 lets the target win over Host; another server may let Host win.
            if !target::is_same(&target::authority(named)?, host) {
                return Err(Refusal::Host);
            }
            path
        }
    };
    let path = match path {
        [] if method == Method::OPTIONS => return Ok("*".to_owned()),
        [b'/', ..] => std::str::from_utf8(path).map_err(|_| Refusal::Target)?.to_owned(),
        _ => format!("/{}", std::str::from_utf8(path).map_err(|_| Refusal::Target)?),
    };
    target::check(path.as_bytes())?;
    Ok(path)
}

/// RFC 9112 section 6.3. The ambiguous cases that it allows a server to resolve are rejected.
fn length(headers: &FieldList, is_http11: bool) -> Result<Length, Refusal> {
    let content_length = single(headers, "content-length", Refusal::ContentLength)?;
    let Some(coding) = single(headers, "transfer-encoding", Refusal::TransferEncoding)? else {
        return match content_length {
            None => Ok(Length::Known(0)),
            Some(value) => decimal(value).map(Length::Known).ok_or(Refusal::ContentLength),
        };
    };
    if content_length.is_some() || !is_http11 {
        return Err(Refusal::TransferEncoding);
    }
    if coding.eq_ignore_ascii_case(b"chunked") {
        return Ok(Length::Chunked);
    }
    // Report an unknown coding only if the final coding is `chunked`.
    let mut codings = coding.split(|byte| *byte == b',').map(trim);
    let ends_chunked = codings.next_back().is_some_and(|last| last.eq_ignore_ascii_case(b"chunked"));
    let is_other = |name: &[u8]| {
        field_list::is_name(&name.to_ascii_lowercase()) && !name.eq_ignore_ascii_case(b"chunked")
    };
    let mut others = codings.peekable();
    match ends_chunked && others.peek().is_some() && others.all(is_other) {
        true => Err(Refusal::UnknownCoding),
        false => Err(Refusal::TransferEncoding),
    }
}

/// Digits and nothing else, within 64 bits.
fn decimal(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// RFC 9112 section 9.3. Listing a framing field or `Host` in `Connection` makes the request ambiguous (RFC 9110
/// section 7.6.1).
fn keep_alive(headers: &FieldList, is_http11: bool) -> Result<bool, Refusal> {
    let (mut keep_alive, mut close) = (is_http11, false);
    for value in headers.all("connection") {
        for option in value.split(|byte| *byte == b',') {
            let option = trim(option);
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("content-length") || is("transfer-encoding") || is("host") {
                return Err(Refusal::Field);
            }
            close |= is("close");
            keep_alive |= is("keep-alive");
        }
    }
    Ok(keep_alive && !close)
}
