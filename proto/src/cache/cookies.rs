//! The cookies that are known to be harmless: scripts set them for analytics, advertising and consent, and servers do not use
//! them for access. Every other cookie may be a session.
//!
//! `cookies.txt` has the list. The parameter `further` is the operator's `policy.harmless_cookies`. In both, a trailing `*` is a
//! wildcard, and letter case matters.

use std::sync::LazyLock;

/// The patterns in the order of their stems. None covers another, so only the last one that is not above a name can match it.
static KNOWN: LazyLock<Vec<Pattern<'static>>> = LazyLock::new(|| {
    let lines = include_str!("cookies.txt").lines().filter(|line| !line.starts_with('#'));
    let mut patterns: Vec<_> = lines.flat_map(str::split_ascii_whitespace).map(Pattern::new).collect();
    patterns.sort_unstable_by_key(|pattern| pattern.stem);
    patterns
});

/// The [`leading_bytes`] of each stem in [`KNOWN`]. Numbers are searched much faster than texts.
static LEADING: LazyLock<Vec<u64>> =
    LazyLock::new(|| KNOWN.iter().map(|pattern| leading_bytes(pattern.stem)).collect());

/// The first eight bytes, as a number that sorts like the text.
fn leading_bytes(name: &[u8]) -> u64 {
    name.iter().take(8).enumerate().fold(0, |number, (at, byte)| number | (u64::from(*byte) << (56 - 8 * at)))
}

#[derive(Clone, Copy)]
struct Pattern<'a> {
    stem: &'a [u8],
    is_prefix: bool,
}

impl<'a> Pattern<'a> {
    fn new(text: &'a str) -> Self {
        let prefix = text.strip_suffix('*');
        Self { stem: prefix.unwrap_or(text).as_bytes(), is_prefix: prefix.is_some() }
    }

    fn matches(self, name: &[u8]) -> bool {
        if self.is_prefix { name.starts_with(self.stem) } else { name == self.stem }
    }
}

/// Whether a cookie of this name is known to be harmless.
pub fn is_harmless(name: &[u8], further: &[String]) -> bool {
    is_listed(name, further) && is_name(name)
}

fn is_listed(name: &[u8], further: &[String]) -> bool {
    let leading = leading_bytes(name);
    let end = LEADING.partition_point(|known| *known <= leading);
    let candidate = KNOWN[..end].iter().rfind(|pattern| pattern.stem <= name);
    candidate.is_some_and(|pattern| pattern.matches(name))
        || further.iter().any(|text| Pattern::new(text).matches(name))
}

/// Whether a line of `Cookie` has only harmless cookies, however an origin parses it.
pub fn are_all_harmless(cookie_line: &[u8], further: &[String]) -> bool {
    unknown_in(cookie_line, further).next().is_none()
}

/// The cookies of a line of `Cookie`, each as it is written.
pub fn all_in(cookie_line: &[u8]) -> impl Iterator<Item = &[u8]> {
    cookie_line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii).filter(|cookie| !cookie.is_empty())
}

/// The cookies of a line of `Cookie` that are not harmless, each as it is written.
pub fn unknown_in<'a>(cookie_line: &'a [u8], further: &[String]) -> impl Iterator<Item = &'a [u8]> {
    all_in(cookie_line).filter(move |cookie| !is_harmless_cookie(cookie, further))
}

/// The name in `name=value`, or in a line of `Set-Cookie`. A cookie without a proper name has none, since its text may be a secret.
pub fn name_of(cookie: &[u8]) -> Option<&[u8]> {
    let name = &cookie[..cookie.iter().position(|byte| *byte == b'=')?];
    is_name(name).then_some(name)
}

fn is_harmless_cookie(cookie: &[u8], further: &[String]) -> bool {
    name_of(cookie)
        .is_some_and(|name| is_listed(name, further) && !may_hide_cookie(&cookie[name.len() + 1..]))
}

/// Some parsers also end a value at a comma (RFC 2109 section 4.3.4), a space or a quote, and find a session in `1, session=2`.
fn may_hide_cookie(value: &[u8]) -> bool {
    let may_end_value = |byte: &u8| matches!(byte, b',' | b'"') || !byte.is_ascii_graphic();
    // Few values have an `=`, and that search is the faster one.
    value.contains(&b'=') && value.iter().skip_while(|byte| !may_end_value(byte)).any(|byte| *byte == b'=')
}

/// A name is a token (RFC 6265 section 4.1.1).
fn is_name(name: &[u8]) -> bool {
    let is_of_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    !name.is_empty() && name.iter().all(is_of_token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_agrees_with_trying_each_pattern() {
        for pattern in KNOWN.iter() {
            for length in 0..=pattern.stem.len() {
                for end in ["", "\0", "a", "~"] {
                    let name = [&pattern.stem[..length], end.as_bytes()].concat();
                    assert_eq!(is_listed(&name, &[]), KNOWN.iter().any(|known| known.matches(&name)));
                }
            }
        }
    }

    #[test]
    fn each_listed_name_is_found_and_none_covers_another() {
        for pair in KNOWN.windows(2) {
            assert!(!pair[0].matches(pair[1].stem), "{}", pair[1].stem.escape_ascii());
        }
        for pattern in KNOWN.iter() {
            assert!(is_harmless(pattern.stem, &[]), "{}", pattern.stem.escape_ascii());
            assert_eq!(is_harmless(&[pattern.stem, b"~"].concat(), &[]), pattern.is_prefix);
        }
    }

    #[test]
    fn the_sessions_of_frameworks_are_not_harmless() {
        let names = "session sessionid csrftoken PHPSESSID JSESSIONID connect.sid laravel_session _gitlab_session \
                     _gallery_session _gateway_session _redmine_session i_like_gitea __Host-_ga _GA cf_clearance AWSALB";
        for name in names.split(' ').chain([""]) {
            assert!(!is_harmless(name.as_bytes(), &[]), "{name}");
        }
    }

    #[test]
    fn a_line_is_harmless_only_if_no_parser_finds_another_cookie_in_it() {
        let further = ["theme".to_owned(), "seen_*".to_owned()];
        for (line, expected) in [
            ("", true),
            ("_ga=GA1.1.2; _ga_X1=GS2.1.s1$o1;_fbp=;", true),
            ("__utmz=1.utmcsr=(direct)|utmccn=(direct)", true),
            ("cookieyes-consent=consent:yes,action:yes", true),
            ("theme=dark; seen_banner=1", true),
            ("themes=dark", false),
            ("_ga=1; session=2", false),
            ("_ga=1, session=2", false),
            ("_ga=1 session=2", false),
            ("_ga=1\tsession=2", false),
            ("_ga=\"1\"session=2", false),
            ("_ga=\"1; session=2\"", false),
            ("_ga_1,session=2", false),
            ("_ga", false),
            ("=_ga", false),
        ] {
            assert_eq!(are_all_harmless(line.as_bytes(), &further), expected, "{line}");
        }
    }
}
