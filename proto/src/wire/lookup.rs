//! Lookups of small objects in their owner's cache, many in one request.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{Call, FIELDS_MAX, Fetch, HttpRequest, WireError, bounded, codec::message, decode, encode};
use crate::{FieldList, purge::Versions, ring::Hop};

/// The most lookups in one call.
pub const LOOKUPS_MAX: usize = 256;
/// An object with more tags is not returned by a lookup.
pub const LOOKUP_TAGS_MAX: usize = 256;
/// Nor is one with a longer body.
pub const LOOKUP_BODY_BYTES_MAX: usize = 256 << 10;

/// A batch of lookups. The reply to a call covers the first ones, in order, and the rest count as not found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FullLookups {
    /// How far the requester has applied each log.
    pub versions: Versions,
    #[serde(deserialize_with = "bounded::list::<_, _, LOOKUPS_MAX>")]
    pub requests: Vec<FullLookup>,
}

impl FullLookups {
    /// The method of a fetch that carries a batch. Its response is a stream of [`Findings`], and earlier releases refuse it.
    pub const METHOD: &str = "LOOKUP";

    pub fn to_fetch(&self) -> Result<Fetch, WireError> {
        let request = HttpRequest {
            method: Self::METHOD.to_owned(),
            is_https: false,
            authority: String::new(),
            path_and_query: String::new(),
            version: 11,
            headers: vec![(String::new(), encode(self)?.into())],
            client: ([0; 4], 0).into(),
        };
        let versions = Versions::default();
        Ok(Fetch {
            request,
            hop: Hop::Owner,
            stored_only: true,
            until: None,
            versions,
            deadline_ms: 0,
            trace: 0,
        })
    }

    pub fn of_fetch(fetch: &Fetch) -> Result<Self, WireError> {
        decode(&fetch.request.headers.last().ok_or(WireError::Malformed)?.1)
    }
}

/// The results of some lookups of a batch. Their bodies follow the message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Findings {
    /// The position in the batch, the object without its body, and the length of the body.
    #[serde(deserialize_with = "bounded::list::<_, _, LOOKUPS_MAX>")]
    pub results: Vec<(usize, Option<Found>, usize)>,
    /// The next message waits for no disk.
    pub is_continued: bool,
}

impl Findings {
    pub fn new(results: Vec<(usize, Option<Found>, usize)>, is_continued: bool) -> Self {
        Self { results, is_continued }
    }
}

// The rest of a fetch has less than 1 KiB.
message!(FullLookups, 255 << 10, |lookups| check_lookups(lookups.requests.len(), &lookups.versions));
message!(Findings, <Call as super::Message>::BYTES_MAX, |findings| {
    findings.results.iter().try_for_each(|(_, found, bytes)| {
        bounded::check("bytes of a body", *bytes, LOOKUP_BODY_BYTES_MAX)?;
        check_found(std::slice::from_ref(found))
    })
});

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
    fn the_encoding_of_a_fetch_of_lookups_is_stable() {
        let lookups = FullLookups { versions: Versions::default(), requests: Vec::new() };
        let fetch = lookups.to_fetch().unwrap();
        assert_eq!((&*fetch.request.method, &*fetch.request.headers[0].1), ("LOOKUP", &[VERSION, 0, 0][..]));
        assert_eq!(FullLookups::of_fetch(&fetch), Ok(lookups));
        let findings =
            Findings::new(vec![(7, None, 0), (5, Some(Found { body: Bytes::new(), ..found("") }), 9)], true);
        assert_eq!(decode(&[VERSION, 2, 7, 0, 0, 5, 1, 0, 0, 0, 1, 1, b't', 1, 2, 3, 9, 1]), Ok(findings));
        let too_long = decode::<Findings>(&[VERSION, 1, 0, 0, 252, 1, 0, 4, 0, 0]);
        assert!(matches!(too_long, Err(WireError::TooMany { .. })));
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
