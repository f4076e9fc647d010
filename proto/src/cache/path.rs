//! The ways in which origins may read a path, and the one comparison of paths that all rules use.
//!
//! Origins disagree on whether `/static/..%2faccount` lies below `/static/`, and on whether `//cart` is `/cart`. The
//! edge cannot know which kind it serves. So a rule that permits something, such as a lifetime, must match
//! [every](Readings::all) reading, and a rule that protects, such as a bypass, applies if [any](Readings::any) does.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::key;

/// A path with more readings, or more bytes in all of them, counts as one that may mean anything.
const READINGS_MAX: usize = 64;
const BYTES_MAX: usize = 32 << 10;

/// What an origin, or a proxy in front of it, may do to a path: any of these, in any order, and more than once.
const STEPS: [fn(&str) -> String; 7] = [
    decode,
    // WHATWG URL parsers find dot segments in escapes, and leave `%2F` alone.
    |path| path.replace("%2E", ".").replace("%2e", "."),
    // IIS takes a backslash for a slash.
    |path| path.replace('\\', "/"),
    strip_parameters,
    merge_slashes,
    remove_dot_segments,
    // A proxy that decodes a path may pass on what then ends it.
    |path| path.split(['?', '#', '\0', '\n']).next().unwrap_or_default().to_owned(),
];

/// All readings of one request target. An ordinary path has one, and costs no allocation.
#[derive(Debug)]
pub struct Readings<'a> {
    target: Cow<'a, str>,
    /// The length of the target's path.
    path_bytes: usize,
    /// Empty if the path of `target` is its only reading.
    paths: Vec<String>,
    is_complete: bool,
}

/// One reading of a path. Escapes are decoded, except for those that may change its structure.
#[derive(Clone, Copy, Debug)]
pub struct Reading<'a> {
    path: &'a str,
    query: Option<&'a str>,
    /// IIS and Express ignore letter case.
    ignores_case: bool,
}

impl<'a> Readings<'a> {
    /// Targets with the same cache key have the same readings.
    #[inline]
    pub fn of(path_and_query: &'a str) -> Self {
        if let Some(path) = plain_path(path_and_query)
            && key::is_normal(&path_and_query[path.len()..])
        {
            let target = Cow::Borrowed(path_and_query);
            return Self { target, path_bytes: path.len(), paths: Vec::new(), is_complete: true };
        }
        Self::of_any_target(path_and_query)
    }

    #[inline(never)]
    fn of_any_target(path_and_query: &'a str) -> Self {
        let target = key::origin_target(path_and_query);
        let (path, _) = key::split_query(&target);
        let path_bytes = path.len();
        let is_ambiguous = |pair: &[u8]| matches!(pair, [_, b'%' | b';'] | [b'/', b'.' | b'/']);
        if !(path.starts_with(['%', ';']) || path.as_bytes().windows(2).any(is_ambiguous)) {
            return Self { target, path_bytes, paths: Vec::new(), is_complete: true };
        }
        let mut paths = vec![decode_text(path).into_owned()];
        let (mut done, mut bytes) = (0, 0);
        while done < paths.len() && paths.len() <= READINGS_MAX && bytes <= BYTES_MAX {
            for step in STEPS {
                let path = step(&paths[done]);
                if !paths.contains(&path) {
                    bytes += path.len();
                    paths.push(path);
                }
            }
            done += 1;
        }
        Self { target, path_bytes, is_complete: done == paths.len(), paths }
    }

    /// The path, if all origins read it alike but for its letter case. It equals the [`resolved`] path.
    #[inline]
    pub fn only(&self) -> Option<&str> {
        self.paths.is_empty().then(|| &self.target[..self.path_bytes])
    }

