//! Reads `multipart/form-data` (RFC 7578). Whatever two servers may read differently is an error.

use std::borrow::Cow;

use super::{Cursor, Error, Items, split};
use crate::language::Variable;

const BOUNDARY_BYTES_MAX: usize = 128;
const HEADERS_MAX: usize = 16;

type Parameter<'a> = (&'a [u8], Cow<'a, [u8]>);

pub fn parse<'a>(content_type: &[u8], body: &'a [u8], items: &mut Items<'a>) -> Result<(), Error> {
    let delimiter = delimiter(content_type).ok_or(Error::Malformed("multipart: the boundary is invalid"))?;
    let mut input = Cursor(body);
    input.allow(b"\r\n")?;
    input.expect(&delimiter, "multipart: text precedes the first boundary")?;
    loop {
        const INVALID: &str = "multipart: a boundary is not alone on its line";
        if input.peek()? == b'-' {
            input.expect(b"--", INVALID)?;
            input.skip_spaces();
            return if input.0.is_empty() {
                Ok(())
            } else {
                Err(Error::Malformed("multipart: text follows the end"))
            };
        }
        input.expect(b"\r\n", INVALID)?;
        let (name, file) = head(&mut input, items)?;
        let data = input
            .take_until(&delimiter)
            .and_then(|data| data.strip_suffix(b"\r\n").ok_or(Error::Malformed(INVALID)));
        let value = data.unwrap_or(input.0);
        if let Some(file) = file {
            items.file_bytes += value.len();
            items.add(Variable::Files, name, file)?;
        } else {
            items.add(Variable::Args, name, value.into())?;
        }
        data?;
    }
}

fn delimiter(content_type: &[u8]) -> Option<Vec<u8>> {
    let parameters = parameters(content_type)?.1;
    let mut boundaries =
        parameters.iter().filter(|(name, _)| name.to_ascii_lowercase().starts_with(b"boundary"));
    let (name, boundary) = boundaries.next()?;
    // RFC 2046 section 5.1.1, without the comma, at which some servers end the boundary.
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"'()+_-./:=? ".contains(byte);
    let is_valid = (1..=BOUNDARY_BYTES_MAX).contains(&boundary.len()) && boundary.iter().all(is_allowed);
    let mentions = memchr::memmem::find_iter(&content_type.to_ascii_lowercase(), b"boundary=").count();
    (is_valid && name.eq_ignore_ascii_case(b"boundary") && mentions == 1 && boundaries.next().is_none())
        .then(|| [b"--", &**boundary].concat())
}

/// The name of a part, and that of its file.
type Names<'a> = (Cow<'a, [u8]>, Option<Cow<'a, [u8]>>);

fn head<'a>(input: &mut Cursor<'a>, items: &mut Items<'a>) -> Result<Names<'a>, Error> {
    let mut headers: Vec<(&[u8], &[u8], &[u8])> = Vec::new();
    loop {
        let line = input.take_while(|byte| !matches!(byte, b'\r' | b'\n' | 0));
        input.expect(b"\r\n", "multipart: a header does not end with CRLF")?;
        if line.is_empty() {
            break;
        }
        let header =
            split(line, b':').filter(|(name, _)| !name.is_empty() && name.iter().all(u8::is_ascii_graphic));
        let (name, value) = header.ok_or(Error::Malformed("multipart: a header is invalid"))?;
        if headers.len() == HEADERS_MAX || headers.iter().any(|(other, ..)| other.eq_ignore_ascii_case(name))
        {
            return Err(Error::Malformed("multipart: a part has too many headers, or one twice"));
        }
        headers.push((name, value, line));
    }
    let header = headers.iter().find(|(name, ..)| name.eq_ignore_ascii_case(b"content-disposition"));
    let names = header.and_then(|(_, value, _)| disposition(value));
    let (name, file) =
        names.ok_or(Error::Malformed("multipart: Content-Disposition is missing or invalid"))?;
    for (.., line) in headers {
        items.add(Variable::MultipartPartHeaders, name.clone(), line.into())?;
    }
    Ok((name, file))
}

fn disposition(value: &[u8]) -> Option<Names<'_>> {
    let (kind, parameters) = parameters(value)?;
    let mut values = [None, None, None];
    for (name, value) in parameters {
        let index = ["name", "filename", "filename*"]
            .iter()
            .position(|known| known.as_bytes().eq_ignore_ascii_case(name))?;
        if values[index].replace(value).is_some() {
            return None;
        }
    }
    let [name, file, encoded] = values;
    let file = file.filter(|file| !file.is_empty());
    (kind.eq_ignore_ascii_case(b"form-data") && (encoded.is_none() || file.is_some()))
        .then_some((name?, file))
}

/// Splits a value such as `form-data; name="a"`.
fn parameters(value: &[u8]) -> Option<(&[u8], Vec<Parameter<'_>>)> {
    let (mut input, mut parameters) = (Cursor(value), Vec::new());
    let kind = input.take_while(|byte| byte != b';').trim_ascii();
    while input.skip(b";") && !input.0.trim_ascii().is_empty() {
        let name = input.take_until(b"=").ok()?.trim_ascii();
        input.skip_spaces();
        let value = if input.skip(b"\"") {
            let is_plain = |byte| !matches!(byte, b'"' | b'\\');
            let mut value = Cow::Borrowed(input.take_while(is_plain));
            while input.next().ok()? == b'\\' {
                let byte = if input.skip(b"\"") { b'"' } else { b'\\' };
                _ = byte == b'\\' && input.skip(b"\\");
                value.to_mut().push(byte);
                value.to_mut().extend(input.take_while(is_plain));
            }
            value
        } else if input.peek() == Ok(b'\'') {
            return None;
        } else {
            input.take_while(|byte| !matches!(byte, b';' | b'"' | b' ' | b'\t')).into()
        };
        input.skip_spaces();
        parameters.push((name, value));
    }
    input.0.trim_ascii().is_empty().then_some((kind, parameters))
}
