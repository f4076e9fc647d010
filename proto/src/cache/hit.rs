//! Facts about a stored head. They are a released interface that the node does not use.

use std::ops::Range;

use http::header::{STRICT_TRANSPORT_SECURITY, VARY};
use serde::{Deserialize, Serialize};

use super::{
    encoding::{self, Accepted, Coding, CompressionRules},
    fields,
    packed::{Lines, lines_of},
    storing::StoredHead,
};

/// Facts about a stored 200 that depends on no request field but `Accept-Encoding`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HitFacts {
    pub varies: Varies,
    /// Whether the origin sent `Strict-Transport-Security`.
    pub has_hsts: bool,
    /// If the response varies by coding: whether the origin was offered gzip.
    for_gzip: Option<bool>,
    /// How its origin encoded it, where clients negotiate that with us.
    encoded_as: Option<Coding>,
    /// If it may be compressed on the way: the position of its media type in the packed fields.
    media_type: Option<Range<usize>>,
}

/// How a response's `Vary` relates to content codings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Varies {
    /// There is no `Vary`.
    Unsaid,
    /// It names `Accept-Encoding`, or everything.
    ByCoding,
    /// It names other fields.
    Otherwise,
}

/// The fields of a stored response, as hits use them.
#[derive(Clone, Copy, Debug)]
pub struct HitFields<'a> {
    /// The result of [`PackedFields::as_bytes`](super::packed::PackedFields::as_bytes).
    pub packed: &'a [u8],
    /// The facts about the same head.
    pub facts: &'a HitFacts,
}

impl HitFacts {
    /// Returns `None` for other responses, if a field may need merging with or replacing by ours, or if `Date` is
    /// missing.
    pub fn of(head: &StoredHead) -> Option<Self> {
        let has = |wanted: &[u8]| head.headers.iter().any(|(name, _)| name == wanted);
        if head.status != 200 || !has(b"date") || has(b"cache-status") || has(b"alt-svc") {
            return None;
        }
        let for_gzip = match &head.vary[..] {
            [] => None,
            [(name, None)] if name == "accept-encoding" => Some(false),
            [(name, Some(value))] if name == "accept-encoding" && value == "gzip" => Some(true),
            _ => return None,
        };
        let names_coding = |name: &[u8]| name == b"*" || name.eq_ignore_ascii_case(b"accept-encoding");
        let varies = match head.headers.first(&VARY) {
            None => Varies::Unsaid,
            Some(vary) if fields::list(vary).any(names_coding) => Varies::ByCoding,
            Some(_) => Varies::Otherwise,
        };
        let position = |part: &[u8]| if part.is_empty() { 0..0 } else { head.headers.range_of(part) };
        Some(Self {
            varies,
            has_hsts: head.headers.has(&STRICT_TRANSPORT_SECURITY),
            for_gzip,
            encoded_as: encoding::encoded_as(&head.headers),
            media_type: encoding::compressible_type(head.status, &head.headers).map(position),
        })
    }

    /// Whether a request that accepts these codings selects the response (RFC 9111 section 4.1).
    pub fn is_selected_by(&self, accepted: &Accepted) -> bool {
        self.for_gzip.is_none_or(|for_gzip| for_gzip == accepted.origin_accept_encoding().is_some())
            && self.encoded_as.is_none_or(|coding| accepted.takes(coding))
    }
}

impl<'a> HitFields<'a> {
    /// Names and values, without the fields that clients do not get and those that are written anew for each.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        lines_of(self.packed).filter(|(name, _)| {
            !matches!(
                *name,
                b"content-length"
                    | b"age"
                    | b"set-cookie"
                    | b"surrogate-control"
                    | b"surrogate-key"
                    | b"cache-tag"
            )
        })
    }

    /// Whether a body of this length is worth compressing.
    pub fn is_compressible(self, body_bytes: u64, rules: &CompressionRules<'_>) -> bool {
        let media_type = self.facts.media_type.clone().and_then(|position| self.packed.get(position));
        media_type.is_some_and(|media_type| rules.want(media_type, Some(body_bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::testing::{headers, stored};

    fn head(lines: &[(&str, &str)]) -> StoredHead {
        StoredHead { headers: headers(lines).into(), ..stored(&[("cache-control", "max-age=60")]).unwrap() }
    }

    fn of(lines: &[(&str, &str)]) -> Option<HitFacts> {
        HitFacts::of(&head(lines))
    }

    #[test]
    fn fields_that_clients_do_not_get_verbatim_are_left_out() {
        let head = head(&[("date", "now"), ("age", "5"), ("x", "a"), ("cache-tag", "t"), ("x", "b")]);
        let facts = HitFacts::of(&head).unwrap();
        let lines: Vec<_> = HitFields { packed: head.headers.as_bytes(), facts: &facts }.iter().collect();
        assert_eq!(lines, [(&b"date"[..], &b"now"[..]), (b"x", b"a"), (b"x", b"b")]);
        assert_eq!(of(&[("x", "a")]), None, "the front would add a date");
        assert_eq!(of(&[("date", "now"), ("cache-status", "other; hit")]), None);
        assert_eq!(of(&[("date", "now"), ("alt-svc", "clear")]), None);
    }

    #[test]
    fn vary_is_read_by_its_first_line() {
        let varies = |lines: &[&str]| {
            let lines: Vec<_> = lines.iter().map(|line| ("vary", *line)).chain([("date", "now")]).collect();
            of(&lines).unwrap().varies
        };
        assert_eq!(varies(&[]), Varies::Unsaid);
        assert_eq!(varies(&["Cookie, Accept-Encoding"]), Varies::ByCoding);
        assert_eq!(varies(&["*"]), Varies::ByCoding);
        assert_eq!(varies(&["cookie", "accept-encoding"]), Varies::Otherwise);
    }
}
