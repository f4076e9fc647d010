//! Variables: `$(NAME)`, `$(NAME{key})` and `$(NAME|default)`.

use percent_encoding::percent_decode;

use super::tag::take_while;

/// Anything longer is text, which keeps the search for a variable's end short.
const BYTES_MAX: usize = 512;

/// The request that a template is evaluated for.
pub trait Visitor {
    /// The path and query.
    fn target(&self) -> &str;

    /// A header field, `host` included. The name is in lower case.
    fn field(&self, name: &str) -> Option<&[u8]>;
}

#[derive(Debug)]
pub struct Variable {
    source: Source,
    key: Option<Vec<u8>>,
    default: Vec<u8>,
}

#[derive(Debug)]
enum Source {
    Path,
    Query,
    Field(String),
}

impl Variable {
    /// Takes a variable from the start of `text`. Other uses of `$(`, such as jQuery's, are none.
    pub fn read(text: &mut &[u8]) -> Option<Self> {
        let window = &text[..text.len().min(BYTES_MAX)];
        let mut rest = window.strip_prefix(b"$(")?;
        let name = take_while(&mut rest, |byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
        let source = match str::from_utf8(name).ok()? {
            "REQUEST_PATH" => Source::Path,
            "QUERY_STRING" => Source::Query,
            name => Source::Field(name.strip_prefix("HTTP_")?.to_ascii_lowercase().replace('_', "-")),
        };
        let mut variable = Self { source, key: None, default: Vec::new() };
        if let Some(after) = rest.strip_prefix(b"{") {
            rest = after;
            variable.key = Some(word(&mut rest, b'}')?.to_vec());
            rest = rest.strip_prefix(b"}")?;
        }
        if let Some(after) = rest.strip_prefix(b"|") {
            rest = after;
            variable.default = word(&mut rest, b')')?.to_vec();
        }
        *text = &text[window.len() - rest.strip_prefix(b")")?.len()..];
        Some(variable)
    }

    pub fn is_personal(&self) -> bool {
        matches!(&self.source, Source::Field(name) if name != "host")
    }

    /// The delimiters that belong to the value, where that is a part of a URL already.
    pub fn kept_in_urls(&self) -> &'static [u8] {
        match &self.source {
            Source::Path => b"/%",
            Source::Query if self.key.is_none() => b"&=%+",
            Source::Field(name) if name == "host" => b":[]",
            _ => b"",
        }
    }

    pub fn value(&self, visitor: &dyn Visitor) -> Vec<u8> {
        self.find(visitor).filter(|value| !value.is_empty()).unwrap_or_else(|| self.default.clone())
    }

    fn find(&self, visitor: &dyn Visitor) -> Option<Vec<u8>> {
        let (path, query) = visitor.target().split_once('?').unwrap_or((visitor.target(), ""));
        match (&self.source, &self.key) {
            (Source::Path, _) => Some(path.into()),
            (Source::Query, None) => Some(query.into()),
            (Source::Query, Some(key)) => {
                let value = member(query.as_bytes(), b'&', key)?;
                let spaced: Vec<u8> =
                    value.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
                Some(percent_decode(&spaced).collect())
            }
            (Source::Field(name), key) => match (name.as_str(), visitor.field(name)?, key) {
                ("authorization", ..) => None,
                (_, value, None) => Some(value.to_vec()),
                ("cookie", cookies, Some(key)) => member(cookies, b';', key).map(<[u8]>::to_vec),
                ("accept-language", languages, Some(key)) => lists(languages, key).then(|| b"true".to_vec()),
                _ => None,
            },
        }
    }
}

/// Takes a string in single quotes, or else all up to `end`.
pub fn word<'a>(text: &mut &'a [u8], end: u8) -> Option<&'a [u8]> {
    let Some(mut rest) = text.strip_prefix(b"'") else { return Some(take_while(text, |byte| byte != end)) };
    let quoted = take_while(&mut rest, |byte| byte != b'\'');
    *text = rest.strip_prefix(b"'")?;
    Some(quoted)
}

fn member<'a>(pairs: &'a [u8], separator: u8, key: &[u8]) -> Option<&'a [u8]> {
    pairs
        .split(|byte| *byte == separator)
        .find_map(|pair| pair.trim_ascii().strip_prefix(key)?.strip_prefix(b"="))
}

/// Whether `Accept-Language` names this language, with any region.
fn lists(languages: &[u8], wanted: &[u8]) -> bool {
    languages.split(|byte| *byte == b',').any(|member| {
        member.trim_ascii().split_at_checked(wanted.len()).is_some_and(|(start, rest)| {
            start.eq_ignore_ascii_case(wanted) && matches!(rest.first(), None | Some(b'-' | b';' | b' '))
        })
    })
}
