//! Reads JSON (RFC 8259) into arguments with ModSecurity's names, such as `json.posts.array_0.title`.
//!
//! Unlike a general parser it keeps repeated keys, lone surrogates, and the start of a string that is cut off.

use std::{borrow::Cow, io::Write};

use super::{Cursor, Error, Items};
use crate::{Limit, language::Variable, transformation::hex};

const DEPTH_MAX: usize = 512;

struct Container {
    name_length: usize,
    /// The number of the next element, in an array.
    index: Option<usize>,
}

pub fn parse<'a>(body: &'a [u8], items: &mut Items<'a>) -> Result<(), Error> {
    let (mut input, mut name, mut open) = (Cursor(body), b"json".to_vec(), Vec::<Container>::new());
    input.allow("\u{feff}".as_bytes())?;
    loop {
        input.skip_spaces();
        let mut is_first = false;
        if let opening @ (b'{' | b'[') = input.peek()? {
            if open.len() == DEPTH_MAX {
                return Err(Error::Exceeded(Limit::Depth));
            }
            input.next()?;
            open.push(Container { name_length: name.len(), index: (opening == b'[').then_some(0) });
            is_first = true;
        } else {
            let mut value = Cow::default();
            let outcome = scalar(&mut input, &mut value);
            items.add(Variable::Args, name.clone().into(), value)?;
            outcome?;
        }
        let container = loop {
            input.skip_spaces();
            match open.last_mut() {
                None if input.0.is_empty() => return Ok(()),
                None => return Err(Error::Malformed("JSON: text follows the value")),
                Some(last) if input.skip(if last.index.is_some() { b"]" } else { b"}" }) => is_first = false,
                Some(last) => break last,
            }
            open.pop();
        };
        if !is_first {
            input.expect(b",", "JSON: a comma is missing")?;
        }
        name.truncate(container.name_length);
        name.push(b'.');
        if let Some(index) = &mut container.index {
            _ = write!(name, "array_{index}");
            *index += 1;
        } else {
            let mut key = Cow::default();
            input.skip_spaces();
            string(&mut input, &mut key)?;
            name.extend_from_slice(&key);
            input.skip_spaces();
            input.expect(b":", "JSON: a colon is missing")?;
        }
    }
}

fn scalar<'a>(input: &mut Cursor<'a>, value: &mut Cow<'a, [u8]>) -> Result<(), Error> {
    const INVALID: &str = "JSON: a value is invalid";
    let start = input.0;
    let digits = |input: &mut Cursor| match input.take_while(|byte| byte.is_ascii_digit()) {
        [] => input.peek().and(Err(Error::Malformed(INVALID))),
        _ => Ok(()),
    };
    match input.peek()? {
        b'"' => return string(input, value),
        b'n' => return input.expect(b"null", INVALID),
        b't' => input.expect(b"true", INVALID)?,
        b'f' => input.expect(b"false", INVALID)?,
        _ => {
            input.skip(b"-");
            if !input.skip(b"0") {
                digits(input)?;
            }
            if input.skip(b".") {
                digits(input)?;
            }
            if input.skip(b"e") || input.skip(b"E") {
                _ = input.skip(b"+") || input.skip(b"-");
                digits(input)?;
            }
        }
    }
    *value = start[..start.len() - input.0.len()].into();
    Ok(())
}

fn string<'a>(input: &mut Cursor<'a>, value: &mut Cow<'a, [u8]>) -> Result<(), Error> {
    let is_plain = |byte| !matches!(byte, b'"' | b'\\' | 0..0x20);
    input.expect(b"\"", "JSON: a key is not a string")?;
    *value = input.take_while(is_plain).into();
    loop {
        let character = match input.next()? {
            b'"' if str::from_utf8(value).is_ok() => return Ok(()),
            b'"' => return Err(Error::Malformed("JSON: a string is not UTF-8")),
            b'\\' => escape(input)?,
            _ => return Err(Error::Malformed("JSON: a string has a control character")),
        };
        value.to_mut().extend(character.encode_utf8(&mut [0; 4]).as_bytes());
        value.to_mut().extend(input.take_while(is_plain));
    }
}

fn escape(input: &mut Cursor) -> Result<char, Error> {
    let invalid = Error::Malformed("JSON: an escape is invalid");
    Ok(match input.next()? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => {
            let mut code = hex(input.0.split_off(..4).ok_or(Error::Incomplete)?, 4).ok_or(invalid)?;
            let low = input.0.strip_prefix(b"\\u").and_then(|digits| hex(digits, 4));
            if let (0xd800..0xdc00, Some(low @ 0xdc00..0xe000)) = (code, low) {
                code = 0x10000 + ((code & 0x3ff) << 10 | low & 0x3ff);
                input.0 = &input.0[6..];
            }
            char::from_u32(code).unwrap_or('?')
        }
        _ => return Err(invalid),
    })
}
