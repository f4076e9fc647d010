//! The parameters of a priority (RFC 9218 section 4).

use sfv::{BareItem, Dictionary, ListEntry, Parser};

use crate::FieldList;

pub(super) const DEFAULT_URGENCY: u8 = 3;
const URGENCY_MAX: u8 = 7;
/// A longer value is ignored, so that a flood of updates stays cheap. Browsers send six bytes.
const VALUE_BYTES_MAX: usize = 256;

/// The parameters that a request, an update or a response states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Priority {
    /// From 0, the most urgent, to 7.
    pub urgency: Option<u8>,
    /// Whether the client can use a part of the response.
    pub is_incremental: Option<bool>,
}

impl Priority {
    /// Reads the `Priority` field of a request or a response.
    pub fn of(fields: &FieldList) -> Self {
        fields.all("priority").map(Self::parse).fold(Self::default(), |earlier, line| line.or(earlier))
    }

    /// Reads one value, and ignores what is malformed, unknown or out of range.
    pub fn parse(value: &[u8]) -> Self {
        // These are the forms that browsers send.
        match value {
            b"i" => Self { urgency: None, is_incremental: Some(true) },
            [b'u', b'=', digit @ b'0'..=b'7', rest @ ..] if matches!(rest, b"" | b", i") => {
                Self { urgency: Some(digit - b'0'), is_incremental: (!rest.is_empty()).then_some(true) }
            }
            _ => Self::parse_dictionary(value),
        }
    }

    pub(super) fn parse_dictionary(value: &[u8]) -> Self {
        if value.len() > VALUE_BYTES_MAX {
            return Self::default();
        }
        let Ok(members) = Parser::new(value).parse::<Dictionary>() else { return Self::default() };
        let item = |name: &str| match members.get(name)? {
            ListEntry::Item(item) => Some(&item.bare_item),
            ListEntry::InnerList(_) => None,
        };
        let urgency = item("u").and_then(BareItem::as_integer).and_then(|number| u8::try_from(number).ok());
        Self {
            urgency: urgency.filter(|urgency| *urgency <= URGENCY_MAX),
            is_incremental: item("i").and_then(BareItem::as_boolean),
        }
    }

    /// Takes each parameter that `self` does not state from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            urgency: self.urgency.or(other.urgency),
            is_incremental: self.is_incremental.or(other.is_incremental),
        }
    }
}
