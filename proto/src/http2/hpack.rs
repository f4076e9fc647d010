//! Header compression (RFC 7541). Integers, strings and the Huffman code are the same as in HTTP/3.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::{Code, FieldList, require};
use crate::field_list::{is_name, is_value};
use crate::http3::{
    fields::{FIELD_OVERHEAD, put_integer, put_string, take_integer},
    huffman,
};

/// The default of SETTINGS_HEADER_TABLE_SIZE. Neither table ever gets larger.
const TABLE_BYTES_MAX: usize = 4096;

/// The positions of `:status` in the static table.
const STATUSES: std::ops::Range<usize> = 7..14;

const HINTS: usize = 128;

type Pair<'a> = (&'a [u8], &'a [u8]);

/// The dynamic table of one direction of a connection.
pub(super) struct Table {
    /// The length of the name, and name and value. The newest entry is the first.
    entries: VecDeque<(usize, Box<[u8]>)>,
    /// The serial number of the newest entry. It may wrap around, because the table holds at most 128.
    newest: u8,
    /// For each [`hint_slot`], the serial number of the entry that the encoder last found. It is only the first guess.
    hints: [u8; HINTS],
    /// The peer has sent a field with an invalid character, which may be in the table. Until then, only new text is checked.
    is_tainted: bool,
    size: usize,
    capacity: usize,
    /// The encoder has yet to announce `capacity`.
    has_shrunk: bool,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            newest: 0,
            hints: [0; HINTS],
            is_tainted: false,
            size: 0,
            capacity: TABLE_BYTES_MAX,
            has_shrunk: false,
        }
    }
}

impl Table {
    /// Replaces `fields` with those of a complete block. The table is unusable after an error.
    pub fn decode(&mut self, mut block: &[u8], size_max: usize, fields: &mut FieldList) -> Result<(), Code> {
        fields.clear();
        while !block.is_empty() {
            self.decode_one(&mut block, fields).ok_or(Code::Compression)?;
            require(fields.size() <= size_max, Code::EnhanceYourCalm)?;
        }
        fields.valid_lines = if self.is_tainted { 0 } else { fields.len() };
        Ok(())
    }

    /// Applies the peer's SETTINGS_HEADER_TABLE_SIZE to an encoder. The table never grows again, so one update per block is enough.
    pub fn limit(&mut self, capacity: usize) {
        if capacity < self.capacity {
            (self.capacity, self.has_shrunk) = (capacity, true);
            self.evict();
        }
    }

