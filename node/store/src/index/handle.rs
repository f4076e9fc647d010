//! The RocksDB handle. It turns read-only on the first failed write, and is reopened when the disk recovers.
//!
//! RocksDB keeps a sync error until it is closed, and the state on disk is unknown by then. The kernel may have marked
//! unwritten pages clean, so a later successful sync proves nothing. Therefore:
//!
//! 1. After a failed write or sync, nothing is written or acknowledged, even if RocksDB would accept it. Reads still
//!    work, since a failed write reaches no memtable.
//! 2. The index is reopened once a probe file beside it can be written and synced.
//! 3. Opening replays the write-ahead logs into new tables and a new manifest, and syncs them
//!    (`avoid_flush_during_recovery` must stay off). From then on, nothing depends on the unsynced tail of an old log.
//! 4. Before the index is used, acknowledged entries are verified, refused ones are rolled back, and the applied state
//!    is rewritten and synced. If any of that fails, it is closed again.
//! 5. If RocksDB reported corruption, the files are deleted and the index starts empty.

use std::{
    fs::File,
    io::{self, Write},
    ops::Deref,
    path::{Path, PathBuf},
};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use rocksdb::{ColumnFamily, ColumnFamilyDescriptor, DB, Options, WriteBatch, WriteOptions};
use starling_base::metrics::Counter;
use starling_rocksdb::{
    formats,
    synced::{SyncedWrites, is_damage},
};
use tokio::sync::watch;

use super::{
    super::errors::IndexError,
    FAMILIES,
    tuning::{Resources, Tuning},
};

/// The content of the probe file.
const PROBE: [u8; 4096] = [0; 4096];

/// Read access to the open database.
pub(super) type DbGuard<'a> = MappedRwLockReadGuard<'a, Opened>;

/// RocksDB with all families of the index.
pub(super) struct Opened(DB);

/// The state that survives reopening.
pub(super) struct Handle {
    pub path: PathBuf,
    tuning: Tuning,
    _resources: Resources,
    /// None: it was closed, and could not be opened again yet.
    db: RwLock<Option<Opened>>,
    /// The failure that blocks all further writes.
    failure: watch::Sender<Option<Failure>>,
    pub reopened: Counter,
    pub synced: SyncedWrites,
}

/// Why writes are blocked.
#[derive(Clone, Debug)]
pub(in super::super) struct Failure {
    /// The error of the first failed write.
    pub error: String,
    /// Files of the index are damaged.
    pub is_damage: bool,
    /// The error of the last attempt to reopen.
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
        let others = formats::other_families(path, &FAMILIES);
        let families = FAMILIES.into_iter().chain(others.iter().map(String::as_str));
        let families = families.map(|name| ColumnFamilyDescriptor::new(name, tuning.family(name)));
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
            _resources: tuning.reserve()?,
            db: RwLock::new(Some(db)),
            failure: watch::Sender::new(None),
            reopened: Counter::default(),
            synced,
        })
    }

    /// Do not call this while holding a guard: it would deadlock with a pending reopen.
    pub fn db(&self) -> Result<DbGuard<'_>, IndexError> {
        RwLockReadGuard::try_map(self.db.read(), Option::as_ref).map_err(|_| self.failing())
    }

    pub fn close(&self) {
        *self.db.write() = None;
    }

    /// Returns `None` instead of waiting.
    pub fn db_now(&self) -> Option<DbGuard<'_>> {
        RwLockReadGuard::try_map(self.db.try_read()?, Option::as_ref).ok()
    }

    /// Writes, unless an earlier write failed. A `synced` batch is durable on return.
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

    /// Watches the failure that blocks writes.
    pub fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.failure.subscribe()
    }

    /// Reopens RocksDB if a write failed and the disk has recovered. Waits for readers. `settle` repairs the database
    /// before it is shared, and is told whether it was emptied because of corruption. Without a failure, only `settle` runs.
    pub fn reopen(
        &self,
        settle: impl FnOnce(&Opened, bool) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        if self.failure.borrow().is_none() {
            let settled = settle(&*self.db()?, false);
            if let Err(IndexError::Rocks(error)) = &settled {
                self.failed(error);
            }
            return settled;
        }
        let reopened = probe(&self.path).and_then(|()| {
            let is_damaged = self.failure.borrow().as_ref().is_some_and(|failure| failure.is_damage);
            let mut place = self.db.write();
            // Close first, because RocksDB locks its directory.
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

    /// Simulates a failed write, with or without corruption.
    #[cfg(test)]
    pub fn fail(&self, is_damage: bool) {
        let error = "a test injected this failure".to_owned();
        self.failure.send_replace(Some(Failure { error, is_damage, reopening: None }));
    }
}

/// Deletes RocksDB's files. It must be closed.
pub(super) fn destroy(path: &Path) -> Result<(), rocksdb::Error> {
    DB::destroy(&Options::default(), path)
}

/// Writes without checking for an earlier failure. For use while opening, or after that check.
pub(super) fn write(db: &Opened, batch: WriteBatch, synced: bool) -> Result<(), rocksdb::Error> {
    let mut options = WriteOptions::default();
    options.set_sync(synced);
    db.write_opt(batch, &options)
}

/// Tests the disk with a file beside the index, which stays open for reads meanwhile.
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
