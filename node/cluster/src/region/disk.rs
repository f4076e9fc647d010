//! The group's durable state, in a [`Database`] of its own.
//!
//! | column family | key | value |
//! | --- | --- | --- |
//! | `log` | index, big endian | an entry |
//! | `meta` | a name | see [`Name`] |
//!
//! All calls block, except [`Disk::run`], which uses a blocking thread. Unreadable data is never skipped: it causes an
//! error that names the directory.
//!
//! Opening checks for completeness, because a node that lost a vote or an entry could elect a leader without it. After
//! damage or loss, everything but [`Retained`] is discarded. The node is then a newcomer, which votes only once a
//! leader has sent it all committed entries.

use std::{
    io,
    ops::{Bound, RangeBounds},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_base::tasks::spawn_blocking;

use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    codec,
    database::{
        Database,
        Family::{Log, Meta},
        LoadError, Storage, Write, named,
    },
    machine::Applied,
    syncing::Syncing,
    types::{Entry, LogId, Vote},
};

/// The keys of the `meta` column family.
#[derive(Clone, Copy, Debug)]
pub(super) enum Name {
    Vote,
    /// The last log id that is known to be committed; may lag.
    Committed,
    /// The last entry that was dropped from the beginning of the log.
    Purged,
    /// The last applied log id and membership; may lag.
    Applied,
    /// The last snapshot.
    Snapshot,
    /// The promise given to a node that forms a group.
    Promise,
    /// The highest epoch ever promised. New groups must exceed it.
    Promised,
    /// The id of the last group that this node joined or abandoned. It never joins an older one.
    GroupId,
    /// Whether this node was taken in with an empty disk, and may lack what it acknowledged in an earlier epoch.
    Newcomer,
    /// The [`Checkpoint`].
    Checkpoint,
    /// The name of the region. It survives a reset.
    Region,
}

/// A summary of the writes, which reveals lost ones.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    /// The count of writes that are or will be synced, including this one.
    writes: u64,
    /// The index after the last entry.
    end: u64,
    /// The term of the vote. A release without checkpoints may have truncated the log in a later term.
    term: u64,
}

/// The disk; shared by log, state machine and handle.
pub(super) struct Disk {
    db: Box<dyn Database>,
    path: PathBuf,

    /// Held during a write.
    checkpoint: Mutex<Checkpoint>,
    pub syncing: Syncing,
    /// Held while choosing the start of the log.
    pub purging: Mutex<()>,
    /// When each call of [`Disk::run`] began that has not returned.
    running: Mutex<Vec<Weak<Instant>>>,
    closed: CancellationToken,
    /// Declared after the database, so that it drops once that is closed.
    _closing: DropGuard,
}

/// The state that survives a reset: see [`Name::GroupId`] and [`Name::Promised`].
pub(super) struct Retained {
    pub group_id: u64,
    pub promised: u64,
}

/// An atomic batch.
#[derive(Default)]
pub(super) struct Writes {
    batch: Vec<Write>,
    /// The end of the log after this batch.
    end: Option<u64>,
    /// A lower bound for that end.
    end_min: u64,
    /// The term of a new vote.
    term: Option<u64>,
}

