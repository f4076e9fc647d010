//! The common and combined formats: `[HOST:PORT] CLIENT IDENT USER [TIME] "REQUEST" STATUS BYTES ["REFERER" "AGENT"] ...`.

use std::{borrow::Cow, fmt::Write as _};

use crate::{
    names::{Field, Values},
    record::address,
};

pub(crate) fn parse(line: &str) -> Option<Values> {
    let (start, rest) = line.split_once("] \"")?;
    let (start, time) = start.rsplit_once(" [")?;
    let mut values = Values::new();
    values.set(Field::Time, time);
    read_client(start, &mut values)?;
    let (request, rest) = until(rest, "\" ")?;
    values.set(Field::RequestLine, &unescape(request));
    let mut words = rest.splitn(3, ' ');
    values.set(Field::Status, words.next()?);
    values.set(Field::SentBytes, words.next().map(|bytes| if bytes == "-" { "0" } else { bytes })?);
    let quoted = words.next().and_then(|rest| rest.strip_prefix('"'));
    if let Some((referer, rest)) = quoted.and_then(|rest| until(rest, "\" \"")) {
        values.set(Field::Referer, &unescape(referer));
        values.set(Field::UserAgent, &unescape(until(rest, "\"")?.0));
    }
    Some(values)
}

/// The name of a user may have spaces, so the words are read from the left.
fn read_client(start: &str, values: &mut Values) -> Option<()> {
    let mut words = start.splitn(4, ' ');
    let (first, second, _, more) = (words.next()?, words.next()?, words.next()?, words.next());
    let (name, port) = first.rsplit_once(':').unwrap_or((first, ""));
    let is_host = is_name(name) && port.bytes().all(|byte| byte.is_ascii_digit());
    let is_bare_address = matches!(address(first), Some((_, None)));
    let names_client = address(second).is_some() || (!port.is_empty() && second != "-" && is_name(second));
    if more.is_some() && is_host && !is_bare_address && names_client {
        values.set(Field::Host, name);
        values.set(
            Field::Scheme,
            if port == "443" {
                "https"
            } else if port == "80" {
                "http"
            } else {
                ""
            },
        );
        values.set(Field::Client, second);
    } else if first.ends_with(',') || address(second).is_none() {
        // A server that looks up names logs no address.
        (address(first).is_some() || (is_host && (second == "-" || more.is_none()))).then_some(())?;
        values.set(Field::Client, first);
    } else {
        return None;
    }
    Some(())
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Splits at the first `end` that no backslash escapes.
pub(crate) fn until<'a>(text: &'a str, end: &str) -> Option<(&'a str, &'a str)> {
    let (bytes, first, mut at) = (text.as_bytes(), *end.as_bytes().first()?, 0);
    while at < bytes.len() {
        if bytes[at] == first && bytes[at..].starts_with(end.as_bytes()) {
            return Some((&text[..at], &text[at + end.len()..]));
        }
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    None
}

/// Undoes the escapes of nginx, Apache and JSON. Bytes that are not UTF-8 become `%XX`.
pub(crate) fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let (mut bytes, mut rest) = (Vec::new(), text);
    while let Some((plain, after)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let hex = |digits: usize| u8::from_str_radix(after.get(1..=digits)?, 16).ok();
        let (byte, length) = match after.as_bytes().first() {
            Some(b'x') => hex(2).map(|byte| (byte, 3)),
            Some(b'u') => hex(4).filter(u8::is_ascii).map(|byte| (byte, 5)),
            Some(b'n') => Some((b'\n', 1)),
            Some(b'r') => Some((b'\r', 1)),
            Some(b't') => Some((b'\t', 1)),
            Some(byte @ (b'"' | b'\\')) => Some((*byte, 1)),
            _ => None,
        }
        .unwrap_or((b'\\', 0));
        bytes.push(byte);
        rest = &after[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        chunk.invalid().iter().for_each(|byte| write!(text, "%{byte:02X}").expect("a string takes all"));
    }
    text.into()
}
