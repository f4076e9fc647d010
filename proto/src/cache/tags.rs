//! The purge tags of a response.
//!
//! Invariant: purging any tag that the origin sent reaches the stored response. A response whose tags do not fit is
//! therefore not stored, and [`purged_by`] lists all stored forms of a tag.

use std::{borrow::Cow, collections::HashSet};

use http::HeaderName;
use sfv::{BareItem, List, ListEntry, Parser};

use super::{
    fields::{self, CACHE_GROUPS, CACHE_TAG, SURROGATE_KEY},
    packed::Lines,
};

/// The longest tag, in bytes.
pub const TAG_BYTES_MAX: usize = 1024;
/// The longest value of one field with tags, in bytes.
const FIELD_BYTES_MAX: usize = 16 << 10;

/// Varnish's `xkey` module.
const XKEY: HeaderName = HeaderName::from_static("xkey");
/// Magento.
const X_MAGENTO_TAGS: HeaderName = HeaderName::from_static("x-magento-tags");
/// An alternative spelling of `Cache-Tag`.
const CACHE_TAGS: HeaderName = HeaderName::from_static("cache-tags");
/// Akamai.
const EDGE_CACHE_TAG: HeaderName = HeaderName::from_static("edge-cache-tag");
/// FOSHttpCache.
const X_CACHE_TAGS: HeaderName = HeaderName::from_static("x-cache-tags");
/// Drupal's HTTP purger.
const PURGE_CACHE_TAGS: HeaderName = HeaderName::from_static("purge-cache-tags");

/// The fields with tags, where the operator names no others.
pub const FIELDS: [HeaderName; 9] = [
    SURROGATE_KEY,
    CACHE_TAG,
    CACHE_GROUPS,
    CACHE_TAGS,
    EDGE_CACHE_TAG,
    X_MAGENTO_TAGS,
    XKEY,
    X_CACHE_TAGS,
    PURGE_CACHE_TAGS,
];

/// A response names more, or longer, tags than are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagsTooLong;

/// The tags of a response in these fields, each tag once.
///
/// | field | separated by | beside that |
/// | --- | --- | --- |
/// | `Cache-Groups` | a Structured Field (RFC 9875) | |
/// | `Cache-Tag`, `Cache-Tags` | commas | the words of a tag are tags, too; letter case is ignored |
/// | `Edge-Cache-Tag`, `X-Magento-Tags`, `X-Cache-Tags` | commas | the words of a tag are tags, too |
/// | all others | spaces and commas | |
pub fn tags(headers: &impl Lines, fields: &[HeaderName]) -> Result<Vec<String>, TagsTooLong> {
    let mut tags = Tags::default();
    for name in fields {
        let Some(value) = fields::joined(headers, name) else { continue };
        if value.len() > FIELD_BYTES_MAX {
            return Err(TagsTooLong);
        }
        if *name == CACHE_GROUPS {
            groups_of(headers, name).into_iter().try_for_each(|group| tags.add(group))?;
            continue;
        }
        // A phrase that is too long for a tag is a list of words.
        let is_phrase = |text: &&str| {
            [CACHE_TAG, CACHE_TAGS, EDGE_CACHE_TAG, X_MAGENTO_TAGS, X_CACHE_TAGS].contains(name)
                && text.len() <= TAG_BYTES_MAX
        };
        let is_folded = [CACHE_TAG, CACHE_TAGS].contains(name);
        for member in value.split(|byte| *byte == b',') {
            let phrase = text(member.trim_ascii());
            let words = phrase.split_ascii_whitespace();
            for tag in std::iter::once(phrase.as_ref()).filter(is_phrase).chain(words) {
                if is_folded {
                    tags.add(tag.to_ascii_lowercase())?;
                }
                tags.add(tag.to_owned())?;
            }
        }
    }
    Ok(tags.in_order)
}

/// The tags that a purge of `tag` has to name: as it is written; without letter case, as `Cache-Tag` has it; and the
/// parts of a list, since none but groups hold a comma. An error when no stored response can have such a tag.
pub fn purged_by(tag: &str) -> Result<Vec<String>, &'static str> {
    let tag = tag.trim();
    if tag.is_empty() {
        return Err("it is empty");
    }
    let mut tags = Tags::default();
    for part in std::iter::once(tag).chain(tag.split(',').map(str::trim)).filter(|part| !part.is_empty()) {
        for form in [part.to_owned(), part.to_ascii_lowercase()] {
            tags.add(form).map_err(|_| "no response that is stored has a tag of more than 1024 bytes")?;
        }
    }
    Ok(tags.in_order)
}

