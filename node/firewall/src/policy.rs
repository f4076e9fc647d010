//! Widens the Core Rule Set's lists of methods, content types, extensions and headers by those that a service allows.
//!
//! These lists are policy: a request that is not on them is no attack for that alone. A request with an allowed value
//! skips only the rule that checks the list, so the set's own lists stay in effect beside the service's.

use starling_api::waf::exclusion::is_media_type;
use starling_waf::{Exclusion, Part, Paths, Request, Rules};

use crate::{Event, Match, Settings};

// CRS 3 and CRS 4 have the same ids.
pub const METHOD_RULE: u32 = 911_100;
pub const CONTENT_TYPE_RULE: u32 = 920_420;
const EXTENSION_RULE: u32 = 920_440;
const HEADER_RULE: u32 = 920_450;

/// The methods of REST APIs, and of WebDAV (RFC 4918) with its reports (RFC 3253) and calendars (RFC 4791).
pub const METHODS: [&str; 12] = [
    "PUT",
    "PATCH",
    "DELETE",
    "PROPFIND",
    "PROPPATCH",
    "MKCOL",
    "COPY",
    "MOVE",
    "LOCK",
    "UNLOCK",
    "REPORT",
    "MKCALENDAR",
];
/// WebDAV's locks need these headers.
pub const HEADERS: [&str; 2] = ["if", "lock-token"];
/// Scanners try these methods, and many origins answer any method with their page.
const PROBING_METHODS: [&str; 4] = ["CONNECT", "DEBUG", "TRACE", "TRACK"];

/// Whether the rule only compares a request with one of the four lists.
pub fn is_policy_rule(id: u32) -> bool {
    matches!(id, METHOD_RULE | CONTENT_TYPE_RULE | EXTENSION_RULE | HEADER_RULE)
}

/// Whether a match only shows a protocol that the set does not expect, by a method, a content type or a header. A restricted
/// extension is different, since scanners search for such files.
pub fn is_of_protocol(event: &Event, found: &Match) -> bool {
    match found.rule {
        METHOD_RULE => !is_probing(&event.method),
        rule => matches!(rule, CONTENT_TYPE_RULE | HEADER_RULE),
    }
}

pub fn is_probing(method: &str) -> bool {
    PROBING_METHODS.iter().any(|probing| method.eq_ignore_ascii_case(probing))
}

/// Whether the service's lists prevent a recorded match.
pub fn allows(settings: &Settings, event: &Event, found: &Match) -> bool {
    let header = found.exclusion.as_ref().and_then(|narrowest| narrowest.header.as_deref());
    let (list, value) = match found.rule {
        METHOD_RULE => (&settings.allow_methods, event.method.as_bytes()),
        CONTENT_TYPE_RULE => {
            (&settings.allow_content_types, event.content_type.as_deref().unwrap_or_default().as_bytes())
        }
        EXTENSION_RULE => (&settings.allow_extensions, extension(event.path.as_bytes())),
        HEADER_RULE => (&settings.allow_headers, header.unwrap_or_default().as_bytes()),
        _ => return false,
    };
    is_listed(list, value)
}

/// The type of a request's body in lower case, given its `Content-Type` lines. An origin may read any of them, so lines that
/// differ give none.
pub fn content_type<'a>(mut lines: impl Iterator<Item = &'a [u8]>) -> Option<String> {
    let first = media_type(lines.next()?);
    let name = str::from_utf8(first).ok().filter(|name| is_media_type(name))?;
    lines.all(|line| media_type(line).eq_ignore_ascii_case(first)).then(|| name.to_ascii_lowercase())
}

/// Whether applications commonly read a body of this type as a form, JSON or XML.
pub fn has_parameters(content_type: &str) -> bool {
    ["form", "json", "xml"].iter().any(|word| content_type.contains(word))
}

/// The exclusions that admit what the service allows of this request.
pub fn exclusions(settings: &Settings, request: &Request<'_>) -> Vec<Exclusion> {
    let mut exclusions = Vec::new();
    let mut exclude = |id, part| exclusions.push(Exclusion { rules: Rules::Id(id), part, paths: Paths::All });

    if is_listed(&settings.allow_methods, request.method.as_bytes()) {
        exclude(METHOD_RULE, None);
    }
    if is_listed(&settings.allow_extensions, extension(request.target)) {
        exclude(EXTENSION_RULE, None);
    }
    // An origin may read any of several `Content-Type` lines, so each must be allowed.
    let mut types =
        request.fields.iter().filter(|(name, _)| name.eq_ignore_ascii_case(b"content-type")).peekable();
    if types.peek().is_some()
        && types.all(|(_, value)| is_listed(&settings.allow_content_types, media_type(value)))
    {
        exclude(CONTENT_TYPE_RULE, None);
    }
    if request.fields.iter().any(|(name, _)| is_listed(&settings.allow_headers, name)) {
        for name in &settings.allow_headers {
            exclude(HEADER_RULE, Some(Part::Header(name.clone())));
        }
    }
    exclusions
}

fn is_listed(list: &[String], value: &[u8]) -> bool {
    list.iter().any(|allowed| allowed == "*" || value.eq_ignore_ascii_case(allowed.as_bytes()))
}

/// The text after the last dot of the path's last segment, which is empty without a dot.
fn extension(target: &[u8]) -> &[u8] {
    let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
    match path.iter().rposition(|byte| matches!(byte, b'.' | b'/')) {
        Some(at) if path[at] == b'.' => &path[at + 1..],
        _ => &[],
    }
}

fn media_type(content_type: &[u8]) -> &[u8] {
    content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii()
}