impl Disk {
    #[cfg(test)]
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::open_in(&super::RocksFiles, path)
    }

    /// Opens or creates the directory, and checks its content.
    pub fn open_in(storage: &dyn Storage, path: &Path) -> io::Result<Self> {
        #[cfg(test)]
        super::tests::faults::check(path)?;
        let (why, kept) = match Self::open_files(storage, path) {
            Ok(disk) => match disk.check() {
                Ok(()) => return Ok(disk),
                Err(LoadError::Damaged(why)) => (why, disk.retained().ok()),
                Err(LoadError::Failed(error)) => return Err(error),
            },
            Err(LoadError::Damaged(why)) => (why, None),
            Err(LoadError::Failed(error)) => return Err(error),
        };
        tracing::error!(
            path = %path.display(), %why,
            "the region's log is damaged here: this node rejoins with an empty log, and copies it from the leader"
        );
        storage.destroy(path)?;
        let disk = Self::open_files(storage, path).map_err(|unfit| unfit.in_dir(path))?;
        if let Some(kept) = kept {
            disk.reset(kept)?;
        }
        Ok(disk)
    }

    fn open_files(storage: &dyn Storage, path: &Path) -> Result<Self, LoadError> {
        let db = storage.open(path)?;

        let closed = CancellationToken::new();
        let _closing = closed.clone().drop_guard();
        Ok(Self {
            db,
            path: path.to_owned(),
            checkpoint: Mutex::default(),
            syncing: Syncing::default(),
            purging: Mutex::default(),
            running: Mutex::default(),
            _closing,
            closed,
        })
    }

    /// Checks that no write was lost.
    fn check(&self) -> Result<(), LoadError> {
        self.db.scan(Meta, &[], &mut |_, _| Ok(true))?;
        let damaged = |why: String| Err(LoadError::Damaged(why));
        let purged: Option<LogId> = self.get(Name::Purged).map_err(LoadError::Failed)?;
        let mut end = purged.map_or(0, |purged| purged.index + 1);
        let mut after_gap = None;
        self.db.scan(Log, &[], &mut |key, value| {
            match self.decode_entry(key, value)?.log_id.index {
                index if index == end => end += 1,
                index => after_gap = Some(index),
            }
            Ok(after_gap.is_none())
        })?;
        if let Some(index) = after_gap {
            return damaged(format!("entries from {end} to {index} are missing"));
        }
        let applied: Applied = self.get(Name::Applied).map_err(LoadError::Failed)?.unwrap_or_default();
        if purged > applied.last {
            return damaged("entries were dropped before they were applied".to_owned());
        }
        let vote: Option<Vote> = self.get(Name::Vote).map_err(LoadError::Failed)?;
        let term = vote.map_or(0, |vote| vote.leader_id().term);
        let checkpoint: Checkpoint =
            self.get(Name::Checkpoint).map_err(LoadError::Failed)?.unwrap_or_default();
        if self.db.has_lost_some(checkpoint.writes) {
            return damaged("writes that were acknowledged are missing".to_owned());
        }
        if term < checkpoint.term {
            return damaged(format!("the vote of term {} is missing", checkpoint.term));
        }
        if checkpoint.term == term && end < checkpoint.end {
            return damaged(format!("entries from {end} to {} are missing", checkpoint.end));
        }
        *self.checkpoint.lock() = Checkpoint { end, term, ..checkpoint };
        Ok(())
    }

    /// Cancelled when the database is closed, and its directory free.
    pub fn closed(&self) -> CancellationToken {
        self.closed.clone()
    }

    /// Does blocking work with the disk.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (disk, began) = (Arc::clone(self), Arc::new(Instant::now()));
        {
            let mut running = self.running.lock();
            running.retain(|began| began.strong_count() > 0);
            running.push(Arc::downgrade(&began));
        }
        match spawn_blocking(move || work(&disk)).await {
            Ok(done) => done,
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// When the oldest work began that the disk has not finished.
    pub fn busy_since(&self) -> Option<Instant> {
        let oldest = self.running.lock().iter().find_map(Weak::upgrade);
        oldest.map(|began| *began).into_iter().chain(self.syncing.since()).min()
    }

    pub fn get<T: DeserializeOwned>(&self, name: Name) -> io::Result<Option<T>> {
        let found = self.db.get(Meta, name.key())?;
        let decoded = found.map(|bytes| codec::decode(&bytes)).transpose();
        decoded.map_err(|error| self.wrong(format!("{name:?} cannot be read: {error}")))
    }

    /// Writes and syncs one value.
    pub fn put<T: Serialize>(&self, name: Name, value: &T) -> io::Result<()> {
        let mut writes = Writes::default();
        self.set(&mut writes, name, value)?;
        self.write(writes, true)
    }

    /// Adds a value to the batch.
    pub fn set<T: Serialize>(&self, writes: &mut Writes, name: Name, value: &T) -> io::Result<()> {
        let bytes = codec::encode(value).map_err(|error| self.wrong(error))?;
        writes.batch.push(Write::Put(Meta, name.key().into(), bytes));
        Ok(())
    }

    /// Writes and syncs a vote.
    pub fn put_vote(&self, vote: &Vote) -> io::Result<()> {
        let mut writes = Writes { term: Some(vote.leader_id().term), ..Writes::default() };
        self.set(&mut writes, Name::Vote, vote)?;
        self.write(writes, true)
    }

    pub fn add(&self, writes: &mut Writes, entry: &Entry) -> io::Result<()> {
        let bytes = codec::encode(entry).map_err(|error| self.wrong(error))?;
        writes.batch.push(Write::Put(Log, entry.log_id.index.to_be_bytes().into(), bytes));
        writes.end = Some(entry.log_id.index + 1);
        Ok(())
    }

    /// Deletes the entries from `from` on.
    pub fn truncate(&self, writes: &mut Writes, from: u64) {
        self.drop_entries(writes, from, u64::MAX);
        writes.end = Some(from);
    }

    /// Deletes the entries up to `upto`, which are applied and in a snapshot.
    pub fn purge(&self, writes: &mut Writes, upto: &LogId) -> io::Result<()> {
        self.drop_entries(writes, 0, upto.index + 1);
        writes.end_min = upto.index + 1;
        self.set(writes, Name::Purged, upto)
    }

    fn drop_entries(&self, writes: &mut Writes, from: u64, to: u64) {
        writes.batch.push(Write::DeleteRange(Log, from.to_be_bytes().into(), to.to_be_bytes().into()));
    }

    /// Discards the log of another region, from which the node has moved.
    pub fn assign_to(&self, region: &str) -> io::Result<()> {
        match self.get::<String>(Name::Region)? {
            Some(known) if known == region => return Ok(()),
            Some(_) => self.reset(Retained { group_id: 0, promised: 0 })?,
            None => {}
        }
        self.put(Name::Region, &region)
    }

    /// The state that keeps this node out of superseded groups.
    pub fn retained(&self) -> io::Result<Retained> {
        Ok(Retained {
            group_id: self.get(Name::GroupId)?.unwrap_or_default(),
            promised: self.get(Name::Promised)?.unwrap_or_default(),
        })
    }

    /// Atomically discards everything but `kept`, and marks the node as a newcomer.
    pub fn reset(&self, kept: Retained) -> io::Result<()> {
        let mut writes = Writes { term: Some(0), ..Writes::default() };
        self.truncate(&mut writes, 0);
        for name in Name::ALL {
            writes.batch.push(Write::Delete(Meta, name.key().into()));
        }
        self.set(&mut writes, Name::GroupId, &kept.group_id)?;
        self.set(&mut writes, Name::Promised, &kept.promised)?;
        self.write(writes, true)
    }

    /// With `synced`, this batch and all earlier ones are durable on return.
    pub fn write(&self, mut writes: Writes, synced: bool) -> io::Result<()> {
        #[cfg(test)]
        super::tests::faults::check(&self.path)?;

        if !synced && writes.end.is_none() {
            return self.db.write(writes.batch, synced);
        }
        let mut checkpoint = self.checkpoint.lock();
        let next = Checkpoint {
            writes: checkpoint.writes + 1,
            end: writes.end.unwrap_or(checkpoint.end).max(writes.end_min),
            term: writes.term.unwrap_or(checkpoint.term),
        };
        self.set(&mut writes, Name::Checkpoint, &next)?;
        self.db.write(writes.batch, synced)?;
        *checkpoint = next;
        if synced {
            self.db.note_synced(next.writes);
        }
        Ok(())
    }

    /// Syncs all that was written before.
    pub fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        super::tests::faults::check(&self.path)?;
        let writes = self.checkpoint.lock().writes;
        self.db.sync()?;
        self.db.note_synced(writes);
        Ok(())
    }

    /// Reads entries until they total `bytes_max`, but at least one.
    pub fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let (mut found, mut bytes) = (Vec::new(), 0);
        let mut take = |key: &[u8], value: &[u8]| {
            let entry = self.decode_entry(key, value)?;
            bytes += value.len();
            let is_wanted = range.contains(&entry.log_id.index) && (bytes <= bytes_max || found.is_empty());
            let wants_next = is_wanted && range.contains(&entry.log_id.index.saturating_add(1));
            found.extend(is_wanted.then_some(entry));
            Ok(wants_next)
        };
        self.db.scan(Log, &from.to_be_bytes(), &mut take).map_err(|error| error.in_dir(&self.path))?;
        Ok(found)
    }

    /// The last entry that was written, though it may have been dropped since for a snapshot.
    pub fn last(&self) -> io::Result<Option<LogId>> {
        match self.db.last(Log)? {
            Some((key, value)) => Ok(Some(self.decode_entry(&key, &value)?.log_id)),
            None => self.get(Name::Purged),
        }
    }

    /// Copies the open database.
    #[cfg(test)]
    pub fn copy_to(&self, path: &Path) {
        self.db.copy_to(path);
    }

    fn decode_entry(&self, key: &[u8], value: &[u8]) -> io::Result<Entry> {
        let entry: Entry = codec::decode(value)
            .map_err(|error| self.wrong(format!("the entry {key:?} cannot be read: {error}")))?;
        match key == entry.log_id.index.to_be_bytes() {
            true => Ok(entry),
            false => Err(self.wrong(format!("the entry {key:?} is {}", entry.log_id.index))),
        }
    }

    fn wrong(&self, error: impl std::fmt::Display) -> io::Error {
        named(&self.path, error)
    }
}

impl Name {
    const ALL: [Self; 10] = [
        Self::Vote,
        Self::Committed,
        Self::Purged,
        Self::Applied,
        Self::Snapshot,
        Self::Promise,
        Self::Promised,
        Self::GroupId,
        Self::Newcomer,
        Self::Checkpoint,
    ];

    fn key(self) -> &'static [u8] {
        match self {
            Self::Vote => b"vote",
            Self::Committed => b"committed",
            Self::Purged => b"purged",
            Self::Applied => b"applied",
            Self::Snapshot => b"snapshot",
            Self::Promise => b"promise",
            Self::Promised => b"promised",
            Self::GroupId => b"birth",
            Self::Newcomer => b"newcomer",
            Self::Checkpoint => b"tally",
            Self::Region => b"region",
        }
    }
}
