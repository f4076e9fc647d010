//! A change on its way from whoever asks for it to the answer that says what became of it.
//!
//! ```text
//!   admin API, PURGE, services ─▶ commit (own region, else another) ─▶ applied at this node ─▶ wait ─▶ receipt
//! ```
//!
//! Invariants:
//! - Nobody is told of success before the change is applied at this node: who asks it next reads its own purge.
//! - Who is told that a purge failed is told whether it may be committed all the same.
//! - What is asked for twice by the same key is committed once by a region.

mod in_mesh;
mod kept;
mod ways;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use starling_proto::{
    NodeId, UnixMs,
    members::View,
    purge::{Change, EntryId, Purge, Region, Stamp},
    wire::{Committed, Receipt},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    kept::{RecentPurge, RecentPurges},
    ways::{Failure, PendingChange, Regions},
};
use super::{receipts::AckTracker, replicator::Replicator};
use crate::{
    access_log::timestamp,
    admin::{Applied, CommandError, PurgeReceipt, PurgeRequest, Wait},
    channels::seen,
    clock::Clock,
    edge::Purger,
    link::Link,
    region::Group,
    store::Store,
};

/// For a purge by the `PURGE` method, and a change of a service.
const TIMEOUT: Duration = Duration::from_secs(5);
/// An accepted purge is tried for at least this long: nobody waits for it.
const ACCEPTED_TIMEOUT: Duration = Duration::from_secs(60);
/// Accepted purges under way.
const ACCEPTED_MAX: usize = 1_024;
/// Changes that are being committed; others wait. All at once, none of a burst would be committed in time.
const COMMITTING_MAX: usize = 64;
/// A change is not begun when less of its time is left, or less than half.
const COMMIT_TIME: Duration = Duration::from_secs(3);
/// A committed entry should be here within this by itself; then, and so often, it is fetched.
const FETCH_AFTER: Duration = Duration::from_millis(50);
const FETCH_EVERY: Duration = Duration::from_millis(250);
/// Accepted purges have so long to end when the node ends.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Has purges and service changes committed; a cheap handle.
#[derive(Clone)]
pub struct Purges(Arc<Inner>);

/// What purging needs.
pub struct PurgesParts {
    /// Where changes are applied, and written by a node that stands alone.
    pub store: Store,
    /// The node's clock.
    pub clock: Clock,
    /// This node.
    pub me: NodeId,
    /// Its name.
    pub name: String,
    /// Its part in a mesh.
    pub mesh: Option<Replication>,
}

/// What purging needs of the mesh.
#[derive(Clone)]
pub struct Replication {
    /// The own region's group.
    pub group: Group,
    /// How other regions are asked.
    pub link: Link,
    /// Who is in the mesh.
    pub view: watch::Receiver<Arc<View>>,
    /// Who fetches entries.
    pub replicator: Replicator,
    /// Who tells receipts.
    pub acks: AckTracker,
}

struct Inner {
    parts: PurgesParts,
    kept: Mutex<RecentPurges>,
    /// One keyed change at a time is written by a node that stands alone, so that none is written twice.
    writing: tokio::sync::Mutex<()>,
    /// One at a time fetches what is committed and not here: it brings what all others wait for.
    fetching: tokio::sync::Mutex<()>,
    committing: Semaphore,
    accepted: TaskTracker,
    stop: CancellationToken,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    committed: AtomicU64,
    committed_elsewhere: AtomicU64,
    failed: AtomicU64,
    unknown: AtomicU64,
}

/// What became of changes that were asked of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PurgingCounts {
    /// Committed by the own region.
    pub committed: u64,
    /// Committed by another region.
    pub committed_elsewhere: u64,
    /// Not committed.
    pub failed: u64,
    /// Not known.
    pub unknown: u64,
}

/// A change that is committed.
struct Commit {
    committed: Committed,
    acknowledged: Instant,
    /// After the acknowledgement; none when it is not applied here yet.
    applied_after_ms: Option<u64>,
}

impl Commit {
    /// No lease lasts longer that was given before the commit: clocks of machines differ by less than a hundredth.
    fn fenced_at(&self) -> Instant {
        let fence_ms = self.committed.fence_ms;
        let ms = fence_ms.saturating_add(fence_ms / 100).saturating_add(10).min(86_400_000);
        self.acknowledged + Duration::from_millis(if fence_ms == 0 { 0 } else { ms })
    }

