//! How soon a response is wanted (RFC 9218).

use http::HeaderName;
use sfv::{BareItem, Dictionary, ListEntry, Parser};

use crate::cache::packed::Lines;

const PRIORITY: HeaderName = HeaderName::from_static("priority");
/// The default urgency.
pub const DEFAULT: u8 = 3;
const LEAST: i64 = 7;

/// Returns the urgency, from 0 (highest) to 7. Malformed values are ignored (section 4).
pub fn urgency(headers: &impl Lines) -> u8 {
    stated_urgency(headers).unwrap_or(DEFAULT)
}

/// The urgency that a request or a response names. That of a response replaces the client's (section 8).
pub fn stated_urgency(headers: &impl Lines) -> Option<u8> {
    let urgency = headers.first(&PRIORITY).and_then(|value| {
        let members: Dictionary = Parser::new(value).parse().ok()?;
        match members.get("u")? {
            ListEntry::Item(item) => match item.bare_item {
                BareItem::Integer(urgency) => Some(i64::from(urgency)),
                _ => None,
            },
            ListEntry::InnerList(_) => None,
        }
    });
    urgency.filter(|urgency| (0..=LEAST).contains(urgency)).map(|urgency| urgency as u8)
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[test]
    fn urgency_follows_the_clients_priority() {
        let of = |value| urgency(&HeaderMap::from_iter([(PRIORITY, HeaderValue::from_static(value))]));
        assert_eq!((of("u=0, i"), of("i, u=7"), of("u=2;x")), (0, 7, 2));
        for value in ["", "i", "u=8", "u=-1", "u=1.0", "u", "u=(1)", "u=0 i"] {
            assert_eq!(of(value), DEFAULT, "{value}");
        }
        assert_eq!(urgency(&HeaderMap::new()), DEFAULT);
    }
}
