//! Raft's state machine: committed entries go into the node's logs, which make them durable.
//!
//! This state may lag behind the node's logs, which apply entries idempotently. Snapshots are small: a node that
//! installs one fetches the entries from peers, and skips unavailable ones.
//!
//! Every Raft entry becomes an entry of the node's log, which thus has no gaps: its index is the Raft index plus one.

use std::{io, sync::Arc, time::Duration};

use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::simulation::{RareBranch, reach};
use starling_proto::purge::{Base, Batch, Region, Version};

use super::{
    Log, codec,
    disk::{Disk, Name, Writes},
    types::{Entry, LogId, Members, Snapshot, SnapshotMeta, Types, entry, id_and_epoch, version},
};

/// The timeout for fetching entries before skipping to a snapshot.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// Entries in one batch for the node's logs.
const BATCH_ENTRIES_MAX: usize = 256;
/// Bytes of entries that are read at once.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Applied {
    pub last: Option<LogId>,
    pub members: Members,
}

/// The state machine and snapshot builder.
#[derive(Clone)]
pub(super) struct Machine {
    pub disk: Arc<Disk>,
    pub log: Arc<dyn Log>,
    pub region: Region,
    pub applied: Applied,
    /// Held while the kept snapshot is compared and replaced: one is built while another is installed.
    keeping: Arc<Mutex<()>>,
}

#[derive(Clone, Serialize, Deserialize)]
struct StoredSnapshot {
    meta: SnapshotMeta,
    base: Vec<u8>,
}

impl Applied {
    fn epoch(&self) -> u64 {
        id_and_epoch(self.members.membership()).map_or(0, |(_, epoch)| epoch)
    }

    /// Advances by one entry, and returns its position in the region's log.
    fn pass(&mut self, entry: &Entry) -> Version {
        self.last = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.members = Members::new(Some(entry.log_id), membership.clone());
        }
        version(self.epoch(), entry.log_id.index)
    }
}

impl Machine {
    pub fn open(disk: Arc<Disk>, log: Arc<dyn Log>, region: Region) -> io::Result<Self> {
        let applied = disk.get(Name::Applied)?.unwrap_or_default();
        Ok(Self { disk, log, region, applied, keeping: Arc::default() })
    }

    /// Replays applied entries that the node's logs lack, as after a restore or a reset of the store.
    pub async fn refill(&self) -> io::Result<()> {
        let Some(last) = self.applied.last else { return Ok(()) };
        if self.log.applied() >= Some(version(self.applied.epoch(), last.index)) {
            return Ok(());
        }
        let read =
            |disk: &Disk| Ok((disk.get::<LogId>(Name::Purged)?, disk.get::<StoredSnapshot>(Name::Snapshot)?));
        let mut from = match self.disk.run(read).await? {
            (None, _) => Applied::default(),
            (Some(_), Some(StoredSnapshot { meta, base })) => {
                let to = Applied { last: meta.last_log_id, members: meta.last_membership };
                let base = codec::decode(&base).map_err(io::Error::other)?;
                self.step_to(&to, base).await?;
                to
            }
            // The epoch of these entries is unknown without their predecessors.
            (Some(_), None) => return Ok(()),
        };
        loop {
            let next = from.last.map_or(0, |last| last.index + 1);
            let read = move |disk: &Disk| disk.entries(next..=last.index, BATCH_BYTES_MAX);
            let entries = self.disk.run(read).await?;
            if entries.is_empty() {
                return Ok(());
            }
            self.give_all(&mut from, entries).await?;
        }
    }

    /// Advances the node's logs to a snapshot.
    async fn step_to(&self, to: &Applied, base: Base) -> io::Result<()> {
        let Some(last) = to.last else { return Ok(()) };
        let after = version(to.epoch(), last.index);
        let batch =
            Batch { region: self.region.clone(), since: 0, after, base: Some(base), entries: Vec::new() };
        self.log.apply(batch).await.map_err(io::Error::other)
    }

    /// Gives entries that follow what is `applied` to the node's logs.
    async fn give_all(
        &self,
        applied: &mut Applied,
        entries: impl IntoIterator<Item = Entry>,
    ) -> io::Result<()> {
        let (mut batch, mut after) = (Vec::new(), Version::default());
        for raft in entries {
            let before = applied.epoch();
            let epoch = applied.pass(&raft).epoch;
            if (batch.len() == BATCH_ENTRIES_MAX || before != epoch) && !batch.is_empty() {
                self.give(after, std::mem::take(&mut batch)).await?;
            }
            if batch.is_empty() {
                after = Version { epoch, index: raft.log_id.index };
            }
            batch.push(entry(&self.region, epoch, raft));
        }
        if !batch.is_empty() {
            self.give(after, batch).await?;
        }
        Ok(())
    }

