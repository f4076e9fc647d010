//! The fields of a request or response head, in the one form that parsers, rules and encoders share.
//!
//! A `HeaderMap` hashes every name and counts references to every value, which costs more than the rest of a hit.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::{
    cache::packed::{AllLines, Lines},
    http3::fields::FIELD_OVERHEAD,
};

/// The limit of the `http` crate.
const NAME_BYTES_MAX: usize = u16::MAX as usize;

/// Maps each character of a token (RFC 9110 section 5.6.2) to its lower case, and all other bytes to zero.
pub(crate) static TOKEN: [u8; 256] = {
    let (characters, mut table, mut at) =
        (b"abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~", [0; 256], 0);
    while at < characters.len() {
        table[characters[at] as usize] = characters[at];
        table[characters[at].to_ascii_uppercase() as usize] = characters[at];
        at += 1;
    }
    table
};

/// Field lines in order, in one buffer. Only [`parse`](Self::parse) checks them. Other writers keep names in lower case,
/// and apply [`is_name`] and [`is_value`] to foreign input.
#[derive(Clone, Debug, Default)]
pub struct FieldList {
    /// A removed line keeps its text.
    pub(crate) text: Vec<u8>,
    pub(crate) lines: Vec<Line>,
    /// The [`bit`] of every name that was added. Most lookups are for an absent field, and end here.
    names: u128,
    /// So many of the first lines are known to have valid characters. Only the HPACK decoder sets this.
    pub(crate) valid_lines: usize,
}

/// Where a line is in the text. Heads are limited to far less than 4 GiB.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub name: Range<u32>,
    pub value: Range<u32>,
}

/// Why text is not a sequence of HTTP/1.1 field lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineError {
    /// A CR without its LF, or the reverse, or no line end at all.
    LineEnd,
    /// A name that is no token, no colon right after it, or a control character in a value.
    Field,
}

/// Field names in lower case, whose absence from a list usually takes one test.
pub struct NameSet {
    names: &'static [&'static str],
    bits: u128,
}

impl NameSet {
    pub const fn new(names: &'static [&'static str]) -> Self {
        let mut bits = 0;
        let mut rest = names;
        while let [name, others @ ..] = rest {
            bits |= bit(name.as_bytes());
            rest = others;
        }
        Self { names, bits }
    }

    #[inline]
    pub fn contains(&self, name: &[u8]) -> bool {
        self.bits & bit(name) != 0 && self.names.iter().any(|member| member.as_bytes() == name)
    }
}

impl FieldList {
    #[inline]
    pub fn with_capacity(lines: usize, bytes: usize) -> Self {
        Self { text: Vec::with_capacity(bytes), lines: Vec::with_capacity(lines), ..Self::default() }
    }

    /// Reads lines of the form `name ":" OWS value OWS CRLF` (RFC 9112 section 5), and repairs nothing.
    pub fn parse(lines: &[u8]) -> Result<Self, LineError> {
        Self::parse_with_room(lines, 0, 0)
    }

    /// [`Self::parse`] with room for more lines and bytes.
    pub fn parse_with_room(lines: &[u8], more_lines: usize, more_bytes: usize) -> Result<Self, LineError> {
        let mut fields = Self::with_capacity(16 + more_lines, lines.len() + more_bytes);
        fields.text.extend_from_slice(lines);
        let mut start = 0;
        while start < lines.len() {
            let colon = start + lower_token(&mut fields.text[start..]);
            let rest = &lines[colon..];
            let (text, after) = rest.split_at(text_bytes(rest));
            match after {
                [b'\r', b'\n', ..] => {}
                [] | [b'\r' | b'\n', ..] => return Err(LineError::LineEnd),
                _ => return Err(LineError::Field),
            }
            let ([b':', b' ', value @ ..] | [b':', value @ ..]) = text else { return Err(LineError::Field) };
            if !(1..=NAME_BYTES_MAX).contains(&(colon - start)) {
                return Err(LineError::Field);
            }

            // The text has no other whitespace than spaces and tabs.
            let value = value.trim_ascii_start();
            let end = colon + text.len();
            let value_start = end - value.len();
            fields.note(start..colon, value_start..value_start + value.trim_ascii_end().len());
            start = end + 2;
        }
        Ok(fields)
    }

