//! Whether all of the index is there, seen at each start, and what becomes of it when it is not.
//!
//! The index is a cache but for one thing: without the purges that it had, objects that it has would be purged content
//! that came back. Each write to the logs carries a [`Tally`], which the start compares with what is there:
//!
//! | what the start finds | what it does |
//! | --- | --- |
//! | fewer synced writes than there were ([`SyncedWrites`]) | the logs stay as far as they go; all objects are forgotten |
//! | files that are damaged or missing, or fewer entries than were written | a new index, with what is left of what the logs came to |
//! | a value that this version does not know | an error: another version may know it |
//!
//! A power cut takes the unsynced end of RocksDB's log away, and none of this: then everything stays.

use std::path::Path;

use parking_lot::Mutex;
use rocksdb::WriteBatch;
use serde::{Deserialize, Serialize};

use super::{
    super::{
        codec,
        errors::{IndexError, OpenError},
        stats::Counter,
    },
    Index, Known, Life, META, OBJECTS, OLDEST_SEGMENT, Opened, SEGMENTS, Tuning,
    handle::{self, Handle},
    logs::{APPLIED, FLOORS, LIFE, OWN, PAST_ALL, TALLY, catalog, meta, put_known},
};
use crate::synced::{SyncedWrites, is_manifest_cut};

/// What the index has to have.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    /// Synced writes, this one among them.
    pub writes: u64,
    /// The start that wrote this. Releases that keep no tally count their starts: after one of theirs `entries` says
    /// nothing.
    pub life: u64,
    /// Entries of all logs; none before they were counted.
    pub entries: Option<u64>,
}

impl Tally {
    pub fn after(&self, synced: bool, entries: impl FnOnce(u64) -> u64) -> Self {
        Self { writes: self.writes + u64::from(synced), entries: self.entries.map(entries), ..*self }
    }
}

impl Index {
    /// Opens the index and begins a new life, of which `read` makes what is needed: all that it reads is there, or the
    /// index begins anew. Bodies stay where they are, and nobody names them any more.
    pub fn restore<T>(
        path: &Path,
        tuning: Tuning,
        read: impl Fn(&Self, &Life) -> Result<T, IndexError>,
    ) -> Result<(Self, Life, T), OpenError> {
        let begin = |index: Self| match index.begin_life().and_then(|life| Ok((read(&index, &life)?, life))) {
            Ok((made, life)) => Ok((index, life, made)),
            Err(error) => Err(Box::new((error, index.left()))),
        };
        let (error, left) =
            match Self::open(path, tuning).map_err(|error| Box::new((error, None))).and_then(begin) {
                Ok(restored) => return Ok(restored),
                Err(failed) => *failed,
            };
        if !error.is_damage() {
            return Err(refused(path, &error));
        }
        let keeps_services = left.is_some();
        tracing::error!(
            path = %path.display(), %error, keeps_services,
            "the index is damaged: the cache of this node begins empty; purges come again from other nodes"
        );
        let anew = || {
            handle::destroy(path)?;
            SyncedWrites::forget(path)
                .map_err(|source| IndexError::Disk { path: path.to_owned(), source })?;
            let index = Self::open(path, tuning)?;
            if let Some(left) = left {
                index.take_over(&left)?;
            }
            begin(index).map_err(|failed| failed.0)
        };
        anew().map_err(|error| refused(path, &error))
    }

    fn open(path: &Path, tuning: Tuning) -> Result<Self, IndexError> {
        if is_manifest_cut(path) {
            return Err(IndexError::Incomplete("RocksDB's MANIFEST is damaged".to_owned()));
        }
        Ok(Self { handle: Handle::open(path, tuning)?, tally: Mutex::default(), damaged: Counter::default() })
    }

