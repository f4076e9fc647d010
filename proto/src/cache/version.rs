//! Whether two responses hold bytes of the same body, so that their ranges may be joined (RFC 9111 section 3.4).
//!
//! The caller compares the lengths.

use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, DATE, ETAG, LAST_MODIFIED};

use super::{StoredHead, fields::parse_date, packed::Lines, validate::opaque};

/// Whether the origin has offered ranges of the response, or has sent one.
pub fn has_ranges(head: &StoredHead) -> bool {
    head.status == 200 && head.headers.sole(&ACCEPT_RANGES) == Some(b"bytes")
}

/// Whether another body of `total` bytes would have other validators.
pub fn is_identified(head: &StoredHead, total: u64) -> bool {
    // A compressor's output may differ while its input stays the same.
    let is_file = has_ranges(head) && !head.headers.has(&CONTENT_ENCODING);
    head.strong_etag().is_some() || (is_file && (has_strong_date(head) || has_file_tag(head, total)))
}

/// Whether a response has the validators of a stored one that [`is_identified`].
pub fn is_same(stored: &StoredHead, fields: &impl Lines) -> bool {
    let agrees = |name| stored.headers.lines(&name).eq(fields.lines(&name));
    // Apache's tag is weak only while the file is new.
    let agrees_weakly = || stored.headers.lines(&ETAG).map(opaque).eq(fields.lines(&ETAG).map(opaque));
    if stored.strong_etag().is_some() { agrees(ETAG) } else { agrees_weakly() && agrees(LAST_MODIFIED) }
}

/// A file may change again within the second of its date, but not after it (RFC 9110 section 8.8.2.2).
fn has_strong_date(head: &StoredHead) -> bool {
    let date = |name| parse_date(head.headers.sole(&name)?, head.response_ms);
    date(LAST_MODIFIED).zip(date(DATE)).is_some_and(|(modified, sent)| modified < sent)
}

/// Express and Tomcat call their tags weak, but make them of the length and a hash or a time in milliseconds.
fn has_file_tag(head: &StoredHead, total: u64) -> bool {
    head.headers.sole(&ETAG).is_some_and(|tag| {
        [format!("W/\"{total:x}-"), format!("W/\"{total}-")]
            .iter()
            .any(|start| tag.starts_with(start.as_bytes()))
    })
}