    /// A copy with room for so many more lines and bytes.
    pub fn with_room(&self, lines: usize, bytes: usize) -> Self {
        let mut copy = Self::with_capacity(self.lines.len() + lines, self.text.len() + bytes);
        copy.text.extend_from_slice(&self.text);
        copy.lines.extend_from_slice(&self.lines);
        copy.names = self.names;
        copy
    }

    pub fn clear(&mut self) {
        self.text.clear();
        self.lines.clear();
        (self.names, self.valid_lines) = (0, 0);
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The size that SETTINGS_MAX_HEADER_LIST_SIZE limits.
    #[inline]
    pub fn size(&self) -> usize {
        self.text.len() + self.lines.len() * FIELD_OVERHEAD
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.lines.iter().map(|line| (self.part(&line.name), self.part(&line.value)))
    }

    /// The values of the lines with this name. Lookups are always inlined, which makes the bit of a name a constant.
    #[inline(always)]
    pub fn all(&self, name: impl AsRef<[u8]>) -> impl Iterator<Item = &[u8]> {
        let mut rest = if self.may_have(name.as_ref()) { &self.lines[..] } else { &[] };
        std::iter::from_fn(move || if rest.is_empty() { None } else { self.find(&mut rest, name.as_ref()) })
    }

    /// The first value of a field.
    #[inline(always)]
    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<&[u8]> {
        self.may_have(name.as_ref()).then(|| self.find(&mut &self.lines[..], name.as_ref()))?
    }

    #[inline(always)]
    pub fn has(&self, name: impl AsRef<[u8]>) -> bool {
        self.get(name).is_some()
    }

    /// False only if the list has no field of the set.
    #[inline]
    pub fn may_have_any(&self, set: &NameSet) -> bool {
        self.names & set.bits != 0
    }

    /// Appends a line.
    #[inline]
    pub fn add(&mut self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.append(name.as_ref(), value.as_ref());
    }

    /// Appends a line whose name is in any letter case. It fails if the name is too long for a map.
    #[inline]
    pub fn add_any_case(&mut self, name: &[u8], value: &[u8]) -> Result<(), LineError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(LineError::Field);
        }
        self.text.extend(name.iter().map(|byte| TOKEN[usize::from(*byte)]));
        self.end_line(name.len(), value);
        Ok(())
    }

    /// Appends a line whose value is the concatenation of `parts`.
    #[inline]
    pub fn push(&mut self, name: &[u8], parts: &[&[u8]]) {
        let (start, value) = (self.text.len(), self.text.len() + name.len());
        self.text.extend_from_slice(name);
        parts.iter().for_each(|part| self.text.extend_from_slice(part));
        self.note(start..value, value..self.text.len());
    }

    /// Appends a line whose value `write` appends to the text that it is given.
    #[inline]
    pub(crate) fn add_with(&mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.text.len();
        let colon = start + name.len();
        self.text.extend_from_slice(name.as_bytes());
        self.text.extend_from_slice(b": ");
        write(&mut self.text);
        self.note(start..colon, colon + 2..self.text.len());
        self.text.extend_from_slice(b"\r\n");
    }

    /// Replaces all lines of a field by one.
    #[inline(always)]
    pub fn set(&mut self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.remove(name.as_ref());
        self.add(name, value);
    }

    #[inline(always)]
    pub fn set_number(&mut self, name: impl AsRef<[u8]>, number: u64) {
        self.set(name, itoa::Buffer::new().format(number));
    }

    /// Adds a member to a list, and joins the list's lines into one.
    pub fn add_member(&mut self, name: &str, member: &[u8]) {
        if !self.has(name) {
            return self.add(name, member);
        }
        let members: Vec<_> = self.all(name).filter(|line| !line.is_empty()).chain([member]).collect();
        self.set(name, members.join(&b", "[..]));
    }

    #[inline(always)]
    pub fn remove(&mut self, name: impl AsRef<[u8]>) {
        if self.may_have(name.as_ref()) {
            self.remove_named(name.as_ref());
        }
    }

    /// Removes a field, and returns its first value.
    #[inline(always)]
    pub fn take(&mut self, name: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        let value = self.get(name.as_ref())?.to_vec();
        self.remove_named(name.as_ref());
        Some(value)
    }

    /// Removes the lines whose values fail [`is_value`].
    pub fn remove_invalid_values(&mut self) {
        self.lines.retain(|line| is_value(&self.text[line.value.start as usize..line.value.end as usize]));
    }

    /// Keeps the lines whose names pass.
    #[inline]
    pub fn retain(&mut self, mut is_kept: impl FnMut(&[u8]) -> bool) {
        let text = &self.text[..];
        self.lines.retain(|line| is_kept(&text[line.name.start as usize..line.name.end as usize]));
    }

    /// Writes the lines of an HTTP/1.1 head.
    pub fn write_http1(&self, output: &mut BytesMut) {
        // The adjacent lines that have this form already, and are yet to be written.
        let mut run = 0..0;
        for Line { name, value } in &self.lines {
            // A line without a separator has no line end either.
            let is_written = value.start > name.end && self.text[value.end as usize] == b'\r';
            if is_written && run.end == name.start {
                run.end = value.end + 2;
                continue;
            }
            output.extend_from_slice(self.part(&run));
            run = if is_written { name.start..value.end + 2 } else { 0..0 };
            if !is_written {
                [self.part(name), b": ", self.part(value), b"\r\n"]
                    .iter()
                    .for_each(|part| output.extend_from_slice(part));
            }
        }
        output.extend_from_slice(self.part(&run));
    }

    /// The valid lines as a map, whose values share one allocation.
    pub fn to_map(&self) -> HeaderMap {
        let text = Bytes::copy_from_slice(&self.text);
        let mut headers = HeaderMap::with_capacity(self.len() + 4);
        for Line { name, value } in &self.lines {
            let name = HeaderName::from_lowercase(self.part(name));
            let value = HeaderValue::from_maybe_shared(text.slice(value.start as usize..value.end as usize));
            if let (Ok(name), Ok(value)) = (name, value) {
                headers.append(name, value);
            }
        }
        headers
    }

    /// Applies an edit of lists to a copy of a map.
    pub fn edit_map(headers: &HeaderMap, edit: impl FnOnce(&mut Self)) -> HeaderMap {
        let mut fields = Self::from(headers);
        edit(&mut fields);
        fields.to_map()
    }

    /// Makes a line of two parts of the text.
    #[inline]
    pub(crate) fn note(&mut self, name: Range<usize>, value: Range<usize>) {
        self.names |= bit(&self.text[name.clone()]);
        self.lines.push(Line {
            name: name.start as u32..name.end as u32,
            value: value.start as u32..value.end as u32,
        });
    }

    #[inline]
    pub(crate) fn part(&self, range: &Range<u32>) -> &[u8] {
        &self.text[range.start as usize..range.end as usize]
    }

    /// Writes the line as HTTP/1.1 does, so that [`Self::write_http1`] can copy many lines at once.
    #[inline]
    fn append(&mut self, name: &[u8], value: &[u8]) {
        self.text.extend_from_slice(name);
        self.end_line(name.len(), value);
    }

    /// Completes the line whose name ends the text.
    #[inline(always)]
    fn end_line(&mut self, name_bytes: usize, value: &[u8]) {
        let (start, colon) = (self.text.len() - name_bytes, self.text.len());
        self.text.extend_from_slice(b": ");
        self.text.extend_from_slice(value);
        self.text.extend_from_slice(b"\r\n");
        self.note(start..colon, colon + 2..colon + 2 + value.len());
    }

    /// The value of the first of the `rest` that has this name, which then ends after it.
    fn find(&self, rest: &mut &[Line], name: &[u8]) -> Option<&[u8]> {
        let mut lines = rest.iter();
        let found = lines.find(|line| is_named(&self.text, line, name));
        *rest = lines.as_slice();
        found.map(|line| self.part(&line.value))
    }

    fn remove_named(&mut self, name: &[u8]) {
        self.lines.retain(|line| !is_named(&self.text, line, name));
    }

    #[inline(always)]
    fn may_have(&self, name: &[u8]) -> bool {
        self.names & bit(name) != 0
    }
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>> Extend<(N, V)> for FieldList {
    #[inline]
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, lines: I) {
        lines.into_iter().for_each(|(name, value)| self.add(name, value));
    }
}

