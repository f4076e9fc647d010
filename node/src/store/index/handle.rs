//! RocksDB behind its handle: closed for writes by the first one that fails, and opened anew when the disk is well.
//!
//! RocksDB itself keeps the error of a sync for as long as it is open, and nobody could say what is on disk by
//! then: the kernel may have dropped pages and hold what it has of them for clean, so a second sync that succeeds
//! proves nothing. So:
//!
//! 1. From a failed write or sync on nothing is written, and nothing acknowledged, be it that RocksDB would take
//!    it. What is there can still be read: a write that failed is in no memtable.
//! 2. It is opened anew when a file beside it could be written and synced.
//! 3. Opening replays RocksDB's logs from what the kernel has of them, and writes what it found into new tables and
//!    a new manifest, each synced, before it is done (`avoid_flush_during_recovery` must stay off). What is read
//!    afterwards is from those: the unsynced end of an old log counts for nothing once they are there.
//! 4. Before anybody may use it, what was acknowledged is looked for, what was refused is taken back, and what is
//!    applied is written once more, synced. If any of that fails it is closed again.
//! 5. Where RocksDB found its files damaged, there is nothing to open again: they go, and it begins empty.

use std::{
    fs::File,
    io::{self, Write},
    ops::Deref,
    path::{Path, PathBuf},
};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use rocksdb::{Cache, ColumnFamily, ColumnFamilyDescriptor, DB, Options, WriteBatch, WriteOptions};
use tokio::sync::watch;

use super::{
    super::errors::IndexError,
    FAMILIES,
    tuning::{CACHE_BYTES, Tuning},
};
use crate::{
    formats,
    metrics::Counter,
    synced::{SyncedWrites, is_damage},
};

/// What is written beside the index to see whether the disk takes it.
const PROBE: [u8; 4096] = [0; 4096];

/// The database of an index, for one use of it.
pub(super) type DbGuard<'a> = MappedRwLockReadGuard<'a, Opened>;

/// RocksDB with all families of the index.
pub(super) struct Opened(DB);

/// What stays when RocksDB is opened anew.
pub(super) struct Handle {
    pub path: PathBuf,
    tuning: Tuning,
    /// None: it was closed, and could not be opened again yet.
    db: RwLock<Option<Opened>>,
    /// The write that failed, since which none is tried.
    failure: watch::Sender<Option<Failure>>,
    pub reopened: Counter,
    pub synced: SyncedWrites,
}

/// Why nothing is written.
#[derive(Clone, Debug)]
pub(in super::super) struct Failure {
    /// What the first write was told.
    pub error: String,
    /// Files of the index are damaged.
    is_damage: bool,
    /// Why it could not be opened anew, the last time that was tried.
    pub reopening: Option<String>,
}

impl Deref for Opened {
    type Target = DB;

    fn deref(&self) -> &DB {
        &self.0
    }
}

impl Opened {
    fn open(path: &Path, tuning: Tuning) -> Result<Self, rocksdb::Error> {
        let cache = Cache::new_lru_cache(CACHE_BYTES);
        let others = formats::other_families(path, &FAMILIES);
        let families = FAMILIES.into_iter().chain(others.iter().map(String::as_str));
        let families = families.map(|name| ColumnFamilyDescriptor::new(name, tuning.family(name, &cache)));
        DB::open_cf_descriptors(&tuning.database(), path, families).map(Self)
    }

    pub fn family(&self, name: &str) -> &ColumnFamily {
        self.0.cf_handle(name).expect("every family is opened with the index")
    }
}

impl Handle {
    pub fn open(path: &Path, tuning: Tuning) -> Result<Self, IndexError> {
        let db = Opened::open(path, tuning)?;
        let synced =
            SyncedWrites::open(path).map_err(|source| IndexError::Disk { path: path.to_owned(), source })?;
        Ok(Self {
            path: path.to_owned(),
            tuning,
            db: RwLock::new(Some(db)),
            failure: watch::Sender::new(None),
            reopened: Counter::default(),
            synced,
        })
    }

