//! The name under which a response is stored, and the URL that purges know it by.
//!
//! Two requests may share a key only when their origin cannot tell them apart by what it is sent, or when
//! the operator said so by a rule. A key that is too fine costs a miss; one that is too coarse serves one
//! client's answer to another. Origins do tell `%7E` from `~`, as when they check a signature, so each spelling has its own key.
//!
//! The URL for purges makes equal what RFC 3986 section 6.2.2 calls equivalent. Dot segments, doubled slashes, `+` and
//! reserved characters stay as they came.

use std::borrow::Cow;

use http::header::COOKIE;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

pub use super::key_rules::{KeyRules, QueryRule};
use super::packed::Lines;
use crate::{Authority, Key};

/// ASCII characters that must be percent-encoded in a URI (RFC 3986 section 2). Square brackets are excluded because
/// clients send them literally.
pub const NO_URI: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// The name of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrimaryKey {
    /// Where it lives in the mesh and on disk.
    pub key: Key,
    /// The text that `key` hashes. It is stored with the object, so a collision is a miss.
    pub text: String,
    /// `host/path?query`, by which purges name it.
    pub url: String,
}

/// The key of a request. The method is no part of it: a HEAD is answered from a stored GET. The scheme is: an
/// origin that sends `http` clients to `https` must not have that answer given to both.
pub fn primary_key(
    service: &str,
    scheme: &str,
    host: &str,
    path_and_query: &str,
    headers: &impl Lines,
    rules: &KeyRules,
) -> PrimaryKey {
    let mut key = PrimaryKey::default();
    key.assign(service, scheme, host, path_and_query, headers, rules);
    key
}

impl Default for PrimaryKey {
    fn default() -> Self {
        Self { key: Key::from_bytes([0; 16]), text: String::new(), url: String::new() }
    }
}

impl PrimaryKey {
    /// Gives the object another key, under the same URL.
    pub fn extend<'a>(&mut self, parts: impl IntoIterator<Item = (char, &'a [u8])>) {
        parts.into_iter().for_each(|(kind, value)| push_part(&mut self.text, kind, value));
        self.key = Key::of(&self.text);
    }

    /// Makes this the [`primary_key`] of a request. It reuses its memory, so a host and a target in normal form cost no
    /// allocation.
    pub fn assign(
        &mut self,
        service: &str,
        scheme: &str,
        host: &str,
        path_and_query: &str,
        headers: &impl Lines,
        rules: &KeyRules,
    ) {
        let host = normal_host(host);
        let target = normal_target(path_and_query, rules);
        let Self { key, text, url } = self;
        text.clear();
        text.reserve(service.len() + host.len() + target.len() + 32);
        push_resource(text, [service, scheme, &host, &target]);
        if let Cow::Owned(normal) = &target {
            push_spelling(text, path_and_query, normal, rules);
        }
        for name in &rules.headers {
            push_part(text, 'f', name.as_str().as_bytes());
            // An absent field gives no value part; it is not the same as an empty one.
            for value in headers.lines(name) {
                push_part(text, 'v', value);
            }
        }
        for name in &rules.cookies {
            push_part(text, 'c', name.as_bytes());
            // Origins differ in which of two cookies of one name they believe: all of them count.
            for value in headers.lines(&COOKIE).flat_map(|line| cookie_values(line, name)) {
                push_part(text, 'v', value);
            }
        }
        url.clear();
        url.reserve(host.len() + target.len());
        url.extend([&*host, &*target]);
        *key = Key::of(text);
    }
}

/// Appends service, scheme, host and target.
fn push_resource(text: &mut String, parts: [&str; 4]) {
    for (kind, part) in ['s', 'p', 'h', 't'].into_iter().zip(parts) {
        // A normal target has no backslash.
        match kind != 't' && part.bytes().any(|byte| byte == b'\\') {
            true => push_part(text, kind, part.as_bytes()),
            false => push_escaped(text, kind, part),
        }
    }
}