    /// Appends one block. Blocks must reach the peer in the order of these calls.
    pub fn encode<'a>(&mut self, fields: impl Iterator<Item = Pair<'a>>, out: &mut BytesMut) {
        if std::mem::take(&mut self.has_shrunk) {
            put_integer(out, 0b001, 5, self.capacity as u64);
        }
        fields.for_each(|field| self.encode_one(field, out));
    }

    fn encode_one(&mut self, (name, value): Pair<'_>, out: &mut BytesMut) {
        // These values rarely repeat, or are secrets that the size of a later block must not reveal (section 7.1).
        let is_indexed = name.len() + value.len() + FIELD_OVERHEAD <= self.capacity * 3 / 4
            && !matches!(
                name,
                b":status"
                    | b"age"
                    | b"content-length"
                    | b"content-range"
                    | b"etag"
                    | b"location"
                    | b"set-cookie"
                    | b"authorization"
            );
        let known = match name {
            b":status" => STATUSES.into_iter().find(|at| STATIC[*at].1 == value),
            _ if is_indexed => self.position(name, value).map(|at| STATIC.len() + at),
            _ => None,
        };
        if let Some(at) = known {
            return put_integer(out, 1, 7, at as u64 + 1);
        }
        let name_index = match name {
            // Every hit has these, so they are not searched for.
            b"age" => 21,
            b"content-length" => 28,
            b"etag" => 34,
            _ => STATIC.iter().position(|entry| entry.0 == name).map_or(0, |at| at as u64 + 1),
        };
        if is_indexed {
            put_integer(out, 0b01, 6, name_index);
            self.insert(name.len(), [name, value].concat().into());
        } else {
            put_integer(out, 0, 4, name_index);
        }
        if name_index == 0 {
            put_string(out, 0, 7, name);
        }
        put_string(out, 0, 7, value);
    }

    /// Finds a field in the dynamic table. The fields that repeat most are the oldest, so a search would pass all others.
    fn position(&mut self, name: &[u8], value: &[u8]) -> Option<usize> {
        let is_wanted = |(name_bytes, text): &(usize, Box<[u8]>)| {
            text.len() == name.len() + value.len() && text.split_at(*name_bytes) == (name, value)
        };
        let hint = &mut self.hints[hint_slot(name, value)];
        let guess = usize::from(self.newest.wrapping_sub(*hint));
        if self.entries.get(guess).is_some_and(is_wanted) {
            return Some(guess);
        }

        let at = self.entries.iter().position(is_wanted)?;
        *hint = self.newest.wrapping_sub(at as u8);
        Some(at)
    }

    fn decode_one(&mut self, block: &mut &[u8], fields: &mut FieldList) -> Option<()> {
        match *block.first()? {
            0x80.. => self.copy_entry(take_integer(block, 7)?.0, fields)?,
            0x20..0x40 => {
                let capacity = usize::try_from(take_integer(block, 5)?.0).ok();
                self.capacity = capacity.filter(|bytes| *bytes <= TABLE_BYTES_MAX && fields.is_empty())?;
                self.evict();
            }
            first => {
                let (is_indexed, text) = (first >= 0x40, &mut fields.text);
                let start = text.len();
                match take_integer(block, if is_indexed { 6 } else { 4 })?.0 {
                    0 => {
                        take_string(block, text)?;
                        let name = &text[start..];
                        self.is_tainted |= !is_name(name.strip_prefix(b":").unwrap_or(name));
                    }
                    index => text.extend_from_slice(self.get(index)?.0),
                }
                let value = text.len();
                take_string(block, text)?;
                self.is_tainted |= !is_value(&text[value..]);
                if is_indexed {
                    self.insert(value - start, text[start..].into());
                }
                let end = text.len();
                fields.note(start..value, value..end);
            }
        }
        Some(())
    }

    /// Appends an entry of either table to `fields`.
    fn copy_entry(&self, index: u64, fields: &mut FieldList) -> Option<()> {
        let at = usize::try_from(index).ok()?.checked_sub(1)?;
        let start = fields.text.len();
        let name_bytes = if let Some((name, value)) = STATIC.get(at) {
            fields.text.extend_from_slice(name);
            fields.text.extend_from_slice(value);
            name.len()
        } else {
            let (name_bytes, text) = self.entries.get(at - STATIC.len())?;
            fields.text.extend_from_slice(text);
            *name_bytes
        };
        fields.note(start..start + name_bytes, start + name_bytes..fields.text.len());
        Some(())
    }

    fn get(&self, index: u64) -> Option<Pair<'_>> {
        let at = usize::try_from(index).ok()?.checked_sub(1)?;
        let dynamic = || self.entries.get(at - STATIC.len()).map(|(name, text)| text.split_at(*name));
        STATIC.get(at).copied().or_else(dynamic)
    }

    fn insert(&mut self, name_bytes: usize, text: Box<[u8]>) {
        self.size += text.len() + FIELD_OVERHEAD;
        self.newest = self.newest.wrapping_add(1);
        self.entries.push_front((name_bytes, text));
        self.evict();
    }

    fn evict(&mut self) {
        while self.size > self.capacity
            && let Some((_, text)) = self.entries.pop_back()
        {
            self.size -= text.len() + FIELD_OVERHEAD;
        }
    }
}

fn hint_slot(name: &[u8], value: &[u8]) -> usize {
    (name.len() * 17 + value.len() * 5 + usize::from(*name.last().unwrap_or(&0))) % HINTS
}

fn take_string(block: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (length, is_huffman) = take_integer(block, 7)?;
    let text = block.split_off(..usize::try_from(length).ok()?)?;
    if is_huffman == 1 {
        return huffman::decode(text, out);
    }
    out.extend_from_slice(text);
    Some(())
}

/// RFC 7541 appendix A.
#[rustfmt::skip]
static STATIC: [Pair<'static>; 61] = [
    (b":authority", b""), (b":method", b"GET"), (b":method", b"POST"), (b":path", b"/"), (b":path", b"/index.html"),
    (b":scheme", b"http"), (b":scheme", b"https"), (b":status", b"200"), (b":status", b"204"), (b":status", b"206"),
    (b":status", b"304"), (b":status", b"400"), (b":status", b"404"), (b":status", b"500"),
    (b"accept-charset", b""), (b"accept-encoding", b"gzip, deflate"), (b"accept-language", b""),
    (b"accept-ranges", b""), (b"accept", b""), (b"access-control-allow-origin", b""), (b"age", b""),
    (b"allow", b""), (b"authorization", b""), (b"cache-control", b""), (b"content-disposition", b""),
    (b"content-encoding", b""), (b"content-language", b""), (b"content-length", b""), (b"content-location", b""),
    (b"content-range", b""), (b"content-type", b""), (b"cookie", b""), (b"date", b""), (b"etag", b""),
    (b"expect", b""), (b"expires", b""), (b"from", b""), (b"host", b""), (b"if-match", b""),
    (b"if-modified-since", b""), (b"if-none-match", b""), (b"if-range", b""), (b"if-unmodified-since", b""),
    (b"last-modified", b""), (b"link", b""), (b"location", b""), (b"max-forwards", b""),
    (b"proxy-authenticate", b""), (b"proxy-authorization", b""), (b"range", b""), (b"referer", b""),
    (b"refresh", b""), (b"retry-after", b""), (b"server", b""), (b"set-cookie", b""),
    (b"strict-transport-security", b""), (b"transfer-encoding", b""), (b"user-agent", b""), (b"vary", b""),
    (b"via", b""), (b"www-authenticate", b""),
];
