//! Changes of one record that did not know of each other, as on two sides of a partition.
//!
//! Each node that sees a change lose makes the same record of the kind `conflict`, with the loser's time:
//!
//! | what lost | key | value |
//! | --- | --- | --- |
//! | a whole version | `KIND/KEY WRITER` | the hash of its value |
//! | a unit | `KIND/KEY UNIT` | empty |

use super::{
    Catalog, Hlc, Record,
    lineage::{Dot, Lineage, Writer},
    table::Item,
    units::Units,
};
use crate::{
    codec::hash,
    purge::kinds::{self, CONFLICT, Unit},
};

/// An acknowledged change that is not in effect, and that nobody has knowingly replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Conflict<'a> {
    pub kind: &'a str,
    pub key: &'a str,
    /// The entry or member, if the conflict concerns only one.
    pub unit: Option<&'a str>,
    /// The time of the version that lost.
    pub at: Hlc,
    /// The hash of its value, if it lost as a whole.
    pub(super) value: Option<u64>,
}

impl Catalog {
    /// The open conflicts, by kind and key.
    pub fn conflicts(&self) -> Vec<Conflict<'_>> {
        // A successor of the loser may have won since.
        let is_open = |lost: &Conflict<'_>| {
            let is_open = |now: &Item| match lost.value {
                None => now.value().is_some(),
                Some(value) => {
                    value != hash(&now.value()) && !now.lineage().includes(&Lineage::through(lost.at))
                }
            };
            self.item(lost.kind, lost.key).is_some_and(is_open)
        };
        let mut open: Vec<_> = self.records(CONFLICT.name).filter_map(Conflict::of).filter(is_open).collect();
        open.sort_unstable();
        open
    }

    /// Whether a change of this writer has lost. Its next change of that record would seem to replace the lost one knowingly.
    pub fn has_lost(&self, writer: Writer) -> bool {
        self.conflicts().iter().any(|lost| Writer::of(lost.at) == writer)
    }
}

impl<'a> Conflict<'a> {
    /// Reads a record of the kind `conflict`, whether or not it is still open.
    pub fn of(record: &'a Record) -> Option<Self> {
        let (name, unit) = record.key.split_once(' ')?;
        let ((kind, key), value) = (name.split_once('/')?, record.value.as_ref()?.parse().ok());
        let unit = Some(unit).filter(|unit| value.is_none() && !unit.is_empty());
        Some(Self { kind, key, unit, at: record.at, value })
    }
}

/// Returns the merge of two versions, or none if the later one stands as it is. It adds their conflicts to `lost`.
pub(super) fn reconcile(earlier: &Item, later: &Item, lost: &mut Vec<Item>) -> Option<Item> {
    let unit = kinds::of(later.kind()).unit;
    // Nothing says what a plain change knew, so it is taken to have known all.
    if unit == Unit::Latest || Lineage::of(later.at()).is_none() {
        return None;
    }
    let (own, other) = (later.lineage(), earlier.lineage());
    if own.includes(&other) || own.root().is_some_and(|root| !other.knows(root)) {
        return None;
    }
    let conflict = |part: &str, value: String| {
        let key = format!("{}/{} {part}", later.kind(), later.name());
        Item::new(CONFLICT.name, &key, earlier.at(), Some(value))
    };
    let Some((mut units, others)) =
        Units::parse(unit, later.value()).zip(Units::parse(unit, earlier.value()))
    else {
        if earlier.value() != later.value() {
            lost.push(conflict(&Writer::of(earlier.at()).0.to_string(), hash(&earlier.value()).to_string()));
        }
        return None;
    };
    // The last writer may have begun from an old disk, so its low generations prove no age.
    let last = Writer::of(later.at());
    let other_knew = |dot: Dot| if dot.writer == last { other.lists(dot) } else { other.knows(dot) };
    let both = units.merge(
        others,
        |dot| dot.map_or(own.may_have_root(), |dot| own.knows(dot)),
        |dot| dot.map_or(other.may_have_root(), other_knew),
    );
    lost.extend(both.into_iter().map(|name| conflict(name, String::new())));
    // The time is after both, so that earlier releases take the merge too.
    let lineage = own.join(&other);
    let at = lineage.attach(later.at().next(later.at().node, 0));
    Some(Item::new(later.kind(), later.name(), at, units.render(unit, &lineage)))
}
