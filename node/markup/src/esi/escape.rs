//! Keeps the value of a variable text, wherever it stands in a page.

use std::io::Write as _;

/// Attributes whose value is a URL, a style sheet or a page.
const URL_ATTRIBUTES: [&str; 10] =
    ["href", "xlink:href", "src", "srcset", "action", "formaction", "poster", "data", "style", "srcdoc"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escape {
    Html,
    /// The result has no delimiter of HTML or CSS either.
    Url,
    /// For a string of JavaScript or JSON.
    Script,
}

impl Escape {
    /// `kept` are delimiters that stay in a URL.
    pub fn apply(self, value: &[u8], kept: &[u8]) -> Vec<u8> {
        let mut text = Vec::with_capacity(value.len());
        // Servers resolve a dot segment even if it is percent-encoded.
        if self == Self::Url && matches!(value, b"." | b"..") {
            return text;
        }
        for (at, &byte) in value.iter().enumerate() {
            // A path that begins with `//` would name another host.
            let is_kept = kept.contains(&byte) && !(at == 1 && value.starts_with(b"//"));
            let written = match self {
                Self::Html if b"&<>\"'`\\".contains(&byte) || byte.is_ascii_control() => {
                    write!(text, "&#{byte};")
                }
                Self::Url if !(byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || is_kept) => {
                    write!(text, "%{byte:02X}")
                }
                Self::Script if byte.is_ascii() && !byte.is_ascii_alphanumeric() => {
                    write!(text, "\\u{byte:04x}")
                }
                _ => text.write_all(&[byte]),
            };
            written.expect("a vector takes all bytes");
        }
        text
    }
}

/// Follows HTML far enough to know which escape a position needs.
pub struct Context {
    state: State,
    /// The names of the current tag and attribute, in lower case.
    tag: Vec<u8>,
    attribute: Vec<u8>,
}

#[derive(Clone, Copy)]
enum State {
    Text,
    TagName,
    /// Whether the attribute's name has ended.
    Attribute(bool),
    BeforeValue,
    /// With the byte that ends it: a quote, or a space.
    Value(u8),
    /// In a script or style, with the matched length of its end tag.
    Raw(usize),
    /// The whole page is a script.
    Script,
}

impl Context {
    pub fn new(is_script: bool) -> Self {
        Self {
            state: if is_script { State::Script } else { State::Text },
            tag: Vec::new(),
            attribute: Vec::new(),
        }
    }

    pub fn escape(&self) -> Escape {
        let is_url = || URL_ATTRIBUTES.iter().any(|name| name.as_bytes() == self.attribute);
        match self.state {
            State::Text => Escape::Html,
            State::Value(_) | State::BeforeValue if self.attribute.starts_with(b"on") => Escape::Script,
            State::Value(b'"' | b'\'') if !is_url() => Escape::Html,
            State::Raw(_) if self.tag == b"script" => Escape::Script,
            State::Script => Escape::Script,
            _ => Escape::Url,
        }
    }

    pub fn advance(&mut self, text: &[u8]) {
        for byte in text {
            self.state = self.next(if byte.is_ascii_whitespace() { b' ' } else { byte.to_ascii_lowercase() });
        }
    }

    fn next(&mut self, byte: u8) -> State {
        match (self.state, byte) {
            (State::Text, b'<') => {
                self.tag.clear();
                State::TagName
            }
            (State::Text | State::Script, _) => self.state,
            (State::Raw(matched), _) => match b"</".iter().chain(&self.tag).nth(matched) {
                None if b" />".contains(&byte) => State::Text,
                Some(expected) if *expected == byte => State::Raw(matched + 1),
                _ => State::Raw(usize::from(byte == b'<')),
            },
            (State::Value(end), _) if byte == end => State::Attribute(true),
            (State::Value(b'"' | b'\''), _) => self.state,
            (State::TagName, b'<') if self.tag.is_empty() => State::TagName,
            (State::TagName, _) if self.tag.is_empty() && !byte.is_ascii_alphabetic() => State::Text,
            (_, b'>') if matches!(&self.tag[..], b"script" | b"style") => State::Raw(0),
            (_, b'>') => State::Text,
            (State::TagName | State::Attribute(_), b' ' | b'/') => State::Attribute(true),
            (State::TagName, _) => {
                self.tag.push(byte);
                State::TagName
            }
            (State::Attribute(_), b'=') | (State::BeforeValue, b' ') => State::BeforeValue,
            (State::Attribute(has_ended), _) => {
                if has_ended {
                    self.attribute.clear();
                }
                self.attribute.push(byte);
                State::Attribute(false)
            }
            (State::BeforeValue, b'"' | b'\'') => State::Value(byte),
            (State::BeforeValue | State::Value(_), _) => State::Value(b' '),
        }
    }
}
