//! What volumes need of an index, beyond records.

use rocksdb::{ReadOptions, WriteBatch};
use serde::{Serialize, de::DeserializeOwned};
use starling_proto::Key;

use super::{
    Index, META, OBJECTS, Opened, SEGMENTS,
    logs::{PAST_ALL, named, past},
    parse_name,
};
use crate::{codec, errors::IndexError};

const VOLUME: &[u8] = b"volume/";

impl Index {
    /// The entries of the ledger that this release can read.
    pub fn volumes<T: DeserializeOwned>(&self) -> Result<Vec<T>, IndexError> {
        Ok(named(&*self.db()?, VOLUME)?.iter().filter_map(|(_, value)| codec::decode(value).ok()).collect())
    }

    /// Replaces the ledger, durably.
    pub fn set_volumes(&self, entries: &[impl Serialize]) -> Result<(), IndexError> {
        let (db, mut batch) = (self.db()?, WriteBatch::default());
        delete_volumes(&db, &mut batch);
        for (at, entry) in entries.iter().enumerate() {
            batch.put_cf(
                db.family(META),
                [VOLUME, at.to_string().as_bytes()].concat(),
                codec::encode(entry)?,
            );
        }
        self.write_with_checkpoint(&db, batch, true, |entries| entries)
    }

    /// The first key with a record, from these bytes on.
    pub fn first_key(&self, from: &[u8]) -> Result<Option<Key>, IndexError> {
        let (db, mut options) = (self.db()?, ReadOptions::default());
        options.set_total_order_seek(true);
        options.fill_cache(false);
        let mut names = db.raw_iterator_cf_opt(db.family(OBJECTS), options);
        names.seek(from);
        names.status()?;
        Ok(names.key().and_then(parse_name).map(|(key, _)| key))
    }

    /// Whether each key has a record. One iterator serves all, since making it costs more than a seek for a new key.
    pub fn has_records(&self, keys: impl Iterator<Item = Key>) -> Result<Vec<bool>, IndexError> {
        let (db, mut options) = (self.db()?, ReadOptions::default());
        options.set_prefix_same_as_start(true);
        let mut names = db.raw_iterator_cf_opt(db.family(OBJECTS), options);
        keys.map(|key| {
            names.seek(key.as_bytes());
            names.status()?;
            Ok(names.valid())
        })
        .collect()
    }

    /// Deletes all records, durably.
    pub fn clear_objects(&self) -> Result<(), IndexError> {
        let (db, mut batch) = (self.db()?, WriteBatch::default());
        delete_objects(&db, &mut batch);
        self.handle.write(&db, batch, true)
    }

    /// Makes all earlier writes durable.
    pub fn sync(&self) -> Result<(), IndexError> {
        let db = self.db()?;
        self.handle.change(|| db.flush_wal(true))
    }

    /// Waits for readers, and closes RocksDB. Later calls fail.
    pub fn close(&self) {
        self.handle.close();
    }
}

pub(super) fn delete_objects(db: &Opened, batch: &mut WriteBatch) {
    for family in [OBJECTS, SEGMENTS] {
        batch.delete_range_cf(db.family(family), &[][..], &PAST_ALL[..]);
    }
}

pub(super) fn delete_volumes(db: &Opened, batch: &mut WriteBatch) {
    batch.delete_range_cf(db.family(META), VOLUME.to_vec(), past(VOLUME));
}
