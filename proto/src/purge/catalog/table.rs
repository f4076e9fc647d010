//! The services, or the records of one kind: the last change of each name.
//!
//! A deletion stays as a tombstone, because the log of another region may still bring an earlier change of that name. A table
//! that is half full forgets old tombstones and moves its [`Horizon`] past them.

use std::{cmp::Ordering, collections::HashSet, sync::Arc};

use super::{
    Change, Hlc, Record, ServiceChange,
    conflict::reconcile,
    horizon::Horizon,
    lineage::{Lineage, Writer},
    units::older_dots,
};
use crate::{CowMap, UnixMs, codec::hash, purge::kinds};

pub(super) const SERVICES: &str = kinds::SERVICE.name;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    Service(ServiceChange),
    Record(Record),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Table {
    pub items: CowMap<Arc<Item>>,
    pub text_bytes: usize,
    pub horizon: Arc<Horizon>,
    /// The XOR of the items' hashes.
    digest: u64,
}

impl From<Item> for Change {
    fn from(item: Item) -> Self {
        match item {
            Item::Service(change) => Self::Service(change),
            Item::Record(record) => Self::Record(record, None),
        }
    }
}

impl Item {
    pub fn new(kind: &str, key: &str, at: Hlc, value: Option<String>) -> Self {
        match kind {
            SERVICES => Self::Service(ServiceChange { name: key.to_owned(), at, definition: value }),
            _ => Self::Record(Record { kind: kind.to_owned(), key: key.to_owned(), at, value }),
        }
    }

    pub fn decode(change: &ServiceChange) -> Self {
        Record::decode(change)
            .map_or_else(|| Self::Service(change.clone()), |(record, _)| Self::Record(record))
    }

    pub fn encode(&self) -> ServiceChange {
        match self {
            Self::Service(change) => change.clone(),
            Self::Record(record) => record.encode(None),
        }
    }

    pub fn service(&self) -> Option<&ServiceChange> {
        if let Self::Service(change) = self { Some(change) } else { None }
    }

    pub fn record(&self) -> Option<&Record> {
        if let Self::Record(record) = self { Some(record) } else { None }
    }

    pub fn kind(&self) -> &str {
        self.record().map_or(SERVICES, |record| &record.kind)
    }

    pub fn at(&self) -> Hlc {
        self.parts().1
    }

    pub fn text_bytes(&self) -> usize {
        let (name, _, value) = self.parts();
        name.len() + value.map_or(0, str::len)
    }

    /// The later change wins. Of two buckets with one name, the one with the lower history wins, however many changes the
    /// other has had.
    pub fn rank(&self, other: &Self) -> Ordering {
        let history = |item: &Self| item.record()?.history();
        let by_history = history(other).zip(history(self)).map(|(theirs, mine)| theirs.cmp(&mine));
        by_history.unwrap_or(Ordering::Equal).then(self.at().cmp(&other.at()))
    }

    /// Tombstones behind the horizon count as absent, since each node forgets them in its own time.
    fn hash(&self, horizon_ms: UnixMs) -> u64 {
        if self.is_deleted() && self.at().ms < horizon_ms { 0 } else { hash(&self.parts()) }
    }

    pub fn name(&self) -> &str {
        self.parts().0
    }

    pub fn value(&self) -> Option<&str> {
        self.parts().2
    }

    /// The nodes that this item shows the catalog to have seen, as writers of plain changes.
    pub fn nodes(&self) -> impl Iterator<Item = Writer> + use<> {
        let member = (self.kind() == kinds::NODE.name).then(|| self.name().parse().ok()).flatten();
        let author = Lineage::of(self.at()).is_none().then_some(self.at().node);
        member.into_iter().chain(author).map(Writer::of_node)
    }

    /// What a change knows if it begins from this one.
    pub fn lineage(&self) -> Lineage {
        Lineage::through(self.at()).with_older(|| older_dots(kinds::of(self.kind()).unit, self.value()?))
    }

    /// The writers in its time.
    pub fn writers(&self) -> Vec<Writer> {
        Lineage::of(self.at()).unwrap_or_default().writers().collect()
    }

    fn is_deleted(&self) -> bool {
        self.parts().2.is_none()
    }

