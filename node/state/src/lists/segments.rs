//! The entries of lists as records of the catalog.
//!
//! | kind | key | entries |
//! | --- | --- | --- |
//! | `list` | `LIST/NODE/NUMBER` | from commands at that node |
//! | `ban` | `LIST/NODE/NUMBER` | from limits at that node |
//! | `feed` | `LIST/NUMBER` | from URLs, spread by their hash |
//!
//! A value has one entry a line. A line `@TIME` gives the following ones their expiry, in Unix milliseconds. A node adds only
//! to its own segments, so concurrent additions do not wait for each other. It reuses their keys, so the catalog does not
//! fill up with deleted names. Each kind has its own room, so a flood of bans cannot keep an operator from adding an entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use starling_proto::{
    NodeId, UnixMs,
    purge::{Catalog, kinds},
};

pub(super) const FOR_EVER: UnixMs = UnixMs::MAX;
/// The kind of the record that names the URLs of a list.
pub(super) const SOURCE: &str = kinds::FEED_SOURCE.name;

/// A segment is written whole, so it grows beyond the first size only for one large addition.
const SEGMENT_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=200 << 10;
const FEED_SEGMENTS: u8 = 16;

/// Where the entries of one part of a list come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    File,
    Command,
    Limit,
    Url,
}

#[derive(Clone)]
pub(super) struct Change {
    pub origin: Origin,
    /// With [`Origin::Url`], these replace all earlier entries.
    pub add: Segment,
    pub remove: BTreeSet<String>,
}

/// Entries with their expiry.
type Segment = BTreeMap<String, UnixMs>;
/// The kind, the key and the value of a record.
pub(super) type Write = (&'static str, String, Option<String>);

impl Origin {
    pub(super) const STORED: [Self; 3] = [Self::Command, Self::Limit, Self::Url];

    pub fn as_str(self) -> &'static str {
        ["file", "command", "limit", "url"][self as usize]
    }

    pub(super) fn kind(self) -> &'static str {
        ["", kinds::LIST.name, kinds::BAN.name, kinds::FEED.name][self as usize]
    }
}

/// The entries that have not expired.
pub(super) fn entries<'a>(
    catalog: &'a Catalog,
    origin: Origin,
    list: &str,
    now: UnixMs,
) -> impl Iterator<Item = (&'a str, UnixMs)> {
    stored(catalog, origin, list).flat_map(move |(_, text)| parse(text, now))
}

/// The parts of lists that differ between two states of a catalog.
pub(super) fn changed(now: &Catalog, earlier: &Catalog) -> BTreeSet<(String, Origin)> {
    let of = |origin: Origin| {
        now.changed_records(earlier, origin.kind())
            .into_iter()
            .map(move |key| (list_of(key).to_owned(), origin))
    };
    Origin::STORED.into_iter().flat_map(of).collect()
}

pub(super) fn deletions(catalog: &Catalog, list: &str) -> Vec<Write> {
    let records =
        [SOURCE, kinds::REDIRECT.name].into_iter().chain(Origin::STORED.map(Origin::kind)).flat_map(|kind| {
            let own =
                catalog.records(kind).filter(|record| record.value.is_some() && list_of(&record.key) == list);
            own.map(move |record| (kind, record.key.clone(), None))
        });
    records.collect()
}