    fn since_ms(&self) -> u64 {
        millis(self.acknowledged.elapsed())
    }
}

impl Purges {
    /// Ready to purge.
    pub fn new(parts: PurgesParts) -> Self {
        Self(Arc::new(Inner {
            parts,
            kept: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            fetching: tokio::sync::Mutex::default(),
            committing: Semaphore::new(COMMITTING_MAX),
            accepted: TaskTracker::new(),
            stop: CancellationToken::new(),
            counts: Counts::default(),
        }))
    }

    /// Purges, and answers when what the request waits for has come, or the time is up.
    pub async fn purge(&self, request: PurgeRequest) -> Result<PurgeReceipt, CommandError> {
        let PurgeRequest { service, selectors, mode, wait, timeout, key } = request;
        let change = Change::Purge(Purge { service, selectors, mode });
        let deadline = Instant::now() + timeout;
        let number = self.0.kept.lock().begin();
        if wait == Wait::Accepted {
            return self.accept(number, change, key, timeout);
        }
        let commit = match self.commit(change, key, deadline).await {
            Ok(commit) => commit,
            Err(failure) => {
                self.0.kept.lock().forget(number);
                return Err(failure.into());
            }
        };
        self.remember(number, &commit);
        let receipt = self.wait(&commit, wait, deadline).await;
        self.0.kept.lock().update(number, |kept| kept.receipt = receipt.clone());
        Ok(receipt)
    }

    /// Has a change committed; it is applied at this node when this returns.
    pub async fn change(&self, change: Change) -> Result<EntryId, CommandError> {
        let commit = self.commit(change, None, Instant::now() + TIMEOUT).await?;
        self.require_applied(&commit).map_err(CommandError::Unknown)
    }

    /// As [`change`](Self::change), for a change that must not go into another region's log.
    pub async fn change_in_own_region(
        &self,
        change: Change,
        deadline: Instant,
    ) -> Result<EntryId, CommandError> {
        let (mut commit, _) = self.propose(change, None, deadline, Regions::Own).await?;
        if self.await_applied(&commit.committed.id, None, deadline).await {
            commit.applied_after_ms = Some(commit.since_ms());
        }
        self.require_applied(&commit).map_err(CommandError::Unknown)
    }

    /// The leader of the own region. A node that stands alone leads itself.
    pub fn leader(&self) -> Option<NodeId> {
        let PurgesParts { me, mesh, .. } = &self.0.parts;
        mesh.as_ref().map_or(Some(*me), |mesh| mesh.group.status().borrow().leader)
    }

    /// Who has applied a purge of any region; none when no such entry is known.
    pub async fn receipt(
        &self,
        id: EntryId,
        wait: Wait,
        timeout: Duration,
    ) -> Result<Option<PurgeReceipt>, CommandError> {
        let store = &self.0.parts.store;
        // The stamp comes first: an entry that is applied in between must not be taken for one that is gone.
        let stamp = store.stamp();
        let entry = store.entry(&id).await.map_err(|error| CommandError::Failed(error.to_string()))?;
        if entry.is_none() && (is_passed(&stamp, &id) || self.0.parts.mesh.is_none()) {
            // It is not kept any more, of a former life of the log, or was never written.
            return Ok(None);
        }
        let kept = self.0.kept.lock().find(&id).cloned();
        let committed =
            Committed { id, at_ms: entry.as_ref().map_or(0, |entry| entry.at_ms), fence_ms: u64::MAX };
        let commit = Commit {
            // An entry that is here was applied, if in a former life of the log.
            applied_after_ms: (entry.is_some() || self.is_applied(&committed.id)).then_some(0),
            acknowledged: kept.as_ref().and_then(|kept| kept.acknowledged).unwrap_or_else(Instant::now),
            committed,
        };
        let wait = if matches!(wait, Wait::Accepted) { Wait::Committed } else { wait };
        let timeout = if wait == Wait::Committed { Duration::ZERO } else { timeout };
        let fenced_at = kept.and_then(|kept| kept.fenced_at);
        let receipt = self.wait_until(&commit, wait, Instant::now() + timeout, fenced_at, true).await;
        // Nobody has it: it was never committed, as far as can be seen from here.
        Ok((entry.is_some() || !receipt.applied.is_empty()).then_some(receipt))
    }

