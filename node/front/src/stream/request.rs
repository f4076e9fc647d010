//! Checks a request head that came by HTTP/2 or HTTP/3 (RFC 9113 section 8.3, RFC 9114 section 4.3), and brings it into
//! the same form as one that came by HTTP/1.1.
//!
//! The decoder has already refused invalid fields, upper-case names, unknown or misplaced pseudo-fields,
//! connection-specific fields, and `TE` other than `trailers`.

use http::{Method, Version};
use starling_base::handler::Request;
use starling_proto::{FieldList, http3::request::CheckedHead};

use crate::{client::Client, cookies::join_cookies, forwarded, refusal::Refusal, target};

/// Returns the request, and whether its client waits for `100 Continue`.
pub(super) fn read(
    head: CheckedHead,
    has_body: bool,
    version: Version,
    client: &Client,
) -> Result<(Request, bool), Refusal> {
    let limits = &client.shared.limits;
    match head.method {
        Method::CONNECT => {
            client.shared.counters.refused_connects.record(client.peer.ip());
            return Err(Refusal::Connect);
        }
        Method::TRACE => return Err(Refusal::Trace),
        _ => {}
    }
    // A proxy that ended TLS may name the visitor's scheme.
    let is_proxy = forwarded::is_trusted(client.peer.ip(), client.trusted_proxies(version));
    let is_ours = |scheme: &[u8]| scheme.eq_ignore_ascii_case(client.scheme.as_str().as_bytes());
    if !head.scheme().is_none_or(is_ours) && !is_proxy {
        return Err(Refusal::Target);
    }
    // RFC 9113 section 8.2.1: no whitespace around a value.
    if head.fields.iter().any(|(_, value)| matches!(value, [b' ' | b'\t', ..] | [.., b' ' | b'\t'])) {
        return Err(Refusal::Field);
    }

    let authority = authority_of(head.authority(), &head.fields)?;
    client.check_directed(&authority)?;
    let target = match head.path().unwrap_or_default() {
        b"*" if head.method == Method::OPTIONS => "*".to_owned(),
        path if path.len() > limits.request_line_bytes_max => return Err(Refusal::LineTooLong),
        path => {
            target::check(path)?;
            String::from_utf8(path.to_vec()).map_err(|_| Refusal::Target)?
        }
    };

    let CheckedHead { method, mut fields, .. } = head;
    let body_bytes = match length(&fields)? {
        Some(1..) if !has_body => return Err(Refusal::BodyCut),
        _ if !has_body => Some(0),
        Some(bytes) if bytes > limits.body_bytes_max => return Err(Refusal::BodyTooLarge),
        known => known,
    };
    let expects_continue = match fields.get("expect") {
        None => false,
        Some(value) if value.eq_ignore_ascii_case(b"100-continue") => has_body,
        Some(_) => return Err(Refusal::Expectation),
    };
    fields.remove("host");
    if !expects_continue {
        fields.remove("expect");
    }
    join_cookies(&mut fields);
    let request = Request {
        method,
        version,
        body_bytes,
        ..Request::get(client.scheme, authority, target, fields, client.peer)
    };
    Ok((request, expects_continue))
}

/// RFC 9113 section 8.3.1, RFC 9114 section 4.3.1: `:authority`, or `Host` in its place; if both, the same.
fn authority_of(pseudo: Option<&[u8]>, fields: &FieldList) -> Result<String, Refusal> {
    let mut hosts = fields.all("host");
    let host = match (hosts.next(), hosts.next()) {
        (host, None) => host.map(target::authority).transpose()?,
        _ => return Err(Refusal::Host),
    };
    let pseudo = pseudo.map(target::authority).transpose()?;
    match (pseudo, host) {
        (Some(pseudo), Some(host)) if !target::is_same(&pseudo, &host) => Err(Refusal::Host),
        (Some(authority), _) | (None, Some(authority)) => Ok(authority.into_owned()),
        (None, None) => Err(Refusal::Host),
    }
}

fn length(fields: &FieldList) -> Result<Option<u64>, Refusal> {
    let mut values = fields.all("content-length");
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) if value.iter().all(u8::is_ascii_digit) => {
            let digits = str::from_utf8(value).map_err(|_| Refusal::ContentLength)?;
            digits.parse().map(Some).map_err(|_| Refusal::ContentLength)
        }
        _ => Err(Refusal::ContentLength),
    }
}