/// The records that a change at the node `me` has to write. The error says that there is no room.
pub(super) fn plan(
    catalog: &Catalog,
    list: &str,
    me: NodeId,
    change: Change,
    now: UnixMs,
) -> Result<Vec<Write>, String> {
    let Change { origin, mut add, remove } = change;
    let own = format!("{list}/{}/", hex::encode(&me.as_bytes()[..8]));
    let mut segments: BTreeMap<(Origin, String), Segment> = BTreeMap::new();
    // A command can also lift a ban.
    for origin in [origin].into_iter().chain((origin == Origin::Command).then_some(Origin::Limit)) {
        // In one order, so that two nodes that renew an entry never remove each other's copy.
        for (key, text) in BTreeMap::from_iter(stored(catalog, origin, list)) {
            let mut segment: Segment =
                parse(text, now).map(|(entry, until)| (entry.to_owned(), until)).collect();
            let length = segment.len();
            // A new expiry replaces the earlier one.
            segment.retain(|entry, until| match add.get(entry) {
                _ if origin == Origin::Url || remove.contains(entry) => false,
                Some(wanted) if origin == change.origin && (wanted == until || origin == Origin::Limit) => {
                    add.remove(entry).is_some()
                }
                Some(_) => origin != change.origin,
                None => true,
            });
            // Another node may be adding to its segment, which is therefore written only for a reason.
            if key.starts_with(&own) || segment.len() < length || segment.is_empty() {
                segments.insert((origin, key.to_owned()), segment);
            }
        }
    }
    if origin == Origin::Url {
        for (entry, until) in add {
            let number = blake3::hash(entry.as_bytes()).as_bytes()[0] % FEED_SEGMENTS;
            segments.entry((origin, format!("{list}/{number}"))).or_default().insert(entry, until);
        }
    } else {
        let size = |(entry, until): (&String, &UnixMs)| entry.len() + if *until == FOR_EVER { 1 } else { 16 };
        let bytes_max =
            add.iter().map(size).sum::<usize>().clamp(*SEGMENT_BYTES.start(), *SEGMENT_BYTES.end());
        for number in 0.. {
            if add.is_empty() {
                break;
            }
            let segment = segments.entry((origin, format!("{own}{number}"))).or_default();
            let mut bytes: usize = segment.iter().map(size).sum();
            while bytes < bytes_max
                && let Some((entry, until)) = add.pop_first()
            {
                bytes += size((&entry, &until));
                segment.insert(entry, until);
            }
        }
    }
    // The catalog orders the lines in its own way, and adds one.
    let current = |kind: &str, key: &str| {
        let text = catalog.value(kind, key)?;
        Some(
            written(parse(text, 0).map(|(entry, until)| (entry.to_owned(), until)).collect())
                .unwrap_or_default(),
        )
    };
    let mut writes: Vec<Write> =
        segments.into_iter().map(|((origin, key), segment)| (origin.kind(), key, written(segment))).collect();
    writes.retain(|(kind, key, value)| current(kind, key) != *value);
    let length = |key: &str, value: Option<&str>| (key.len() + value.map_or(0, str::len)) as i64;
    let growth = |(kind, key, value): &Write| {
        length(key, value.as_deref()) - current(kind, key).map_or(0, |text| length(key, Some(&text)))
    };
    let used =
        catalog.usage().find(|usage| usage.kind == origin.kind()).map_or(0, |usage| usage.text_bytes) as i64;
    let grown: i64 = writes.iter().filter(|(kind, ..)| *kind == origin.kind()).map(growth).sum();
    if grown > 0 && used + grown > Catalog::RECORDS_BYTES_MAX as i64 {
        return Err(format!(
            "the entries from {}s would take {} bytes in all lists, and the limit is {}: a `file` in [[lists]] holds more",
            origin.as_str(),
            used + grown,
            Catalog::RECORDS_BYTES_MAX
        ));
    }
    // An entry that moves is never in no segment.
    writes.sort_by_cached_key(|write| std::cmp::Reverse(growth(write)));
    Ok(writes)
}

pub(super) fn list_of(key: &str) -> &str {
    key.split('/').next().unwrap_or_default()
}

fn stored<'a>(catalog: &'a Catalog, origin: Origin, list: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let own = catalog.records(origin.kind()).filter(move |record| list_of(&record.key) == list);
    own.filter_map(|record| Some((&*record.key, record.value.as_deref()?)))
}

fn parse(text: &str, now: UnixMs) -> impl Iterator<Item = (&str, UnixMs)> {
    let mut until = FOR_EVER;
    text.lines().filter_map(move |line| {
        let Some(time) = line.strip_prefix('@') else { return (until > now).then_some((line, until)) };
        until = time.parse().unwrap_or(0);
        None
    })
}

