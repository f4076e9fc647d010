//! The group's own RocksDB.

use std::{
    io,
    path::{Path, PathBuf},
};

use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, Direction, IteratorMode, Options, WriteBatch, WriteOptions,
};
use starling_rocksdb::{
    formats,
    synced::{SyncedWrites, is_damage, is_manifest_cut},
};

use super::database::{Database, Family, LoadError, Storage, Visit, Write, named};

const LOG: &str = "log";
const META: &str = "meta";

pub struct RocksFiles;

struct Rocks {
    db: DB,
    path: PathBuf,
    synced: SyncedWrites,
}

impl Storage for RocksFiles {
    fn open(&self, path: &Path) -> Result<Box<dyn Database>, LoadError> {
        std::fs::create_dir_all(path).map_err(LoadError::Failed)?;
        if is_manifest_cut(path) {
            return Err(LoadError::Damaged("RocksDB's MANIFEST is damaged".to_owned()));
        }
        let others = formats::other_families(path, &[LOG, META]);
        let families = [LOG, META].into_iter().chain(others.iter().map(String::as_str));
        let families = families.map(|name| ColumnFamilyDescriptor::new(name, family_options()));
        let db =
            DB::open_cf_descriptors(&db_options(), path, families).map_err(|error| unfit(path, &error))?;
        let synced = SyncedWrites::open(path).map_err(|error| LoadError::Failed(named(path, error)))?;
        Ok(Box::new(Rocks { db, path: path.to_owned(), synced }))
    }

    fn destroy(&self, path: &Path) -> io::Result<()> {
        DB::destroy(&db_options(), path).map_err(|error| named(path, error))?;
        SyncedWrites::forget(path)
    }
}

impl Database for Rocks {
    fn get(&self, family: Family, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db.get_cf(self.family(family), key).map_err(|error| named(&self.path, error))
    }

    fn scan(&self, family: Family, first: &[u8], visit: Visit<'_>) -> Result<(), LoadError> {
        for item in self.db.iterator_cf(self.family(family), IteratorMode::From(first, Direction::Forward)) {
            let (key, value) = item.map_err(|error| unfit(&self.path, &error))?;
            if !visit(&key, &value).map_err(LoadError::Failed)? {
                break;
            }
        }
        Ok(())
    }

    fn last(&self, family: Family) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let last = self.db.iterator_cf(self.family(family), IteratorMode::End).next();
        let last = last.transpose().map_err(|error| named(&self.path, error))?;
        Ok(last.map(|(key, value)| (key.into(), value.into())))
    }

    fn write(&self, writes: Vec<Write>, synced: bool) -> io::Result<()> {
        let (mut batch, mut options) = (WriteBatch::default(), WriteOptions::default());
        for write in writes {
            match write {
                Write::Put(family, key, value) => batch.put_cf(self.family(family), key, value),
                Write::Delete(family, key) => batch.delete_cf(self.family(family), key),
                Write::DeleteRange(family, from, to) => batch.delete_range_cf(self.family(family), from, to),
            }
        }
        options.set_sync(synced);
        self.db.write_opt(batch, &options).map_err(|error| named(&self.path, error))
    }

    fn sync(&self) -> io::Result<()> {
        self.db.flush_wal(true).map_err(|error| named(&self.path, error))
    }

    fn note_synced(&self, writes: u64) {
        self.synced.note(writes);
    }

    fn has_lost_some(&self, writes: u64) -> bool {
        self.synced.lacks_some(writes)
    }

    #[cfg(test)]
    fn copy_to(&self, path: &Path) {
        let checkpoint = rocksdb::checkpoint::Checkpoint::new(&self.db).expect("begun");
        checkpoint.create_checkpoint(path).expect("copied");
    }
}

impl Rocks {
    fn family(&self, family: Family) -> &ColumnFamily {
        let name = match family {
            Family::Log => LOG,
            Family::Meta => META,
        };
        self.db.cf_handle(name).expect("every family is opened with the database")
    }
}

fn unfit(path: &Path, error: &rocksdb::Error) -> LoadError {
    match is_damage(error) {
        true => LoadError::Damaged(error.to_string()),
        false => LoadError::Failed(named(path, error)),
    }
}

fn db_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_db_write_buffer_size(8 << 20);
    options.set_max_total_wal_size(16 << 20);
    options.set_max_open_files(64);
    options.set_max_background_jobs(2);
    options.set_max_log_file_size(1 << 20);
    options.set_keep_log_file_num(2);
    options.set_skip_stats_update_on_db_open(true);
    options
}

fn family_options() -> Options {
    let mut options = Options::default();
    options.set_block_based_table_factory(&formats::tables());
    options.set_write_buffer_size(2 << 20);
    options.set_max_write_buffer_number(2);
    options
}