    /// The readings that were found, in their own letter case.
    pub fn iter(&self) -> impl Iterator<Item = Reading<'_>> {
        let query = self.target.get(self.path_bytes + 1..);
        let paths = self.only().into_iter().chain(self.paths.iter().map(String::as_str));
        paths.map(move |path| Reading { path, query, ignores_case: false })
    }

    /// Whether these are all. Otherwise the path may mean anything.
    #[inline]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether a condition holds for every origin.
    pub fn all(&self, mut holds: impl FnMut(Reading<'_>) -> bool) -> bool {
        self.is_complete && self.iter().all(|reading| holds(reading) && holds(reading.in_any_case()))
    }

    /// Whether a condition may hold for some origin.
    pub fn any(&self, mut holds: impl FnMut(Reading<'_>) -> bool) -> bool {
        !self.all(|reading| !holds(reading))
    }
}

impl<'a> Reading<'a> {
    /// The reading of a path that is [`resolved`] already.
    #[inline]
    pub fn of_resolved(path: &'a str) -> Self {
        Self { path, query: None, ignores_case: false }
    }

    /// The reading of an origin that ignores letter case.
    #[inline]
    pub fn in_any_case(self) -> Self {
        Self { ignores_case: true, ..self }
    }

    #[inline]
    pub fn with_query(self, query: Option<&'a str>) -> Self {
        Self { query, ..self }
    }

    #[inline]
    pub fn path(self) -> &'a str {
        self.path
    }

    /// Whether both readings give the same result for every condition on the path.
    #[inline]
    pub fn is_read_as(self, other: Reading<'_>) -> bool {
        self.ignores_case == other.ignores_case && self.path == other.path
    }

    /// Whether this is the path that a rule names, with or without escapes.
    pub fn is(self, path: &str) -> bool {
        self.equal(self.path, &decode_text(path))
    }

    /// Whether the target begins with a rule's prefix, which may have escapes and the start of a query.
    pub fn starts_with(self, prefix: &str) -> bool {
        // Most prefixes have neither, and most paths differ from them within the first letters.
        let mut letters = self.path.bytes();
        for wanted in prefix.bytes() {
            match letters.next() {
                _ if matches!(wanted, b'%' | b'?') => return self.starts_with_escaped(prefix),
                Some(letter)
                    if letter == wanted || (self.ignores_case && letter.eq_ignore_ascii_case(&wanted)) => {}
                _ => return false,
            }
        }
        true
    }

    fn starts_with_escaped(self, prefix: &str) -> bool {
        if let Some((path, start)) = prefix.split_once('?') {
            return self.is(path) && self.query.is_some_and(|query| query.starts_with(start));
        }
        let prefix = decode_text(prefix);
        self.path.get(..prefix.len()).is_some_and(|start| self.equal(start, &prefix))
    }

    /// Whether the path ends with this, in any letter case.
    pub fn ends_with(self, ending: &str) -> bool {
        let at = self.path.len().checked_sub(ending.len());
        at.and_then(|at| self.path.get(at..)).is_some_and(|end| end.eq_ignore_ascii_case(ending))
    }

    fn equal(self, one: &str, other: &str) -> bool {
        if self.ignores_case { one.eq_ignore_ascii_case(other) } else { one == other }
    }
}

/// The path of a target, if a quick look shows that it is its own only reading.
#[inline]
pub fn plain_path(target: &str) -> Option<&str> {
    static IS_OF_SEGMENT: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte < 128 {
            table[byte as usize] =
                byte.is_ascii_alphanumeric() || matches!(byte, b'+'..=b'.' | b':' | b'@' | b'_' | b'~');
            byte += 1;
        }
        table
    };
    let bytes = target.as_bytes();
    for (at, byte) in bytes.iter().enumerate() {
        if !IS_OF_SEGMENT[usize::from(*byte)] {
            match byte {
                b'/' if !matches!(bytes.get(at + 1), Some(b'/' | b'.')) => {}
                b'?' => return Some(&target[..at]),
                _ => return None,
            }
        }
    }
    Some(target)
}

/// The one reading for choices that neither permit nor protect, such as that of an origin: decoded, without the query,
/// and with dot segments removed.
pub fn resolved(path_and_query: &str) -> String {
    let path = decode(key::split_query(path_and_query).0).replace('\\', "/");
    // Tomcat finds `..` in `..;`.
    let segments = path.split('/').map(|segment| match without_parameters(segment) {
        dots @ ("." | "..") => dots,
        _ => segment,
    });
    remove_dot_segments(&segments.collect::<Vec<_>>().join("/"))
}

/// The path as a browser would send it: with the escapes that it needs, and without dot segments.
pub fn normalised(path_and_query: &str) -> String {
    let target = key::origin_target(path_and_query);
    let segments = key::split_query(&target).0.split('/').map(|segment| match segment {
        "%2E" => ".",
        "%2E%2E" | ".%2E" | "%2E." => "..",
        _ => segment,
    });
    remove_dot_segments(&segments.collect::<Vec<_>>().join("/"))
}

fn decode(path: &str) -> String {
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// Decodes the escapes on whose meaning all origins agree, and writes the others in upper case.
fn decode_text(path: &str) -> Cow<'_, str> {
    let Some((before, escapes)) = path.split_once('%') else { return path.into() };
    let mut text = before.as_bytes().to_vec();
    for piece in escapes.split('%').map(str::as_bytes) {
        match key::hex(piece) {
            Some(byte) if !b"/\\;?#%.\0\n".contains(&byte) => text.push(byte),
            Some(_) => text.extend([b'%', piece[0].to_ascii_uppercase(), piece[1].to_ascii_uppercase()]),
            None => {
                text.push(b'%');
                text.extend(piece);
                continue;
            }
        }
        text.extend(&piece[2..]);
    }
    String::from_utf8_lossy(&text).into_owned().into()
}

