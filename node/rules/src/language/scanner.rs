//! The words, symbols and strings of an expression.

/// The text that is left, which never begins with a space.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a>(pub &'a str);

/// How a string in double quotes treats a backslash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Escapes {
    /// `\"`, `\\`, `\x20` and `\040` are decoded, and any other backslash stays.
    All,
    /// The same, but any other backslash is an error, as at Cloudflare.
    Strict,
    /// Only `\"` is, since a pattern has escapes of its own. A quote between brackets needs none.
    Quotes,
    None,
}

/// Writes text as a string of the language that stands for exactly this text, also as a pattern.
pub fn quote(text: &str) -> String {
    if !text.contains(['"', '\\']) {
        return format!("\"{text}\"");
    }
    let mut marks = String::new();
    while text.contains(&format!("\"{marks}")) {
        marks.push('#');
    }
    format!("r{marks}\"{text}\"{marks}")
}

impl<'a> Scanner<'a> {
    /// The name or keyword that comes next.
    pub fn word(self) -> &'a str {
        self.0.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '.')).next().unwrap_or_default()
    }

    pub fn keyword(&mut self, keyword: &str) -> bool {
        self.word().eq_ignore_ascii_case(keyword) && self.symbol(self.word())
    }

    pub fn symbol(&mut self, symbol: &str) -> bool {
        self.0.starts_with(symbol) && self.take(symbol.len()) == symbol
    }

    pub fn require(&mut self, symbol: &str) -> Result<(), String> {
        if self.symbol(symbol) { Ok(()) } else { Err(self.expected(&format!("`{symbol}`"))) }
    }

    pub fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest.trim_start();
        taken
    }

    /// A value without quotes, which ends at a space or at one of `ends`.
    pub fn bare(&mut self, ends: &[char]) -> Result<&'a str, String> {
        let end = self.0.find(|c: char| c.is_whitespace() || ends.contains(&c));
        match [end, self.0.find("&&"), self.0.find("||")].into_iter().flatten().min().unwrap_or(self.0.len())
        {
            0 => Err(self.expected("a value")),
            length => Ok(self.take(length)),
        }
    }

    /// The string that comes next, if one does.
    pub fn string(&mut self, escapes: Escapes) -> Result<Option<Vec<u8>>, String> {
        let marks =
            self.0.strip_prefix('r').map(|rest| &rest[..rest.len() - rest.trim_start_matches('#').len()]);
        let (start, end) = match (marks, self.0.chars().next()) {
            (Some(marks), _) if self.0[1 + marks.len()..].starts_with('"') => {
                (marks.len() + 2, format!("\"{marks}"))
            }
            (_, Some(quote @ ('"' | '\''))) if escapes == Escapes::None => (1, quote.to_string()),
            (_, Some('"')) => return self.escaped(escapes).map(Some),
            _ => return Ok(None),
        };
        let length = self.0[start..].find(&end).ok_or("a quote is not closed")?;
        Ok(Some(self.take(start + length + end.len())[start..start + length].into()))
    }

    fn escaped(&mut self, escapes: Escapes) -> Result<Vec<u8>, String> {
        let (mut text, mut rest, mut is_in_class) = (Vec::new(), &self.0.as_bytes()[1..], false);
        loop {
            rest = match rest {
                [] => return Err("a quote is not closed".to_owned()),
                [b'"', rest @ ..] if !is_in_class => {
                    self.take(self.0.len() - rest.len());
                    return Ok(text);
                }
                [b'\\', byte @ (b'\\' | b'[' | b']'), rest @ ..] if escapes == Escapes::Quotes => {
                    text.extend([b'\\', *byte]);
                    rest
                }
                [byte @ (b'[' | b']'), rest @ ..] if escapes == Escapes::Quotes => {
                    is_in_class = *byte == b'[';
                    text.push(*byte);
                    rest
                }
                [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..]
                    if escapes != Escapes::Quotes =>
                {
                    text.push(
                        [high, middle, low].into_iter().fold(0, |byte, digit| byte * 8 + (digit - b'0')),
                    );
                    rest
                }
                [b'\\', b'x', high, low, rest @ ..] if escapes != Escapes::Quotes => {
                    text.extend(
                        hex::decode([*high, *low]).map_err(|_| "`\\x` needs two hexadecimal digits")?,
                    );
                    rest
                }
                [b'\\', byte, ..] if escapes == Escapes::Strict && !b"\"\\".contains(byte) => {
                    return Err("a backslash begins no escape".to_owned());
                }
                [b'\\', byte @ (b'"' | b'\\'), rest @ ..] | [byte, rest @ ..] => {
                    text.push(*byte);
                    rest
                }
            }
        }
    }

    pub fn expected(self, what: &str) -> String {
        match &self.0[..self.0.floor_char_boundary(40)] {
            "" => format!("{what} is missing at the end"),
            rest => format!("{what} is missing before `{rest}`"),
        }
    }
}
