//! The logs' state other than purges: each region's shields, and the services and records set at run time.
//!
//! Each region's changes arrive in log order, but any region may change a service. The last writer by a hybrid logical
//! clock wins, so nodes converge however the logs interleave (Kulkarni et al., "Logical Physical Clocks", 2014). Two
//! changes that did not know of each other merge in the unit of their [kind](super::kinds), and what loses is a [`Conflict`].

#[cfg(test)]
mod concurrency_tests;
mod conflict;
mod edit;
mod horizon;
mod lineage;
mod ranges;
mod table;
mod units;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::{conflict::Conflict, lineage::Writer, ranges::CatalogPart};
use self::{
    horizon::Horizon,
    table::{Item, SERVICES, Table},
};
use super::{
    Change, Entry, Record, Region, Version,
    kinds::{self, Unit},
};
use crate::{NodeId, UnixMs};

/// An upper bound on what an item takes in a message beside its key and value. It also bounds their number there.
const ITEM_BYTES: usize = 84;

/// A time of a hybrid logical clock. Times are ordered; no two are the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hlc {
    /// The greatest wall-clock time seen, in milliseconds since the Unix epoch.
    pub ms: UnixMs,
    /// Orders events within one millisecond.
    pub count: u32,
    /// The node that issued the timestamp, or the lineage of a conditional change.
    pub node: NodeId,
}

/// A service as it is set from some time on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceChange {
    pub name: String,
    /// When the change was made.
    pub at: Hlc,
    /// The service as TOML, the table of a `[[services]]` entry; none when it is deleted.
    pub definition: Option<String>,
}

/// A node that may speak to the origins for its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shield {
    pub node: NodeId,
    /// Its share of the shield ring; 100 is usual.
    pub weight: u16,
}

/// The voters of a region's group, which are its first shields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shields(pub Vec<Shield>);

/// The catalog state at some position of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// The shields of the region, and the entry that named them.
    pub shields: Option<(Version, Shields)>,
    /// The services and the encoded [`Record`]s of all regions, deleted ones among them.
    pub services: Vec<ServiceChange>,
}

/// The catalog state of all logs at one node. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    shields: BTreeMap<Region, (Version, Shields)>,
    /// By kind.
    tables: BTreeMap<String, Table>,
    latest: Hlc,
}

/// How full the catalog is with services, or with the records of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage<'a> {
    /// `service`, or the kind of the records.
    pub kind: &'a str,
    /// Names, deleted ones included, of at most [`Catalog::NAMES_MAX`].
    pub names: usize,
    /// The length of names and values.
    pub text_bytes: usize,
    /// The limit of that length.
    pub text_bytes_max: usize,
}

impl Hlc {
    /// A time of `node` that is after this one, and not before its wall clock.
    pub fn next(self, node: NodeId, now: UnixMs) -> Self {
        match self.count.checked_add(1) {
            _ if now > self.ms => Self { ms: now, count: 0, node },
            Some(count) => Self { ms: self.ms, count, node },
            None => Self { ms: self.ms.saturating_add(1), count: 0, node },
        }
    }
}

impl Base {
    /// The length of the texts in it, in bytes.
    pub fn text_bytes(&self) -> usize {
        self.services.iter().map(|change| text_bytes(&change.name, change.definition.as_deref())).sum()
    }
}

impl<'a> Usage<'a> {
    /// How much of the nearer limit is used.
    pub fn percent(&self) -> usize {
        (100 * self.names / Catalog::NAMES_MAX).max(100 * self.text_bytes / self.text_bytes_max)
    }

    /// Whether old deletions are to be forgotten.
    pub fn is_crowded(&self) -> bool {
        self.percent() >= 50
    }

    fn of(kind: &'a str, table: Option<&Table>) -> Self {
        let (names, text_bytes) = table.map_or((0, 0), |table| (table.items.len(), table.text_bytes));
        Self { kind, names, text_bytes, text_bytes_max: kinds::of(kind).bytes_max }
    }
}

impl Catalog {
    /// The most names of services, and of each kind of records. Deleted names count until they are forgotten.
    pub const NAMES_MAX: usize = 32_768;

    /// The limit on service names and definitions, in bytes, since a [`Base`] must fit one message and one snapshot.
    /// Partitioned regions may each reach it.
    pub const TEXT_BYTES_MAX: usize = 4 << 20;

