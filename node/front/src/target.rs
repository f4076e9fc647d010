//! Validates the path and query of a request.
//!
//! More is allowed than RFC 3986 section 3.3 does, because browsers send it (`{`, `|`, `^`, and in queries `` ` ``; a
//! `%` that encodes nothing, as in `?q=20%`) and scripts do (`"`), and less than a lenient parser takes: no fragment,
//! nothing outside visible ASCII, and no backslash in the path, which some servers take for a slash.

use std::borrow::Cow;

use starling_proto::Authority;

use super::refusal::Refusal;

/// Checks an origin-form target: a path with an optional query.
pub(crate) fn check(target: &[u8]) -> Result<(), Refusal> {
    if target.first() != Some(&b'/') {
        return Err(Refusal::Target);
    }
    let mut in_query = false;
    for byte in target {
        match byte {
            b'a'..=b'z' | b'&'..=b';' => {}
            b'?' => in_query = true,
            b'\\' | b'`' if !in_query => return Err(Refusal::Target),
            b'#' | b'<' | b'>' => return Err(Refusal::Target),
            b'!'..=b'~' => {}
            _ => return Err(Refusal::Target),
        }
    }
    Ok(())
}

/// Validates the authority of a request, and returns it in lower case.
pub(crate) fn authority(bytes: &[u8]) -> Result<Cow<'_, str>, Refusal> {
    let authority = str::from_utf8(bytes).ok().and_then(Authority::parse).ok_or(Refusal::Host)?;
    let has_uppercase = bytes.iter().any(u8::is_ascii_uppercase);
    Ok(if has_uppercase { authority.to_lowercase().into() } else { authority.as_str().into() })
}

/// Whether two validated authorities name the same site. ffmpeg writes the default port in one of them.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    Authority::split(one).without_default_port() == Authority::split(other).without_default_port()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_visible_ascii() {
        for target in [
            "/",
            "/a/../b//c",
            "/a?b=c&d",
            "/%2F%e4",
            "/a?x=\\\"{|}^",
            "/a;b=1,2",
            "/50%-off",
            "/a?q=20%+tax",
            "/a?q=`ls`",
        ] {
            assert_eq!(check(target.as_bytes()), Ok(()), "{target}");
        }
        for target in
            ["", "a", "*", "/a#b", "/`ls`", "/a b", "/a\tb", "/\u{e4}", "/a\\b", "/a\u{7f}", "/<", "/a?#"]
        {
            assert_eq!(check(target.as_bytes()), Err(Refusal::Target), "{target}");
        }
    }
}
