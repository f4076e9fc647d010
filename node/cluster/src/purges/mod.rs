//! Purges, from the request to the receipt. Changes of services and other records take the same path.
//!
//! [`Purges::purge`] is the entry point. The files follow the order of events:
//!
//! | step | file | what happens |
//! | --- | --- | --- |
//! | 1 commit | `commit`, `hiding`, `order`, `propose`, `apply` | A region's Raft group commits the entry, and its members apply it to their stores. |
//! | 2 replicate | `replicate` | One task on each node decides which nodes to push to and which to pull from. |
//! | 3 push | `push` | The leader sends the entry to every PoP, where a node relays it to the others. |
//! | 4 catch up | `catch_up`, `converge` | A node pulls the entries that it missed, and merges a catalog that differs. |
//! | 5 acknowledge | `acknowledge`, `ack_log` | The leader records which nodes have applied the entry. |
//! | 6 lease | `lease` | A node that cannot confirm every region's head stops trusting its cache. |
//! | 7 respond | `receipt`, `recent_purges` | The caller gets a receipt once the purge is committed, applied or fenced. |
//!
//! A node that starts makes sure that step 5 waits for it: see `enter`.
//!
//! A standalone node needs only the first and the last step. [`Replication`] holds the others.
//!
//! Invariants:
//! - Unless it waits only for `accepted`, a caller sees success only after this node has applied the change.
//! - An error says whether the change may have been committed anyway.
//! - A region commits an idempotency key once.

mod ack_log;
mod acknowledge;
mod admission;
mod apply;
mod catch_up;
mod commit;
mod converge;
mod enter;
mod hiding;
mod lease;
mod metrics;
pub(crate) mod order;
mod propose;
mod push;
mod receipt;
mod recent_purges;
mod replicate;
mod replication;
#[cfg(test)]
pub(crate) mod tests;
mod types;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
pub use starling_api::{
    purge::{Applied, ForwardState, Forwarded, PurgeReceipt, Wait},
    timeouts::Timeouts,
};
use starling_base::{
    clock::Clock,
    records::{self, CommitError},
    tasks::Tasks,
    tokens::Author,
};
use starling_proto::{
    NodeId,
    purge::{Change, Entry, EntryId, Purge, Versions},
};
use starling_store::{Logs, Store};
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::catch_up::LOOK_EVERY;
pub use self::{
    acknowledge::AckTracker,
    hiding::{UrlHasSecret, UrlHiding},
    lease::Leases,
    replicate::Replicator,
    replication::{Replication, Seams},
    types::PurgeRequest,
};
use self::{
    admission::Admission,
    commit::Commit,
    metrics::Proposals,
    propose::{Deadline, Failure, Regions},
    recent_purges::RecentPurges,
};

/// The timeout of a change whose caller sets none.
const TIMEOUT: Duration = Timeouts::COMMIT;
/// An accepted purge is retried for at least this long, because no caller will send it again.
const ACCEPTED_TIMEOUT: Duration = Duration::from_secs(60);
const ACCEPTED_MAX: usize = 1_024;
/// Accepted purges get this long to finish at shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Commits purges and other changes. Clones share their state.
#[derive(Clone)]
pub struct Purges(Arc<Inner>);

pub struct Parts {
    pub store: Store,
    pub clock: Clock,
    pub me: NodeId,
    pub name: String,
    /// A standalone node has none.
    pub replication: Option<Replication>,
}

/// [`Parts`] with only the logs of the store.
pub struct LogParts {
    pub store: Logs,
    pub clock: Clock,
    pub me: NodeId,
    pub name: String,
    pub replication: Option<Replication>,
}

struct Inner {
    parts: LogParts,
    recent: Mutex<RecentPurges>,
    /// Serialises the writes of a standalone node, so that it writes no key twice.
    writing: tokio::sync::Mutex<()>,
    /// One fetch of late entries runs at a time, because it brings what all callers wait for.
    fetching: tokio::sync::Mutex<()>,
    hiding: OnceLock<UrlHiding>,
    admission: Admission,
    accepted: TaskTracker,
    stop: CancellationToken,
    counters: Proposals,
}