    /// The same limit for the keys and values of each kind of records.
    pub const RECORDS_BYTES_MAX: usize = 2 << 20;

    /// The limit on [`Self::bytes`]. A message holds 16 MiB, which leaves room for partitions and for the mesh's own records.
    pub const BYTES_MAX: usize = 12 << 20;

    /// What all kinds together take in a message, at most.
    pub fn bytes(&self) -> usize {
        self.usage().map(|usage| usage.text_bytes + usage.names * ITEM_BYTES).sum()
    }

    /// Whether old deletions of some kind are to be forgotten.
    pub fn is_crowded(&self) -> bool {
        self.is_half_full() || self.usage().any(|usage| usage.is_crowded())
    }

    /// Checks that this change fits the limits. One that adds no size always does, so an oversized catalog can shrink.
    /// The error is for operators and names the limit.
    pub fn room_for(&self, name: &str, definition: Option<&str>) -> Result<(), String> {
        self.room_in(SERVICES, name, definition)
    }

    /// The same for any change. A conditional one must also have begun from this catalog's version.
    pub fn admits(&self, change: &Change) -> Result<(), String> {
        self.check_version(change)?;
        match change {
            Change::Service(change) => self.room_for(&change.name, change.definition.as_deref()),
            Change::Record(record, _) => self.room_in(&record.kind, &record.key, record.value.as_deref()),
            Change::Nothing | Change::Purge(_) | Change::Shields(_) => Ok(()),
        }
    }

    /// Whether it has room for any so many changes of this kind, with so much text together.
    pub fn has_room_for_any(&self, kind: &str, changes: usize, bytes: usize) -> bool {
        let usage = Usage::of(kind, self.tables.get(kind));
        usage.names + changes <= Self::NAMES_MAX
            && usage.text_bytes + bytes <= usage.text_bytes_max
            && self.bytes() + bytes + changes * ITEM_BYTES <= Self::BYTES_MAX
    }