    /// The last purges that were sent to this node, the latest first, as far as is known here.
    pub fn receipts(&self) -> Vec<PurgeReceipt> {
        let mut kept = self.0.kept.lock();
        kept.latest_first().map(|kept| self.refresh(kept)).collect()
    }

    /// The latest of these purges in each region's log.
    pub fn latest(&self) -> starling_proto::purge::Versions {
        self.0.kept.lock().latest()
    }

    /// What was counted.
    pub fn counts(&self) -> PurgingCounts {
        let counts = &self.0.counts;
        PurgingCounts {
            committed: counts.committed.load(Relaxed),
            committed_elsewhere: counts.committed_elsewhere.load(Relaxed),
            failed: counts.failed.load(Relaxed),
            unknown: counts.unknown.load(Relaxed),
        }
    }

    /// Ends accepted purges: what is under way has a moment.
    pub async fn close(&self) {
        self.0.accepted.close();
        if tokio::time::timeout(CLOSE_TIMEOUT, self.0.accepted.wait()).await.is_err() {
            tracing::warn!("accepted purges were given up at the end");
        }
        self.0.stop.cancel();
        self.0.accepted.wait().await;
    }

    fn accept(
        &self,
        number: u64,
        change: Change,
        key: Option<u128>,
        timeout: Duration,
    ) -> Result<PurgeReceipt, CommandError> {
        let accepted = &self.0.accepted;
        if accepted.is_closed() || accepted.len() >= ACCEPTED_MAX {
            self.0.kept.lock().forget(number);
            return Err(CommandError::Unavailable("too many accepted purges are under way".to_owned()));
        }
        let (this, stop) = (self.clone(), self.0.stop.clone());
        let deadline = Instant::now() + timeout.max(ACCEPTED_TIMEOUT);
        let execute = async move {
            match this.propose(change, key, deadline, Regions::Any).await {
                // Who asks for its receipt learns who has applied it: nobody waits for that here.
                Ok((commit, _)) => {
                    tracing::info!(id = %commit.committed.id, "an accepted purge is committed");
                    this.remember(number, &commit);
                    let receipt = this.wait(&commit, Wait::Committed, deadline).await;
                    this.0.kept.lock().update(number, |kept| kept.receipt = receipt);
                }
                Err(error) => tracing::error!(%error, "an accepted purge was not carried out"),
            }
        };
        accepted.spawn(stop.run_until_cancelled_owned(execute));
        Ok(PurgeReceipt {
            id: None,
            committed_at: None,
            complete: true,
            fenced: false,
            applied: Vec::new(),
            missing: Vec::new(),
        })
    }

    /// Has a change committed, and waits until it is applied here.
    async fn commit(&self, change: Change, key: Option<u128>, deadline: Instant) -> Result<Commit, Failure> {
        let (mut commit, by) = self.propose(change, key, deadline, Regions::Any).await?;
        if commit.applied_after_ms.is_none() && self.await_applied(&commit.committed.id, by, deadline).await {
            commit.applied_after_ms = Some(commit.since_ms());
        }
        Ok(commit)
    }

