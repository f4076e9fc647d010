//! The marks of purges that were dropped from their log, and their [`PinnedEntries`], in `meta`.
//!
//! | name | value |
//! | --- | --- |
//! | `mark/` and a hash | the last dropped purge of one selector, region, epoch and mode, as an [`Entry`] |
//! | `remains` | [`PinnedEntries::all`], which earlier releases read and write too |
//! | `unmarked` | a copy of that, and [`PinnedEntries::unmarked`] |
//! | `expired` | [`PinnedEntries::expired`] |

use std::collections::HashMap;

use rocksdb::{Direction, IteratorMode, WriteBatch};
use starling_proto::{
    UnixMs,
    purge::{Entry, HiddenUrl, Selector},
};

use super::{
    super::{
        codec,
        errors::IndexError,
        pinned::{PinnedEntries, with_selector},
    },
    Index, META, Opened,
    logs::meta,
};

const MARK: &[u8] = b"mark/";
const PINNED: &[u8] = b"remains";
const UNMARKED: &[u8] = b"unmarked";
const EXPIRED: &[u8] = b"expired";

/// Whether the purge table has a selector of a service.
pub type IsInTable<'a> = &'a dyn Fn(&str, &Selector) -> bool;

/// Marks that are yet to be written, by name.
#[derive(Default)]
pub(super) struct NewMarks(HashMap<Vec<u8>, Vec<u8>>);

impl NewMarks {
    /// Takes in an entry that is dropped early. Entries come in the order of their log.
    pub fn add(
        &mut self,
        entry: &Entry,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<(), IndexError> {
        let Some(purge) = entry.purge() else { return Ok(()) };
        pinned.all.remember(entry);
        for selector in &purge.selectors {
            if is_in_table(&purge.service, selector) {
                // An encrypted URL differs in each purge, and would give one selector many marks.
                let bare = HiddenUrl::of(selector).map_or_else(|| selector.clone(), HiddenUrl::bare_selector);
                let mark = with_selector(entry, purge, bare);
                let hash = blake3::hash(&codec::encode(&(&mark.region, mark.version.epoch, &mark.change))?);
                self.0.insert([MARK, hash.as_bytes()].concat(), codec::encode(&mark)?);
            } else {
                pinned.unmarked.remember(entry);
            }
        }
        Ok(())
    }

    pub fn put(self, db: &Opened, batch: &mut WriteBatch) {
        self.0.into_iter().for_each(|(name, mark)| batch.put_cf(db.family(META), name, mark));
    }
}

impl Index {
    /// All marks, in no order.
    pub fn each_mark(&self, mut take: impl FnMut(Entry)) -> Result<(), IndexError> {
        each(&*self.db()?, |_, mark| take(mark))
    }

    /// Drops the marks that are too old, and those whose selectors the table has merged, which go into `pinned`.
    pub fn drop_marks(
        &self,
        oldest_ms: UnixMs,
        pinned: &mut PinnedEntries,
        is_in_table: IsInTable<'_>,
    ) -> Result<(), IndexError> {
        let (db, mut batch) = (&*self.db()?, WriteBatch::default());
        each(db, |name, mark| {
            let Some(purge) = mark.purge() else { return };
            if mark.at_ms >= oldest_ms {
                if purge.selectors.iter().all(|selector| is_in_table(&purge.service, selector)) {
                    return;
                }
                pinned.unmarked.remember(&mark);
            } else {
                pinned.expired.raise(&mark.region, mark.version);
            }
            batch.delete_cf(db.family(META), name);
        })?;
        if batch.is_empty() {
            return Ok(());
        }
        put_pinned(db, &mut batch, pinned)?;
        self.write_with_checkpoint(db, batch, false, |entries| entries)
    }
}

pub(super) fn put_pinned(
    db: &Opened,
    batch: &mut WriteBatch,
    pinned: &PinnedEntries,
) -> Result<(), IndexError> {
    let all = pinned.all.entries();
    batch.put_cf(db.family(META), PINNED, codec::encode(&all)?);
    batch.put_cf(db.family(META), EXPIRED, codec::encode(&pinned.expired)?);
    batch.put_cf(db.family(META), UNMARKED, codec::encode(&(all, pinned.unmarked.entries()))?);
    Ok(())
}

pub(super) fn pinned(db: &Opened) -> Result<PinnedEntries, IndexError> {
    let all: Vec<Entry> = meta(db, PINNED)?.unwrap_or_default();
    let (noted, unmarked): (Vec<Entry>, Vec<Entry>) = meta(db, UNMARKED)?.unwrap_or_default();
    let expired = meta(db, EXPIRED)?.unwrap_or_default();
    Ok(PinnedEntries { expired, ..PinnedEntries::restore(&all, &noted, &unmarked) })
}

fn each(db: &Opened, mut take: impl FnMut(&[u8], Entry)) -> Result<(), IndexError> {
    for item in db.iterator_cf(db.family(META), IteratorMode::From(MARK, Direction::Forward)) {
        let (name, value) = item?;
        if !name.starts_with(MARK) {
            break;
        }
        take(&name, codec::decode(&value)?);
    }
    Ok(())
}
