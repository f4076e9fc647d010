//! What the store holds, for operators. Nothing here counts as a use, or moves an object between the tiers.

use std::{collections::BTreeMap, sync::Arc};

use starling_proto::{
    Key,
    cache::{encoding::Coding, storing::StoredHead},
    purge::{
        Change, Entry, EntryId, Mode, Purge, PurgeTable, Purged, Region, Selector, Subject, Version, Versions,
    },
};

use super::{Store, errors::IndexError, memory::CachedHead, object::Object, record::Record, tiers::Tiers};

/// So many entries at the end of each log are searched for the purge of an object.
const ENTRIES_MAX: usize = 200;

/// A stored response without its body.
#[derive(Debug)]
pub struct StoredCopy {
    pub key_text: String,
    pub service: String,
    pub url: String,
    pub head: StoredHead,
    pub stamp: Versions,
    pub coding: Coding,
    /// The length of the body, if it is known.
    pub total: Option<u64>,
    /// The bytes of the body that this node has.
    pub bytes: u64,
    pub in_memory: bool,
    pub on_disk: bool,
}

/// Why the store cannot say what it holds.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    #[error("its index cannot be read: {0}")]
    Index(#[from] IndexError),
    #[error("its disk is slow, or busy with other previews")]
    Slow,
}

/// The objects that a purge would match.
pub(super) struct Matcher(PurgeTable);

impl Store {
    /// The copies of a key in memory and on disk, purged ones included.
    #[starling_base::boxed]
    pub async fn inspect(&self, key: Key) -> Result<Vec<StoredCopy>, InspectError> {
        let mut records = Vec::new();
        for volume in self.0.tiers.volumes.holders(&key) {
            let disk = volume.disk.clone();
            records.extend(disk.look_up(move || volume.variants(&key)).await.ok_or(InspectError::Slow)??);
        }
        Ok(self.0.tiers.copies(key, records))
    }

    /// The latest purge of an object with this stamp and the selector that matches, if it is among the last entries of a log.
    pub async fn last_purge(&self, subject: Subject<'_>, stamp: &Versions) -> Option<(Entry, Selector)> {
        let heads: Vec<_> = self.stamp().iter().map(|(region, head)| (region.clone(), head)).collect();
        let mut found = Vec::new();
        for (region, head) in heads {
            let versions = (1..=head.index).rev().take(ENTRIES_MAX).map(|index| Version { index, ..head });
            for version in versions.take_while(|version| stamp.get(&region) < Some(*version)) {
                let id = EntryId { region: region.clone(), version };
                let Ok(Some(entry)) = self.entry(&id).await else { break };
                let Some(purge) = entry.purge().filter(|purge| purge.service == subject.service) else {
                    continue;
                };
                let matches =
                    |selectors: &[Selector]| Matcher::new(&purge.service, selectors).matches(subject);
                if matches(&purge.selectors) {
                    let selector = purge.selectors.chunks(1).find(|one| matches(one))?[0].clone();
                    found.push((entry, selector));
                    break;
                }
            }
        }
        found.into_iter().max_by_key(|(entry, _)| entry.at_ms)
    }
}

impl Tiers {
    /// Joins the `records` of a key with what memory has.
    pub(super) fn copies(
        self: &Arc<Self>,
        key: Key,
        records: Vec<(u64, Record<'static>)>,
    ) -> Vec<StoredCopy> {
        let mut copies: BTreeMap<_, _> =
            records.into_iter().map(|(id, record)| (id, record.into())).collect();
        for object in self.memory.peek_head(&key).map(|held| self.objects(key, held)).unwrap_or_default() {
            let recorded: Option<StoredCopy> = copies.remove(&object.body.id());
            copies.insert(object.body.id(), self.copy_of(&object, recorded.as_ref()));
        }
        copies.into_values().collect()
    }

    /// Unpacks a copy, so that the entry in memory stays as it is.
    pub(super) fn objects(self: &Arc<Self>, key: Key, held: CachedHead) -> Vec<Arc<Object>> {
        match held {
            CachedHead::Ready(variants) => variants.objects.clone(),
            CachedHead::Packed(packed) => vec![Arc::new(packed.unpack(key, self))],
        }
    }

    pub(super) fn copy_of(&self, object: &Object, recorded: Option<&StoredCopy>) -> StoredCopy {
        let (body, starts) = (&object.body, object.body.slice_starts());
        let resident = starts.iter().filter(|start| self.memory.has_slice(body.id(), **start)).count();
        let in_slices = starts.len() as u64 * u64::from(self.settings.slice_bytes);
        let part = recorded.map_or(in_slices.min(body.total().unwrap_or(u64::MAX)), |copy| copy.bytes);
        StoredCopy {
            key_text: object.key_text.clone(),
            service: object.service.to_string(),
            url: object.url.clone(),
            head: object.head.clone(),
            stamp: Versions::clone(&object.stamp),
            coding: object.coding,
            total: body.total(),
            bytes: body.total().filter(|_| body.is_whole()).unwrap_or(part),
            in_memory: recorded.is_none() || body.inline().is_some() || resident == starts.len(),
            on_disk: recorded.is_some(),
        }
    }
}

impl StoredCopy {
    pub fn subject(&self) -> Subject<'_> {
        Subject { service: &self.service, url: &self.url, tags: &self.head.tags }
    }
}

impl From<Record<'static>> for StoredCopy {
    fn from(record: Record<'static>) -> Self {
        Self {
            key_text: record.key_text.into_owned(),
            service: record.service.into_owned(),
            url: record.url.into_owned(),
            head: starling_proto::cache::credentials::from_disk(record.head.into_owned()),
            stamp: record.stamp.into_owned(),
            coding: record.coding,
            total: record.total,
            bytes: record.slices.iter().map(|slice| u64::from(slice.len)).sum(),
            in_memory: false,
            on_disk: true,
        }
    }
}

impl Matcher {
    /// It is a purge table with one entry, so it cannot disagree with the real purge.
    pub fn new(service: &str, selectors: &[Selector]) -> Self {
        let purge = Purge { service: service.to_owned(), selectors: selectors.to_vec(), mode: Mode::Hard };
        let (region, version) = (Region::new("any"), Version::default());
        let mut table = PurgeTable::default();
        table.restore(&Entry { region, version, at_ms: 0, key: 0, change: Change::Purge(purge) });
        Self(table)
    }

    pub fn matches(&self, subject: Subject<'_>) -> bool {
        self.0.check(subject, &Versions::default()) == Purged::Hard
    }
}
