//! Raft's log on the group's disk: votes and entries are on disk before they are acknowledged.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use super::{
    disk::{Disk, Name, Writes},
    machine::{Applied, BATCH_BYTES_MAX},
    types::{Entry, LogId, Types, Vote},
};

/// The limit of entry bytes per message. A single entry may exceed it.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The log store and reader. Clones share the disk.
#[derive(Clone)]
pub(super) struct LogStore {
    pub disk: Arc<Disk>,
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.disk.run(move |disk| disk.entries(range, usize::MAX)).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.disk.run(move |disk| disk.entries(start..end, MESSAGE_BYTES_MAX)).await
    }

    /// Raft applies all that is committed with one such stream, which may be far more than fits into memory.
    async fn entries_stream<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let (disk, end) = (&self.disk, range.end_bound().cloned());
        let pages = stream::try_unfold(range.start_bound().cloned(), move |start| async move {
            let page = disk.run(move |disk| disk.entries((start, end), BATCH_BYTES_MAX)).await?;
            let rest = page.last().map(|last| Bound::Excluded(last.log_id.index));
            io::Result::Ok(rest.map(|rest| (stream::iter(page).map(Ok), rest)))
        });
        pages.try_flatten()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.disk.run(|disk| disk.get(Name::Vote)).await
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let read = |disk: &Disk| {
            Ok(LogState { last_purged_log_id: disk.get(Name::Purged)?, last_log_id: disk.last()? })
        };
        self.disk.run(read).await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.disk.run(move |disk| disk.put_vote(&vote)).await
    }

    /// This needs no sync, because a restarted node learns it from the leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            disk.set(&mut writes, Name::Committed, &committed)?;
            disk.write(writes, false)
        };
        self.disk.run(write).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.disk.run(|disk| disk.get(Name::Committed)).await.map(Option::flatten)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            for entry in &entries {
                disk.add(&mut writes, entry)?;
            }
            // After a power cut, a demoted voter must not be the only node with the entry that demotes it.
            let changes_members =
                entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_)));
            disk.write(writes, changes_members)
        };
        self.disk.run(write).await?;
        self.disk.after_sync(|synced| callback.io_completed(synced));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            disk.truncate(&mut writes, last.map_or(0, |last| last.index + 1));
            disk.write(writes, true)
        };
        self.disk.run(write).await
    }

    /// Entries stay until their applied state is on this disk. Raft calls this during a snapshot's installation, and
    /// would need them after a restart. Storing the snapshot deletes the rest.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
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
        self.disk.run(write).await
    }
}