    /// Begins a new life: counts it, and reads what the ones before left, but for the entries.
    fn begin_life(&self) -> Result<Life, IndexError> {
        let db = &*self.db()?;
        let said: Tally = meta(db, TALLY)?.unwrap_or_default();
        let has_lost = self.handle.synced.lacks_some(said.writes);
        self.leave_former_schema(db)?;
        let mut life = life(db)?;
        let mut batch = WriteBatch::default();
        if has_lost {
            tracing::error!(
                path = %self.path().display(),
                "the index is damaged, and acknowledged purges are lost with its end: all that is cached on disk is \
                 dropped; the purges come again from other nodes"
            );
            for family in [OBJECTS, SEGMENTS] {
                batch.delete_range_cf(db.family(family), &[][..], &PAST_ALL[..]);
            }
            // Its last entries were told to others, under names that must not be given again.
            batch.delete_cf(db.family(META), OWN);
            life.own = None;
        }
        let entries = said.entries.filter(|_| said.life == life.number);
        life.number += 1;
        batch.put_cf(db.family(META), LIFE, codec::encode(&life.number)?);
        *self.tally.lock() = Tally { writes: said.writes, life: life.number, entries };
        self.write_tallied(db, batch, true, |entries| entries)?;
        Ok(life)
    }

    /// So many entries were found.
    pub(super) fn has_entries(&self, count: u64) -> Result<(), IndexError> {
        let mut tally = self.tally.lock();
        match tally.entries.replace(count) {
            Some(written) if written != count => Err(IndexError::Incomplete(format!(
                "{written} entries of the logs were written, {count} are there"
            ))),
            _ => Ok(()),
        }
    }

    /// Writes a change of the logs; `entries` says how many they have after it.
    pub(super) fn write_tallied(
        &self,
        db: &Opened,
        mut batch: WriteBatch,
        synced: bool,
        entries: impl FnOnce(u64) -> u64,
    ) -> Result<(), IndexError> {
        let mut tally = self.tally.lock();
        let next = tally.after(synced, entries);
        batch.put_cf(db.family(META), TALLY, codec::encode(&next)?);
        self.handle.write(db, batch, synced)?;
        *tally = next;
        if synced {
            self.handle.synced.note(next.writes);
        }
        Ok(())
    }

    /// What can still be read of a damaged index: what its logs came to, in whole.
    fn left(&self) -> Option<Life> {
        let db = &*self.db().ok()?;
        let said: Tally = meta(db, TALLY).ok()?.unwrap_or_default();
        let mut life = life(db).ok()?;
        life.own = life.own.filter(|_| !self.handle.synced.lacks_some(said.writes));
        Some(life)
    }

    /// Writes what is left into a new index. It has no entries: all of them count as stepped over.
    fn take_over(&self, left: &Life) -> Result<(), IndexError> {
        let (db, mut batch) = (&*self.db()?, WriteBatch::default());
        let Life { number, applied, own, catalog, remains, .. } = left;
        put_known(db, &mut batch, &Known { applied, floors: applied, own: *own, catalog, remains })?;
        batch.put_cf(db.family(META), LIFE, codec::encode(number)?);
        self.handle.write(db, batch, true)
    }
}

fn life(db: &Opened) -> Result<Life, IndexError> {
    Ok(Life {
        number: meta(db, LIFE)?.unwrap_or_default(),
        applied: meta(db, APPLIED)?.unwrap_or_default(),
        floors: meta(db, FLOORS)?.unwrap_or_default(),
        own: meta(db, OWN)?,
        catalog: catalog(db)?,
        remains: super::marks::remains(db)?,
        oldest_segment: meta(db, OLDEST_SEGMENT)?.unwrap_or_default(),
    })
}

fn refused(path: &Path, error: &IndexError) -> OpenError {
    let (path, detail) = (path.to_owned(), error.to_string());
    if let IndexError::Codec(error) = error
        && error.is_later()
    {
        return OpenError::Later { path };
    }
    match detail.contains("lock") && detail.contains("LOCK") {
        true => OpenError::Locked { path, detail },
        false => OpenError::Damaged { path, detail },
    }
}
