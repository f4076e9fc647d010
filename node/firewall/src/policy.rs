//! Widens the Core Rule Set's lists of methods, content types, extensions and headers by those that a service allows.
//!
//! These lists are policy: a request that is not on them is no attack for that alone. A request with an allowed value
//! skips only the rule that checks the list, so the set's own lists stay in effect beside the service's.

use starling_waf::{Exclusion, Part, Paths, Request, Rules};

use crate::Settings;

// CRS 3 and CRS 4 have the same ids.
const METHOD_RULE: u32 = 911_100;
const CONTENT_TYPE_RULE: u32 = 920_420;
const EXTENSION_RULE: u32 = 920_440;
const HEADER_RULE: u32 = 920_450;

/// The methods of REST APIs, and of WebDAV (RFC 4918) with its reports (RFC 3253).
pub const METHODS: [&str; 11] =
    ["PUT", "PATCH", "DELETE", "PROPFIND", "PROPPATCH", "MKCOL", "COPY", "MOVE", "LOCK", "UNLOCK", "REPORT"];
/// WebDAV's locks need these headers.
pub const HEADERS: [&str; 2] = ["if", "lock-token"];

/// Whether the rule only compares a request with one of the four lists.
pub fn is_policy_rule(id: u32) -> bool {
    matches!(id, METHOD_RULE | CONTENT_TYPE_RULE | EXTENSION_RULE | HEADER_RULE)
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
