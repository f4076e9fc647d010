//! From a field section to the head of a request (RFC 9114 section 4.3).

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

use super::{
    Code,
    fields::{Field, Fields, FieldsError},
};

/// The head of a request. What its parts say is yet to be checked, as for every version of HTTP.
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

impl RequestHead {
    /// Decodes a request's header section, within the given limits.
    pub fn read(section: Bytes, bytes_max: usize, fields_max: usize) -> Result<Self, HeadError> {
        Self::from_fields(Fields::read(section, bytes_max)?, fields_max)
    }

    /// HTTP/2 has the same rules (RFC 9113 section 8.3).
    pub(crate) fn from_fields(
        decoded: impl Iterator<Item = Result<Field, FieldsError>>,
        fields_max: usize,
    ) -> Result<Self, HeadError> {
        let mut pseudo: [Option<Bytes>; 4] = Default::default();
        let mut headers = HeaderMap::with_capacity(16);
        let mut fields = 0;
        for field in decoded {
            let Field { name, value } = field?;
            let place = match &name[..] {
                b":method" => 0,
                b":scheme" => 1,
                b":authority" => 2,
                b":path" => 3,
                _ => {
                    fields += 1;
                    if fields > fields_max {
                        return Err(HeadError::TooLarge);
                    }
                    let (name, value) = checked(&name, value)?;
                    headers.append(name, value);
                    continue;
                }
            };
            if fields > 0 || pseudo[place].replace(value).is_some() {
                return Err(HeadError::Malformed);
            }
        }
        let [method, scheme, authority, path] = pseudo;
        let method =
            method.and_then(|method| Method::from_bytes(&method).ok()).ok_or(HeadError::Malformed)?;
        let is_whole = match method {
            Method::CONNECT => scheme.is_none() && path.is_none() && authority.is_some(),
            _ => scheme.is_some() && path.is_some(),
        };
        match is_whole {
            true => Ok(Self { method, scheme, authority, path, headers }),
            false => Err(HeadError::Malformed),
        }
    }
}

/// Validates and discards a trailer section.
pub fn check_trailers(section: Bytes, bytes_max: usize) -> Result<(), HeadError> {
    for field in Fields::read(section, bytes_max)? {
        let Field { name, value } = field?;
        checked(&name, value)?;
    }
    Ok(())
}

/// Checks that a field has a lower-case name and is not connection-specific (section 4.2).
pub(crate) fn checked(name: &[u8], value: Bytes) -> Result<(HeaderName, HeaderValue), HeadError> {
    let name = HeaderName::from_lowercase(name).map_err(|_| HeadError::Malformed)?;
    let value = HeaderValue::from_maybe_shared(value).map_err(|_| HeadError::Malformed)?;
    let is_of_connection = match name {
        header::CONNECTION | header::TRANSFER_ENCODING | header::UPGRADE => true,
        header::TE => value != "trailers",
        _ => matches!(name.as_str(), "keep-alive" | "proxy-connection"),
    };
    if is_of_connection { Err(HeadError::Malformed) } else { Ok((name, value)) }
}