/// Appends the keyed target, unless it is in normal form.
fn push_spelling(text: &mut String, path_and_query: &str, normal: &str, rules: &KeyRules) {
    if path_and_query != normal && !is_normal(path_and_query) {
        let spelled = with_keyed_query(path_and_query.into(), rules);
        if spelled != normal {
            push_part(text, 'w', spelled.as_bytes());
        }
    }
}

/// Extracts the purge URL from a key's text. Returns `None` if there is none, or if escaping has changed it.
pub fn url_of(text: &str) -> Option<String> {
    let (mut rest, mut host) = (text, Cow::Borrowed(""));
    while let Some(kind) = rest.chars().next().filter(char::is_ascii_lowercase) {
        let colon = rest.bytes().position(|byte| byte == b':')?;
        let (value, after) = rest[colon + 1..].split_at_checked(rest[1..colon].parse().ok()?)?;
        match kind {
            'h' | 't' if value.contains('\\') => return None,
            'h' => host += value,
            't' => return Some([&*host, value].concat()),
            _ => {}
        }
        rest = after;
    }
    None
}

/// The URL as purges name it: `host/path?query`, with the parameters that the rules leave out gone.
pub fn normalise_url(host: &str, path_and_query: &str, rules: &KeyRules) -> String {
    format!("{}{}", normalise_host(host), normal_target(path_and_query, rules))
}

/// The target with all its parameters, in the normal form of its percent-encoding.
pub fn origin_target(path_and_query: &str) -> Cow<'_, str> {
    if is_normal(path_and_query) {
        return Cow::Borrowed(path_and_query);
    }
    let encoded = encode(path_and_query);
    // A stray `%` could join with what its neighbours decode to; such a target keeps its escapes.
    if !encoded.contains('%') || !is_well_encoded(&encoded) {
        return encoded;
    }
    let (path, query) = split_query(&encoded);
    let mut normal = String::with_capacity(path_and_query.len());
    for (position, segment) in path.split('/').enumerate() {
        if position > 0 {
            normal.push('/');
        }
        push_segment(&mut normal, segment);
    }
    if let Some(query) = query {
        normal.push('?');
        push_normal(&mut normal, query);
    }
    Cow::Owned(normal)
}

/// Whether a target has no escape and needs none. Nearly all pass, so the loop has no early exit and can be unrolled.
#[inline]
pub(super) fn is_normal(target: &str) -> bool {
    static IS_NORMAL: [bool; 256] = {
        let (mut table, mut byte) = ([false; 256], 0_u8);
        while byte < 128 {
            table[byte as usize] = byte.is_ascii_alphanumeric()
                || matches!(byte, b'&'..=b';' | b'=' | b'?' | b'@' | b'_' | b'~');
            byte += 1;
        }
        table
    };
    target.bytes().fold(true, |all, byte| all & IS_NORMAL[usize::from(byte)])
}

/// Percent-encodes characters that are illegal in a URI, as browsers do. Existing escapes and a stray `%` stay.
pub fn encode(target: &str) -> Cow<'_, str> {
    utf8_percent_encode(target, NO_URI).into()
}

/// Returns the browser spelling of a normalised URL, if it differs: browsers leave some illegal characters unencoded.
/// The first release keys by that spelling, so purges must name both.
pub fn as_browsers_write(url: &str) -> Option<String> {
    const IN_QUERY: [(&str, &str); 6] =
        [("%7C", "|"), ("%5C", "\\"), ("%5E", "^"), ("%60", "`"), ("%7B", "{"), ("%7D", "}")];
    let (path, query) = split_query(url);
    let mut written = path.replace(IN_QUERY[0].0, IN_QUERY[0].1);
    if let Some(query) = query {
        written.push('?');
        written += &IN_QUERY.iter().fold(query.to_owned(), |query, (code, plain)| query.replace(code, plain));
    }
    (written != url).then_some(written)
}

/// A host as it stands in keys: lower case, without a trailing dot and without the port of HTTP or HTTPS.
pub fn normalise_host(host: &str) -> String {
    normal_host(host).into_owned()
}

