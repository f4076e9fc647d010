//! Revalidation of stored responses (RFC 9111 section 4.3).

use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode,
    header::{
        CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, ETAG, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH,
        IF_RANGE, IF_UNMODIFIED_SINCE, LAST_MODIFIED, SET_COOKIE,
    },
};

use super::{
    Policy, credentials, fields,
    packed::Lines,
    storing::{self, Fetched, NoStoreReason, StoredHead},
};

/// Fields that describe the bytes we hold; a 304 brings none, so it cannot change them (RFC 9111 section 3.2).
pub(super) const OF_THE_BODY: [HeaderName; 8] = [
    CONTENT_ENCODING,
    CONTENT_LENGTH,
    CONTENT_RANGE,
    ETAG,
    HeaderName::from_static("content-md5"),
    HeaderName::from_static("content-digest"),
    HeaderName::from_static("digest"),
    HeaderName::from_static("repr-digest"),
];

/// Adds all stored validators to `request` (RFC 9111 section 4.3.1). The client's own conditions are removed, and
/// evaluated later against the result.
///
/// `false` when there is no validator; the request is then unconditional.
pub fn add_validators(stored: &StoredHead, request: &mut HeaderMap) -> bool {
    for name in [IF_MATCH, IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE, IF_RANGE] {
        request.remove(name);
    }
    let etag = stored.headers.sole(&ETAG).filter(|etag| !etag.is_empty());
    let modified = stored
        .headers
        .sole(&LAST_MODIFIED)
        .filter(|value| fields::parse_date(value, stored.response_ms).is_some());
    for (name, value) in [(IF_NONE_MATCH, etag), (IF_MODIFIED_SINCE, modified)] {
        if let Some(value) = value {
            request.insert(name, HeaderValue::from_bytes(value).expect("it was a value"));
        }
    }
    etag.is_some() || modified.is_some()
}

/// Whether a 304 matches the stored response (RFC 9111 section 4.3.4), by entity tag if it has one, else by
/// `Last-Modified`. A 304 without validators matches.
///
/// An origin that weakens tags on the way (a compressing proxy does) still means the same response, so tags
/// are compared weakly. Where this says `false`, ask again without validators.
pub fn freshens(stored: &StoredHead, headers_304: &HeaderMap) -> bool {
    match (headers_304.first(&ETAG), stored.headers.first(&ETAG)) {
        (Some(new), Some(old)) => opaque(new) == opaque(old),
        (None, _) => headers_304.get(LAST_MODIFIED).is_none_or(|_| same_last_modified(stored, headers_304)),
        (Some(_), None) => headers_304.contains_key(LAST_MODIFIED) && same_last_modified(stored, headers_304),
    }
}

/// Whether a response to `HEAD` describes what is stored (RFC 9111 section 4.3.5). If so, [`freshen`] may take
/// it in place of a 304; if not, the stored response is stale.
pub fn head_agrees(stored: &StoredHead, head_response_headers: &HeaderMap) -> bool {
    // Validators that were received must match (RFC 9111 section 4.3.5); a HEAD may leave them out.
    let same = |name: &HeaderName| {
        let received = head_response_headers.first(name);
        received.is_none() || received == stored.headers.first(name)
    };
    let lengths = (stored.headers.first(&CONTENT_LENGTH), head_response_headers.first(&CONTENT_LENGTH));
    let same_length = !matches!(lengths, (Some(old), Some(new)) if old != new);
    same(&ETAG) && same(&LAST_MODIFIED) && same_length
}

/// The stored head with the fields of a 304 (or of an agreeing `HEAD`) in place of its own, judged anew as if
/// the whole had come now.
///
/// Check [`freshens`] first. `Err` means the result may not be stored, and can serve this one request at most. A cookie
/// set by the 304 goes only to the requester and does not affect the stored response.
pub fn freshen(
    stored: &StoredHead,
    fetched_304: &Fetched<'_>,
    policy: &Policy,
) -> Result<StoredHead, NoStoreReason> {
    freshen_with(stored, fetched_304, policy, &credentials::named_in(fetched_304.request_headers))
}

/// [`freshen`], like [`storing::admit_with`].
pub fn freshen_with(
    stored: &StoredHead,
    fetched_304: &Fetched<'_>,
    policy: &Policy,
    credentials: &[HeaderName],
) -> Result<StoredHead, NoStoreReason> {
    let mut update = storing::end_to_end(fetched_304);
    for name in OF_THE_BODY.into_iter().chain([SET_COOKIE]) {
        update.remove(name);
    }
    let mut headers = stored.headers.to_map();
    headers.remove(SET_COOKIE);
    for name in update.keys() {
        headers.remove(name);
    }
    for (name, value) in &update {
        headers.append(name, value.clone());
    }
    let status = StatusCode::from_u16(stored.status).map_err(|_| NoStoreReason::Status)?;
    storing::evaluate(&Fetched { status, ..*fetched_304 }, headers, Some(stored), policy, credentials)
}

/// Strips the `W/` prefix.
pub(super) fn opaque(etag: &[u8]) -> &[u8] {
    etag.strip_prefix(b"W/").unwrap_or(etag)
}

fn same_last_modified(stored: &StoredHead, headers_304: &HeaderMap) -> bool {
    let date = |value: Option<&[u8]>| fields::parse_date(value?, stored.response_ms);
    let new = fields::sole(headers_304, &LAST_MODIFIED).map(HeaderValue::as_bytes);
    stored.headers.first(&LAST_MODIFIED) == headers_304.first(&LAST_MODIFIED)
        || matches!((date(stored.headers.sole(&LAST_MODIFIED)), date(new)), (Some(old), Some(new)) if old == new)
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
