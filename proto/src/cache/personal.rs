//! The parts of a response that belong to one visitor.
//!
//! `Set-Cookie`, and the fields that `no-cache="..."` or `private="..."` name, go only to the requesting client and are
//! never stored (RFC 9111 sections 5.2.2.4, 5.2.2.7 and 7.3). Whether the rest is shared depends on its type. A page
//! that sets a cookie is often personalised, while a style sheet is the same for everyone even if a load balancer adds
//! a cookie.

use http::{
    HeaderMap,
    header::{AGE, CONTENT_TYPE},
};

use super::{
    Policy,
    directives::Directives,
    fields,
    head::{Lifetime, LifetimeSource, StoredHead},
    policy::SetCookie,
    validate,
};

/// The scripts, fonts and playlists among the subtypes of `application`.
const STATIC_APPLICATIONS: [&str; 11] = [
    "javascript",
    "x-javascript",
    "wasm",
    "font-woff",
    "font-woff2",
    "x-font-woff",
    "x-font-ttf",
    "vnd.ms-fontobject",
    "vnd.apple.mpegurl",
    "x-mpegurl",
    "dash+xml",
];

/// Returns the response fields that were not stored. Only the requesting client gets them.
pub fn fields_of(stored: &StoredHead, answer: &HeaderMap) -> HeaderMap {
    let is_left_out = |name: &http::HeaderName| {
        !stored.headers.has(name) && *name != AGE && !validate::OF_THE_BODY.contains(name)
    };
    if !answer.keys().any(is_left_out) {
        return HeaderMap::new();
    }
    let mut answer = answer.clone();
    fields::strip_hop_by_hop(&mut answer);
    answer.iter().filter(|(name, _)| is_left_out(name)).map(|(n, v)| (n.clone(), v.clone())).collect()
}

/// Whether the content type may be personalised (documents and data), as opposed to a static asset. `None` if there is
/// no type. The path is ignored because whoever sends a link controls its suffix.
pub fn is_page(headers: &HeaderMap) -> Option<bool> {
    is_page_for(headers, false)
}

/// For a request with a cookie, every type counts as a page that is not known to be static, such as an export.
pub(super) fn is_page_for(headers: &HeaderMap, has_cookie: bool) -> Option<bool> {
    let media_type = headers.get(CONTENT_TYPE)?.as_bytes().to_ascii_lowercase();
    let essence = media_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let is_static = match essence {
        b"" => return None,
        b"text/css" | b"text/javascript" | b"text/vtt" => true,
        _ => match essence.strip_prefix(b"application/") {
            Some(subtype) => STATIC_APPLICATIONS.iter().any(|known| known.as_bytes() == subtype),
            None => ["image/", "font/", "video/", "audio/"]
                .iter()
                .any(|kind| essence.starts_with(kind.as_bytes())),
        },
    };
    let is_document = matches!(
        essence,
        b"text/html" | b"text/xml" | b"application/json" | b"application/pdf" | b"application/xml"
    ) || essence.ends_with(b"+json")
        || essence.ends_with(b"+xml");
    Some(!is_static && (has_cookie || is_document))
}

/// Whether an answer that set a cookie may not be given to others even without it.
///
/// A `max-age` beside a cookie is usually meant for browsers, so a page needs a directive for shared caches. Other
/// files need an explicit lifetime.
pub(super) fn cookie_forbids(
    lifetime: Lifetime,
    directives: &Directives,
    is_page: bool,
    policy: &Policy,
) -> bool {
    let is_for_shared_caches = directives.public
        || matches!(
            lifetime.source,
            LifetimeSource::Override
                | LifetimeSource::Targeted
                | LifetimeSource::Surrogate
                | LifetimeSource::SharedMaxAge
        );
    match policy.store_set_cookie {
        SetCookie::Never => true,
        SetCookie::Always => false,
        SetCookie::StoreIfExplicit => !is_for_shared_caches && (is_page || !lifetime.source.is_of_origin()),
    }
}

#[cfg(test)]
#[path = "personal_tests.rs"]
mod tests;