impl From<&HeaderMap> for FieldList {
    fn from(headers: &HeaderMap) -> Self {
        headers.iter().collect()
    }
}

impl<N: AsRef<[u8]>, V: AsRef<[u8]>> FromIterator<(N, V)> for FieldList {
    /// Leaves room for the fields that a node adds to an ordinary head.
    #[inline]
    fn from_iter<I: IntoIterator<Item = (N, V)>>(lines: I) -> Self {
        let mut fields = Self::with_capacity(24, 896);
        fields.extend(lines);
        fields
    }
}

impl Lines for FieldList {
    #[inline(always)]
    fn lines<'a>(&'a self, name: &'a HeaderName) -> impl Iterator<Item = &'a [u8]> {
        self.all(name.as_str())
    }

    #[inline(always)]
    fn first<'a>(&'a self, name: &'a HeaderName) -> Option<&'a [u8]> {
        self.get(name.as_str())
    }
}

impl AllLines for FieldList {
    #[inline]
    fn all_lines(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.iter()
    }

    fn to_list(&self) -> Self {
        self.clone()
    }
}

/// Whether this is a token in lower case.
#[inline]
pub fn is_name(name: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.iter().all(|byte| *byte != 0 && TOKEN[usize::from(*byte)] == *byte)
}

/// Whether this has no control character but tabs (RFC 9110 section 5.5).
#[inline]
pub fn is_value(value: &[u8]) -> bool {
    text_bytes(value) == value.len()
}