/// Servlet containers ignore `;name=value` in each segment.
fn strip_parameters(path: &str) -> String {
    path.split('/').map(without_parameters).collect::<Vec<_>>().join("/")
}

fn without_parameters(segment: &str) -> &str {
    segment.split(';').next().unwrap_or_default()
}

fn merge_slashes(path: &str) -> String {
    let mut previous = ' ';
    path.chars().filter(|c| std::mem::replace(&mut previous, *c) != '/' || *c != '/').collect()
}

/// RFC 3986 section 5.2.4.
fn remove_dot_segments(path: &str) -> String {
    if !path.contains("/.") {
        return path.to_owned();
    }
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    let is_directory = path.ends_with("/.") || path.ends_with("/..");
    format!("/{}{}", kept.join("/"), if is_directory && !kept.is_empty() { "/" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_path_has_no_other_reading() {
        assert_eq!(plain_path("/img/Logo_v1@2x.png?a=%20//"), Some("/img/Logo_v1@2x.png"));
        for first in ' '..='é' {
            for second in ' '..='é' {
                let target = format!("/{first}{second}61/");
                if let Some(path) = plain_path(&target) {
                    let readings = Readings::of_any_target(&target);
                    assert_eq!(readings.only(), Some(path));
                    assert_eq!(readings.target, Readings::of(&target).target);
                }
            }
        }
    }

    /// Whether a rule with this prefix permits, and whether it protects.
    fn applies(prefix: &str, target: &str) -> (bool, bool) {
        let readings = Readings::of(target);
        (readings.all(|path| path.starts_with(prefix)), readings.any(|path| path.starts_with(prefix)))
    }

    #[test]
    fn a_rule_permits_and_protects_a_path_that_every_origin_finds_below_its_prefix() {
        for (prefix, target) in [
            ("/static/", "/static/a.css?x=/../b"),
            ("/static/", "/%73tatic/a%20b.css"),
            ("/static/", "/static//a/../.b;v=1"),
            ("/static/", "/static/https%3A%2F%2Fa.example%2Fb.png%3Fw%3D100%2525"),
            ("/Static/", "/Static/100%"),
            ("/caf%C3%A9/", "/caf%c3%a9/a"),
            ("/café/", "/caf%C3%A9/a"),
            ("/search?q=", "/search?q=a"),
        ] {
            assert_eq!(applies(prefix, target), (true, true), "{target}");
        }
        for target in ["/", "/carp", "/x/../about", "/a/cart", "/a?/../cart"] {
            assert_eq!(applies("/cart", target), (false, false), "{target}");
        }
    }

    #[test]
    fn a_rule_only_protects_a_path_that_some_origins_find_below_its_prefix() {
        for target in [
            "/a/../b",
            "/a/%2e%2e/b",
            "/a/.%2E/b",
            "/a/..%2fb",
            "/a/..%5cb",
            "/a/..;x/b",
            "/a/%252e%252e/b",
            "/a/x//../../b",
            "/a/x%2fy/%2e%2e/%2e%2e/b",
            "/a%2Fb",
            "/a;x/b",
            "/A/b",
            "//a/b",
            "/./a/b",
            "/x/../a/b",
            "/%2561/b",
        ] {
            assert_eq!(applies("/a/", target), (false, true), "{target}");
        }
    }

    #[test]
    fn a_path_with_too_many_readings_may_mean_anything() {
        let target = format!("/a/%{}2e", "25".repeat(2_000));
        assert_eq!(applies("/a/", &target), (false, true));
        assert_eq!(applies("/b/", &target), (false, true));
        assert!(Readings::of(&target).paths.len() < 20);
    }

    #[test]
    fn the_normalised_path_keeps_the_escapes_that_it_needs() {
        assert_eq!(normalised("/%61/x/%2e%2e/b%2fc%20d?e"), "/a/b%2Fc%20d");
    }

    #[test]
    fn the_resolved_path_is_decoded_and_has_no_dot_segments() {
        for (target, path) in [
            ("/a/../b?c/../d", "/b"),
            ("/static%2F..%2faccount", "/account"),
            ("/static/%2e%2e/account/.", "/account/"),
            ("/../..", "/"),
            ("/static/..;a=b/account", "/account"),
            ("/static/..%5Caccount", "/account"),
            ("/a/.b/..c//d;e", "/a/.b/..c//d;e"),
            ("/caf%C3%A9/%ff", "/café/\u{fffd}"),
            ("*", "*"),
        ] {
            assert_eq!(resolved(target), path, "{target}");
        }
    }
}
