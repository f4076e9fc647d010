//! Checks a request head that came by HTTP/2 or HTTP/3 (RFC 9113 section 8.3, RFC 9114 section 4.3), and brings it into
//! the same form as one that came by HTTP/1.1.
//!
//! The decoder has already refused upper-case names, unknown or misplaced pseudo-fields, connection-specific fields,
//! and `TE` other than `trailers`.

use http::{
    HeaderMap, HeaderName, HeaderValue, Method,
    header::{CONTENT_LENGTH, COOKIE, EXPECT, HOST, TRANSFER_ENCODING},
};
use starling_proto::http3::request::RequestHead;

use crate::{client::Client, forwarded, refusal::Refusal, target};

/// The pseudo-fields of a request, but for the method.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pseudo<'a> {
    pub(crate) scheme: Option<&'a [u8]>,
    pub(crate) authority: Option<&'a [u8]>,
    pub(crate) path: &'a [u8],
}

impl<'a> Pseudo<'a> {
    pub(crate) fn of(head: &'a RequestHead) -> Self {
        Self {
            scheme: head.scheme.as_deref(),
            authority: head.authority.as_deref(),
            path: head.path.as_deref().unwrap_or_default(),
        }
    }
}

/// A validated, unambiguous request head.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) method: Method,
    pub(crate) authority: String,
    pub(crate) path_and_query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body_bytes: Option<u64>,
    pub(crate) expects_continue: bool,
}

pub(crate) fn read(
    method: Method,
    pseudo: Pseudo<'_>,
    mut headers: HeaderMap,
    has_body: bool,
    client: &Client,
) -> Result<Head, Refusal> {
    let limits = &client.shared.limits;
    match method {
        Method::CONNECT => return Err(Refusal::Connect),
        Method::TRACE => return Err(Refusal::Trace),
        _ => {}
    }
    // A proxy that ended TLS may name the visitor's scheme.
    let is_proxy = forwarded::is_trusted(client.peer.ip(), &client.shared.trusted_proxies);
    let is_ours = |scheme: &[u8]| scheme.eq_ignore_ascii_case(client.scheme.as_str().as_bytes());
    if !pseudo.scheme.is_none_or(is_ours) && !is_proxy {
        return Err(Refusal::Target);
    }
    if headers.len() > limits.headers_max {
        return Err(Refusal::HeadTooLarge);
    }
    // RFC 9113 section 8.2.1: no whitespace around a value.
    let is_blank = |byte: Option<&u8>| matches!(byte, Some(b' ' | b'\t'));
    let is_padded =
        |value: &HeaderValue| is_blank(value.as_bytes().first()) || is_blank(value.as_bytes().last());
    // The `http` crate takes a quote for a character of a token; RFC 9110 section 5.6.2 does not.
    let is_quoted = |name: &HeaderName| name.as_str().contains('"');
    if headers.keys().any(is_quoted)
        || headers.values().any(is_padded)
        || headers.contains_key(TRANSFER_ENCODING)
    {
        return Err(Refusal::Field);
    }

    let authority = authority_of(pseudo.authority, &headers)?;
    client.check_directed(&authority)?;
    headers.remove(HOST);
    let path_and_query = match pseudo.path {
        b"*" if method == Method::OPTIONS => "*".to_owned(),
        path if path.len() > limits.request_line_bytes_max => return Err(Refusal::LineTooLong),
        path => {
            target::check(path)?;
            String::from_utf8(path.to_vec()).map_err(|_| Refusal::Target)?
        }
    };

    let body_bytes = match length(&headers)? {
        Some(1..) if !has_body => return Err(Refusal::BodyCut),
        _ if !has_body => Some(0),
        Some(bytes) if bytes > limits.body_bytes_max => return Err(Refusal::BodyTooLarge),
        known => known,
    };
    let expects_continue = match headers.remove(EXPECT) {
        None => false,
        Some(value) if value.as_bytes().eq_ignore_ascii_case(b"100-continue") => has_body,
        Some(_) => return Err(Refusal::Expectation),
    };
    join_cookies(&mut headers);
    Ok(Head { method, authority, path_and_query, headers, body_bytes, expects_continue })
}

/// RFC 9113 section 8.3.1, RFC 9114 section 4.3.1: `:authority`, or `Host` in its place; if both, the same.
fn authority_of(pseudo: Option<&[u8]>, headers: &HeaderMap) -> Result<String, Refusal> {
    let mut hosts = headers.get_all(HOST).iter();
    let host = match (hosts.next(), hosts.next()) {
        (host, None) => host.map(|host| target::authority(host.as_bytes())).transpose()?,
        _ => return Err(Refusal::Host),
    };
    let pseudo = pseudo.map(target::authority).transpose()?;
    match (pseudo, host) {
        (Some(pseudo), Some(host)) if pseudo != host => Err(Refusal::Host),
        (Some(authority), _) | (None, Some(authority)) => Ok(authority.into_owned()),
        (None, None) => Err(Refusal::Host),
    }
}

fn length(headers: &HeaderMap) -> Result<Option<u64>, Refusal> {
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) if value.as_bytes().iter().all(u8::is_ascii_digit) => {
            let digits = value.to_str().map_err(|_| Refusal::ContentLength)?;
            digits.parse().map(Some).map_err(|_| Refusal::ContentLength)
        }
        _ => Err(Refusal::ContentLength),
    }
}

/// RFC 9113 section 8.2.3: crumbs are one field again before they leave here.
fn join_cookies(headers: &mut HeaderMap) {
    let crumbs: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if crumbs.len() > 1
        && let Ok(cookie) = HeaderValue::from_bytes(&crumbs.join(&b"; "[..]))
    {
        headers.insert(COOKIE, cookie);
    }
}