/// Brings the token at the start of the text into lower case, and returns its length.
#[inline]
fn lower_token(text: &mut [u8]) -> usize {
    const CASE_BITS: u128 = u128::from_ne_bytes([0x20; 16]);
    let mut length = 0;
    if let Some(block) = text.first_chunk_mut() {
        // Most names have only letters and hyphens, and a hyphen has the bit of lower case already.
        let others = mark(block, |byte| !(byte | 0x20).is_ascii_lowercase() & (byte != b'-'));
        let before_others = others.wrapping_sub(1) & !others;
        *block = (u128::from_le_bytes(*block) | (before_others & CASE_BITS)).to_le_bytes();
        length = others.trailing_zeros() as usize / 8;
    }
    for byte in &mut text[length..] {
        match TOKEN[usize::from(*byte)] {
            0 => break,
            lower => *byte = lower,
        }
        length += 1;
    }
    length
}

/// How many of the first bytes may stand in a value.
#[inline]
fn text_bytes(bytes: &[u8]) -> usize {
    let is_control = |byte: u8| ((byte < b' ') & (byte != b'\t')) | (byte == 0x7f);
    let Some(last) = bytes.last_chunk() else {
        return bytes.iter().take_while(|byte| !is_control(**byte)).count();
    };
    let mut rest = bytes;
    while let Some((block, after)) = rest.split_first_chunk() {
        // Unlike `any`, this has no branch for each byte.
        if block.iter().fold(false, |found, byte| found | is_control(*byte)) {
            return bytes.len() - rest.len() + mark(block, is_control).trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    // The last block overlaps bytes that have passed.
    bytes.len() - last.len() + mark(last, is_control).trailing_zeros() as usize / 8
}

/// Sets all bits of the bytes that pass, with the first byte lowest. A test without branches becomes vector instructions.
#[inline(always)]
fn mark(block: &[u8; 16], passes: impl Fn(u8) -> bool) -> u128 {
    let mut marks = [0; 16];
    for (mark, byte) in marks.iter_mut().zip(block) {
        *mark = if passes(*byte) { 0xff } else { 0 };
    }
    u128::from_le_bytes(marks)
}

#[inline]
fn is_named(text: &[u8], line: &Line, name: &[u8]) -> bool {
    (line.name.end - line.name.start) as usize == name.len()
        && text[line.name.start as usize..line.name.end as usize] == *name
}

/// With these factors, the usual fields of browsers and origins share no bit with the rare ones that a cache looks for.
#[inline(always)]
const fn bit(name: &[u8]) -> u128 {
    let (Some(first), Some(last)) = (name.first(), name.last()) else { return 1 };
    1 << ((name.len() * 21 + *first as usize * 4 + *last as usize * 17) % 128)
}

/// Reads `Name: value` as a person writes it: both may have spaces around them, and the value may have UTF-8.
pub fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once(':')?;
    Some((name.trim().parse().ok()?, HeaderValue::from_bytes(value.trim().as_bytes()).ok()?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
            #[test]
            fn a_list_behaves_like_a_header_map(steps in prop::collection::vec((0..4, "[ab]{1,3}", "[xy]{0,2}"), 0..30)) {
                let (mut list, mut map) = (FieldList::default(), HeaderMap::new());
                for (step, name, value) in steps {
                    let (key, entry) = (HeaderName::try_from(&name).unwrap(), HeaderValue::try_from(&value).unwrap());
                    match step {
                        0 => {
    list.add(&name, value);
    map.append(&key, entry);
    }
                        1 => {
    list.set(&name, value);
    map.insert(&key, entry);
    }
                        2 => {
    list.push(name.as_bytes(), &[value.as_bytes()]);
    map.append(&key, entry);
    }
                        _ => {
    list.remove(&name);
    map.remove(&key);
    }
                    }
                    prop_assert!(list.lines(&key).eq(map.lines(&key)));
                    prop_assert_eq!(&list.to_map(), &map);
                    let mut written = BytesMut::new();
                    list.write_http1(&mut written);
                    prop_assert!(FieldList::parse(&written).unwrap().iter().eq(list.iter()));
                }
            }
        }

    #[test]
    fn blocks_are_read_like_single_bytes() {
        for (length, at) in (1..36).flat_map(|length| (0..length).map(move |at| (length, at))) {
            for byte in 0..=u8::MAX {
                let mut text = vec![b'A'; length];
                text[at] = byte;
                assert_eq!(
                    text_bytes(&text),
                    if HeaderValue::from_bytes(&text).is_ok() { length } else { at }
                );

                let token_bytes = if TOKEN[usize::from(byte)] == 0 { at } else { length };
                let mut lowered = text.clone();
                lowered[..token_bytes].make_ascii_lowercase();
                assert_eq!(lower_token(&mut text), token_bytes);
                assert_eq!(text, lowered);
            }
        }
    }

    #[test]
    fn a_line_is_valid_if_the_http_crate_accepts_it() {
        for (byte, at) in
            (0..=u8::MAX).filter(|byte| *byte != b':').flat_map(|byte| (1..19).map(move |at| (byte, at)))
        {
            let mut text = *b"Aaaaaaaaaaaaaaaaaaaz";
            text[at] = byte;
            let parsed =
                |line: [&[u8]; 2]| FieldList::parse(&line.concat()).ok().map(|fields| fields.to_map());
            let one = |name: Option<HeaderName>, value: Option<HeaderValue>| {
                Some(HeaderMap::from_iter([(name?, value?)]))
            };
            let (name, value) = (HeaderName::from_bytes(&text).ok(), HeaderValue::from_bytes(&text).ok());
            assert_eq!(is_value(&text), value.is_some(), "{text:?}");
            assert_eq!(is_name(&text.to_ascii_lowercase()), name.is_some(), "{text:?}");
            assert_eq!(parsed([&text, b":\t\r\n"]), one(name, "".try_into().ok()), "{text:?}");
            assert_eq!(
                parsed([b"a: ", &[&text[..], b" \r\n"].concat()]),
                one("a".try_into().ok(), value),
                "{text:?}"
            );
        }
        for text in [":a\r\n", "a\r\n", "a: b", "a: b\n", " a: b\r\n", "\r\n"] {
            assert!(FieldList::parse(text.as_bytes()).is_err(), "{text:?}");
        }
        assert!(!is_name(b"") && !is_name(b"A") && !is_name(&[b'a'; NAME_BYTES_MAX + 1]));
    }

    #[test]
    fn a_written_header_may_have_spaces_colons_and_accents() {
        let (name, value) = parse_header(" X-Place : Zürich: 8 ").expect("it is valid");
        assert_eq!((name.as_str(), value.as_bytes()), ("x-place", "Zürich: 8".as_bytes()));
        for wrong in ["x-place", ": a", "x place: a", "x-place: a\nb"] {
            assert_eq!(parse_header(wrong), None, "{wrong:?}");
        }
    }
}
