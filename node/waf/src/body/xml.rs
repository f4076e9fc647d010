//! Reads XML into the joined text of all elements, and the values of all attributes.
//!
//! A document that declares entities is an error, so nothing expands, and no text hides from the rules in an entity.

use super::{Cursor, Error, Items};
use crate::{Limit, language::Variable};

const DEPTH_MAX: usize = 256;
/// The encodings in which ASCII stands for itself.
const ENCODINGS: [&str; 5] = ["utf-8", "utf8", "us-ascii", "iso-8859-", "windows-125"];

pub fn parse<'a>(body: &'a [u8], items: &mut Items<'a>) -> Result<(), Error> {
    let mut text = Vec::new();
    let outcome = document(&mut Cursor(body), &mut text, items);
    items.items.push(super::Item {
        variable: Variable::XmlText,
        name: Default::default(),
        value: text.into(),
    });
    outcome
}

fn document<'a>(input: &mut Cursor<'a>, text: &mut Vec<u8>, items: &mut Items<'a>) -> Result<(), Error> {
    let (mut open, mut has_root) = (Vec::new(), false);
    input.allow("\u{feff}".as_bytes())?;
    loop {
        if open.is_empty() {
            input.skip_spaces();
            if has_root && input.0.is_empty() {
                return Ok(());
            }
        } else {
            characters(input, b'<', text)?;
        }
        input.expect(b"<", "XML: text is outside the root")?;
        if input.skip(b"?") {
            check_encoding(input.take_until(b"?>")?)?;
        } else if input.skip(b"!") {
            declaration(input, text)?;
        } else if input.skip(b"/") {
            if Some(input.take_until(b">")?.trim_ascii_end()) != open.pop() {
                return Err(Error::Malformed("XML: an end tag does not match"));
            }
        } else if has_root && open.is_empty() {
            return Err(Error::Malformed("XML: there is a second root"));
        } else if open.len() == DEPTH_MAX {
            return Err(Error::Exceeded(Limit::Depth));
        } else {
            has_root = true;
            open.extend(start_tag(input, items)?);
        }
    }
}

fn check_encoding(instruction: &[u8]) -> Result<(), Error> {
    let mut input = Cursor(instruction);
    if input.take_while(|byte| !byte.is_ascii_whitespace()) == b"xml" && input.take_until(b"encoding").is_ok()
    {
        input.take_while(|byte| !byte.is_ascii_alphanumeric());
        let name = input.0.to_ascii_lowercase();
        if !ENCODINGS.iter().any(|known| name.starts_with(known.as_bytes())) {
            return Err(Error::Malformed("XML: the encoding is not supported"));
        }
    }
    Ok(())
}

/// What follows `<!`.
fn declaration(input: &mut Cursor, text: &mut Vec<u8>) -> Result<(), Error> {
    const INVALID: &str = "XML: a declaration is invalid";
    match input.peek()? {
        b'-' => {
            input.expect(b"--", INVALID)?;
            input.take_until(b"-->").map(drop)
        }
        b'[' => {
            input.expect(b"[CDATA[", INVALID)?;
            let data = input.take_until(b"]]>");
            text.extend(data.unwrap_or(input.0));
            data.map(drop)
        }
        _ => {
            input.expect(b"DOCTYPE", INVALID)?;
            loop {
                match input.next()? {
                    b'>' => return Ok(()),
                    b'[' => return Err(Error::Malformed("XML: the document type has declarations")),
                    quote @ (b'"' | b'\'') => _ = input.take_until(&[quote])?,
                    _ => {}
                }
            }
        }
    }
}

/// Returns the name of the element, unless it is empty.
fn start_tag<'a>(input: &mut Cursor<'a>, items: &mut Items<'a>) -> Result<Option<&'a [u8]>, Error> {
    const INVALID: &str = "XML: a tag is invalid";
    let element = name(input)?;
    loop {
        input.skip_spaces();
        if input.skip(b">") {
            return Ok(Some(element));
        } else if input.skip(b"/") {
            return input.expect(b">", INVALID).map(|()| None);
        }
        let attribute = name(input)?;
        input.skip_spaces();
        input.expect(b"=", INVALID)?;
        input.skip_spaces();
        let quote @ (b'"' | b'\'') = input.next()? else { return Err(Error::Malformed(INVALID)) };
        let mut value = Vec::new();
        let outcome = characters(input, quote, &mut value);
        if attribute != b"xmlns" && !attribute.starts_with(b"xmlns:") {
            items.add(Variable::XmlAttributes, Default::default(), value.into())?;
        }
        outcome?;
        input.expect(&[quote], INVALID)?;
    }
}

fn name<'a>(input: &mut Cursor<'a>) -> Result<&'a [u8], Error> {
    if !matches!(input.peek()?, b'A'..=b'Z' | b'a'..=b'z' | b'_' | b':' | 0x80..) {
        return Err(Error::Malformed("XML: a name is invalid"));
    }
    Ok(input.take_while(|byte| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':' | b'-' | b'.' | 0x80..)
    }))
}

/// Reads up to `end` or `<`, and resolves references.
fn characters(input: &mut Cursor, end: u8, out: &mut Vec<u8>) -> Result<(), Error> {
    loop {
        out.extend(input.take_while(|byte| byte != end && !matches!(byte, b'<' | b'&' | 0..0x20)));
        match input.peek()? {
            b'&' => out.extend(reference(input)?.encode_utf8(&mut [0; 4]).as_bytes()),
            // XML 1.0 sections 2.11 and 3.3.3.
            space @ (b'\t' | b'\n' | b'\r') => {
                _ = input.skip(b"\r\n") || input.skip(&[space]);
                out.push(match space {
                    _ if end != b'<' => b' ',
                    b'\t' => b'\t',
                    _ => b'\n',
                });
            }
            0..0x20 => return Err(Error::Malformed("XML: the text has a control character")),
            _ => return Ok(()),
        }
    }
}

fn reference(input: &mut Cursor) -> Result<char, Error> {
    const INVALID: &str = "XML: a reference is invalid";
    input.next()?;
    let name = input.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'#');
    input.expect(b";", INVALID)?;
    let numeric =
        |digits, radix| char::from_u32(u32::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()?);
    let character = match name {
        b"lt" => Some('<'),
        b"gt" => Some('>'),
        b"amp" => Some('&'),
        b"quot" => Some('"'),
        b"apos" => Some('\''),
        [b'#', b'x', digits @ ..] => numeric(digits, 16),
        [b'#', digits @ ..] => numeric(digits, 10),
        _ => None,
    };
    character.ok_or(Error::Malformed(INVALID))
}