fn normal_host(host: &str) -> Cow<'_, str> {
    let authority = Authority::split(host).without_default_port();
    if !authority.host().ends_with('.') && !host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Cow::Borrowed(authority.as_str());
    }
    Cow::Owned(authority.name().to_ascii_lowercase() + authority.port_suffix())
}

/// The target as spelled, with the query rules applied. Cacheable requests use this target, so unkeyed parameters cannot
/// affect shared responses.
pub fn keyed_target(path_and_query: &str, rules: &KeyRules) -> String {
    with_keyed_query(path_and_query.into(), rules).into_owned()
}

fn normal_target<'a>(path_and_query: &'a str, rules: &KeyRules) -> Cow<'a, str> {
    with_keyed_query(origin_target(path_and_query), rules)
}

#[inline(always)]
fn with_keyed_query<'a>(target: Cow<'a, str>, rules: &KeyRules) -> Cow<'a, str> {
    if target.starts_with('/') && rules.query == QueryRule::All && !rules.sort_query {
        return target;
    }
    let (path, query) = split_query(&target);
    // RFC 3986 section 6.2.3: an empty path is `/`.
    let path = if path.is_empty() { "/" } else { path };
    match query.and_then(|query| keyed_query(query, rules)) {
        // `/a?` and `/a` stay apart under `QueryRule::All`: an origin may answer them differently.
        Some(query) => format!("{path}?{query}").into(),
        None => path.to_owned().into(),
    }
}

fn keyed_query<'a>(query: &'a str, rules: &KeyRules) -> Option<Cow<'a, str>> {
    if rules.query == QueryRule::None {
        return None;
    }
    if rules.query == QueryRule::All && !rules.sort_query {
        return Some(Cow::Borrowed(query));
    }
    let mut kept: Vec<&str> = query.split('&').filter(|parameter| rules.query.keeps(parameter)).collect();
    if kept.is_empty() {
        return None;
    }
    if rules.sort_query {
        // PHP and Rails build an array from the order of `a[][x]` and `a[][y]`, so the members of one name keep theirs.
        kept.sort_by_cached_key(|parameter| {
            decoded_name(parameter).iter().copied().take_while(|byte| *byte != b'[').collect::<Vec<_>>()
        });
    }
    Some(Cow::Owned(kept.join("&")))
}

impl QueryRule {
    fn keeps(&self, parameter: &str) -> bool {
        // Some origins also split at `;`. A parameter that hides another one behind it (`utm=1;id=2`)
        // counts as soon as any of them does, or the hidden one would be an unkeyed input.
        parameter.split(';').any(|piece| match self {
            Self::All => true,
            Self::None => false,
            Self::Allow(names) => listed(names, piece),
            // An empty piece has no meaning and would needlessly split keys.
            Self::Deny(names) => !piece.is_empty() && !listed(names, piece),
        })
    }
}

fn listed(patterns: &[String], parameter: &str) -> bool {
    let name = decoded_name(parameter);
    patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start.as_bytes()),
        None => *name == *pattern.as_bytes(),
    })
}

fn decoded_name(parameter: &str) -> Cow<'_, [u8]> {
    let name = parameter.split('=').next().unwrap_or(parameter);
    percent_decode_str(name).into()
}

/// The path, and the query without its `?`.
#[inline]
pub fn split_query(target: &str) -> (&str, Option<&str>) {
    match memchr::memchr(b'?', target.as_bytes()) {
        Some(at) => (&target[..at], Some(&target[at + 1..])),
        None => (target, None),
    }
}

/// Whether every `%` begins an escape of two hexadecimal digits.
fn is_well_encoded(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| rest.as_bytes().get(..2).is_some_and(|two| hex(two).is_some()))
}

fn push_segment(normal: &mut String, segment: &str) {
    let start = normal.len();
    push_normal(normal, segment);
    // `%2e%2e` is left encoded: made a `..` here, it would be a dot segment that the client did not write.
    if matches!(&normal[start..], "." | "..") && segment.contains('%') {
        normal.truncate(start);
        normal.push_str(&segment.replace("%2e", "%2E"));
    }
}

