//! Raft's log on the group's disk: votes and entries are on disk before they are acknowledged.

use std::{fmt::Debug, io, ops::RangeBounds, sync::Arc, time::Duration};

use openraft::{
    EntryPayload, ErrorSubject, ErrorVerb, LogState, OptionalSend, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};
use starling_proto::NodeId;

use super::{
    disk::{Disk, Name, Writes},
    machine::Applied,
    pieces::MESSAGE_BYTES_MAX,
    types::{Entry, LogId, StorageError, Types, Vote},
};

/// The log store and reader. Clones share the disk.
#[derive(Clone)]
pub(super) struct LogStore {
    pub disk: Arc<Disk>,
    pub me: NodeId,
    /// A leader whose sync takes longer falls silent, so that another node is elected.
    pub sync_limit: Duration,
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.disk.run(move |disk| disk.entries(range, usize::MAX)).await.map_err(reading)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.disk.run(move |disk| disk.entries(start..end, MESSAGE_BYTES_MAX)).await.map_err(reading)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let read = |disk: &Disk| {
            Ok(LogState { last_purged_log_id: disk.get(Name::Purged)?, last_log_id: disk.last()? })
        };
        self.disk.run(read).await.map_err(reading)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        self.disk.run(move |disk| disk.put_vote(&vote)).await.map_err(writing)
    }

    /// Raft reads this once at startup. A former leader must win a later term: its disk may be an old copy, and in the
    /// same term it would reuse its followers' log ids.
    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let vote: Option<Vote> = self.disk.run(|disk| disk.get(Name::Vote)).await.map_err(reading)?;
        let is_own = |vote: &Vote| vote.leader_id().voted_for() == Some(self.me);
        Ok(vote.map(|vote| Vote { committed: vote.committed && !is_own(&vote), ..vote }))
    }

    /// This needs no sync, because a restarted node learns it from the leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.disk.syncing.commit(committed);
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            disk.set(&mut writes, Name::Committed, &committed)?;
            disk.write(writes, false)
        };
        self.disk.run(write).await.map_err(writing)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        self.disk.run(|disk| disk.get(Name::Committed)).await.map(Option::flatten).map_err(reading)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.disk.syncing.keep_up(self.sync_limit).await;
        let me = self.me;
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            for entry in &entries {
                disk.add(&mut writes, entry)?;
            }
            let own = entries.last().map(|last| last.log_id).filter(|last| disk.is_own(last, me));
            let mut before = entries.first().and_then(|first| disk.syncing.written_before(first.log_id));
            if own.is_some() && before.is_none() {
                before = disk.last()?;
            }
            // After a power cut, a demoted voter must not be the only node with the entry that demotes it.
            let changes_members =
                entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_)));
            disk.write(writes, own.is_none() || changes_members)?;
            own.inspect(|last| disk.syncing.wrote(before, *last));
            Ok(own.is_some())
        };
        match self.disk.run(write).await {
            Ok(is_own) => {
                if is_own {
                    self.disk.sync_soon();
                }
                callback.log_io_completed(Ok(()));
                Ok(())
            }
            Err(error) => {
                callback.log_io_completed(Err(io::Error::other(error.to_string())));
                Err(writing(error))
            }
        }
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            disk.truncate(&mut writes, since.index);
            disk.write(writes, true)
        };
        self.disk.run(write).await.map_err(writing)
    }

    /// Entries stay until their applied state is on this disk. Raft calls this during a snapshot's installation, and
    /// would need them after a restart. Storing the snapshot deletes the rest.
    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let write = move |disk: &Disk| {
            let _alone = disk.purging.lock();
            let applied: Applied = disk.get(Name::Applied)?.unwrap_or_default();
            let Some(upto) = applied.last.map(|last| last.min(upto)) else { return Ok(()) };
            if disk.get::<LogId>(Name::Purged)?.is_some_and(|purged| purged >= upto) {
                return Ok(());
            }
            let mut writes = Writes::default();
            disk.purge(&mut writes, &upto)?;
            disk.write(writes, true)
        };
        self.disk.run(write).await.map_err(writing)
    }
}

pub(super) fn reading(error: io::Error) -> StorageError {
    failed(ErrorVerb::Read, &error)
}

pub(super) fn writing(error: io::Error) -> StorageError {
    failed(ErrorVerb::Write, &error)
}

fn failed(verb: ErrorVerb, error: &io::Error) -> StorageError {
    StorageIOError::<NodeId>::new(ErrorSubject::Store, verb, openraft::AnyError::new(error)).into()
}
