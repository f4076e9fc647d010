//! Reads a pattern in PCRE's syntax, with the options that ModSecurity 3 sets: bytes, `(?s)` and `(?m)`.
//!
//! What no automaton can match becomes a group with a telling name, which [`super::backtrack`] understands.

use std::fmt::Write;

use regex_syntax::{ParserBuilder, hir::Hir};

pub const GROUP: &str = "group";
pub const REFERENCE: &str = "reference";
/// How each look-around opens, and the name of its group.
const LOOK_AROUNDS: [(&str, &str); 4] =
    [("?=", "ahead"), ("?!", "not_ahead"), ("?<=", "behind"), ("?<!", "not_behind")];

/// Also returns whether the pattern has a look-around or a back-reference.
pub fn parse(pattern: &[u8], ignores_case: bool) -> Result<(Hir, bool), String> {
    let mut reader = Reader { rest: pattern, out: String::new(), groups: 0, irregular: 0, atom: None };
    while let Some(byte) = reader.next() {
        reader.item(byte)?;
    }
    let mut parser = ParserBuilder::new();
    parser.unicode(false).utf8(false).dot_matches_new_line(true).multi_line(true).nest_limit(120);
    let hir =
        parser.case_insensitive(ignores_case).build().parse(&reader.out).map_err(|error| match error {
            regex_syntax::Error::Parse(error) => error.kind().to_string(),
            regex_syntax::Error::Translate(error) => error.kind().to_string(),
            error => error.to_string(),
        })?;
    Ok((hir, reader.irregular > 0))
}

/// The kind and the number in the name of a group.
pub fn kind(name: Option<&str>) -> (&str, usize) {
    let mut parts = name.unwrap_or_default().split('.');
    (parts.next().unwrap_or_default(), parts.next().and_then(|number| number.parse().ok()).unwrap_or(0))
}

struct Reader<'a> {
    rest: &'a [u8],
    out: String,
    groups: usize,
    irregular: usize,
    /// Where the last item begins in `out`, if it matches one byte.
    atom: Option<usize>,
}