/// The members of a List of Strings; none when the field is no such List (RFC 9875 section 2).
pub(super) fn groups_of(headers: &impl Lines, name: &HeaderName) -> Vec<String> {
    let Some(value) = fields::joined(headers, name) else { return Vec::new() };
    let Ok(list) = Parser::new(&value).parse::<List>() else { return Vec::new() };
    let group = |entry: &ListEntry| match entry {
        ListEntry::Item(item) => match &item.bare_item {
            BareItem::String(text) => Some(text.as_str().to_owned()),
            _ => None,
        },
        ListEntry::InnerList(_) => None,
    };
    list.iter().filter_map(group).collect()
}

/// Text that is not UTF-8 is Latin-1, as fields once were.
fn text(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => bytes.iter().map(|byte| char::from(*byte)).collect(),
    }
}

#[derive(Default)]
struct Tags {
    in_order: Vec<String>,
    seen: HashSet<String>,
}

impl Tags {
    fn add(&mut self, tag: String) -> Result<(), TagsTooLong> {
        if tag.len() > TAG_BYTES_MAX {
            return Err(TagsTooLong);
        }
        if !tag.is_empty() && self.seen.insert(tag.clone()) {
            self.in_order.push(tag);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::{
        NoStoreReason,
        testing::{headers, stored},
    };

    fn of(lines: &[(&str, &str)]) -> Vec<String> {
        tags(&headers(lines), &FIELDS).expect("they fit")
    }

    #[test]
    fn each_field_has_its_own_separator() {
        assert_eq!(of(&[("surrogate-key", "a b  a"), ("surrogate-key", "c")]), ["a", "b", "c"]);
        assert_eq!(of(&[("surrogate-key", "/a, /a/1"), ("xkey", "x,y")]), ["/a", "/a/1", "x", "y"]);
        assert_eq!(of(&[("cache-tag", "d e, f ,b")]), ["d e", "d", "e", "f", "b"]);
        assert_eq!(of(&[("cache-groups", "\"g, h\", \"i\";x=1, token")]), ["g, h", "i"]);
        assert_eq!(
            of(&[("x-magento-tags", "cat_p_1,cat_p_2"), ("edge-cache-tag", "E")]),
            ["E", "cat_p_1", "cat_p_2"]
        );
    }

    #[test]
    fn groups_that_are_no_structured_field_are_ignored() {
        assert!(of(&[("cache-groups", "\"a\", &")]).is_empty());
    }

    /// Whether a purge of `tag` reaches a response with this field.
    fn reaches(tag: &str, name: &str, value: &str) -> bool {
        let tags = of(&[(name, value)]);
        purged_by(tag).expect("a tag").iter().any(|purged| tags.contains(purged))
    }

    #[test]
    fn a_purge_by_a_tag_reaches_what_has_it() {
        for (tag, name, value) in [
            ("product-7", "cache-tag", "Product-7"),
            ("PRODUCT-7", "cache-tag", "Product-7"),
            ("Product-7", "cache-tags", "product-7"),
            ("product page", "cache-groups", "\"product page\""),
            ("product page", "cache-tag", "news, product page"),
            ("b", "cache-tag", "a b c"),
            ("a, b", "surrogate-key", "b"),
            ("a, b", "cache-groups", "\"a, b\""),
            (" caf\u{e9} ", "surrogate-key", "caf\u{e9}"),
        ] {
            assert!(reaches(tag, name, value), "{tag:?} does not reach {name}: {value}");
        }
        assert!(!reaches("product-7", "surrogate-key", "Product-7"), "Fastly tells them apart");
    }

    /// The tags that did not fit were dropped, and the page could not be purged by them.
    #[test]
    fn a_page_has_all_of_its_tags_or_is_not_stored() {
        let fresh = ("cache-control", "max-age=60");
        let many = (0..1_500).map(|number| format!("cat_p_{number}")).collect::<Vec<_>>().join(" ");
        assert_eq!(stored(&[fresh, ("surrogate-key", &many)]).expect("it may be stored").tags.len(), 1_500);
        let long = "x".repeat(TAG_BYTES_MAX);
        assert_eq!(
            stored(&[fresh, ("surrogate-key", &long)]).expect("it may be stored").tags,
            std::slice::from_ref(&long)
        );
        let words = "word ".repeat(250);
        assert_eq!(stored(&[fresh, ("cache-tag", &words)]).expect("it may be stored").tags, ["word"]);
        for (name, value) in [
            ("surrogate-key", format!("a x{long}")),
            ("cache-tag", format!("x{long}")),
            ("cache-groups", format!("\"x{long}\"")),
            ("cache-tag", "tag,".repeat(5_000)),
        ] {
            assert_eq!(stored(&[fresh, (name, &value)]), Err(NoStoreReason::Tags), "{name}");
        }
        assert!(purged_by(&format!("x{long}")).is_err());
    }
}