impl Purges {
    pub fn new(Parts { store, clock, me, name, replication }: Parts) -> Self {
        Self::of_logs(LogParts { store: store.logs().clone(), clock, me, name, replication })
    }

    #[doc(hidden)]
    pub fn of_logs(parts: LogParts) -> Self {
        Self(Arc::new(Inner {
            parts,
            recent: Mutex::default(),
            writing: Default::default(),
            fetching: Default::default(),
            hiding: OnceLock::new(),
            admission: Admission::new(),
            accepted: TaskTracker::new(),
            stop: CancellationToken::new(),
            counters: Proposals::default(),
        }))
    }

    /// The purges of a node without a mesh, for tests.
    #[doc(hidden)]
    pub fn standalone(store: Store) -> Self {
        let (me, name) = (NodeId::from_bytes([1; 32]), "alone-1".to_owned());
        Self::new(Parts { store, clock: Clock::start(), me, name, replication: None })
    }

    /// Makes all later commits fail, for tests.
    #[doc(hidden)]
    pub fn refuse_commits(&self) {
        self.0.admission.close();
    }

    /// Returns when the purge has reached `request.wait`, or at the timeout. If the future is dropped, the purge may or
    /// may not be committed, so a caller whose client can disconnect runs it in a task.
    #[starling_base::boxed]
    pub async fn purge(&self, request: PurgeRequest) -> Result<PurgeReceipt, CommitError> {
        let PurgeRequest { service, selectors, mode, wait, timeout, key } = request;
        let purge = Purge { service, selectors, mode };
        if wait == Wait::Accepted {
            Author::current().check(timeout).await.map_err(Failure::from)?;
            return self.accept(purge, key, timeout);
        }
        let deadline = Instant::now() + timeout;
        let reserved = self.timeouts().default_for(wait) - Timeouts::COMMIT;
        let (number, commit) = self.commit_purge(purge, key, Deadline { at: deadline, reserved }).await?;
        let receipt = self.wait(&commit, wait, deadline).await;
        self.0.recent.lock().update(number, |purge| purge.receipt = receipt.clone());
        Ok(receipt)
    }

    /// Purges in the whole mesh, but waits only until this node has applied the purge.
    pub async fn purge_without_receipt(&self, purge: Purge) -> Result<EntryId, CommitError> {
        let (_, commit) = self.commit_purge(purge, None, (Instant::now() + TIMEOUT).into()).await?;
        self.require_applied(&commit)
    }

    /// Commits the purge that visitors' writes have caused. It gets no receipt, and goes to no other CDN.
    #[doc(hidden)]
    pub async fn purge_for_writes(&self, purge: Purge) -> Result<(), CommitError> {
        let key = Some(Entry::key_of_writes(rand::random()));
        self.commit(Change::Purge(purge), key, (Instant::now() + TIMEOUT).into(), Regions::Any).await?;
        Ok(())
    }

    /// Returns a function that commits a change of the catalog, and waits until this node has applied it.
    pub fn committer(&self) -> records::Commit {
        self.committer_within(TIMEOUT)
    }

    pub(crate) fn committer_within(&self, timeout: Duration) -> records::Commit {
        let this = self.clone();
        Arc::new(move |change| {
            let this = this.clone();
            Box::pin(async move {
                this.require_applied(
                    &this.commit(change, None, (Instant::now() + timeout).into(), Regions::Any).await?,
                )
            })
        })
    }

    /// Commits a change that must not go into another region's log, and waits until this node has applied it.
    #[starling_base::boxed]
    pub async fn change_in_own_region(
        &self,
        change: Change,
        deadline: Instant,
    ) -> Result<EntryId, CommitError> {
        self.require_applied(&self.commit(change, None, deadline.into(), Regions::Own).await?)
    }

    /// The leader of this node's region. A standalone node is its own leader.
    pub fn leader(&self) -> Option<NodeId> {
        let LogParts { me, replication, .. } = &self.0.parts;
        replication.as_ref().map_or(Some(*me), |replication| replication.group.status().borrow().leader)
    }

