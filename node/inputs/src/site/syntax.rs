//! Reads the lines of `_redirects` and `_headers`. What a pattern matches is left to the caller, because hosts differ there.

use http::StatusCode;

/// The host whose reading of the two files applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// For pushed sites.
    Netlify,
    /// For the assets of functions.
    Cloudflare,
}

#[derive(Debug, PartialEq, Eq)]
pub struct RedirectLine<'a> {
    pub from: &'a str,
    pub to: &'a str,
    pub status: StatusCode,
    /// The status ends in `!`.
    pub is_forced: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum HeaderLine<'a> {
    /// The line is the pattern for the fields below it.
    Pattern,
    /// A field to set, or without a value, to remove. The name keeps its spaces.
    Field { name: &'a str, value: Option<&'a str> },
}

/// The numbered lines that are neither empty nor comments.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let numbered =
        (1..).zip(text.lines()).flat_map(|(at, line)| line.split('\r').map(move |line| (at, line.trim())));
    numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

impl Dialect {
    pub fn redirect(self, line: &str) -> Result<RedirectLine<'_>, String> {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let is_netlify = self == Self::Netlify;
        let (from, to, code) = match words[..] {
            [from, to] => (from, to, if is_netlify { "301" } else { "302" }),
            [from, to, code] => (from, to, code),
            _ => return Err("a rule is `/from /to` or `/from /to STATUS`".to_owned()),
        };

        let digits = if is_netlify { code.trim_end_matches('!') } else { code };
        let is_allowed = |status: StatusCode| match status.as_u16() {
            200 | 301..=303 | 307 | 308 => true,
            404 | 410 => is_netlify,
            _ => false,
        };
        match digits.parse() {
            Ok(status) if is_allowed(status) => {
                Ok(RedirectLine { from, to, status, is_forced: digits != code })
            }
            _ if is_netlify => {
                Err(format!("found {code:?}, but a status is 200, 301, 302, 303, 307, 308, 404 or 410"))
            }
            _ => Err("a status is 200, 301, 302, 303, 307 or 308".to_owned()),
        }
    }

    pub fn header(self, line: &str) -> Result<HeaderLine<'_>, &'static str> {
        let is_url = line.starts_with("https://") || (self == Self::Netlify && line.starts_with("http://"));
        if is_url || line.starts_with('/') {
            return Ok(HeaderLine::Pattern);
        }
        if let Some(name) = line.strip_prefix('!') {
            return Ok(HeaderLine::Field { name, value: None });
        }
        let (name, value) = line.split_once(':').ok_or("a line is a path, `Name: value` or `! Name`")?;
        Ok(HeaderLine::Field { name, value: Some(value.trim()) })
    }
}

#[cfg(test)]
mod tests {
    use super::{Dialect::*, *};

    #[test]
    fn lines_keep_their_numbers_without_comments() {
        assert_eq!(Vec::from_iter(lines("# a\r\n\n /b \r/c\n/d")), [(3, "/b"), (3, "/c"), (4, "/d")]);
    }

    #[test]
    fn the_dialects_differ_in_their_statuses() {
        for (line, netlify, cloudflare) in [
            ("/a /b # 307", Some((301, false)), Some((302, false))),
            ("/a /b 308", Some((308, false)), Some((308, false))),
            ("/a /b 200!", Some((200, true)), None),
            ("/a /b 404", Some((404, false)), None),
            ("/a /b 500", None, None),
            ("/a /b 301 Country=de", None, None),
            ("/a", None, None),
        ] {
            let read = |dialect: Dialect| {
                dialect.redirect(line).ok().map(|rule| (rule.status.as_u16(), rule.is_forced))
            };
            assert_eq!([read(Netlify), read(Cloudflare)], [netlify, cloudflare], "{line}");
        }
    }

    #[test]
    fn a_line_of_headers_is_a_pattern_or_an_edit() {
        for dialect in [Netlify, Cloudflare] {
            assert_eq!(dialect.header("/a/:b"), Ok(HeaderLine::Pattern));
            assert_eq!(dialect.header("A: b: c"), Ok(HeaderLine::Field { name: "A", value: Some("b: c") }));
            assert_eq!(dialect.header("!A"), Ok(HeaderLine::Field { name: "A", value: None }));
            assert!(dialect.header("A b").is_err());
            assert_eq!(dialect.header("http://a.test/") == Ok(HeaderLine::Pattern), dialect == Netlify);
        }
    }
}