    fn parts(&self) -> (&str, Hlc, Option<&str>) {
        match self {
            Self::Service(change) => (&change.name, change.at, change.definition.as_deref()),
            Self::Record(record) => (&record.key, record.at, record.value.as_deref()),
        }
    }
}

impl Table {
    /// Returns whether the table changed. It adds the records of conflicts to `lost`.
    pub fn set(&mut self, item: Item, lost: &mut Vec<Item>) -> bool {
        let next = match self.items.get(item.name()) {
            Some(known) => {
                let wins = item.rank(known).is_gt();
                let (earlier, later) = if wins { (&**known, &item) } else { (&item, &**known) };
                let merged = if self.may_forget(earlier) { None } else { reconcile(earlier, later, lost) };
                merged.or(wins.then_some(item))
            }
            None => (item.is_deleted() || !self.horizon.covers(item.at())).then_some(item),
        };
        next.map(|item| self.insert(item)).is_some()
    }

    /// The item of this name, unless other nodes may have forgotten it.
    pub fn remembered(&self, name: &str) -> Option<&Item> {
        self.items.get(name).map(|item| &**item).filter(|item| !self.may_forget(item))
    }

    fn may_forget(&self, item: &Item) -> bool {
        item.is_deleted() && item.at().ms < self.horizon.ms
    }

    /// Tables with the same effect have the same digest.
    pub fn digest(&self) -> u64 {
        self.digest ^ self.horizon.ms
    }

    fn insert(&mut self, item: Item) {
        let item = Arc::new(item);
        self.text_bytes += item.text_bytes();
        self.digest ^= item.hash(self.horizon.ms);
        if let Some(old) = self.items.insert(item.name(), Arc::clone(&item)) {
            self.text_bytes -= old.text_bytes();
            self.digest ^= old.hash(self.horizon.ms);
        }
    }

    /// Returns whether it moved.
    fn raise_horizon(&mut self, other: &Horizon) -> bool {
        let horizon = Arc::new(self.horizon.join(other));
        if horizon.ms > self.horizon.ms {
            self.digest = self.items.values().fold(0, |digest, item| digest ^ item.hash(horizon.ms));
        }
        std::mem::replace(&mut self.horizon, horizon) != self.horizon
    }

    /// Merges the whole table of another node. Returns whether anything changed.
    pub fn merge(&mut self, items: Vec<Item>, horizon: &Horizon, lost: &mut Vec<Item>) -> bool {
        let listed: HashSet<&str> = items.iter().map(Item::name).collect();
        let is_gone =
            |item: &Item| !item.is_deleted() && !listed.contains(item.name()) && horizon.covers(item.at());
        let mut is_new = !self.remove(is_gone).is_empty();
        for item in items {
            // Two epochs of a log can give one generation of a bucket two values. All nodes must choose the same.
            let wins_tie = |known: &Arc<Item>| item.rank(known).is_eq() && item.parts() > known.parts();
            if let Some(known) = self.items.get(item.name()).filter(|known| wins_tie(known)) {
                // Two merges have one time if they differ only in their older dots.
                let next = reconcile(known, &item, lost).unwrap_or(item);
                self.insert(next);
                is_new = true;
            } else {
                is_new |= self.set(item, lost);
            }
        }
        self.raise_horizon(horizon) || is_new
    }

    /// Forgets tombstones from before a time, except those to `keep`. Returns whether there were any. The plain changes that
    /// they deleted may be from any of the `nodes`.
    pub fn forget(
        &mut self,
        before_ms: UnixMs,
        keep: impl Fn(&str) -> bool,
        nodes: &HashSet<Writer>,
    ) -> bool {
        let gone = self.remove(|item| item.is_deleted() && item.at().ms < before_ms && !keep(item.name()));
        let Some(latest_ms) = gone.iter().map(|item| item.at().ms).max() else { return false };
        let writers = gone.iter().flat_map(|item| item.writers()).chain(nodes.iter().copied());
        self.raise_horizon(&Horizon::new(latest_ms + 1, writers));
        true
    }

    fn remove(&mut self, is_gone: impl Fn(&Item) -> bool) -> Vec<Arc<Item>> {
        let gone: Vec<_> = self.items.values().filter(|item| is_gone(item)).cloned().collect();
        for item in &gone {
            self.items.remove(item.name());
            self.text_bytes -= item.text_bytes();
            self.digest ^= item.hash(self.horizon.ms);
        }
        gone
    }
}
