//! Records: everything in the catalog that is not a service, such as tokens.
//!
//! On the wire and on disk a record is a [`ServiceChange`] named `kind/key`, which no service can be called. Releases
//! that know no records therefore store them, relay them and put them into snapshots, so a mesh can be upgraded and rolled back
//! node by node. The definition is [`HEADER`], followed by fields of the form `<letter><length>:<text>`:
//!
//! | letter | text |
//! | --- | --- |
//! | `v` | the value |
//! | `H`, `S` | the service of a hard or a soft purge |
//! | `u`, `t`, `h`, `p`, `a` | a selector of that purge: URL, tag, host, prefix, all |
//!
//! Readers skip letters that they do not know. A deletion without a purge has no definition.

use super::{Hlc, Mode, Purge, Selector, ServiceChange, kinds::SERVICE};

const HEADER: &str = "record 1\n";

/// The value of one key from some time on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// What it is, as a singular noun without `/`. Each kind has its own keys and limits.
    pub kind: String,
    /// Its name within the kind; never empty.
    pub key: String,
    /// When it was set. The latest time wins.
    pub at: Hlc,
    /// None if the key is deleted.
    pub value: Option<String>,
}

impl Record {
    /// The longest value, in bytes.
    pub const VALUE_BYTES_MAX: usize = 256 << 10;

    /// The kind of a bucket's head. Its key is the service whose content it decides.
    pub const BUCKET: &str = "bucket";

    /// The number that all heads of one bucket share. Buckets that were created independently differ in it.
    pub(super) fn history(&self) -> Option<u64> {
        let head = self.value.as_deref().filter(|_| self.kind == Self::BUCKET)?;
        let (_, rest) = head.split_once("\"history\":")?;
        rest.split([',', '}']).next()?.parse().ok()
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, String::len)
    }

    pub(super) fn encode(&self, purge: Option<&Purge>) -> ServiceChange {
        let mut definition = None;
        let mut field = |letter: char, text: &str| {
            let definition = definition.get_or_insert_with(|| HEADER.to_owned());
            definition.push_str(&format!("{letter}{}:{text}", text.len()));
        };
        if let Some(value) = &self.value {
            field('v', value);
        }
        if let Some(Purge { service, selectors, mode }) = purge {
            field(if *mode == Mode::Hard { 'H' } else { 'S' }, service);
            for selector in selectors {
                match selector {
                    Selector::Url(url) => field('u', url),
                    Selector::Tag(tag) => field('t', tag),
                    Selector::Host(host) => field('h', host),
                    Selector::Prefix(prefix) => field('p', prefix),
                    Selector::Service => field('a', ""),
                }
            }
        }
        ServiceChange { name: format!("{}/{}", self.kind, self.key), at: self.at, definition }
    }

    /// None if the change is not a record.
    pub(super) fn decode(change: &ServiceChange) -> Option<(Self, Option<Purge>)> {
        let (kind, key) = change
            .name
            .split_once('/')
            .filter(|(kind, key)| !["", SERVICE.name].contains(kind) && !key.is_empty())?;
        let mut rest = change.definition.as_deref().unwrap_or(HEADER).strip_prefix(HEADER)?;
        let (mut value, mut purged, mut selectors) = (None, None, Vec::new());
        while !rest.is_empty() {
            let (letter, after) = rest.split_at_checked(1)?;
            let (length, after) = after.split_once(':')?;
            let (text, after) = after.split_at_checked(length.parse().ok()?)?;
            let text = text.to_owned();
            match letter {
                "v" => value = Some(text),
                "H" => purged = Some((text, Mode::Hard)),
                "S" => purged = Some((text, Mode::Soft)),
                "u" => selectors.push(Selector::Url(text)),
                "t" => selectors.push(Selector::Tag(text)),
                "h" => selectors.push(Selector::Host(text)),
                "p" => selectors.push(Selector::Prefix(text)),
                "a" => selectors.push(Selector::Service),
                _ => {}
            }
            if selectors.len() > Purge::SELECTORS_MAX {
                return None;
            }
            rest = after;
        }
        let record = Self { kind: kind.to_owned(), key: key.to_owned(), at: change.at, value };
        Some((record, purged.map(|(service, mode)| Purge { service, selectors, mode })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        purge::Change,
        wire::{self, Call, Proposal},
    };

    fn proposed(change: Change) -> Call {
        Call::Propose(Proposal { key: 1, at_ms: 2, change, deadline_ms: 3 })
    }

    fn service(definition: Option<&str>) -> ServiceChange {
        ServiceChange {
            name: "bucket/a/b".into(),
            at: Hlc::default(),
            definition: definition.map(str::to_owned),
        }
    }

    #[test]
    fn a_record_is_written_as_a_change_that_earlier_releases_read() {
        let selectors = vec![
            Selector::Url("a/1:".into()),
            Selector::Tag("t".into()),
            Selector::Host("a".into()),
            Selector::Prefix("a/".into()),
            Selector::Service,
        ];
        let purge = |mode| Some(Purge { service: "shop".into(), selectors: selectors.clone(), mode });
        for (value, purge, written) in [
            (None, None, None),
            (Some(""), None, Some("record 1\nv0:")),
            (Some("\u{e9}"), purge(Mode::Hard), Some("record 1\nv2:\u{e9}H4:shopu4:a/1:t1:th1:ap2:a/a0:")),
            (None, purge(Mode::Soft), Some("record 1\nS4:shopu4:a/1:t1:th1:ap2:a/a0:")),
        ] {
            let value = value.map(str::to_owned);
            let record = Record { kind: "bucket".into(), key: "a/b".into(), at: Hlc::default(), value };
            let call = proposed(Change::Record(record, purge));
            let bytes = wire::encode(&proposed(Change::Service(service(written)))).unwrap();
            assert_eq!(wire::encode(&call).unwrap(), bytes);
            assert_eq!(wire::decode(&bytes), Ok(call));
        }
    }

    #[test]
    fn unknown_fields_are_skipped_and_broken_ones_make_no_record() {
        let value = |text| Record::decode(&service(Some(text))).map(|(record, _)| record.value);
        assert_eq!(value("record 1\nz2:abv1:x"), Some(Some("x".to_owned())));
        for broken in ["", "record 1\nv", "record 1\nv9:x", "record 1\nv1:\u{e9}", "record 1\n\u{e9}1:x"] {
            assert_eq!(value(broken), None, "{broken:?}");
        }
    }
}
