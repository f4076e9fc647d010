//! The services, or the records of one kind: the last change of each name.
//!
//! A deletion stays as a tombstone, because the log of another region may still bring an earlier change of that name. A table
//! that is half full forgets old tombstones and moves its *horizon* past them. The horizon then stands for all of them: a name
//! that was set before it, and that the table does not list, is deleted.

use std::{cmp::Ordering, collections::HashSet, sync::Arc};

use super::{Hlc, Record, ServiceChange};
use crate::{CowMap, UnixMs};

/// The kind under which services are kept.
pub(super) const SERVICES: &str = "";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    Service(ServiceChange),
    Record(Record),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Table {
    pub items: CowMap<Arc<Item>>,
    pub text_bytes: usize,
    /// 0 until a tombstone is forgotten.
    pub horizon_ms: UnixMs,
    /// The XOR of the items' hashes.
    digest: u64,
}

impl Item {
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
    /// Returns whether the item won.
    pub fn set(&mut self, item: Item) -> bool {
        let wins = match self.items.get(item.name()) {
            Some(known) => item.rank(known).is_gt(),
            None => item.is_deleted() || item.at().ms >= self.horizon_ms,
        };
        if wins {
            self.insert(item);
        }
        wins
    }

    /// Tables with the same effect have the same digest.
    pub fn digest(&self) -> u64 {
        self.digest ^ self.horizon_ms
    }

    fn insert(&mut self, item: Item) {
        let item = Arc::new(item);
        self.text_bytes += item.text_bytes();
        self.digest ^= item.hash(self.horizon_ms);
        if let Some(old) = self.items.insert(item.name(), Arc::clone(&item)) {
            self.text_bytes -= old.text_bytes();
            self.digest ^= old.hash(self.horizon_ms);
        }
    }

    fn raise_horizon(&mut self, horizon_ms: UnixMs) {
        if horizon_ms > self.horizon_ms {
            self.horizon_ms = horizon_ms;
            self.digest = self.items.values().fold(0, |digest, item| digest ^ item.hash(horizon_ms));
        }
    }

    /// Merges the whole table of another node. Returns whether anything changed.
    pub fn merge(&mut self, items: Vec<Item>, horizon_ms: UnixMs) -> bool {
        let listed: HashSet<&str> = items.iter().map(Item::name).collect();
        let is_gone =
            |item: &Item| item.at().ms < horizon_ms && !item.is_deleted() && !listed.contains(item.name());
        let mut is_new = self.remove(is_gone).is_some() || horizon_ms > self.horizon_ms;
        for item in items {
            // Two epochs of a log can give one generation of a bucket two values. All nodes must choose the same.
            let wins_tie = |known: &Arc<Item>| item.rank(known).is_eq() && item.parts() > known.parts();
            if self.items.get(item.name()).is_some_and(wins_tie) {
                self.insert(item);
                is_new = true;
            } else {
                is_new |= self.set(item);
            }
        }
        self.raise_horizon(horizon_ms);
        is_new
    }

    /// Forgets tombstones from before a time, except those to `keep`. Returns whether there were any.
    pub fn forget(&mut self, before_ms: UnixMs, keep: impl Fn(&str) -> bool) -> bool {
        let latest_ms =
            self.remove(|item| item.is_deleted() && item.at().ms < before_ms && !keep(item.name()));
        self.raise_horizon(latest_ms.map_or(0, |ms| ms + 1));
        latest_ms.is_some()
    }

    /// Returns the time of the latest item that was removed.
    fn remove(&mut self, is_gone: impl Fn(&Item) -> bool) -> Option<UnixMs> {
        let gone: Vec<_> = self.items.values().filter(|item| is_gone(item)).cloned().collect();
        for item in &gone {
            self.items.remove(item.name());
            self.text_bytes -= item.text_bytes();
            self.digest ^= item.hash(self.horizon_ms);
        }
        gone.iter().map(|item| item.at().ms).max()
    }

    /// The horizon travels as the deletion of `kind/`, a name that neither a service nor a record can have.
    pub fn encode_horizon(&self, kind: &str) -> Option<ServiceChange> {
        let at = Hlc { ms: self.horizon_ms, ..Hlc::default() };
        (at.ms > 0).then(|| ServiceChange { name: format!("{kind}/"), at, definition: None })
    }

    /// The kind whose horizon this is.
    pub fn decode_horizon(change: &ServiceChange) -> Option<&str> {
        change.name.strip_suffix('/').filter(|kind| !kind.contains('/'))
    }
}

/// Nodes compare these hashes, so the function is a part of the protocol.
pub(super) fn hash(value: &impl serde::Serialize) -> u64 {
    let hash = blake3::hash(&crate::codec::encode_bare(value));
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
