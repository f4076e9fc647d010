//! What a table keeps of the tombstones that it has forgotten.
//!
//! For each writer that the catalog had seen, the horizon has a time. A name that the writer set before it, and that the table
//! does not list, is deleted. It says nothing about other writers, such as those of a mesh that the node joins later.

use std::{cmp::Reverse, collections::BTreeMap};

use super::{Hlc, ServiceChange, lineage::Writer};
use crate::{UnixMs, purge::kinds::SERVICE};

/// Beyond this number, those with the earliest times are dropped.
const WRITERS_MAX: usize = 4_096;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Horizon {
    /// The latest of the times; 0 until a tombstone is forgotten.
    pub ms: UnixMs,
    writers: BTreeMap<Writer, UnixMs>,
}

impl Horizon {
    pub fn new(ms: UnixMs, writers: impl IntoIterator<Item = Writer>) -> Self {
        Self { ms, writers: writers.into_iter().map(|writer| (writer, ms)).collect() }
    }

    pub fn covers(&self, at: Hlc) -> bool {
        at.ms < self.ms && self.writers.get(&Writer::of(at)).is_some_and(|ms| at.ms < *ms)
    }

    pub fn join(&self, other: &Self) -> Self {
        let mut all = Vec::from_iter(self.writers.iter().chain(&other.writers));
        all.sort_unstable_by_key(|(writer, ms)| (Reverse(**ms), **writer));
        let mut writers = BTreeMap::new();
        for (writer, ms) in all {
            if writers.len() < WRITERS_MAX {
                writers.entry(*writer).or_insert(*ms);
            }
        }
        Self { ms: self.ms.max(other.ms), writers }
    }

    /// It travels under `kind/`, a name that no record can have, as words of the form `WRITER=AGE`.
    pub fn encode(&self, kind: &str) -> Option<ServiceChange> {
        let words = self.writers.iter().map(|(writer, ms)| format!("{:x}={} ", writer.0, self.ms - ms));
        (self.ms > 0).then(|| ServiceChange {
            name: format!("{}/", if kind == SERVICE.name { "" } else { kind }),
            at: Hlc { ms: self.ms, ..Hlc::default() },
            definition: Some(words.collect()),
        })
    }

    /// The kind whose horizon this is.
    pub fn kind_of(change: &ServiceChange) -> Option<&str> {
        let kind = change.name.strip_suffix('/').filter(|kind| !kind.contains('/'))?;
        Some(if kind.is_empty() { SERVICE.name } else { kind })
    }

    /// None for the horizon of an earlier release, which names no writers.
    pub fn decode(change: &ServiceChange) -> Option<Self> {
        let word = |word: &str| {
            let (writer, age) = word.split_once('=')?;
            Some((
                Writer(u32::from_str_radix(writer, 16).ok()?),
                change.at.ms.checked_sub(age.parse().ok()?)?,
            ))
        };
        Some(Self {
            ms: change.at.ms,
            writers: change.definition.as_ref()?.split(' ').filter_map(word).collect(),
        })
    }
}
