//! The parsers of bodies. Each reads its input once, without recursion, and keeps what it read before an error.

pub mod json;
pub mod multipart;
pub mod xml;

use std::borrow::Cow;

use crate::{Limit, language::Variable, transformation::Transformation};

/// The names of JSON repeat their parents' names, so all names together have a limit of their own.
const NAME_BYTES_MIN: usize = 256 << 10;
const NAME_BYTES_PER_BYTE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    UrlEncoded,
    Multipart,
    Json,
    Xml,
}

impl Format {
    pub const ALL: [Self; 4] = [Self::UrlEncoded, Self::Multipart, Self::Json, Self::Xml];

    pub fn name(self) -> &'static str {
        ["URLENCODED", "MULTIPART", "JSON", "XML"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// This is no error in a truncated body.
    Incomplete,
    Malformed(&'static str),
    Exceeded(Limit),
}

#[derive(Debug, PartialEq, Eq)]
pub struct Item<'a> {
    pub variable: Variable,
    pub name: Cow<'a, [u8]>,
    pub value: Cow<'a, [u8]>,
}

/// What a parser found.
#[derive(Debug)]
pub struct Items<'a> {
    pub items: Vec<Item<'a>>,
    pub file_bytes: usize,
    count_left: usize,
    name_bytes_left: usize,
}

impl<'a> Items<'a> {
    pub fn new(count_max: usize, input: &[u8]) -> Self {
        let name_bytes_left = NAME_BYTES_MIN + NAME_BYTES_PER_BYTE * input.len();
        Self { items: Vec::new(), file_bytes: 0, count_left: count_max, name_bytes_left }
    }

    pub fn parse(&mut self, format: Format, content_type: &[u8], body: &'a [u8]) -> Result<(), Error> {
        match format {
            _ if body.is_empty() => Ok(()),
            Format::UrlEncoded => self.parse_form(body),
            Format::Multipart => multipart::parse(content_type, body, self),
            Format::Json => json::parse(body, self),
            Format::Xml => xml::parse(body, self),
        }
    }

    fn parse_form(&mut self, form: &'a [u8]) -> Result<(), Error> {
        let decode = |text: &'a [u8]| match memchr::memchr2(b'%', b'+', text) {
            Some(_) => Cow::Owned(Transformation::UrlDecode.apply(text)),
            None => Cow::Borrowed(text),
        };
        form.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).try_for_each(|pair| {
            let (name, value) = split(pair, b'=').unwrap_or((pair, b""));
            self.add(Variable::Args, decode(name), decode(value))
        })
    }

    fn add(&mut self, variable: Variable, name: Cow<'a, [u8]>, value: Cow<'a, [u8]>) -> Result<(), Error> {
        // A part counts once, whatever its headers.
        let count = usize::from(variable != Variable::MultipartPartHeaders);
        let too_many = Error::Exceeded(Limit::Arguments);
        self.count_left = self.count_left.checked_sub(count).ok_or(too_many)?;
        self.name_bytes_left = self.name_bytes_left.checked_sub(name.len()).ok_or(too_many)?;
        self.items.push(Item { variable, name, value });
        Ok(())
    }
}

pub fn split(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    memchr::memchr(separator, text).map(|at| (&text[..at], &text[at + 1..]))
}

/// The input that a parser has not read yet.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn peek(&self) -> Result<u8, Error> {
        self.0.first().copied().ok_or(Error::Incomplete)
    }

    fn next(&mut self) -> Result<u8, Error> {
        self.0.split_off_first().copied().ok_or(Error::Incomplete)
    }

    fn skip(&mut self, text: &[u8]) -> bool {
        self.0.strip_prefix(text).map(|rest| self.0 = rest).is_some()
    }

    /// Skips a text that may be absent, and that cannot end a body.
    fn allow(&mut self, text: &[u8]) -> Result<(), Error> {
        if !self.skip(text) && text.starts_with(self.0) { Err(Error::Incomplete) } else { Ok(()) }
    }

    fn expect(&mut self, text: &[u8], otherwise: &'static str) -> Result<(), Error> {
        match self.skip(text) {
            true => Ok(()),
            false if text.starts_with(self.0) => Err(Error::Incomplete),
            false => Err(Error::Malformed(otherwise)),
        }
    }

    fn take_while(&mut self, test: impl Fn(u8) -> bool) -> &'a [u8] {
        let taken;
        (taken, self.0) = self.0.split_at(self.0.iter().take_while(|byte| test(**byte)).count());
        taken
    }

    fn skip_spaces(&mut self) {
        self.0 = self.0.trim_ascii_start();
    }

    /// Also passes the end. Without it, nothing is read.
    fn take_until(&mut self, end: &[u8]) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at(memchr::memmem::find(self.0, end).ok_or(Error::Incomplete)?);
        self.0 = &rest[end.len()..];
        Ok(taken)
    }
}
