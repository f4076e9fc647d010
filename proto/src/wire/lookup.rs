//! Lookups of small objects in their owner's memory, many in one call.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{FIELDS_MAX, WireError, bounded};
use crate::{FieldList, purge::Versions};

/// The most lookups in one call.
pub const LOOKUPS_MAX: usize = 256;
/// An object with more tags is not returned by a lookup.
pub const LOOKUP_TAGS_MAX: usize = 256;

/// A batch of lookups. The reply covers the first ones, in order, and the rest count as not found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FullLookups {
    /// How far the requester has applied each log.
    pub versions: Versions,
    #[serde(deserialize_with = "bounded::list::<_, _, LOOKUPS_MAX>")]
    pub requests: Vec<FullLookup>,
}

/// An unconditional GET with all its fields, so that the owner can apply any key and any `Vary`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FullLookup {
    pub is_https: bool,
    pub authority: String,
    /// Origin-form.
    pub target: String,
    /// See [`write_lines`].
    pub fields: Bytes,
}

/// The lookups of `starling-link/4`, which lack the fields. An owner refuses them, and the requester fetches instead.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lookups {
    /// How far the requester has applied each log.
    pub versions: Versions,
    #[serde(deserialize_with = "bounded::list::<_, _, LOOKUPS_MAX>")]
    pub requests: Vec<Lookup>,
}

/// A GET whose response depends on nothing but these parts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lookup {
    pub is_https: bool,
    pub authority: String,
    /// Origin-form.
    pub target: String,
    pub accept_encoding: Option<String>,
}

/// A fresh 200 with its whole body. Times are durations, because node clocks differ.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Found {
    /// The client's fields as HTTP/1.1 lines, without those that the requester adds. [`Found::field_list`] checks them.
    pub fields: Bytes,
    pub body: Bytes,
    pub stamp: Versions,
    #[serde(deserialize_with = "bounded::list::<_, _, LOOKUP_TAGS_MAX>")]
    pub tags: Vec<String>,
    pub age_ms: u64,
    pub ttl_ms: u64,
    /// The time since the origin was asked.
    pub asked_ago_ms: u64,
}

impl Found {
    /// Returns `None` if a line is malformed, affects framing, or is not the owner's to send.
    pub fn field_list(&self) -> Option<FieldList> {
        read_lines(&self.fields).filter(|fields| fields.iter().all(|(name, _)| is_relayed(name)))
    }

    /// Visits the lines of [`Self::field_list`].
    pub fn each_field(&self, mut visit: impl FnMut(&[u8], &[u8])) -> Option<()> {
        self.field_list().map(|fields| fields.iter().for_each(|(name, value)| visit(name, value)))
    }
}

/// Writes fields as HTTP/1.1 lines.
pub fn write_lines(fields: &FieldList) -> Bytes {
    let mut lines = BytesMut::with_capacity(fields.size());
    fields.write_http1(&mut lines);
    lines.freeze()
}

/// The inverse of [`write_lines`]. Returns `None` if a line is malformed, or if there are too many.
pub fn read_lines(lines: &[u8]) -> Option<FieldList> {
    FieldList::parse(lines).ok().filter(|fields| fields.len() <= FIELDS_MAX)
}

fn is_relayed(name: &[u8]) -> bool {
    let is_of_connection = matches!(
        name,
        b"connection" | b"keep-alive" | b"proxy-connection" | b"te" | b"transfer-encoding" | b"upgrade"
    );
    !is_of_connection && !matches!(name, b"age" | b"content-length" | b"set-cookie")
}

pub(super) fn check_lookups(count: usize, versions: &Versions) -> Result<(), WireError> {
    bounded::check("lookups", count, LOOKUPS_MAX)?;
    bounded::check_versions(versions)
}

pub(super) fn check_found(found: &[Option<Found>]) -> Result<(), WireError> {
    bounded::check("lookups", found.len(), LOOKUPS_MAX)?;
    found.iter().flatten().try_for_each(|found| {
        bounded::check("tags", found.tags.len(), LOOKUP_TAGS_MAX)?;
        bounded::check_versions(&found.stamp)
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    use super::{super::*, *};

    fn found(fields: impl Into<Bytes>) -> Found {
        let (body, stamp, tags) = ("b".into(), Versions::default(), vec!["t".to_owned()]);
        Found { fields: fields.into(), body, stamp, tags, age_ms: 1, ttl_ms: 2, asked_ago_ms: 3 }
    }

    #[test]
    fn the_encoding_is_stable() {
        let lookup =
            Lookup { is_https: true, authority: "a".into(), target: "/".into(), accept_encoding: None };
        let call = Call::Lookups(Lookups { versions: Versions::default(), requests: vec![lookup] });
        assert_eq!(decode(&[VERSION, 13, 0, 1, 1, 1, b'a', 1, b'/', 0]), Ok(call));
        let fields = write_lines(&[("b", "c")].into_iter().collect());
        let lookup = FullLookup { is_https: true, authority: "a".into(), target: "/".into(), fields };
        let call = Call::FullLookups(FullLookups { versions: Versions::default(), requests: vec![lookup] });
        assert_eq!(
            decode(&[&[VERSION, 14, 0, 1, 1, 1, b'a', 1, b'/', 6], &b"b: c\r\n"[..]].concat()),
            Ok(call)
        );
        let reply = Reply::Found(vec![None, Some(found(""))]);
        assert_eq!(decode(&[VERSION, 14, 2, 0, 1, 0, 1, b'b', 0, 1, 1, b't', 1, 2, 3]), Ok(reply));
    }

    #[test]
    fn an_owner_cannot_change_the_framing_of_a_response() {
        let is_accepted = |fields: &'static str| found(fields).each_field(|_, _| ()).is_some();
        assert!(is_accepted("etag: \"a\"\r\nx-empty: \r\n"));
        for fields in
            ["a: b\r\n\r\n", "a: b\nc: d\r\n", "a: b", ": b\r\n", "Age: 1\r\n", "content-length: 1\r\n"]
        {
            assert!(!is_accepted(fields), "{fields:?}");
        }
    }

    proptest! {
        #[test]
        fn only_valid_fields_are_visited(fields in "([aZ: -]{0,2}: ?[b\\x00\\t\\r\\n\\x7f\u{e9}]{0,2}\r?\n){0,4}") {
            found(fields).each_field(|name, value| {
                assert!(HeaderName::from_lowercase(name).is_ok() && HeaderValue::from_bytes(value).is_ok());
            });
        }
    }
}
