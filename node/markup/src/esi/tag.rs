//! The syntax of one ESI tag.

use memchr::memchr;

const ENTITIES: [(&str, u8); 5] =
    [("&amp;", b'&'), ("&lt;", b'<'), ("&gt;", b'>'), ("&quot;", b'"'), ("&apos;", b'\'')];

pub struct Tag<'a> {
    /// Without `esi:`.
    pub name: &'a [u8],
    /// Whether it ends with `/>`.
    pub is_empty: bool,
    attributes: Vec<(&'a [u8], &'a [u8])>,
}

impl<'a> Tag<'a> {
    /// Reads what follows `<esi:` or `</esi:`, and returns the text after the tag. A malformed tag is `None`, and ends at the
    /// next `>`.
    pub fn read(mut text: &'a [u8]) -> (Option<Self>, &'a [u8]) {
        let tag = Self::read_to_end(&mut text);
        (tag, memchr(b'>', text).map_or(&[][..], |end| &text[end + 1..]))
    }

    fn read_to_end(text: &mut &'a [u8]) -> Option<Self> {
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_:.".contains(&byte);
        let mut tag = Self { name: take_while(text, is_name), is_empty: false, attributes: Vec::new() };
        loop {
            *text = text.trim_ascii_start();
            if text.starts_with(b">") || text.starts_with(b"/>") {
                return Some(Self { is_empty: text[0] == b'/', ..tag });
            }
            let name = Some(take_while(text, is_name)).filter(|name| !name.is_empty())?;
            let Some(rest) = text.strip_prefix(b"=") else { continue };
            *text = rest;
            let value = match *text.first()? {
                quote @ (b'"' | b'\'') => {
                    *text = &text[1..];
                    // Only a condition may contain `>`, so a forgotten quote does not swallow the page.
                    let value = take_while(text, |byte| byte != quote && (byte != b'>' || name == b"test"));
                    *text = text.strip_prefix(&[quote])?;
                    value
                }
                _ => {
                    let value = take_while(text, |byte| !byte.is_ascii_whitespace() && byte != b'>');
                    text.first().filter(|next| **next != b'>' && !value.is_empty())?;
                    value
                }
            };
            if matches!(name, b"src" | b"alt" | b"onerror" | b"test") {
                tag.attributes.iter().all(|(known, _)| *known != name).then_some(())?;
                tag.attributes.push((name, value));
            }
        }
    }

    /// The value, with XML's named entities decoded.
    pub fn attribute(&self, name: &str) -> Option<Vec<u8>> {
        let mut rest = self.attributes.iter().find(|(known, _)| *known == name.as_bytes())?.1;
        let mut value = Vec::with_capacity(rest.len());
        while let Some(first) = rest.first() {
            let entity = ENTITIES.iter().find(|(entity, _)| rest.starts_with(entity.as_bytes()));
            let (length, byte) = entity.map_or((1, *first), |(entity, byte)| (entity.len(), *byte));
            value.push(byte);
            rest = &rest[length..];
        }
        Some(value)
    }
}

pub fn take_while<'a>(text: &mut &'a [u8], is_taken: impl Fn(u8) -> bool) -> &'a [u8] {
    let (taken, rest) = text.split_at(text.iter().position(|byte| !is_taken(*byte)).unwrap_or(text.len()));
    *text = rest;
    taken
}
