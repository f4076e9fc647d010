//! Step 1: commits a change to a region's log, and waits until this node has applied it.

use std::time::Duration;

use starling_base::{channels::seen, records::EditError, tokens::Author};
use starling_proto::{
    NodeId, UnixMs,
    purge::{Change, EntryId, Region, Stamp},
    wire::Committed,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    CommitError, LogParts, Purges, Replication, millis,
    propose::{self, Deadline, Failure, PendingChange, Regions},
};

/// A committed entry that has not arrived after this time is fetched.
const FETCH_AFTER: Duration = Duration::from_millis(50);
const FETCH_EVERY: Duration = Duration::from_millis(250);

/// A committed change.
pub(super) struct Commit {
    pub committed: Committed,
    /// When this node learnt of the commit.
    pub acknowledged: Instant,
    /// The time from `acknowledged` until this node applied the entry, if it has.
    pub applied_after_ms: Option<u64>,
}

impl Commit {
    /// When all leases from before the commit have expired. The margin allows for 1 % of clock drift.
    pub(super) fn fenced_at(&self) -> Instant {
        let fence_ms = self.committed.fence_ms;
        let ms = fence_ms.saturating_add(fence_ms / 100).saturating_add(10).min(86_400_000);
        self.acknowledged + Duration::from_millis(if fence_ms == 0 { 0 } else { ms })
    }

    pub(super) fn since_ms(&self) -> u64 {
        millis(self.acknowledged.elapsed())
    }
}

impl Purges {
    /// Commits a change, then waits until this node has applied it or the deadline has passed.
    #[starling_base::boxed]
    pub(super) async fn commit(
        &self,
        mut change: Change,
        key: Option<u128>,
        deadline: Deadline,
        regions: Regions,
    ) -> Result<Commit, Failure> {
        loop {
            // Only a purge is repeated, because the catalog merges the other changes of a past epoch.
            let repetition = matches!(change, Change::Purge(_)).then(|| change.clone());
            let (mut commit, by) = self.propose(change, key, deadline, regions).await?;
            let id = &commit.committed.id;
            if commit.applied_after_ms.is_none() && self.await_applied(id, by, deadline.at).await {
                commit.applied_after_ms = Some(commit.since_ms());
            }
            // A group that was given up has committed it, and perhaps no node applies that epoch any more.
            let is_lost = commit.applied_after_ms.is_none() && is_passed(&self.0.parts.store.stamp(), id);
            match repetition {
                Some(purge) if is_lost => change = purge,
                _ => return Ok(commit),
            }
            if timeout_at(deadline.at, sleep(FETCH_EVERY)).await.is_err() {
                return Err(Failure::Unknown(format!("{id} belongs to a past epoch of its log")));
            }
        }
    }

    /// Commits a change. If another region committed it, the result names the node that was asked there.
    pub(super) async fn propose(
        &self,
        mut change: Change,
        key: Option<u128>,
        deadline: Deadline,
        regions: Regions,
    ) -> Result<(Commit, Option<NodeId>), Failure> {
        let LogParts { clock, replication, .. } = &self.0.parts;
        let counters = &self.0.counters;
        let Some(permit) = self.0.admission.admit(deadline.at).await else {
            counters.failed.increment();
            return Err(Failure::Busy);
        };
        Author::current()
            .check_before(&change, deadline.at.saturating_duration_since(Instant::now()))
            .await?;
        let key = key.filter(|key| *key != 0).unwrap_or_else(|| rand::random::<u128>().max(1));
        if let Change::Purge(purge) = &mut change {
            self.hide_urls(purge, key);
        }
        let at_ms = clock.wall_ms();
        let outcome = match replication {
            Some(replication) => {
                propose::commit(replication, &PendingChange { key, at_ms, change, deadline, regions }).await
            }
            None => match timeout_at(deadline.at, self.write(change, key, at_ms)).await {
                Ok(written) => written.map(|committed| (committed, None)),
                Err(_) => {
                    let name = &self.0.parts.name;
                    Err(Failure::Unknown(format!(
                        "the disk of {name} has not taken it yet, and may do so later"
                    )))
                }
            },
        };
        drop(permit);
        let count = match &outcome {
            Ok((_, None)) => &counters.committed,
            Ok((_, Some(_))) => &counters.committed_elsewhere,
            // Its author begins again, or reports it.
            Err(Failure::Refused(why))
                if matches!(CommitError::Refused(why.clone()).into(), EditError::Stale(_)) =>
            {
                return Err(Failure::Refused(why.clone()));
            }
            Err(Failure::Unknown(_)) => &counters.unknown,
            Err(_) => &counters.failed,
        };
        count.increment();
        let (committed, by) =
            outcome.inspect_err(|error| tracing::error!(%error, "a change was not committed"))?;
        let applied_after_ms = self.is_applied(&committed.id).then_some(0);
        Ok((Commit { committed, acknowledged: Instant::now(), applied_after_ms }, by))
    }