    /// The database. Not to be asked for again while it is held: who waits to open it anew would wait for ever.
    pub fn db(&self) -> Result<DbGuard<'_>, IndexError> {
        RwLockReadGuard::try_map(self.db.read(), Option::as_ref).map_err(|_| self.failing())
    }

    /// The same, if that needs no waiting.
    pub fn db_now(&self) -> Option<DbGuard<'_>> {
        RwLockReadGuard::try_map(self.db.try_read()?, Option::as_ref).ok()
    }

    /// Writes, unless a write failed before. What is `synced` is on disk when this returns.
    pub fn write(&self, db: &Opened, batch: WriteBatch, synced: bool) -> Result<(), IndexError> {
        self.change(|| write(db, batch, synced))
    }

    /// Makes a change, unless one failed before.
    pub fn change(&self, change: impl FnOnce() -> Result<(), rocksdb::Error>) -> Result<(), IndexError> {
        if self.failure.borrow().is_some() {
            return Err(self.failing());
        }
        change().map_err(|error| {
            self.failed(&error);
            error.into()
        })
    }

    /// Why nothing is written, whenever that changes.
    pub fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.failure.subscribe()
    }

    /// Closes RocksDB and opens it anew, if the disk takes writes; then `settle` puts it right before anybody else
    /// may use it, and is told whether it is empty, because its files were damaged. Waits for those who read. Does
    /// nothing when no write failed.
    pub fn reopen(
        &self,
        settle: impl FnOnce(&Opened, bool) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        let reopened = probe(&self.path).and_then(|()| {
            let is_damaged = self.failure.borrow().as_ref().is_some_and(|failure| failure.is_damage);
            let mut place = self.db.write();
            // Closed first: a directory is opened once at a time.
            *place = None;
            if is_damaged {
                destroy(&self.path)?;
            }
            let db = Opened::open(&self.path, self.tuning)?;
            settle(&db, is_damaged)?;
            *place = Some(db);
            Ok(())
        });
        match &reopened {
            Ok(()) => {
                self.reopened.add(1);
                tracing::warn!(path = %self.path.display(), "the index was reopened and is writable again");
                self.failure.send_replace(None);
            }
            Err(error) => {
                let why = error.to_string();
                self.failure.send_if_modified(|failure| {
                    let Some(failure) = failure else { return false };
                    failure.is_damage |= error.is_damage();
                    if failure.reopening.as_ref() != Some(&why) {
                        let path = self.path.display();
                        tracing::warn!(%path, %error, "the index cannot be reopened; the node will retry");
                        failure.reopening = Some(why);
                    }
                    false
                });
            }
        }
        reopened
    }

    fn failed(&self, error: &rocksdb::Error) {
        self.failure.send_if_modified(|failure| {
            if failure.is_some() {
                return false;
            }
            let (path, is_damage) = (self.path.display(), is_damage(error));
            match is_damage {
                true => tracing::error!(%path, %error, "the index is damaged; what is cached on disk is dropped"),
                false => {
                    tracing::error!(%path, %error, "the index cannot be written; it will be reopened when the disk recovers");
                }
            }
            *failure = Some(Failure { error: error.to_string(), is_damage, reopening: None });
            true
        });
    }

    fn failing(&self) -> IndexError {
        let failure = self.failure.borrow();
        IndexError::Failing(failure.as_ref().map_or_else(String::new, |failure| failure.error.clone()))
    }

    /// As if a write had failed, in that files are damaged, or otherwise.
    #[cfg(test)]
    pub fn fail(&self, is_damage: bool) {
        let error = "a test injected this failure".to_owned();
        self.failure.send_replace(Some(Failure { error, is_damage, reopening: None }));
    }
}

/// Takes all of RocksDB's files away. It must be closed.
pub(super) fn destroy(path: &Path) -> Result<(), rocksdb::Error> {
    DB::destroy(&Options::default(), path)
}

/// Writes to an index that is only being opened, or that the handle lets write.
pub(super) fn write(db: &Opened, batch: WriteBatch, synced: bool) -> Result<(), rocksdb::Error> {
    let mut options = WriteOptions::default();
    options.set_sync(synced);
    db.write_opt(batch, &options)
}

/// Whether the disk keeps what is written, seen by a file beside the index: what is open can still be read then.
fn probe(index: &Path) -> Result<(), IndexError> {
    let path = index.with_extension("probe");
    let write = || -> io::Result<()> {
        let mut file = File::create(&path)?;
        file.write_all(&PROBE)?;
        file.sync_all()
    };
    let written = write();
    let removed = std::fs::remove_file(&path);
    written.and(removed).map_err(|source| IndexError::Disk { path, source })
}
