//! One entry of a region's log: a purge, or another change that every node learns.

use std::{borrow::Cow, fmt};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Base, Record, Region, ServiceChange, Shields, Version};
use crate::UnixMs;

/// A change in its place in a region's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub region: Region,
    pub version: Version,
    /// When it was committed, by the later of the clocks of proposer and leader: for people and for the bound of the
    /// table, never for a decision.
    pub at_ms: UnixMs,
    /// The idempotency key for retried proposals; 0 if there is none.
    pub key: u128,
    pub change: Change,
}

/// What an entry changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A no-op for one of Raft's own entries.
    Nothing,
    /// Objects are purged.
    Purge(Purge),
    /// A service is created, updated or deleted.
    Service(ServiceChange),
    /// The region's shields are these from now on.
    Shields(Shields),
    /// A record is set or deleted. The purge applies in the same step, even if a later record has won already.
    Record(Record, Option<Purge>),
}

/// A [`Change`] on the wire and on disk. A new variant here would stop the logs of earlier releases: add a kind of [`Record`].
#[derive(Serialize, Deserialize)]
enum Encoded<'a> {
    Nothing,
    Purge(Cow<'a, Purge>),
    Service(Cow<'a, ServiceChange>),
    Shields(Cow<'a, Shields>),
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = match self {
            Self::Nothing => Encoded::Nothing,
            Self::Purge(purge) => Encoded::Purge(Cow::Borrowed(purge)),
            Self::Service(change) => Encoded::Service(Cow::Borrowed(change)),
            Self::Shields(shields) => Encoded::Shields(Cow::Borrowed(shields)),
            Self::Record(record, purge) => Encoded::Service(Cow::Owned(record.encode(purge.as_ref()))),
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Change {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Encoded::deserialize(deserializer)? {
            Encoded::Nothing => Self::Nothing,
            Encoded::Purge(purge) => Self::Purge(purge.into_owned()),
            Encoded::Service(change) => change.into_owned().into(),
            Encoded::Shields(shields) => Self::Shields(shields.into_owned()),
        })
    }
}

impl From<ServiceChange> for Change {
    /// Decodes the record that the change may stand for.
    fn from(change: ServiceChange) -> Self {
        match Record::decode(&change) {
            Some((record, purge)) => Self::Record(record, purge),
            None => Self::Service(change),
        }
    }
}

/// What is purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// The service whose objects it names.
    pub service: String,
    /// Objects that match any of these are purged.
    pub selectors: Vec<Selector>,
    /// Whether the old bytes may still be used.
    pub mode: Mode,
}

/// An entry's id, displayed as `region/epoch/index`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EntryId {
    pub region: Region,
    pub version: Version,
}

/// Why a text names no entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} names no purge: an id is `region/epoch/index`, such as `eu/0000019a3f5c2b10/42`")]
pub struct EntryIdError(String);

/// The upper half of the key of each entry that visitors' writes caused. An entry cannot grow by a field, since earlier
/// releases store and relay it.
const KEYS_OF_WRITES: u128 = u64::from_be_bytes(*b"\0writes\0") as u128;

impl Entry {
    /// The key for an entry that visitors' unsafe requests caused.
    #[doc(hidden)]
    pub fn key_of_writes(unique: u64) -> u128 {
        (KEYS_OF_WRITES << 64) | u128::from(unique)
    }

    /// Whether visitors' unsafe requests caused the entry, and no operator.
    #[doc(hidden)]
    pub fn is_of_writes(&self) -> bool {
        Self::is_key_of_writes(self.key)
    }

    /// Whether a key comes from [`Self::key_of_writes`].
    #[doc(hidden)]
    pub fn is_key_of_writes(key: u128) -> bool {
        key >> 64 == KEYS_OF_WRITES
    }

    pub fn id(&self) -> EntryId {
        EntryId { region: self.region.clone(), version: self.version }
    }

    /// The purge, if it is one or carries one.
    pub fn purge(&self) -> Option<&Purge> {
        match &self.change {
            Change::Purge(purge) | Change::Record(_, Some(purge)) => Some(purge),
            _ => None,
        }
    }

    /// The length of the texts in it, in bytes.
    pub fn text_bytes(&self) -> usize {
        self.change.text_bytes()
    }
}

impl Purge {
    /// Selectors in one purge; nodes take no entry with more.
    pub const SELECTORS_MAX: usize = 4_096;

    /// The length of the texts in it, in bytes.
    pub fn text_bytes(&self) -> usize {
        self.service.len() + self.selectors.iter().map(Selector::text_bytes).sum::<usize>()
    }
}

impl Change {
    /// The most text that one change may have, in bytes.
    pub const TEXT_BYTES_MAX: usize = 1 << 20;

    /// The length of the texts in it, in bytes.
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Nothing | Self::Shields(_) => 0,
            Self::Purge(purge) => purge.text_bytes(),
            Self::Record(record, purge) => record.text_bytes() + purge.as_ref().map_or(0, Purge::text_bytes),
            Self::Service(change) => change.name.len() + change.definition.as_ref().map_or(0, String::len),
        }
    }
}

impl Selector {
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Url(text) | Self::Tag(text) | Self::Host(text) | Self::Prefix(text) => text.len(),
            Self::Service => 0,
        }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.version)
    }
}

impl std::str::FromStr for EntryId {
    type Err = EntryIdError;

    fn from_str(text: &str) -> Result<Self, EntryIdError> {
        let parse = || {
            let (rest, index) = text.rsplit_once('/')?;
            let (region, epoch) = rest.rsplit_once('/')?;
            let epoch = u64::from_str_radix(epoch, 16).ok()?;
            let version = Version { epoch, index: index.parse().ok()? };
            (!region.is_empty()).then(|| Self { region: Region::new(region), version })
        };
        parse().ok_or_else(|| EntryIdError(text.to_owned()))
    }
}

/// Consecutive entries of one log, sent to a node that lacks them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub region: Region,
    /// A node that has applied this index may skip directly to `after`.
    pub since: u64,
    /// The version that the entries follow.
    pub after: Version,
    /// The catalog state at `after`, if earlier entries are omitted. A node that skips them revalidates objects fetched
    /// before them.
    pub base: Option<Base>,
    /// In their order, without a gap.
    pub entries: Vec<Entry>,
}

/// Whether purged bytes may still be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// The object is gone: it is neither served nor revalidated.
    Hard,
    /// The object is stale: it may be revalidated, and served stale where staleness is allowed.
    Soft,
}

/// What a purge names, within one service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Selector {
    /// All variants of one URL: `host/path?query`, as normalised for the cache key. In a log it may be a [`super::HiddenUrl`].
    Url(String),
    /// Objects that the origin tagged with this.
    Tag(String),
    /// Objects of one host, lower case: without a port, those of all its ports; with one, those of that port.
    Host(String),
    /// Objects whose `host/path` starts with this; the query is not looked at.
    Prefix(String),
    /// All objects of the service.
    Service,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_entry_id_parses_to_the_same() {
        let id = EntryId { region: Region::new("eu"), version: Version { epoch: 0x19a, index: 42 } };
        assert_eq!(id.to_string(), "eu/000000000000019a/42");
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in ["", "eu", "eu/1", "/1/2", "eu/x/2", "eu/1/-2"] {
            assert!(wrong.parse::<EntryId>().is_err(), "{wrong}");
        }
    }
}
