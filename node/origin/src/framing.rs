//! Validates the framing of a response head. Pure.
//!
//! A response with ambiguous framing is rejected. Behind a shared cache, misframed
//! bytes become another client's response.

use super::error::BadResponse;
use http::{Method, StatusCode, Version};
use starling_proto::FieldList;
use std::time::Duration;

/// Header fields accepted in a response.
pub(super) const FIELDS_MAX: usize = 256;
/// Bounds of the margin by which an idle connection is retired before the origin's timeout.
const KEEP_ALIVE_MARGIN: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(2));

/// How a body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// No body, by method or status.
    None,
    /// After this many bytes.
    Length(u64),
    /// With the last chunk, or with the stream in HTTP/2.
    Marked,
    /// When the connection closes, so truncation is undetectable (RFC 9112 section 6.3, case 8).
    Close,
}

/// Determines and validates the framing of a final response (RFC 9112 section 6.3).
pub(super) fn check(
    method: &Method,
    status: StatusCode,
    version: Version,
    headers: &FieldList,
) -> Result<Framing, BadResponse> {
    if status.is_informational() {
        return Err(BadResponse::Upgrade);
    }
    if headers.len() > FIELDS_MAX {
        return Err(BadResponse::HeadTooLarge);
    }
    let chunked = transfer_coding(version, headers)?;
    let length = content_length(headers)?;
    if chunked && length.is_some() {
        return Err(BadResponse::TwoFramings);
    }
    if method == Method::HEAD || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        return Ok(Framing::None);
    }
    Ok(match length {
        _ if chunked => Framing::Marked,
        Some(length) => Framing::Length(length),
        None if version >= Version::HTTP_2 => Framing::Marked,
        None => Framing::Close,
    })
}

/// Whether the message is chunked; any other coding, list or version is refused.
fn transfer_coding(version: Version, headers: &FieldList) -> Result<bool, BadResponse> {
    let mut codings = headers.all("transfer-encoding");
    let Some(coding) = codings.next() else { return Ok(false) };
    let only_chunked = coding.eq_ignore_ascii_case(b"chunked") && codings.next().is_none();
    if only_chunked && version == Version::HTTP_11 { Ok(true) } else { Err(BadResponse::TransferCoding) }
}

/// The length, if given; repeated values must agree (RFC 9110 section 8.6).
fn content_length(headers: &FieldList) -> Result<Option<u64>, BadResponse> {
    let mut length = None;
    for line in headers.all("content-length") {
        for value in line.split(|b| *b == b',') {
            let value = value.trim_ascii();
            // `u64::from_str` would take a leading plus.
            let digits = !value.is_empty() && value.iter().all(u8::is_ascii_digit);
            let value = std::str::from_utf8(value).ok().filter(|_| digits).and_then(|v| v.parse().ok());
            let value: u64 = value.ok_or(BadResponse::ContentLength)?;
            if length.replace(value).is_some_and(|before| before != value) {
                return Err(BadResponse::ContentLength);
            }
        }
    }
    Ok(length)
}

/// How long a connection that carried this response may idle before it is no longer used: `own_max`, or what
/// the origin grants with `Keep-Alive: timeout=N` less a margin, whichever is shorter.
pub(super) fn keep_alive(headers: &FieldList, own_max: Duration) -> Duration {
    let parameters = headers.all("keep-alive").flat_map(str::from_utf8);
    let mut idle_max = own_max;
    for parameter in parameters.flat_map(|v| v.split([',', ';'])) {
        let Some((name, value)) = parameter.split_once('=') else { continue };
        let value = value.trim().trim_matches('"').parse::<u32>().ok();
        match (name.trim().to_ascii_lowercase().as_str(), value) {
            ("timeout", Some(seconds)) => {
                let timeout = Duration::from_secs(u64::from(seconds));
                let margin = (timeout / 5).clamp(KEEP_ALIVE_MARGIN.0, KEEP_ALIVE_MARGIN.1);
                idle_max = own_max.min(timeout.saturating_sub(margin));
            }
            ("max", Some(0)) => return Duration::ZERO,
            _ => {}
        }
    }
    idle_max
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(lines: &[(&'static str, &'static str)]) -> FieldList {
        lines.iter().copied().collect()
    }

    fn checked(lines: &[(&'static str, &'static str)]) -> Result<Framing, BadResponse> {
        check(&Method::GET, StatusCode::OK, Version::HTTP_11, &fields(lines))
    }

    #[test]
    fn a_body_ends_by_length_by_mark_or_by_close() {
        assert_eq!(checked(&[("content-length", "5")]), Ok(Framing::Length(5)));
        assert_eq!(checked(&[("content-length", "5"), ("content-length", "5, 5")]), Ok(Framing::Length(5)));
        assert_eq!(checked(&[("transfer-encoding", "Chunked")]), Ok(Framing::Marked));
        assert_eq!(checked(&[]), Ok(Framing::Close));
        let h2 = check(&Method::GET, StatusCode::OK, Version::HTTP_2, &fields(&[]));
        assert_eq!(h2, Ok(Framing::Marked));
        let head =
            check(&Method::HEAD, StatusCode::OK, Version::HTTP_11, &fields(&[("content-length", "5")]));
        assert_eq!(head, Ok(Framing::None));
    }

    #[test]
    fn framing_with_two_readings_is_refused() {
        for coding in ["gzip", "gzip, chunked", "chunked, chunked", "chunked;q=1", "xchunked", "identity", ""]
        {
            assert_eq!(
                checked(&[("transfer-encoding", coding)]),
                Err(BadResponse::TransferCoding),
                "{coding}"
            );
        }
        let twice = [("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")];
        assert_eq!(checked(&twice), Err(BadResponse::TransferCoding));
        let both = [("transfer-encoding", "chunked"), ("content-length", "5")];
        assert_eq!(checked(&both), Err(BadResponse::TwoFramings));
        for length in ["5, 6", "+5", "-1", "", "5,", "0x5", "5 5", "99999999999999999999"] {
            assert_eq!(checked(&[("content-length", length)]), Err(BadResponse::ContentLength), "{length}");
        }
    }

    #[test]
    fn a_grant_is_used_less_a_margin() {
        let own = Duration::from_secs(50);
        let grant = |value| keep_alive(&fields(&[("keep-alive", value)]), own);
        assert_eq!(grant("timeout=5"), Duration::from_secs(4));
        assert_eq!(grant("max=100, Timeout=60"), own);
        assert_eq!(grant("timeout=20"), Duration::from_secs(18));
        assert_eq!(grant("timeout=0"), Duration::ZERO);
        assert_eq!(grant("timeout=5, max=0"), Duration::ZERO);
        assert_eq!(grant("nonsense"), own);
    }
}