    /// A standalone node has no Raft group, so it appends to its own log.
    async fn write(&self, change: Change, key: u128, at_ms: UnixMs) -> Result<Committed, Failure> {
        let store = &self.0.parts.store;
        let region = Region::new(store.region());
        let _one_at_a_time = self.0.writing.lock().await;
        if let Some((version, at_ms)) = store.find(&region, key) {
            return Ok(Committed { id: EntryId { region, version }, at_ms, fence_ms: 0 });
        }
        store.catalog().borrow().admits(&change).map_err(Failure::Refused)?;
        let written = store.write(change, key, at_ms).await;
        let entry = written.map_err(|error| {
            Failure::NotDurable(format!("{} could not write it down: {error}", self.0.parts.name))
        })?;
        Ok(Committed { id: entry.id(), at_ms: entry.at_ms, fence_ms: 0 })
    }

    /// Waits for an entry, and fetches it from `by` or the leader if it is late. An entry of a past epoch never arrives.
    pub(super) async fn await_applied(&self, id: &EntryId, by: Option<NodeId>, deadline: Instant) -> bool {
        let mut stamps = self.0.parts.store.stamps();
        let is_decided = |stamp: &Stamp| is_passed(stamp, id);
        let mut patience = FETCH_AFTER;
        loop {
            let until = deadline.min(Instant::now() + patience);
            if let Ok(waited) = timeout_at(until, seen(&mut stamps, is_decided)).await {
                return waited.is_ok() && self.is_applied(id);
            }
            if until == deadline {
                return false;
            }
            patience = FETCH_EVERY;
            let Some(Replication { group, replicator, .. }) = &self.0.parts.replication else { continue };
            let leader = group.status().borrow().leader.filter(|leader| *leader != self.0.parts.me);
            if let Some(node) = by.or(leader) {
                let fetch = async {
                    let _one_at_a_time = self.0.fetching.lock().await;
                    replicator.anti_entropy(node).await
                };
                tokio::select! {
                    _ = timeout_at(deadline, fetch) => {}
                    _ = seen(&mut stamps, is_decided) => return self.is_applied(id),
                }
            }
        }
    }

    /// An entry is applied on this node once the store's stamp has reached it in the same epoch.
    pub(super) fn is_applied(&self, id: &EntryId) -> bool {
        self.0.parts.store.stamp().get(&id.region).is_some_and(|at| at.reaches(id.version))
    }

    pub(super) fn require_applied(&self, commit: &Commit) -> Result<EntryId, CommitError> {
        let (id, name) = (&commit.committed.id, &self.0.parts.name);
        match commit.applied_after_ms {
            Some(_) => Ok(id.clone()),
            None => {
                Err(CommitError::Unknown(format!("{id} is committed, but {name} has not applied it yet")))
            }
        }
    }
}

/// Whether the log has reached this entry or a later epoch.
pub(super) fn is_passed(stamp: &Stamp, id: &EntryId) -> bool {
    stamp.get(&id.region).is_some_and(|at| at >= id.version)
}