fn written(segment: Segment) -> Option<String> {
    let mut entries = Vec::from_iter(segment);
    entries.sort_by_key(|(_, until)| std::cmp::Reverse(*until));
    let mut text = String::new();
    let mut current = FOR_EVER;
    for (entry, until) in entries {
        if std::mem::replace(&mut current, until) != until {
            writeln!(text, "@{until}").expect("a string takes all");
        }
        text.extend([&entry, "\n"]);
    }
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use starling_proto::purge::{self, Hlc, Record, Region, Version};

    use super::*;

    fn change(origin: Origin, add: &[(&str, UnixMs)], remove: &[&str]) -> Change {
        let add = add.iter().map(|(entry, until)| ((*entry).to_owned(), *until)).collect();
        Change { origin, add, remove: remove.iter().map(|entry| (*entry).to_owned()).collect() }
    }

    fn planned(catalog: &Catalog, node: u8, change: Change, now: UnixMs) -> Vec<Write> {
        plan(catalog, "bad", NodeId::from_bytes([node; 32]), change, now).unwrap()
    }

    fn apply(catalog: &mut Catalog, writes: Vec<Write>) {
        for (kind, key, value) in writes {
            let at = Hlc { ms: catalog.latest().ms + 1, ..Hlc::default() };
            let change = purge::Change::Record(Record { kind: kind.to_owned(), key, at, value }, None);
            catalog.apply(&purge::Entry {
                region: Region::new("eu"),
                version: Version::default(),
                at_ms: 0,
                key: 0,
                change,
            });
        }
    }

    fn all(catalog: &Catalog, now: UnixMs) -> BTreeSet<(&str, UnixMs)> {
        Origin::STORED.into_iter().flat_map(|origin| entries(catalog, origin, "bad", now)).collect()
    }

    #[test]
    fn concurrent_additions_survive_and_any_node_removes_them() {
        let mut catalog = Catalog::default();
        let first = planned(&catalog, 1, change(Origin::Command, &[("a", FOR_EVER), ("b", 50)], &[]), 0);
        assert_eq!(first, [("list", "bad/0101010101010101/0".to_owned(), Some("a\n@50\nb\n".to_owned()))]);
        let second = planned(&catalog, 2, change(Origin::Limit, &[("c", 70)], &[]), 0);
        apply(&mut catalog, [first, second].concat());
        assert_eq!(all(&catalog, 0), [("a", FOR_EVER), ("b", 50), ("c", 70)].into());
        assert_eq!(all(&catalog, 50), [("a", FOR_EVER), ("c", 70)].into());
        let third = planned(&catalog, 3, change(Origin::Command, &[("a", 90)], &["c"]), 0);
        apply(&mut catalog, third);
        assert_eq!(all(&catalog, 0), [("a", 90), ("b", 50)].into());
    }

    #[test]
    fn endless_bans_use_the_same_few_names() {
        let mut catalog = Catalog::default();
        for now in 0..600 {
            let writes = planned(
                &catalog,
                1,
                change(Origin::Limit, &[(&format!("2001:db8:{now}::/64"), now + 200)], &[]),
                now,
            );
            apply(&mut catalog, writes);
        }
        assert_eq!((all(&catalog, 599).len(), catalog.records("ban").count()), (200, 2));
    }

    #[test]
    fn a_feed_replaces_its_entries_and_an_oversized_one_is_refused_whole() {
        let mut catalog = Catalog::default();
        for entries in [[("a", FOR_EVER), ("b", FOR_EVER)], [("b", FOR_EVER), ("c", FOR_EVER)]] {
            let writes = planned(&catalog, 1, change(Origin::Url, &entries, &[]), 0);
            apply(&mut catalog, writes);
            assert_eq!(all(&catalog, 0), entries.into());
        }
        let add = (0..11_000).map(|number| (format!("{number:0200}"), FOR_EVER)).collect();
        let refused =
            plan(&catalog, "bad", NodeId::default(), Change { add, ..change(Origin::Url, &[], &[]) }, 0);
        assert!(refused.unwrap_err().contains("the limit is 2097152"));
    }
}
