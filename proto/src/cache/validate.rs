//! Revalidation of stored responses (RFC 9111 section 4.3).

use http::{
    HeaderMap, HeaderName, StatusCode,
    header::{
        CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY,
        CONTENT_SECURITY_POLICY_REPORT_ONLY, ETAG, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE,
        IF_UNMODIFIED_SINCE, LAST_MODIFIED, SET_COOKIE,
    },
};

use super::{
    Policy, credentials, fields,
    packed::{AllLines, Lines},
    storing::{self, Fetched, NoStoreReason, StoredHead},
};
use crate::FieldList;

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
    let mut has_validator = false;
    *request = FieldList::edit_map(request, |request| has_validator = set_validators(stored, request));
    has_validator
}

/// [`add_validators`] for a list.
pub fn set_validators(stored: &StoredHead, request: &mut FieldList) -> bool {
    for name in [IF_MATCH, IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE, IF_RANGE] {
        request.remove(name);
    }
    let etag = stored.headers.sole(&ETAG).filter(|etag| !etag.is_empty());
    let modified = stored
        .headers
        .sole(&LAST_MODIFIED)
        .filter(|value| fields::parse_date(value, stored.response_ms).is_some());
    // Caddy removes its suffix from the end of the field, so the stored tag comes last.
    let both_tags = tag_before_coding(stored).zip(etag).map(|(bare, etag)| [&bare[..], b", ", etag].concat());
    for (name, value) in [(IF_NONE_MATCH, both_tags.as_deref().or(etag)), (IF_MODIFIED_SINCE, modified)] {
        if let Some(value) = value {
            request.add(name, value);
        }
    }
    etag.is_some() || modified.is_some()
}

/// The entity tag of a compressed response without the suffix that names its coding, if it has one.
///
/// Apache turns `"1"` into `"1-gzip"` when it compresses, but compares conditions with `"1"` and sends that in its 304. Asked
/// with the stored tag alone, it would send the whole body at every revalidation.
fn tag_before_coding(stored: &StoredHead) -> Option<Vec<u8>> {
    let coding = stored.headers.sole(&CONTENT_ENCODING)?;
    let etag = stored.headers.sole(&ETAG)?;
    let bare = etag.strip_suffix(b"\"")?.strip_suffix(coding)?.strip_suffix(b"-")?;
    Some([bare, b"\""].concat())
}

/// Whether a 304 matches the stored response (RFC 9111 section 4.3.4), by entity tag if it has one, else by
/// `Last-Modified`. A 304 without validators matches.
///
/// An origin that weakens tags on the way (a compressing proxy does) still means the same response, so tags
/// are compared weakly. Where this says `false`, ask again without validators.
pub fn freshens(stored: &StoredHead, headers_304: &impl Lines) -> bool {
    match (headers_304.first(&ETAG), stored.headers.first(&ETAG)) {
        (Some(new), Some(old)) => {
            opaque(new) == opaque(old)
                || tag_before_coding(stored).is_some_and(|bare| opaque(new) == opaque(&bare))
        }
        (None, _) => {
            headers_304.first(&LAST_MODIFIED).is_none_or(|_| same_last_modified(stored, headers_304))
        }
        (Some(_), None) => headers_304.has_field(&LAST_MODIFIED) && same_last_modified(stored, headers_304),
    }
}

/// Whether a response to `HEAD` describes what is stored (RFC 9111 section 4.3.5). If so, [`freshen`] may take
/// it in place of a 304; if not, the stored response is stale.
pub fn head_agrees(stored: &StoredHead, head_response_headers: &impl Lines) -> bool {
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
    fetched_304: &Fetched<'_, impl AllLines>,
    policy: &Policy,
) -> Result<StoredHead, NoStoreReason> {
    freshen_with(stored, fetched_304, policy, &credentials::named_in(fetched_304.request_headers))
}

/// [`freshen`], like [`storing::admit_with`].
pub fn freshen_with(
    stored: &StoredHead,
    fetched_304: &Fetched<'_, impl AllLines>,
    policy: &Policy,
    credentials: &[HeaderName],
) -> Result<StoredHead, NoStoreReason> {
    let mut update = storing::end_to_end(fetched_304);
    for name in OF_THE_BODY.into_iter().chain([SET_COOKIE]) {
        update.remove(name);
    }
    // The scripts of the stored page bear the stored nonce.
    for name in [CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY_REPORT_ONLY] {
        let has_nonce = |policy: &[u8]| policy.windows(7).any(|word| word.eq_ignore_ascii_case(b"'nonce-"));
        if stored.headers.lines(&name).any(has_nonce) {
            update.remove(name);
        }
    }
    let kept = stored.headers.iter().filter(|(name, _)| *name != b"set-cookie" && !update.has(name));
    let headers = kept.chain(update.iter()).collect();
    let status = StatusCode::from_u16(stored.status).map_err(|_| NoStoreReason::Status)?;
    storing::evaluate(&Fetched { status, ..*fetched_304 }, headers, Some(stored), policy, credentials)
}

/// Strips the `W/` prefix.
pub(super) fn opaque(etag: &[u8]) -> &[u8] {
    etag.strip_prefix(b"W/").unwrap_or(etag)
}

fn same_last_modified(stored: &StoredHead, headers_304: &impl Lines) -> bool {
    let old = fields::date(&stored.headers, &LAST_MODIFIED, stored.response_ms);
    let new = fields::date(headers_304, &LAST_MODIFIED, stored.response_ms);
    stored.headers.first(&LAST_MODIFIED) == headers_304.first(&LAST_MODIFIED) || (old.is_some() && old == new)
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
