//! Evidence of how far each node had applied each region's log, and since when.

use std::{collections::HashMap, fmt};

use crate::chaos::history::{Micros, Purge};

/// A position in a region's log. Epochs are ordered, but indexes of different epochs are unrelated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub epoch: u64,
    pub index: u64,
}

/// The name of an entry: `REGION/EPOCH/INDEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id<'a> {
    pub region: &'a str,
    pub place: Position,
}

/// An interval that contains an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub from_us: Micros,
    pub to_us: Micros,
}

/// Why a node is known to have applied a log so far.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// The node reported it in its status.
    Reported,
    /// The receipt of a purge lists the node.
    Listed(&'a Purge),
}

/// A node has applied a region's log up to `place`, at the end of `span` at the latest.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    pub span: Span,
    pub region: &'a str,
    pub place: Position,
    pub source: Source<'a>,
}

/// The disk generations of a node. Restoring an old disk starts a new one and voids all evidence.
#[derive(Clone, Debug, Default)]
pub struct Generations {
    begun_us: Vec<Micros>,
    over_us: Vec<Micros>,
}

/// The propagation of one purge.
#[derive(Clone, Debug)]
pub struct Propagation<'a> {
    pub id: Id<'a>,
    /// The attempt that was acknowledged first.
    pub purge: &'a Purge,
    /// When the first attempt was sent.
    pub first_us: Micros,
    /// When all nodes were known to have the purge, if ever.
    pub everywhere_us: Option<Micros>,
}

impl Position {
    /// Reads `EPOCH/INDEX`, the epoch in hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, index) = text.split_once('/')?;
        let is_number = !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit());
        let is_epoch = !epoch.is_empty() && epoch.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_number || !is_epoch {
            return None;
        }
        Some(Self { epoch: u64::from_str_radix(epoch, 16).ok()?, index: index.parse().ok()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}/{}", self.epoch, self.index)
    }
}

impl<'a> Id<'a> {
    /// Reads `REGION/EPOCH/INDEX`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (region, place) = text.split_once('/')?;
        if region.is_empty() {
            return None;
        }
        Some(Self { region, place: Position::parse(place)? })
    }
}

impl fmt::Display for Id<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.region, self.place)
    }
}

impl Span {
    /// Whether the two have a moment in common.
    pub fn meets(self, other: Self) -> bool {
        self.from_us <= other.to_us && other.from_us <= self.to_us
    }
}

impl Generations {
    /// The changes may be in any order.
    pub fn new(changes: &[Span]) -> Self {
        let mut generations = Self {
            begun_us: changes.iter().map(|span| span.from_us).collect(),
            over_us: changes.iter().map(|span| span.to_us).collect(),
        };
        generations.begun_us.sort_unstable();
        generations.over_us.sort_unstable();
        generations
    }

    /// The generation that contains the span, or `None` if the span overlaps a disk change.
    pub fn of(&self, span: Span) -> Option<usize> {
        let over = self.over_us.partition_point(|over_us| *over_us <= span.from_us);
        let begun = self.begun_us.partition_point(|begun_us| *begun_us <= span.to_us);
        (over == begun).then_some(over)
    }
}

/// When one node was first known to have each log position.
#[derive(Default)]
pub struct FirstKnown<'a> {
    /// Pairs of index and time, by region and epoch. Both are ascending.
    steps: HashMap<(&'a str, u64), Vec<(u64, Micros)>>,
}

impl<'a> FirstKnown<'a> {
    /// The evidence must be sorted by `to_us`.
    pub fn new<'e>(evidence: impl IntoIterator<Item = &'e Evidence<'a>>) -> Self
    where
        'a: 'e,
    {
        let mut known = Self::default();
        for at in evidence {
            let steps = known.steps.entry((at.region, at.place.epoch)).or_default();
            if steps.last().is_none_or(|(index, _)| *index < at.place.index) {
                steps.push((at.place.index, at.span.to_us));
            }
        }
        known
    }

    /// When the node was first known to have this entry.
    pub fn of(&self, id: Id<'_>) -> Option<Micros> {
        let steps = self.steps.get(&(id.region, id.place.epoch))?;
        let at = steps.partition_point(|(index, _)| *index < id.place.index);
        steps.get(at).map(|(_, known_us)| *known_us)
    }
}