enum Atom {
    Byte(u8),
    Class(&'static str),
}

impl Reader<'_> {
    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn skip(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text.as_bytes()).map(|rest| self.rest = rest).is_some()
    }

    fn item(&mut self, byte: u8) -> Result<(), String> {
        let start = self.out.len();
        match (byte, self.rest.first().copied()) {
            (b'\\', Some(look @ (b'A' | b'B' | b'b' | b'z'))) => {
                self.next();
                // The group keeps a `{` behind `\b` from being read as a kind of boundary.
                _ = write!(self.out, "(?:\\{})", char::from(look));
            }
            (b'\\', Some(digit @ b'1'..=b'9')) => {
                self.next();
                let group = usize::from(digit - b'0');
                if group > self.groups || self.rest.first().is_some_and(u8::is_ascii_digit) {
                    return Err("a back-reference needs one digit and an earlier group".into());
                }
                self.irregular += 1;
                _ = write!(self.out, "(?P<{REFERENCE}.{group}.{}>)", self.irregular);
            }
            (b'\\', _) => {
                let atom = self.escape()?;
                self.write(&atom);
            }
            (b'[', _) => self.class()?,
            (b'(', _) => self.group()?,
            (b'*' | b'+' | b'?', _) => self.quantifier(&char::from(byte).to_string())?,
            (b'{', Some(b'0'..=b'9')) => {
                let length = self.rest.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b',')).count();
                if self.rest.get(length) == Some(&b'}') {
                    let counts = format!("{{{}", String::from_utf8_lossy(&self.rest[..=length]));
                    self.rest = &self.rest[length + 1..];
                    self.quantifier(&counts)?;
                } else {
                    self.write(&Atom::Byte(byte));
                }
            }
            (b')' | b'|' | b'.' | b'^' | b'$', _) => self.out.push(char::from(byte)),
            _ => self.write(&Atom::Byte(byte)),
        }
        self.atom =
            (!self.out[start..].starts_with(['(', ')', '|', '^', '$', '*', '+', '?', '{'])).then_some(start);
        Ok(())
    }

    /// A possessive `a*+` becomes `a*(?!a)`.
    fn quantifier(&mut self, text: &str) -> Result<(), String> {
        let atom = self.atom.map(|start| self.out[start..].to_owned());
        self.out.push_str(text);
        if self.skip("+") {
            let atom = atom.filter(|_| matches!(text, "*" | "+"));
            let atom = atom.ok_or("only `*` and `+` behind one character can be possessive")?;
            self.irregular += 1;
            _ = write!(self.out, "(?P<not_ahead.{}>{atom})", self.irregular);
        }
        Ok(())
    }

    fn group(&mut self) -> Result<(), String> {
        if let Some((_, name)) = LOOK_AROUNDS.iter().find(|(opening, _)| self.skip(opening)) {
            self.irregular += 1;
            _ = write!(self.out, "(?P<{name}.{}>", self.irregular);
        } else if self.skip("?") {
            let (flags, rest) =
                self.rest.split_at(self.rest.iter().take_while(|c| b"ims-".contains(c)).count());
            if !matches!(rest.first(), Some(b':' | b')')) {
                return Err("this kind of group is not supported".into());
            }
            _ = write!(self.out, "(?{}{}", String::from_utf8_lossy(flags), char::from(rest[0]));
            self.rest = &rest[1..];
        } else {
            self.groups += 1;
            _ = write!(self.out, "(?P<{GROUP}.{}>", self.groups);
        }
        Ok(())
    }

    fn class(&mut self) -> Result<(), String> {
        let opening = if self.skip("^") { "[^" } else { "[" };
        self.out.push_str(opening);
        loop {
            let atom = self.member()?;
            self.write(&atom);
            if matches!((atom, self.rest), (Atom::Byte(_), [b'-', end, ..]) if *end != b']') {
                self.next();
                let end = self.member()?;
                self.out.push_str(if matches!(end, Atom::Byte(_)) { "-" } else { "\\-" });
                self.write(&end);
            }
            if self.skip("]") {
                self.out.push(']');
                return Ok(());
            }
        }
    }

    fn member(&mut self) -> Result<Atom, String> {
        const NAMED: [&str; 13] = [
            "[:alnum:]",
            "[:alpha:]",
            "[:ascii:]",
            "[:blank:]",
            "[:cntrl:]",
            "[:digit:]",
            "[:graph:]",
            "[:lower:]",
            "[:print:]",
            "[:punct:]",
            "[:space:]",
            "[:upper:]",
            "[:xdigit:]",
        ];
        if let Some(named) = NAMED.iter().find(|named| self.skip(named)) {
            return Ok(Atom::Class(named));
        }
        match self.next().ok_or("a character class is not closed")? {
            b'\\' => self.escape(),
            byte => Ok(Atom::Byte(byte)),
        }
    }

    fn escape(&mut self) -> Result<Atom, String> {
        Ok(match self.next().ok_or("the pattern ends with a backslash")? {
            b'd' => Atom::Class(r"\d"),
            b'D' => Atom::Class(r"\D"),
            b's' => Atom::Class(r"\s"),
            b'S' => Atom::Class(r"\S"),
            b'w' => Atom::Class(r"\w"),
            b'W' => Atom::Class(r"\W"),
            b'h' => Atom::Class(r"[\t \xa0]"),
            b'v' => Atom::Class(r"[\n-\r\x85]"),
            b'a' => Atom::Byte(7),
            b'b' => Atom::Byte(8),
            b'e' => Atom::Byte(27),
            b'f' => Atom::Byte(12),
            b'n' => Atom::Byte(b'\n'),
            b'r' => Atom::Byte(b'\r'),
            b't' => Atom::Byte(b'\t'),
            b'0' => Atom::Byte(self.number(8, 2)?),
            b'x' if self.skip("{") => {
                let byte = self.number(16, 6)?;
                self.skip("}").then_some(Atom::Byte(byte)).ok_or("`\\x{` is not closed")?
            }
            b'x' => Atom::Byte(self.number(16, 2)?),
            byte if byte.is_ascii_alphanumeric() => {
                return Err(format!("`\\{}` is not supported", char::from(byte)));
            }
            byte => Atom::Byte(byte),
        })
    }

    fn number(&mut self, radix: u32, digits_max: usize) -> Result<u8, String> {
        let digits = self.rest.iter().take(digits_max).map_while(|digit| char::from(*digit).to_digit(radix));
        let (number, count) =
            digits.fold((0, 0), |(number, count), digit| (number * radix + digit, count + 1));
        self.rest = &self.rest[count..];
        u8::try_from(number).map_err(|_| "a character is not a byte".into())
    }

    fn write(&mut self, atom: &Atom) {
        match atom {
            Atom::Byte(byte) if byte.is_ascii_alphanumeric() => self.out.push(char::from(*byte)),
            Atom::Byte(byte) => _ = write!(self.out, "\\x{byte:02x}"),
            Atom::Class(class) => self.out.push_str(class),
        }
    }
}