    /// The timeouts of callers that name none.
    pub fn timeouts(&self) -> Timeouts {
        self.0.parts.replication.as_ref().map_or_else(Timeouts::default, |replication| Timeouts {
            dead_after: replication.gossip.dead_after(),
            fence: replication.leases.fence(),
        })
    }

    /// What carries writes to the other nodes. A standalone node has none.
    #[doc(hidden)]
    pub fn notices(&self) -> Option<crate::writes::Notices> {
        self.0.parts.replication.as_ref().map(|replication| replication.notices.clone())
    }

    /// The position of this node's latest purge in each region's log.
    pub fn latest(&self) -> Versions {
        self.0.recent.lock().latest()
    }

    /// Refuses further accepted purges, and gives those in progress a moment to finish.
    pub async fn close(&self) {
        self.0.accepted.close();
        if tokio::time::timeout(CLOSE_TIMEOUT, self.0.accepted.wait()).await.is_err() {
            tracing::warn!("accepted purges were abandoned at shutdown");
        }
        self.0.stop.cancel();
        self.0.accepted.wait().await;
    }

    /// Commits a purge, and returns its number among the recent purges.
    async fn commit_purge(
        &self,
        purge: Purge,
        key: Option<u128>,
        deadline: Deadline,
    ) -> Result<(u64, Commit), CommitError> {
        let number = self.0.recent.lock().begin();
        let commit = self.commit(Change::Purge(purge), key, deadline, Regions::Any).await;
        let commit = commit.inspect_err(|_| self.0.recent.lock().forget(number))?;
        self.remember(number, &commit);
        Ok((number, commit))
    }

    /// Commits a purge in the background.
    fn accept(
        &self,
        purge: Purge,
        key: Option<u128>,
        timeout: Duration,
    ) -> Result<PurgeReceipt, CommitError> {
        let accepted = &self.0.accepted;
        if accepted.is_closed() || accepted.len() >= ACCEPTED_MAX {
            return Err(CommitError::Unavailable("too many accepted purges are under way".to_owned()));
        }
        let (this, number) = (self.clone(), self.0.recent.lock().begin());
        let deadline = Instant::now() + timeout.max(ACCEPTED_TIMEOUT);
        let commit = async move {
            match this.propose(Change::Purge(purge), key, deadline.into(), Regions::Any).await {
                Ok((commit, _)) => {
                    tracing::info!(id = %commit.committed.id, "an accepted purge is committed");
                    this.remember(number, &commit);
                    let receipt = this.wait(&commit, Wait::Committed, deadline).await;
                    this.0.recent.lock().update(number, |purge| purge.receipt = receipt);
                }
                Err(error) => tracing::error!(%error, "an accepted purge failed"),
            }
        };
        accepted.start_until(&self.0.stop, Author::current().scope(commit));
        Ok(PurgeReceipt { complete: true, ..PurgeReceipt::default() })
    }
}

/// The methods of [`Purges`] that the admin API calls. Its tests substitute a script.
pub trait Purger: Send + Sync {
    fn purge(&self, request: PurgeRequest) -> BoxFuture<'_, Result<PurgeReceipt, CommitError>>;
    fn receipt(
        &self,
        id: EntryId,
        wait: Wait,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Option<PurgeReceipt>, CommitError>>;
    fn receipts(&self) -> Vec<PurgeReceipt>;
    fn timeouts(&self) -> Timeouts {
        Timeouts::default()
    }
}

impl Purger for Purges {
    fn purge(&self, request: PurgeRequest) -> BoxFuture<'_, Result<PurgeReceipt, CommitError>> {
        Box::pin(Self::purge(self, request))
    }

    fn receipt(
        &self,
        id: EntryId,
        wait: Wait,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Option<PurgeReceipt>, CommitError>> {
        Box::pin(Self::receipt(self, id, wait, timeout))
    }

    fn receipts(&self) -> Vec<PurgeReceipt> {
        Self::receipts(self)
    }

    fn timeouts(&self) -> Timeouts {
        Self::timeouts(self)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