    /// Has a change committed; answers by which node of another region, if one did it.
    async fn propose(
        &self,
        change: Change,
        key: Option<u128>,
        deadline: Instant,
        regions: Regions,
    ) -> Result<(Commit, Option<NodeId>), Failure> {
        let PurgesParts { clock, mesh, .. } = &self.0.parts;
        let counts = &self.0.counts;
        let left = deadline.saturating_duration_since(Instant::now());
        let Ok(Ok(permit)) =
            timeout_at(deadline - COMMIT_TIME.min(left / 2), self.0.committing.acquire()).await
        else {
            counts.failed.fetch_add(1, Relaxed);
            return Err(Failure::Busy);
        };
        let key = key.filter(|key| *key != 0).unwrap_or_else(|| rand::random::<u128>().max(1));
        let at_ms = clock.now_ms();
        let outcome = match mesh {
            Some(mesh) => ways::commit(mesh, &PendingChange { key, at_ms, change, deadline, regions }).await,
            None => match timeout_at(deadline, self.write(change, key, at_ms)).await {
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
            Ok((_, None)) => &counts.committed,
            Ok((_, Some(_))) => &counts.committed_elsewhere,
            Err(Failure::Unknown(_)) => &counts.unknown,
            Err(_) => &counts.failed,
        };
        count.fetch_add(1, Relaxed);
        let (committed, by) =
            outcome.inspect_err(|error| tracing::error!(%error, "a change was not committed"))?;
        let applied_after_ms = self.is_applied(&committed.id).then_some(0);
        Ok((Commit { committed, acknowledged: Instant::now(), applied_after_ms }, by))
    }

    /// Writes a change to the log of a node that stands alone.
    async fn write(&self, change: Change, key: u128, at_ms: UnixMs) -> Result<Committed, Failure> {
        let store = &self.0.parts.store;
        let region = Region::new(store.region());
        let _one_at_a_time = self.0.writing.lock().await;
        if let Some((version, at_ms)) = store.find(&region, key) {
            return Ok(Committed { id: EntryId { region, version }, at_ms, fence_ms: 0 });
        }
        let written = store.write(change, key, at_ms).await;
        let entry = written.map_err(|error| {
            Failure::NotDurable(format!("{} could not write it down: {error}", self.0.parts.name))
        })?;
        Ok(Committed { id: entry.id(), at_ms: entry.at_ms, fence_ms: 0 })
    }

    /// Waits until an entry is applied here; what does not come by itself is fetched from who committed it. One of a
    /// former life of the log never comes.
    async fn await_applied(&self, id: &EntryId, by: Option<NodeId>, deadline: Instant) -> bool {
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
            let Some(Replication { group, replicator, .. }) = &self.0.parts.mesh else { continue };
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

    fn is_applied(&self, id: &EntryId) -> bool {
        self.0.parts.store.stamp().get(&id.region).is_some_and(|at| at.reaches(id.version))
    }

    fn require_applied(&self, commit: &Commit) -> Result<EntryId, String> {
        let (id, name) = (&commit.committed.id, &self.0.parts.name);
        match commit.applied_after_ms {
            Some(_) => Ok(id.clone()),
            None => Err(format!("{id} is committed, but {name} has not applied it yet")),
        }
    }

    async fn wait(&self, commit: &Commit, wait: Wait, deadline: Instant) -> PurgeReceipt {
        self.wait_until(commit, wait, deadline, Some(commit.fenced_at()), false).await
    }

    /// Waits for what is to be waited for, and tells who has applied it by then.
    async fn wait_until(
        &self,
        commit: &Commit,
        wait: Wait,
        deadline: Instant,
        fenced_at: Option<Instant>,
        asks_leader: bool,
    ) -> PurgeReceipt {
        let id = &commit.committed.id;
        let Some(Replication { acks, view, .. }) = &self.0.parts.mesh else {
            return self.receipt_alone(commit);
        };
        let until = match (wait, fenced_at) {
            (Wait::Fenced, Some(fenced_at)) => deadline.min(fenced_at),
            _ => deadline,
        };
        let since = || commit.since_ms();
        let mut receipt = match wait {
            Wait::Accepted | Wait::Committed if !asks_leader => acks.known(id, since()),
            _ => acks.receipt(id, until, since).await,
        };
        let all_have = |receipt: &Receipt| all_have(&view.borrow(), receipt);
        if wait == Wait::Fenced && !all_have(&receipt) && Instant::now() < until {
            // Those that are held for dead, or to have left, may be alive, with a lease.
            sleep_until(until).await;
            receipt = acks.known(id, since());
        }
        let is_fenced = all_have(&receipt) || fenced_at.is_some_and(|at| at <= Instant::now());
        let is_here = commit.applied_after_ms.is_some() || self.is_applied(id);
        let complete = is_here
            && match wait {
                Wait::Accepted | Wait::Committed => true,
                Wait::Applied => receipt.missing.is_empty(),
                Wait::Fenced => is_fenced,
            };
        self.with_names(commit, receipt, complete, is_fenced)
    }

    fn receipt_alone(&self, commit: &Commit) -> PurgeReceipt {
        let me = self.0.parts.me;
        let receipt = match commit.applied_after_ms {
            Some(after_ms) => Receipt { applied: vec![(me, after_ms)], missing: Vec::new() },
            None => Receipt { applied: Vec::new(), missing: vec![me] },
        };
        let is_here = commit.applied_after_ms.is_some();
        self.with_names(commit, receipt, is_here, is_here)
    }

    /// A receipt for people: with names, the fastest first.
    fn with_names(&self, commit: &Commit, receipt: Receipt, complete: bool, fenced: bool) -> PurgeReceipt {
        let PurgesParts { me, name, mesh, .. } = &self.0.parts;
        let view = mesh.as_ref().map(|mesh| Arc::clone(&mesh.view.borrow()));
        let name = |node: &NodeId| match &view {
            _ if node == me => name.clone(),
            Some(view) => view.name_of(node),
            None => node.to_string(),
        };
        let mut applied: Vec<Applied> = receipt
            .applied
            .iter()
            .map(|(node, after_ms)| {
                // Of its own time this node knows best.
                let own_ms = commit.applied_after_ms.filter(|after_ms| node == me && *after_ms > 0);
                Applied { node: name(node), after_ms: own_ms.unwrap_or(*after_ms) }
            })
            .collect();
        applied.sort_by(|a, b| (a.after_ms, &a.node).cmp(&(b.after_ms, &b.node)));
        let mut missing: Vec<String> = receipt.missing.iter().map(name).collect();
        missing.sort();
        let Committed { id, at_ms, .. } = &commit.committed;
        let committed_at = (*at_ms > 0).then(|| timestamp(*at_ms));
        PurgeReceipt { id: Some(id.to_string()), committed_at, complete, fenced, applied, missing }
    }

    fn remember(&self, number: u64, commit: &Commit) {
        let receipt = self.with_names(commit, Receipt::default(), false, false);
        self.0.kept.lock().update(number, |kept| {
            kept.id = Some(commit.committed.id.clone());
            kept.acknowledged = Some(commit.acknowledged);
            kept.fenced_at = Some(commit.fenced_at());
            kept.receipt = receipt;
        });
    }

    /// What was told of a purge last, and who has been heard of since.
    fn refresh(&self, kept: &mut RecentPurge) -> PurgeReceipt {
        if let (Some(id), Some(acknowledged), Some(mesh)) = (&kept.id, kept.acknowledged, &self.0.parts.mesh)
        {
            let known = mesh.acks.known(id, millis(acknowledged.elapsed()));
            let view = mesh.view.borrow();
            let before = std::mem::take(&mut kept.receipt.applied);
            let is_told = |name: &String| before.iter().any(|told| told.node == *name);
            let new = known.applied.iter().map(|(node, after_ms)| (view.name_of(node), *after_ms));
            let new: Vec<_> = new.filter(|(name, _)| !is_told(name)).collect();
            kept.receipt.applied = before;
            kept.receipt.applied.extend(new.into_iter().map(|(node, after_ms)| Applied { node, after_ms }));
            let has_it = |name: &String| kept.receipt.applied.iter().any(|told| told.node == *name);
            let missing = known.missing.iter().map(|node| view.name_of(node));
            kept.receipt.missing = missing.filter(|name| !has_it(name)).collect();
            kept.receipt.complete = kept.receipt.missing.is_empty();
            kept.receipt.fenced |=
                all_have(&view, &known) || kept.fenced_at.is_some_and(|at| at <= Instant::now());
        }
        kept.receipt.clone()
    }
}

impl Purger for Purges {
    fn purge(&self, purge: Purge) -> BoxFuture<'static, Result<EntryId, String>> {
        let this = self.clone();
        async move {
            let number = this.0.kept.lock().begin();
            match this.commit(Change::Purge(purge), None, Instant::now() + TIMEOUT).await {
                Ok(commit) => {
                    this.remember(number, &commit);
                    this.require_applied(&commit)
                }
                Err(failure) => {
                    this.0.kept.lock().forget(number);
                    Err(failure.to_string())
                }
            }
        }
        .boxed()
    }
}

/// Whether the log has gone as far as this entry, or has begun a later life than it is of.
fn is_passed(stamp: &Stamp, id: &EntryId) -> bool {
    stamp.get(&id.region).is_some_and(|at| at >= id.version)
}

/// Whether nobody is left who might serve without it: every node that is known here or to who told the receipt has
/// it. Who is dead or has left is so by somebody's verdict, and may be alive with a lease.
fn all_have(view: &View, receipt: &Receipt) -> bool {
    let has_it: BTreeSet<&NodeId> = receipt.applied.iter().map(|(node, _)| node).collect();
    receipt.missing.is_empty() && view.members.keys().all(|id| has_it.contains(id))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
