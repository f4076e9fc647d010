//! The older selectors of a service, without their text.
//!
//! A selector with its text takes over 200 bytes, and its fingerprint with its mark takes 13. Two names have the same fingerprint once
//! in 2^48 times, and the purge of one then covers the other too. No purge is ever missed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use super::{Mark, Marks, names::Kind};
use crate::{
    UnixMs,
    purge::{Mode, Region, Version},
};

pub(super) const ROW_BYTES: usize = size_of::<Row>();
const DAY_MS: u64 = 24 * 3_600_000;
/// This stands for any later log position too. A thousand purges a second reach it after 35 years.
const INDEX_MAX: u64 = (1 << 40) - 1;
/// The median position of a group is estimated from about this many rows.
const SAMPLE_ROWS: usize = 1_024;

#[derive(Clone, Debug, Default)]
pub(super) struct Fingerprints {
    groups: Vec<Group>,
    /// The lengths of the prefixes that have been among the rows.
    prefix_lengths: BTreeSet<usize>,
}

/// The selectors that one epoch of one log has purged in one mode.
#[derive(Clone, Debug)]
struct Group {
    source: Source,
    /// Sorted, with one row for each fingerprint.
    rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    region: Region,
    epoch: u64,
    is_hard: bool,
}

/// The numbers are big-endian bytes, so that a row has no padding, and rows sort by their fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    fingerprint: Fingerprint,
    index: [u8; 5],
    /// The time of the purge, in days since 1970, rounded up.
    day: [u8; 2],
}

type Fingerprint = [u8; 6];

/// Marks that are yet to be added. Adding many at once sorts each group only once.
#[derive(Default)]
pub(super) struct NewRows {
    rows: BTreeMap<Source, Vec<Row>>,
    prefix_lengths: BTreeSet<usize>,
}

impl NewRows {
    pub(super) fn add(&mut self, kind: Kind, name: &str, mark: &Mark) {
        let source = Source {
            region: mark.region.clone(),
            epoch: mark.version.epoch,
            is_hard: mark.mode == Mode::Hard,
        };
        let [_, _, _, index @ ..] = mark.version.index.min(INDEX_MAX).to_be_bytes();
        let day = u16::try_from(mark.at_ms.div_ceil(DAY_MS)).unwrap_or(u16::MAX).to_be_bytes();
        self.rows.entry(source).or_default().push(Row { fingerprint: fingerprint(kind, name), index, day });
        if kind == Kind::Prefix {
            self.prefix_lengths.insert(name.len());
        }
    }
}

impl Fingerprints {
    pub(super) fn len(&self) -> usize {
        self.groups.iter().map(|group| group.rows.len()).sum()
    }

    pub(super) fn bytes(&self) -> usize {
        self.len() * ROW_BYTES + self.groups.len() * size_of::<Group>()
    }

    pub(super) fn prefix_lengths(&self) -> &BTreeSet<usize> {
        &self.prefix_lengths
    }

    pub(super) fn extend(&mut self, new: NewRows) {
        self.prefix_lengths.extend(new.prefix_lengths);
        for (source, rows) in new.rows {
            let at = self.groups.iter().position(|group| group.source == source).unwrap_or_else(|| {
                self.groups.push(Group { source, rows: Vec::new() });
                self.groups.len() - 1
            });
            self.groups[at].extend(&rows);
        }
    }

    /// The marks of the selector with this name.
    pub(super) fn marks_of(&self, kind: Kind, name: &str) -> impl Iterator<Item = Mark> {
        // Most services have no rows, and their names need no hash.
        let wanted = (!self.groups.is_empty()).then(|| fingerprint(kind, name));
        self.groups.iter().filter_map(move |group| {
            let at = group.rows.binary_search_by_key(&wanted?, |row| row.fingerprint).ok()?;
            Some(group.source.mark(group.rows[at]))
        })
    }

    /// The latest mark of each region, epoch and mode.
    pub(super) fn latest_marks(&self) -> impl Iterator<Item = Mark> {
        self.groups.iter().filter_map(|group| {
            let latest = group.rows.iter().max_by_key(|row| row.index)?;
            Some(group.source.mark(*latest))
        })
    }

    /// Removes the purges from before `oldest_ms`, and returns marks that cover them.
    pub(super) fn take_expired(&mut self, oldest_ms: UnixMs) -> Marks {
        let is_expired = |row: &Row| row.at_ms() < oldest_ms;
        let covering = Marks(self.groups.iter_mut().filter_map(|group| group.take(is_expired)).collect());
        self.drop_empty_groups();
        covering
    }

    /// Removes the older half of the largest group, and returns a mark that covers it.
    pub(super) fn take_older_half(&mut self) -> Option<Mark> {
        let group = self.groups.iter_mut().max_by_key(|group| group.rows.len())?;
        // The rows are in the order of their hashes, so this sample is random.
        let sample = group.rows.iter().step_by(group.rows.len().div_ceil(SAMPLE_ROWS));
        let mut indexes = Vec::from_iter(sample.map(|row| row.index));
        indexes.sort_unstable();
        let median = indexes[(indexes.len() - 1) / 2];
        let covering = group.take(|row| row.index <= median);
        self.drop_empty_groups();
        covering
    }

    fn drop_empty_groups(&mut self) {
        self.groups.retain(|group| !group.rows.is_empty());
        if self.groups.is_empty() {
            *self = Self::default();
        }
    }
}

impl Group {
    fn extend(&mut self, rows: &[Row]) {
        self.rows.reserve_exact(rows.len());
        self.rows.extend_from_slice(rows);
        // The stable sort finds the sorted beginning, and only merges the rest into it.
        self.rows.sort();
        self.rows.dedup_by(|next, kept| {
            let is_same = next.fingerprint == kept.fingerprint;
            if is_same {
                kept.absorb(*next);
            }
            is_same
        });
    }

    /// Removes rows, and returns a mark that covers them, if there were any.
    fn take(&mut self, is_taken: impl Fn(&Row) -> bool) -> Option<Mark> {
        let covering = self.rows.extract_if(.., |row| is_taken(row)).reduce(|mut covering, row| {
            covering.absorb(row);
            covering
        })?;
        self.rows.shrink_to_fit();
        Some(self.source.mark(covering))
    }
}

impl Source {
    fn mark(&self, row: Row) -> Mark {
        let mut bytes = [0; 8];
        bytes[3..].copy_from_slice(&row.index);
        let index = u64::from_be_bytes(bytes);
        Mark {
            region: self.region.clone(),
            mode: if self.is_hard { Mode::Hard } else { Mode::Soft },
            version: Version { epoch: self.epoch, index: if index == INDEX_MAX { u64::MAX } else { index } },
            at_ms: row.at_ms(),
        }
    }
}

impl Row {
    fn at_ms(&self) -> UnixMs {
        u64::from(u16::from_be_bytes(self.day)) * DAY_MS
    }

    /// Takes the later position and the later day, which differ if a clock has stepped back.
    fn absorb(&mut self, other: Self) {
        self.index = self.index.max(other.index);
        self.day = self.day.max(other.day);
    }
}

/// Fingerprints never leave the process, so the hash may differ between releases.
fn fingerprint(kind: Kind, name: &str) -> Fingerprint {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((kind, name));
    let [_, _, fingerprint @ ..] = hash.to_be_bytes();
    fingerprint
}
