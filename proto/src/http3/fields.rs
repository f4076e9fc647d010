//! Field sections, as QPACK writes them without a dynamic table (RFC 9204 section 4.5).

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{
    huffman, put_varint,
    static_table::{self, Found},
};

/// The per-field overhead in a section's size (RFC 9114 section 4.2.2), in bytes.
pub(crate) const FIELD_OVERHEAD: usize = 32;

/// A field as it was sent; names and values are yet to be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The name; that of a pseudo-field begins with a colon.
    pub name: Bytes,
    pub value: Bytes,
}

/// Why fields cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldsError {
    Malformed,
    TooLong,
}

/// The fields of a section, one after the other. After an error there are no more.
#[derive(Debug)]
pub struct Fields {
    section: Bytes,
    bytes_left: usize,
    /// One buffer for all Huffman-decoded strings of a section.
    decoded: BytesMut,
}

impl Fields {
    /// Starts decoding a section of at most `bytes_max`, measured as in RFC 9114 section 4.2.2.
    pub fn read(mut section: Bytes, bytes_max: usize) -> Result<Self, FieldsError> {
        // Required Insert Count and Base: nothing was inserted, so nothing can be required.
        let (inserted, _) = take_integer(&mut section, 8).ok_or(FieldsError::Malformed)?;
        let (_, is_below) = take_integer(&mut section, 7).ok_or(FieldsError::Malformed)?;
        match (inserted, is_below) {
            (0, 0) => Ok(Self { section, bytes_left: bytes_max, decoded: BytesMut::new() }),
            _ => Err(FieldsError::Malformed),
        }
    }

    fn next_field(&mut self) -> Option<Field> {
        const STATIC: u8 = 0x40;
        const LITERAL_STATIC: u8 = 0x10;
        let first = *self.section.first()?;
        let of_table = |number| {
            let (name, value) = static_table::get(number)?;
            Some((Bytes::from_static(name.as_bytes()), Bytes::from_static(value.as_bytes())))
        };
        Some(match first {
            0x80.. if first & STATIC > 0 => {
                let (name, value) = of_table(take_integer(&mut self.section, 6)?.0)?;
                Field { name, value }
            }
            0x40..0x80 if first & LITERAL_STATIC > 0 => {
                let (name, _) = of_table(take_integer(&mut self.section, 4)?.0)?;
                Field { name, value: self.take_string(7)? }
            }
            0x20..0x40 => Field { name: self.take_string(3)?, value: self.take_string(7)? },
            // The other representations refer to the dynamic table.
            _ => return None,
        })
    }

    /// Reads a string with a length prefix of `length_bits`. The preceding bit is the Huffman flag.
    fn take_string(&mut self, length_bits: u32) -> Option<Bytes> {
        let (length, before) = take_integer(&mut self.section, length_bits)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= self.section.len())?;
        let text = self.section.split_to(length);
        if before & 1 == 0 {
            return Some(text);
        }
        // The shortest code has five bits.
        let bytes_max = |encoded: usize| encoded * 8 / 5 + 1;
        if self.decoded.capacity() < bytes_max(text.len()) {
            self.decoded.reserve(bytes_max(text.len() + self.section.len()));
        }
        huffman::decode(&text, &mut self.decoded)?;
        Some(self.decoded.split().freeze())
    }
}

impl Iterator for Fields {
    type Item = Result<Field, FieldsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.section.is_empty() {
            return None;
        }
        let read = self.next_field().ok_or(FieldsError::Malformed).and_then(|field| {
            let bytes = field.name.len() + field.value.len() + FIELD_OVERHEAD;
            self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(FieldsError::TooLong)?;
            Ok(field)
        });
        if read.is_err() {
            self.section.clear();
        }
        Some(read)
    }
}

/// Reads an integer with a prefix of `bits`, and the flags before it (RFC 7541 section 5.1).
#[inline]
pub(crate) fn take_integer(bytes: &mut (impl Buf + AsRef<[u8]>), bits: u32) -> Option<(u64, u8)> {
    let mask = 0xff >> (8 - bits);
    let first = *bytes.as_ref().first()?;
    let mut value = u64::from(first & mask);
    let mut length = 1;
    if first & mask == mask {
        loop {
            let byte = *bytes.as_ref().get(length)?;
            // Longer ones are of no use, and might overflow.
            let shift = 7 * (length as u32 - 1);
            if shift > 28 {
                return None;
            }
            value += u64::from(byte & 0x7f) << shift;
            length += 1;
            if byte < 0x80 {
                break;
            }
        }
    }
    bytes.advance(length);
    Some((value, first.checked_shr(bits).unwrap_or(0)))
}

/// Writes HEADERS frames.
#[derive(Debug, Default)]
pub struct Writer {
    out: BytesMut,
    /// The offset of the current frame's length.
    length_at: usize,
}

impl Writer {
    const HEADERS: u8 = 0x1;
    const DATA: u8 = 0x0;

    /// Begins a HEADERS frame.
    pub fn begin(&mut self) {
        self.out.reserve(512);
        self.out.put_u8(Self::HEADERS);
        self.length_at = self.out.len();
        // The length comes when it is known; nothing requires the shortest form of it (RFC 9000 section 16).
        self.out.put_u32(0);
        // No entry of the dynamic table is required.
        self.out.put_slice(&[0, 0]);
    }

    /// Adds a field; its name is in lower case.
    pub fn field(&mut self, name: &[u8], value: &[u8]) {
        match static_table::find(name, value) {
            Found::Field(number) => return put_integer(&mut self.out, 0b11, 6, u64::from(number)),
            Found::Name(number) => put_integer(&mut self.out, 0b0101, 4, u64::from(number)),
            Found::None => put_string(&mut self.out, 0b00100, 3, name),
        }
        put_string(&mut self.out, 0, 7, value);
    }

    /// Ends the HEADERS frame.
    pub fn end(&mut self) {
        let start = self.length_at + 4;
        // Fields are bounded by what a message may have, far below 2^30.
        let length = (self.out.len() - start) as u32 | 0x8000_0000;
        self.out[self.length_at..start].copy_from_slice(&length.to_be_bytes());
    }

    /// Begins a DATA frame of this length.
    pub fn begin_data(&mut self, bytes: usize) {
        self.out.put_u8(Self::DATA);
        put_varint(&mut self.out, bytes as u64);
    }

    /// Takes the bytes written since the last call.
    pub fn take(&mut self) -> Bytes {
        self.out.split().freeze()
    }
}

/// Writes an integer with a prefix of `bits`, after the flags in `before`.
#[inline]
pub(crate) fn put_integer(out: &mut BytesMut, before: u8, bits: u32, value: u64) {
    let mask = 0xff_u8 >> (8 - bits);
    let before = before.checked_shl(bits).unwrap_or(0);
    if value < u64::from(mask) {
        return out.extend_from_slice(&[before | value as u8]);
    }
    out.extend_from_slice(&[before | mask]);
    let mut rest = value - u64::from(mask);
    while rest >= 0x80 {
        out.extend_from_slice(&[rest as u8 | 0x80]);
        rest >>= 7;
    }
    out.extend_from_slice(&[rest as u8]);
}

/// Writes a string, compressed where that makes it shorter; the last of the bits `before` its length says so.
pub(crate) fn put_string(out: &mut BytesMut, before: u8, length_bits: u32, text: &[u8]) {
    let length = huffman::encoded_length(text);
    if length < text.len() {
        put_integer(out, before | 1, length_bits, length as u64);
        huffman::encode(text, out);
    } else {
        put_integer(out, before, length_bits, text.len() as u64);
        out.extend_from_slice(text);
    }
}