    /// How full it is, kind by kind.
    pub fn usage(&self) -> impl Iterator<Item = Usage<'_>> {
        self.tables.iter().map(|(kind, table)| Usage::of(kind, Some(table)))
    }

    /// Applies an entry. Returns whether anything changed.
    pub fn apply(&mut self, entry: &Entry) -> bool {
        match &entry.change {
            Change::Nothing | Change::Purge(_) => false,
            Change::Service(change) => self.set(Item::Service(change.clone())),
            Change::Record(record, _) => self.set(Item::Record(record.clone())),
            Change::Shields(shields) => self.shield(&entry.region, entry.version, shields),
        }
    }

    /// Adopts the state that the skipped entries of `region` produced.
    pub fn adopt(&mut self, region: &Region, base: &Base) -> bool {
        let has_shields =
            base.shields.as_ref().is_some_and(|(version, shields)| self.shield(region, *version, shields));
        self.merge(&base.services) || has_shields
    }

    /// Merges all that another catalog has [`encoded`](Self::encoded). Returns whether anything changed.
    pub fn merge(&mut self, encoded: &[ServiceChange]) -> bool {
        let mut theirs: BTreeMap<String, (Vec<Item>, Horizon)> = BTreeMap::new();
        for change in encoded {
            self.latest = self.latest.max(change.at);
            if let Some(kind) = Horizon::kind_of(change) {
                theirs.entry(kind.to_owned()).or_default().1 = Horizon::decode(change)
                    .unwrap_or_else(|| self.unnamed_horizon(kind, change.at.ms, encoded));
            } else {
                let item = Item::decode(change);
                theirs.entry(item.kind().to_owned()).or_default().0.push(item);
            }
        }
        let (mut is_new, mut lost) = (false, Vec::new());
        for (kind, (items, horizon)) in theirs {
            is_new |= self.tables.entry(kind).or_default().merge(items, &horizon, &mut lost);
        }
        self.note(lost) || is_new
    }

    /// A hash of all services and records. Nodes whose digests differ [`merge`](Self::merge) their catalogs.
    pub fn digest(&self) -> u64 {
        let tables = self.tables.iter().filter(|(_, table)| table.digest() != 0);
        let digests = tables.map(|(kind, table)| (if kind == SERVICES { "" } else { kind }, table.digest()));
        let mut digests = Vec::from_iter(digests);
        digests.sort_unstable();
        crate::codec::hash(&digests)
    }

    /// Whether this change of a service or record is later than what the catalog has.
    pub fn lacks(&self, change: &ServiceChange) -> bool {
        let item = Item::decode(change);
        self.item(item.kind(), item.name()).is_none_or(|known| item.rank(known).is_gt())
    }

    /// Forgets deletions from before a time in each kind that is half full, except those of the services to `keep`. The caller
    /// must have applied every region's changes up to that time. Returns whether anything was forgotten.
    pub fn forget_deletions(&mut self, before_ms: UnixMs, keep: impl Fn(&str) -> bool) -> bool {
        let items = self.tables.values().flat_map(|table| table.items.values());
        let nodes = items.flat_map(|item| item.nodes()).collect();
        let (mut is_new, is_half_full) = (false, self.is_half_full());
        for (kind, table) in &mut self.tables {
            if is_half_full || Usage::of(kind, Some(table)).is_crowded() {
                is_new |= table.forget(before_ms, |name| kind == SERVICES && keep(name), &nodes);
                self.latest = self.latest.max(Hlc { ms: table.horizon.ms, ..Hlc::default() });
            }
        }
        is_new
    }

    /// Returns the state that a node needs to skip entries of `region`.
    pub fn base(&self, region: &Region) -> Base {
        let mut services: Vec<_> = self.encoded().collect();
        services.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Base { shields: self.shields.get(region).cloned(), services }
    }

    /// All services and records, as they are sent and stored.
    pub fn encoded(&self) -> impl Iterator<Item = ServiceChange> {
        self.tables.iter().flat_map(|(kind, table)| {
            table.items.values().map(|item| item.encode()).chain(table.horizon.encode(kind))
        })
    }

    /// What to write, and which names to remove, where an earlier state of this catalog is stored.
    pub fn encoded_since(&self, earlier: &Self) -> (Vec<ServiceChange>, Vec<String>) {
        let (mut written, mut removed) = (Vec::new(), Vec::new());
        for (kind, table) in &self.tables {
            written.extend(table.horizon.encode(kind));
            for name in self.changed_records(earlier, kind) {
                match self.item(kind, name) {
                    Some(item) => written.push(item.encode()),
                    None => removed.extend(earlier.item(kind, name).map(|item| item.encode().name)),
                }
            }
        }
        (written, removed)
    }

    /// The shields of each region, and the entry that named them: their epoch.
    pub fn shields(&self) -> impl Iterator<Item = (&Region, Version, &Shields)> {
        self.shields.iter().map(|(region, (version, shields))| (region, *version, shields))
    }

    /// The services that were set, deleted ones among them, by name.
    pub fn services(&self) -> impl Iterator<Item = &ServiceChange> {
        let mut all: Vec<_> = self.items(SERVICES).filter_map(Item::service).collect();
        all.sort_unstable_by_key(|change| change.name.as_str());
        all.into_iter()
    }

    /// Returns a service's latest change.
    pub fn service(&self, name: &str) -> Option<&ServiceChange> {
        self.item(SERVICES, name)?.service()
    }

    /// The names of the services that were set, deleted or forgotten since an earlier state of this catalog.
    pub fn changed_services<'a>(&'a self, earlier: &'a Self) -> Vec<&'a str> {
        self.changed_records(earlier, SERVICES)
    }

    /// The records of a kind, deleted ones included, in no order.
    pub fn records<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.items(kind).filter_map(Item::record)
    }

    /// The last change of a record, which may be its deletion.
    pub fn record(&self, kind: &str, key: &str) -> Option<&Record> {
        self.item(kind, key)?.record()
    }

    /// The value of a service or record, unless it is deleted.
    pub fn value(&self, kind: &str, key: &str) -> Option<&str> {
        self.item(kind, key)?.value()
    }

    /// The time of the last change of a service or record, which may be its deletion.
    pub fn version(&self, kind: &str, key: &str) -> Option<Hlc> {
        self.item(kind, key).map(Item::at)
    }

    /// The value for a record that names this one. It outlasts a deletion, which may not have known of that record.
    pub fn named(&self, kind: &str, key: &str) -> Option<&str> {
        self.value(kind, key).or_else(|| self.value(kinds::KEPT.name, &format!("{kind}/{key}")))
    }

    /// The keys of a kind that were set, deleted or forgotten since an earlier state of this catalog.
    pub fn changed_records<'a>(&'a self, earlier: &'a Self, kind: &str) -> Vec<&'a str> {
        match (self.tables.get(kind), earlier.tables.get(kind)) {
            (Some(now), Some(then)) => now.items.diff(&then.items, |one, other| one == other),
            (Some(only), None) | (None, Some(only)) => only.items.iter().map(|(name, _)| name).collect(),
            (None, None) => Vec::new(),
        }
    }

    /// The latest time any change carries; the next one is to be after it.
    pub fn latest(&self) -> Hlc {
        self.latest
    }

    fn item(&self, kind: &str, name: &str) -> Option<&Item> {
        self.tables.get(kind)?.items.get(name).map(|item| &**item)
    }

    fn items<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Item> + use<'a> {
        self.tables.get(kind).into_iter().flat_map(|table| table.items.values()).map(|item| &**item)
    }

    fn set(&mut self, item: Item) -> bool {
        self.latest = self.latest.max(item.at());
        let mut lost = Vec::new();
        let is_new = self.tables.entry(item.kind().to_owned()).or_default().set(item, &mut lost);
        self.note(lost) || is_new
    }

    /// Keeps the records of conflicts, as far as there is room.
    fn note(&mut self, lost: Vec<Item>) -> bool {
        let mut is_new = false;
        for item in lost {
            is_new |= self.room_in(item.kind(), item.name(), item.value()).is_ok() && self.set(item);
        }
        is_new
    }

    /// The horizon of an earlier release speaks for the writers in its catalog, unless it only repeats this node's.
    fn unnamed_horizon(&self, kind: &str, ms: UnixMs, encoded: &[ServiceChange]) -> Horizon {
        if self.tables.get(kind).is_some_and(|table| table.horizon.ms >= ms) {
            return Horizon::default();
        }
        let items = encoded.iter().filter(|change| Horizon::kind_of(change).is_none()).map(Item::decode);
        Horizon::new(ms, items.flat_map(|item| item.nodes().chain(item.writers())))
    }

    fn is_half_full(&self) -> bool {
        self.bytes() >= Self::BYTES_MAX / 2
    }

    fn room_in(&self, kind: &str, name: &str, value: Option<&str>) -> Result<(), String> {
        let (before, after) = (self.item(kind, name).map(Item::text_bytes), text_bytes(name, value));
        let Usage { kind, names, text_bytes, text_bytes_max } = Usage::of(kind, self.tables.get(kind));
        if before.is_none() && names >= Self::NAMES_MAX {
            return Err(format!(
                "the mesh knows {names} names of {kind}s, recently deleted ones among them, and takes {} at most",
                Self::NAMES_MAX
            ));
        }
        let whole = text_bytes - before.unwrap_or(0) + after;
        if whole > text_bytes.max(text_bytes_max) {
            return Err(format!(
                "the {kind}s of the mesh would take {whole} bytes of names and definitions; the limit \
                 is {text_bytes_max}"
            ));
        }
        // A full catalog must still take its nodes and the heads of its buckets.
        let is_reserved = !kinds::of(kind).is_portable && kinds::of(kind).unit == Unit::Latest;
        let limit = Self::BYTES_MAX + if is_reserved { Self::RECORDS_BYTES_MAX } else { 0 };
        let growth = before.map_or(after + ITEM_BYTES, |before| after.saturating_sub(before));
        if growth > 0 && self.bytes() + growth > limit {
            return Err(format!(
                "the records of all kinds would take {} bytes, and the limit is {limit}: see `starling records`",
                self.bytes() + growth
            ));
        }
        Ok(())
    }

    fn shield(&mut self, region: &Region, version: Version, shields: &Shields) -> bool {
        let is_new = self.shields.get(region).is_none_or(|(known, _)| *known < version);
        if is_new {
            self.shields.insert(region.clone(), (version, shields.clone()));
        }
        is_new
    }
}

fn text_bytes(name: &str, definition: Option<&str>) -> usize {
    name.len() + definition.map_or(0, str::len)
}

#[cfg(test)]
#[path = "catalog_tests.rs"]
mod tests;
