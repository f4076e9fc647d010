//! From a field section to the head of a request (RFC 9114 section 4.3).

use std::ops::Range;

use bytes::Bytes;
use http::{HeaderMap, Method};

use super::{
    Code,
    fields::{Field, Fields, FieldsError},
};
use crate::field_list::{self, FieldList};

/// The well-formed head of a request. What its parts say is yet to be checked, as for every version of HTTP.
#[derive(Clone, Debug)]
pub struct CheckedHead {
    pub method: Method,
    /// The regular fields.
    pub fields: FieldList,
    /// Where the values of `:scheme`, `:authority` and `:path` are in the text of `fields`.
    pseudo: [Option<Range<u32>>; 3],
}

/// A [`CheckedHead`] with its fields in a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHead {
    pub method: Method,
    /// `:scheme`; none for `CONNECT`.
    pub scheme: Option<Bytes>,
    pub authority: Option<Bytes>,
    /// `:path`; none for `CONNECT`.
    pub path: Option<Bytes>,
    /// All other fields.
    pub headers: HeaderMap,
}

/// Why there is no head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadError {
    /// The connection cannot go on.
    Connection(Code),
    /// The request is malformed (section 4.1.2).
    Malformed,
    /// It has too many fields, or too long ones.
    TooLarge,
}

impl From<FieldsError> for HeadError {
    fn from(error: FieldsError) -> Self {
        match error {
            FieldsError::Malformed => Self::Connection(Code::DecompressionFailed),
            FieldsError::TooLong => Self::TooLarge,
        }
    }
}

impl CheckedHead {
    /// Decodes a request's header section, within the given limits.
    pub fn read(section: Bytes, bytes_max: usize, fields_max: usize) -> Result<Self, HeadError> {
        let lines =
            Fields::read(section, bytes_max)?.map(|field| field.map(|Field { name, value }| (name, value)));
        Self::of(lines.collect::<Result<_, _>>()?, fields_max)
    }

    /// HTTP/2 has the same rules (RFC 9113 section 8.3).
    pub(crate) fn of(mut fields: FieldList, fields_max: usize) -> Result<Self, HeadError> {
        let (mut pseudo, mut count) = ([const { None }; 4], 0);
        for line in &fields.lines {
            let place = match fields.part(&line.name) {
                b":method" => 0,
                b":scheme" => 1,
                b":authority" => 2,
                b":path" => 3,
                _ => break,
            };
            if pseudo[place].replace(line.value.clone()).is_some() {
                return Err(HeadError::Malformed);
            }
            count += 1;
        }
        let has_valid_text = fields.valid_lines == fields.len();
        fields.lines.drain(..count);
        let is_fine =
            |(name, value)| if has_valid_text { is_regular(name, value) } else { is_allowed(name, value) };
        // Browsers send each cookie as a field (RFC 9113 section 8.2.3), and together they count as one.
        let is_too_many =
            fields.len() > fields_max && fields.len() - fields.all("cookie").skip(1).count() > fields_max;
        if !fields.iter().take(if is_too_many { fields_max } else { usize::MAX }).all(is_fine) {
            return Err(HeadError::Malformed);
        }
        if is_too_many {
            return Err(HeadError::TooLarge);
        }
        let [method, scheme, authority, path] = pseudo;
        let method = method.and_then(|method| Method::from_bytes(fields.part(&method)).ok());
        let method = method.ok_or(HeadError::Malformed)?;
        let is_whole = match method {
            Method::CONNECT => scheme.is_none() && path.is_none() && authority.is_some(),
            _ => scheme.is_some() && path.is_some(),
        };
        match is_whole {
            true => Ok(Self { method, fields, pseudo: [scheme, authority, path] }),
            false => Err(HeadError::Malformed),
        }
    }

    /// `CONNECT` has none.
    pub fn scheme(&self) -> Option<&[u8]> {
        self.pseudo(0)
    }

    pub fn authority(&self) -> Option<&[u8]> {
        self.pseudo(1)
    }

    /// `CONNECT` has none.
    pub fn path(&self) -> Option<&[u8]> {
        self.pseudo(2)
    }

    #[inline]
    fn pseudo(&self, place: usize) -> Option<&[u8]> {
        self.pseudo[place].as_ref().map(|range| self.fields.part(range))
    }
}

impl RequestHead {
    /// See [`CheckedHead::read`].
    pub fn read(section: Bytes, bytes_max: usize, fields_max: usize) -> Result<Self, HeadError> {
        CheckedHead::read(section, bytes_max, fields_max).map(Self::from)
    }
}

impl From<CheckedHead> for RequestHead {
    fn from(head: CheckedHead) -> Self {
        let [scheme, authority, path] = [0, 1, 2].map(|place| head.pseudo(place).map(Bytes::copy_from_slice));
        Self { scheme, authority, path, headers: head.fields.to_map(), method: head.method }
    }
}

/// Validates and discards a trailer section.
pub fn check_trailers(section: Bytes, bytes_max: usize) -> Result<(), HeadError> {
    for field in Fields::read(section, bytes_max)? {
        let Field { name, value } = field?;
        if !is_allowed(&name, &value) {
            return Err(HeadError::Malformed);
        }
    }
    Ok(())
}

/// Whether a field is valid, has a lower-case name and is not connection-specific (section 4.2).
pub(crate) fn is_allowed(name: &[u8], value: &[u8]) -> bool {
    is_regular(name, value) && field_list::is_name(name) && field_list::is_value(value)
}

/// Whether a field is neither a pseudo-field nor connection-specific.
#[inline]
fn is_regular(name: &[u8], value: &[u8]) -> bool {
    match name {
        b"connection" | b"transfer-encoding" | b"upgrade" | b"keep-alive" | b"proxy-connection" => false,
        b"te" => value == b"trailers",
        _ => name.first() != Some(&b':'),
    }
}