/// Appends `text` with unreserved characters decoded and the other escapes in upper case
/// (RFC 3986 sections 6.2.2.1 and 6.2.2.2).
fn push_normal(normal: &mut String, text: &str) {
    let mut pieces = text.split('%');
    normal.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        let (digits, rest) = piece.split_at(2);
        match hex(digits.as_bytes()) {
            Some(byte) if is_unreserved(byte) => normal.push(char::from(byte)),
            _ => {
                normal.push('%');
                normal.push_str(&digits.to_ascii_uppercase());
            }
        }
        normal.push_str(rest);
    }
}

pub(super) fn hex(digits: &[u8]) -> Option<u8> {
    let value = |digit: u8| char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok());
    Some(value(*digits.first()?)? << 4 | value(*digits.get(1)?)?)
}

/// RFC 3986 section 2.3.
fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

fn cookie_values<'a>(line: &'a [u8], name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    line.split(|byte| *byte == b';').filter_map(move |pair| {
        let pair = pair.trim_ascii();
        let end = pair.iter().position(|byte| *byte == b'=')?;
        (pair[..end].trim_ascii_end() == name.as_bytes()).then(|| pair[end + 1..].trim_ascii_start())
    })
}

/// Appends one part as kind, length and value: no value can imitate the parts after it.
fn push_part(text: &mut String, kind: char, value: &[u8]) {
    // Bytes that are not text are escaped, and so is what escapes them; the length is that of the escape.
    let value = match std::str::from_utf8(value) {
        Ok(value) if !value.contains('\\') => Cow::Borrowed(value),
        _ => Cow::Owned(value.escape_ascii().to_string()),
    };
    push_escaped(text, kind, &value);
}

