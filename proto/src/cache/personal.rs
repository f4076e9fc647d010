//! The parts of a response that belong to one visitor.
//!
//! `Set-Cookie`, and the fields that `no-cache="..."` or `private="..."` name, go only to the requesting client and are
//! never stored (RFC 9111 sections 5.2.2.4, 5.2.2.7 and 7.3). Whether the rest is shared depends on its type. A page
//! that sets a cookie is often personalised, while a style sheet is the same for everyone even if a load balancer adds
//! a cookie.

use http::{
    HeaderMap,
    header::{CONTENT_TYPE, COOKIE, SET_COOKIE},
};

use super::{
    Policy,
    directives::Directives,
    fields,
    head::{Lifetime, LifetimeSource, StoredHead},
    packed::{AllLines, Lines},
    policy::SetCookie,
    validate,
};
use crate::{FieldList, UnixMs};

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
pub fn fields_of(stored: &StoredHead, answer: &impl AllLines) -> HeaderMap {
    let listed = fields::listed_in_connection(answer);
    let mut kept = stored.headers.iter().peekable();
    let mut own = FieldList::default();
    own.extend(answer.all_lines().filter(|(name, _)| {
        // A new head has its lines in the order of the answer, which spares the search.
        kept.next_if(|line| line.0 == *name).is_none()
            && !fields::is_of_one_hop(name, &listed)
            && *name != b"age"
            && validate::OF_THE_BODY.iter().all(|known| known.as_str().as_bytes() != *name)
            && stored.headers.iter().all(|line| line.0 != *name)
    }));
    if own.is_empty() { HeaderMap::new() } else { own.to_map() }
}

/// Whether the content type may be personalised (documents and data), as opposed to a static asset. `None` if there is
/// no type. The path is ignored because whoever sends a link controls its suffix.
pub fn is_page(headers: &impl Lines) -> Option<bool> {
    is_page_for(headers, false)
}

/// For a request with a cookie, every type counts as a page that is not known to be static, such as an export.
pub(super) fn is_page_for(headers: &impl Lines, has_cookie: bool) -> Option<bool> {
    let media_type = headers.first(&CONTENT_TYPE)?.to_ascii_lowercase();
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

/// Whether the response gives a keyed cookie another value than the request had. It was then made for the new value, and
/// must not be stored under the old one.
pub fn changes_cookie(
    request: &impl Lines,
    response: &impl Lines,
    now: UnixMs,
    is_keyed: impl Fn(&[u8]) -> bool,
) -> bool {
    response.lines(&SET_COOKIE).any(|line| {
        let Some((name, value)) = pairs(line).next().filter(|(name, _)| is_keyed(name)) else { return false };
        let attribute = |wanted: &[u8]| {
            pairs(line)
                .skip(1)
                .filter(|(name, _)| name.eq_ignore_ascii_case(wanted))
                .last()
                .map(|pair| pair.1)
        };
        // RFC 6265 section 5.3: `Max-Age` outranks `Expires`, whose date often has hyphens.
        let is_deleted = match (attribute(b"max-age"), attribute(b"expires")) {
            (Some(seconds), _) => seconds == b"0" || seconds.starts_with(b"-"),
            (None, date) => date.is_some_and(|date| {
                let date = String::from_utf8_lossy(date).replace('-', " ");
                fields::parse_date(date.as_bytes(), now).is_some_and(|at| at <= now)
            }),
        };
        let field = COOKIE;
        let sent = request.lines(&field).flat_map(pairs).filter(|pair| pair.0 == name).map(|pair| pair.1);
        sent.ne((!is_deleted).then_some(value))
    })
}

/// The names and values in a line of `Cookie` or `Set-Cookie`.
fn pairs(line: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    line.split(|byte| *byte == b';').map(|pair| {
        let mut halves = pair.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
        (halves.next().unwrap_or_default(), halves.next().unwrap_or_default())
    })
}

#[cfg(test)]
#[path = "personal_tests.rs"]
mod tests;
