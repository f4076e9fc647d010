//! Conditional changes: each names the version that it began from, and a log refuses it if the record has moved on.

use super::{
    Catalog, Change, Hlc, ServiceChange,
    conflict::{Conflict, reconcile},
    lineage::{Lineage, Writer},
    table::Item,
    units::Units,
};
use crate::{
    NodeId,
    codec::hash,
    purge::kinds::{self, CONFLICT, SERVICE, STAGED},
};

/// Refusals travel between nodes as text, so these words are a part of the protocol.
const STALE: &str = "was changed meanwhile";

impl Change {
    /// Whether it names the version that it began from.
    pub fn is_conditional(&self) -> bool {
        self.target().is_some_and(|(.., at)| Lineage::of(at).is_some())
    }

    fn target(&self) -> Option<(&str, &str, Hlc)> {
        match self {
            Self::Service(change) => Some((SERVICE.name, &change.name, change.at)),
            Self::Record(record, _) if record.kind != CONFLICT.name => {
                Some((&record.kind, &record.key, record.at))
            }
            _ => None,
        }
    }
}

impl Catalog {
    /// The change that replaces this catalog's version of a service or record. `at` must be after [`Self::latest`].
    pub fn edit(&self, kind: &str, key: &str, value: Option<String>, writer: Writer, at: Hlc) -> Change {
        // A merge has a time of its own, which `latest` does not count.
        let at = self.version(kind, key).map_or(at, |known| at.max(known.next(at.node, 0)));
        // A promotion gives the service the time of its staged change, which must therefore follow both.
        let service = self.version(SERVICE.name, key).filter(|_| kind == STAGED.name);
        // A change that repeats a lost one settles its conflict.
        let is_repeated =
            |lost: &Conflict<'_>| (lost.kind, lost.key) == (kind, key) && lost.value == Some(hash(&value));
        let repeated = self.records(CONFLICT.name).filter_map(Conflict::of).filter(is_repeated);
        let replaced = self.item(kind, key).map(Item::lineage).unwrap_or_default();
        let known = repeated.map(|lost| lost.at).chain(service);
        let known = known.fold(replaced, |all, at| all.join(&Lineage::through(at)));
        let Some((lineage, dot)) = known.next(writer) else { return Item::new(kind, key, at, value).into() };
        let unit = kinds::of(kind).unit;
        let marked = Units::parse(unit, value.as_deref()).map(|mut units| {
            units.mark(&Units::parse(unit, self.value(kind, key)).unwrap_or_default(), dot);
            units.render(unit, &lineage)
        });
        Item::new(kind, key, lineage.attach(at), marked.unwrap_or(value)).into()
    }

    /// The changes that merge an item of a backup into this catalog, as if it came from another node.
    pub fn restoring(&self, saved: &ServiceChange) -> Vec<Change> {
        let (saved, mut changes) = (Item::decode(saved), Vec::new());
        let (kind, key) = (saved.kind(), saved.name());
        let Some(known) = self.item(kind, key) else { return vec![saved.into()] };
        let restored = if saved.rank(known).is_gt() {
            reconcile(known, &saved, &mut changes).or_else(|| {
                // The log would refuse its lineage, and one that includes the loser would hide the conflict.
                let is_refused = self.check_version(&saved.clone().into()).is_err();
                let at = if is_refused {
                    Hlc { node: NodeId::from_bytes([u8::MAX; 32]), ..saved.at() }
                } else {
                    saved.at()
                };
                Some(Item::new(kind, key, at, saved.value().map(str::to_owned)))
            })
        } else {
            // What loses here is still in the backup.
            reconcile(&saved, known, &mut Vec::new())
        };
        changes.into_iter().chain(restored).map(Change::from).collect()
    }

    /// The refusal of a change that began from an outdated version.
    pub fn stale(kind: &str, key: &str) -> String {
        format!("the {kind} {key} {STALE}")
    }

    pub fn is_stale(refusal: &str) -> bool {
        refusal.ends_with(STALE)
    }

    /// Refuses a conditional change that does not know this catalog's version.
    pub(super) fn check_version(&self, change: &Change) -> Result<(), String> {
        let Some((kind, key, at)) = change.target() else { return Ok(()) };
        let known = self.tables.get(kind).and_then(|table| table.remembered(key));
        let Some((own, known)) = Lineage::of(at).zip(known) else { return Ok(()) };
        let current = Lineage::through(known.at());
        let is_admitted = match at > known.at() {
            true => own.includes(&current),
            // Another region has committed it already, and its response was lost.
            false => own.newest().is_some_and(|dot| current.lists(dot)),
        };
        if is_admitted { Ok(()) } else { Err(Self::stale(kind, key)) }
    }
}