#[inline(always)]
fn push_escaped(text: &mut String, kind: char, value: &str) {
    text.push(kind);
    match value.len() {
        length @ ..10 => text.push(char::from(b'0' + length as u8)),
        length @ 10..100 => text.extend([length / 10, length % 10].map(|n| char::from(b'0' + n as u8))),
        length => text.push_str(itoa::Buffer::new().format(length)),
    }
    text.push(':');
    text.push_str(value);
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use http::{HeaderValue, header::ACCEPT_LANGUAGE};
    use proptest::prelude::*;

    use super::*;

    fn url(path_and_query: &str) -> String {
        normalise_url("example.org", path_and_query, &KeyRules::default())
    }

    fn query(rule: QueryRule, path_and_query: &str) -> String {
        normalise_url("h", path_and_query, &KeyRules { query: rule, ..KeyRules::default() })
    }

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    fn text(host: &str, target: &str, headers: &impl Lines, rules: &KeyRules) -> String {
        primary_key("s", "http", host, target, headers, rules).text
    }

    #[test]
    fn equivalent_encodings_are_one_url() {
        assert_eq!(url("/%61%7E%2d?q=%7a%5f"), "example.org/a~-?q=z_");
        assert_eq!(url("/a%c3%a9%2f"), "example.org/a%C3%A9%2F");
    }

    #[test]
    fn normalisation_keeps_significant_characters() {
        for target in [
            "/a%2Fb",
            "/a%3Fb",
            "/a%23",
            "/a%2561",
            "//a//b",
            "/a/./b/../c",
            "/a+b?c+d",
            "/a?",
            "/a;b",
            "/%20",
        ] {
            assert_eq!(url(target), format!("example.org{target}"));
        }
    }

    #[test]
    fn a_hidden_dot_segment_stays_hidden() {
        assert_eq!(url("/a/%2e%2e/b"), "example.org/a/%2E%2E/b");
        assert_eq!(url("/a/.%2e/b"), "example.org/a/.%2E/b");
        assert_eq!(url("/a/%2e"), "example.org/a/%2E");
        assert_eq!(url("/a%2ehtml"), "example.org/a.html");
    }

    /// `%%361` is not an escape; decoding its second half alone would make the escape `%61`.
    #[test]
    fn a_stray_percent_leaves_the_target_alone() {
        for target in ["/%%361", "/%zz%61", "/100%", "/%6"] {
            assert_eq!(origin_target(target), target);
        }
    }

    /// Some clients send these literally, while others, such as purge callers, encode them.
    #[test]
    fn characters_that_no_uri_allows_are_encoded() {
        assert_eq!(url("/{a}|\u{e9}?q=\"`^x\""), "example.org/%7Ba%7D%7C%C3%A9?q=%22%60%5Ex%22");
        assert_eq!(url("/%7ba%7d"), url("/{a}"));
        assert_eq!(
            url("/100%\"41"),
            "example.org/100%%2241",
            "what follows a stray percent sign joins with nothing"
        );
    }

    #[test]
    fn hosts_are_lower_case_without_default_port_or_last_dot() {
        for host in ["Example.ORG", "example.org.", "example.org:80", "example.org.:443", "example.org:"] {
            assert_eq!(normalise_host(host), "example.org");
        }
        assert_eq!(normalise_host("A.:8080"), "a:8080");
        assert_eq!(normalise_host("[::1]:80"), "[::1]");
        assert_eq!(normalise_host("[FE80::80]"), "[fe80::80]");
        assert_eq!(normalise_host("example.org:8443"), "example.org:8443");
    }

    #[test]
    fn an_empty_path_is_the_root() {
        assert_eq!(url(""), "example.org/");
        assert_eq!(url("?a"), "example.org/?a");
    }

    #[test]
    fn an_empty_query_counts_unless_a_rule_empties_it() {
        assert_ne!(url("/a?"), url("/a"));
        assert_eq!(query(QueryRule::None, "/a?"), "h/a");
        assert_eq!(query(QueryRule::Deny(names(&["x"])), "/a?x=1"), "h/a");
        assert_eq!(query(QueryRule::Allow(names(&["y"])), "/a?x=1"), "h/a");
    }

    #[test]
    fn rules_compare_decoded_names() {
        let deny = QueryRule::Deny(names(&["utm_*", "a b"]));
        assert_eq!(query(deny, "/?utm%5Fsource=1&id=2&%75tm_x&a%20b=1"), "h/?id=2");
        let allow = QueryRule::Allow(names(&["id", "p*"]));
        assert_eq!(query(allow, "/?i%64=2&page=1&x=3&ID=4"), "h/?id=2&page=1");
    }

    /// Parameter cloaking: a proxy that splits at `&` alone drops `utm=1;cb=evil`, an origin that also
    /// splits at `;` obeys `cb`.
    #[test]
    fn a_parameter_behind_a_semicolon_is_keyed() {
        assert_eq!(query(QueryRule::Deny(names(&["utm"])), "/?utm=1;cb=evil"), "h/?utm=1;cb=evil");
        assert_eq!(query(QueryRule::Deny(names(&["utm"])), "/?utm=1;utm=2"), "h/");
        assert_eq!(query(QueryRule::Allow(names(&["id"])), "/?x=1;id=2"), "h/?x=1;id=2");
    }

    #[test]
    fn sorting_keeps_the_order_of_equal_names() {
        let rules = KeyRules { sort_query: true, ..KeyRules::default() };
        assert_eq!(normalise_url("h", "/?b=1&a=2&b=0&a=1", &rules), "h/?a=2&a=1&b=1&b=0");
        assert_eq!(normalise_url("h", "/?a[]=2&a[]=1", &rules), "h/?a[]=2&a[]=1");
        assert_eq!(normalise_url("h", "/?v&u[][n]=a&u%5B][m]=1", &rules), "h/?u[][n]=a&u%5B][m]=1&v");
    }

    #[test]
    fn a_query_is_what_follows_the_first_question_mark() {
        assert_eq!(query(QueryRule::None, "/a?b?c"), "h/a");
        assert_eq!(query(QueryRule::Allow(names(&["b?c"])), "/a?b?c=1"), "h/a?b?c=1");
    }

    #[test]
    fn an_absent_header_is_not_an_empty_one() {
        let rules = KeyRules { headers: vec![ACCEPT_LANGUAGE], ..KeyRules::default() };
        let mut headers = HeaderMap::new();
        let absent = text("h", "/", &headers, &rules);
        headers.insert(ACCEPT_LANGUAGE, HeaderValue::from_static(""));
        assert_ne!(text("h", "/", &headers, &rules), absent);
    }

    #[test]
    fn only_the_named_cookies_count() {
        let rules = KeyRules { cookies: names(&["cur"]), ..KeyRules::default() };
        let with = |cookie: &'static str| {
            let headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_static(cookie))]);
            text("h", "/", &headers, &rules)
        };
        assert_eq!(with("sid=1; cur=eur"), with("cur=eur; sid=2"));
        assert_ne!(with("cur=eur"), with("cur=usd"));
        assert_ne!(with("cur=eur; cur=usd"), with("cur=eur"));
        assert_ne!(with("cur="), with("x=1"));
        assert_eq!(with("cura=1"), with("x=1"));
    }

    #[test]
    fn a_value_cannot_imitate_a_part() {
        let rules = KeyRules { headers: vec![ACCEPT_LANGUAGE], ..KeyRules::default() };
        let with = |values: &[&[u8]]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(ACCEPT_LANGUAGE, HeaderValue::from_bytes(value).unwrap());
            }
            text("h", "/", &headers, &rules)
        };
        assert_ne!(with(&[b"a", b"b"]), with(&[b"av1:b"]));
        assert_ne!(with(&[b"\xff"]), with(&[b"\\xff"]));
        assert_ne!(with(&[b"\\\\"]), with(&[b"\\"]));
        assert_ne!(
            primary_key("a", "http", "b", "/", &HeaderMap::new(), &KeyRules::default()).text,
            primary_key("a1:b", "http", "", "/", &HeaderMap::new(), &KeyRules::default()).text
        );
    }

    fn target() -> impl Strategy<Value = String> {
        "/([a-c./?&=;+%]|%[0-9a-fA-F]{2}|%2[eEfF]|é){0,24}"
    }

    proptest! {
        #[test]
        fn normalising_twice_changes_nothing(target in target()) {
            let once = origin_target(&target).into_owned();
            prop_assert_eq!(origin_target(&once), once.as_str());
        }

        #[test]
        fn normalising_keeps_the_meaning(target in target()) {
            let normal = origin_target(&target).into_owned();
            prop_assert_eq!(
                percent_decode_str(&normal).collect::<Vec<u8>>(),
                percent_decode_str(&target).collect::<Vec<u8>>()
            );
            for delimiter in ['/', '?', '&', '=', ';', '+', '#'] {
                prop_assert_eq!(normal.matches(delimiter).count(), target.matches(delimiter).count());
            }
        }

        #[test]
        fn the_key_and_the_purged_url_agree(target in target(), sort_query: bool) {
            let rules = KeyRules { sort_query, query: QueryRule::Deny(names(&["a"])), ..KeyRules::default() };
            let key = primary_key("s", "http", "H.:80", &target, &HeaderMap::new(), &rules);
            prop_assert_eq!(&key.url, &normalise_url("h", &target, &rules));
            prop_assert_eq!(url_of(&key.text), Some(key.url.clone()));
            let again = primary_key("s", "http", "h", &key.url[1..], &HeaderMap::new(), &rules);
            prop_assert_eq!(again == key, keyed_target(&target, &rules) == key.url[1..]);
        }

        #[test]
        fn different_values_have_different_texts(a in "[a-c:0-9\\\\]{0,6}", b in "[a-c:0-9\\\\]{0,6}") {
            let text = |service: &str, host: &str| {
                primary_key(service, "http", host, "/", &HeaderMap::new(), &KeyRules::default()).text
            };
            prop_assert_eq!(text(&a, "x") == text(&b, "x"), a == b);
        }
    }
}