    /// Passes consecutive entries to the node's logs.
    async fn give(&self, after: Version, entries: Vec<starling_proto::purge::Entry>) -> io::Result<()> {
        // An epoch may start far into Raft's log, and the store's disk may be older than Raft's. Unavailable entries
        // are skipped.
        let is_behind = || {
            let known = self.log.applied().filter(|known| known.epoch == after.epoch);
            known.map_or(0, |known| known.index) < after.index
        };
        if is_behind() {
            let _ = tokio::time::timeout(CATCH_UP_MAX, self.log.catch_up(after)).await;
        }
        let base = is_behind().then(|| self.log.catalog().base(&self.region));
        let since = if base.is_some() { 0 } else { after.index };
        let batch = Batch { region: self.region.clone(), since, after, base, entries };
        self.log.apply(batch).await.map_err(io::Error::other)
    }

    /// Stores a snapshot unless a later one exists, and returns the stored one.
    async fn keep(&self, kept: StoredSnapshot, applied: Option<Applied>) -> io::Result<StoredSnapshot> {
        let keeping = Arc::clone(&self.keeping);
        let write = move |disk: &Disk| {
            let _alone = (keeping.lock(), disk.purging.lock());
            let known = disk.get::<StoredSnapshot>(Name::Snapshot)?;
            let further = known.filter(|known| known.meta.last_log_id > kept.meta.last_log_id);
            let mut writes = Writes::default();
            if let Some(applied) = applied {
                disk.set(&mut writes, Name::Applied, &applied)?;
                if let Some(last) = &applied.last {
                    // Raft dropped these entries when it began the installation.
                    disk.purge(&mut writes, last)?;
                }
            }
            if further.is_none() {
                disk.set(&mut writes, Name::Snapshot, &kept)?;
            }
            disk.write(writes, true)?;
            Ok(further.unwrap_or(kept))
        };
        self.disk.run(write).await
    }

    /// Answers the proposers once the entries are durable in the node's logs.
    async fn apply_batch(&mut self, batch: Vec<EntryResponder<Types>>) -> io::Result<()> {
        let (entries, proposers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let mut next = self.applied.clone();
        let versions = Vec::from_iter(entries.iter().map(|entry| next.pass(entry)));
        self.give_all(&mut self.applied.clone(), entries).await?;
        self.applied = next;
        self.remember().await?;
        for (proposer, version) in proposers.into_iter().zip(versions) {
            if let Some(proposer) = proposer {
                proposer.send(version);
            }
        }
        Ok(())
    }

    async fn remember(&self) -> io::Result<()> {
        let applied = self.applied.clone();
        let write = move |disk: &Disk| {
            let mut writes = Writes::default();
            disk.set(&mut writes, Name::Applied, &applied)?;
            disk.write(writes, false)
        };
        self.disk.run(write).await
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Members)> {
        Ok((self.applied.last, self.applied.members.clone()))
    }

    /// Raft passes all that was committed during the last call, so that the store syncs a burst once.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some((entry, proposer)) = entries.try_next().await? {
            if let EntryPayload::Normal(proposed) = &entry.payload {
                bytes += proposed.change.text_bytes();
            }
            batch.push((entry, proposer));
            if batch.len() == BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX {
                self.apply_batch(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        self.apply_batch(batch).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Vec<u8>) -> io::Result<()> {
        reach(RareBranch::InstalledSnapshot);
        let base: Base = codec::decode(&bytes).map_err(io::Error::other)?;
        let applied = Applied { last: meta.last_log_id, members: meta.last_membership.clone() };
        if let Some(last) = applied.last {
            let to = version(applied.epoch(), last.index);
            // After a timeout the entries are skipped, which only costs precision.
            let _ = tokio::time::timeout(CATCH_UP_MAX, self.log.catch_up(to)).await;
            self.step_to(&applied, base).await?;
        }
        self.applied = applied.clone();
        self.keep(StoredSnapshot { meta: meta.clone(), base: bytes }, Some(applied)).await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let kept: Option<StoredSnapshot> = self.disk.run(|disk| disk.get(Name::Snapshot)).await?;
        Ok(kept.map(|StoredSnapshot { meta, base }| Snapshot { meta, snapshot: base }))
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Applied { last, members } = self.applied.clone();
        let meta = SnapshotMeta { last_log_id: last, last_membership: members };
        let base = codec::encode(&self.log.catalog().base(&self.region)).map_err(io::Error::other)?;
        let StoredSnapshot { meta, base } = self.keep(StoredSnapshot { meta, base }, None).await?;
        Ok(Snapshot { meta, snapshot: base })
    }
}
