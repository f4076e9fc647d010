//! The region's Raft group: its log of purges and service changes, and its membership.
//!
//! Entries are durable at a majority of voters before they are acknowledged. Committed entries go to the node's logs
//! through [`Log`]. Those logs also receive entries from peers, which reveals a rolled-back group.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`member`], [`stall`] | runs Raft, and restarts it after a failure or a hung disk |
//! | [`decide`], [`form`] | the task that owns the decisions of [`starling_proto::group`]; the promises of founders |
//! | [`propose`], [`locks`], [`heads`], [`calls`] | proposals, and which take turns; the read index; calls from members |
//! | [`reach`], [`transfer`], [`stopping`] | whether peers can call this node; the hand-over of the leadership, and of votes |
//! | [`release`], [`recover`] | removal of members; a new group from survivors |
//! | [`types`], [`runtime`], [`tuning`] | openraft's types, its tasks; limits |
//! | [`database`], [`rocks`] | what the group needs of a disk; RocksDB |
//! | [`disk`], [`storage`], [`syncing`], [`machine`] | the durable state, the log store, group commit, the state machine |
//! | [`wire`], [`network`], [`pipeline`], [`pieces`], [`codec`] | messages, transport, appends in flight, chunks, encoding |

mod calls;
mod codec;
mod database;
mod decide;
mod disk;
mod form;
mod heads;
mod locks;
mod machine;
mod member;
mod metrics;
mod network;
mod pieces;
mod pipeline;
mod propose;
mod reach;
mod recover;
mod release;
mod rocks;
mod runtime;
mod settings;
mod stall;
mod stopping;
mod storage;
mod syncing;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test's tasks end with its runtime")]
mod tests;
mod transfer;
mod tuning;
mod types;
mod wire;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use starling_base::clock::Clock;
use starling_link::Link;
use starling_proto::{
    NodeId, UnixMs,
    members::View,
    purge::{Batch, Catalog, Version},
    roster::Roster,
    wire::{Call, Committed, NotCommitted, Proposal, Reply},
};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use starling_proto::group::LEARNERS_MAX;

pub(crate) use self::propose::CANDIDATES_MAX;
pub(crate) use self::wire::Linked;
pub use self::{
    database::{Database, Family, LoadError, Storage, Visit, Write},
    rocks::RocksFiles,
    settings::Settings,
    tuning::{NEW_CLUSTER_FILE, Tuning},
};
use self::{
    member::{FORWARDS_MAX, Member, PROPOSALS_MAX},
    wire::Wire,
};

/// Another voter gets this long to take over from a leader that drains.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that stops waits this long for others to take its vote.
pub const RESIGN_TIMEOUT: Duration = Duration::from_secs(10);

/// So many notes wait for the deciding task at most.
const NOTES_MAX: usize = 1_024;

/// The group's interface to this node's logs. Errors are messages for the operator.
pub trait Log: Send + Sync + 'static {
    /// Persists and applies entries of the local region, and skips known ones.
    fn apply(&self, batch: Batch) -> BoxFuture<'static, Result<(), String>>;
    /// The applied position of the local region's log, from any source.
    fn applied(&self) -> Option<Version>;
    /// The local region's entry with this key, if it is still retained.
    fn find(&self, key: u128) -> Option<(Version, UnixMs)>;
    fn catalog(&self) -> Arc<Catalog>;
    /// Whether the disk has stopped answering.
    fn is_stalled(&self) -> bool {
        false
    }

    /// Tries briefly to fetch the local region's entries up to `to` from peers.
    fn catch_up(&self, to: Version) -> BoxFuture<'static, ()>;
}

/// The group's dependencies.
pub struct Parts {
    pub link: Link,
    pub view: watch::Receiver<Arc<View>>,
    /// The logs of this node.
    pub log: Arc<dyn Log>,
    pub roster: watch::Receiver<Arc<Roster>>,
}

/// This node's view of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// `none` (not in a group), `learner`, `follower`, `candidate`, `leader`, or `failed`.
    pub role: &'static str,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// Raft's term.
    pub term: u64,
    /// The epoch of the region's log; 0 before there is one.
    pub epoch: u64,
    /// The voters of the committed membership.
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// The members' names, including those that gossip has forgotten.
    pub names: BTreeMap<NodeId, String>,
    /// The last entry that is known to be committed.
    pub committed: Option<Version>,
    /// The message that explains why the group cannot work on this node.
    pub problem: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Its directory cannot be used.
    #[error("the region's log in {path} cannot be opened: {detail}")]
    Storage { path: PathBuf, detail: String },
}

/// This node's handle to the region's group. Clones share their state.
#[derive(Clone)]
pub struct Group(Arc<Member>);

impl Group {
    /// Opens what is on disk. Nothing is sent before [`run`](Self::run).
    #[starling_base::boxed]
    pub async fn open(settings: Settings, parts: Parts) -> Result<Self, OpenError> {
        let Parts { link, view, log, roster } = parts;
        let wire = Arc::new(Linked { link: Arc::new(link), view: view.clone() });
        Self::open_tuned(settings, Tuning::default(), Arc::new(RocksFiles), wire, view, log, roster).await
    }

    pub(crate) async fn open_tuned(
        settings: Settings,
        tuning: Tuning,
        storage: Arc<dyn Storage>,
        wire: Arc<dyn Wire>,
        view: watch::Receiver<Arc<View>>,
        log: Arc<dyn Log>,
        roster: watch::Receiver<Arc<Roster>>,
    ) -> Result<Self, OpenError> {
        let disk = member::open(&settings, &storage)
            .await
            .map_err(|error| OpenError::Storage { path: settings.dir.clone(), detail: error.to_string() })?;
        let (notes, unread_notes) = mpsc::channel(NOTES_MAX);
        Ok(Self(Arc::new(Member {
            tuning,
            storage,
            wire,
            view,
            log,
            roster,
            clock: Clock::start(),
            status: watch::Sender::new(GroupStatus { role: "none", ..GroupStatus::default() }),
            opened: Mutex::new(Some(disk)),
            running: Mutex::default(),
            superseded: watch::Sender::new(0),
            notes,
            unread_notes: unread_notes.into(),
            decided: watch::Sender::default(),
            known: Mutex::default(),
            fitness: Mutex::default(),
            latest_commit: Mutex::default(),
            locks: locks::Locks::default(),
            proposal_permits: Semaphore::new(PROPOSALS_MAX),
            forwards: Semaphore::new(FORWARDS_MAX),
            tasks: TaskTracker::new(),
            settings,
        })))
    }

    /// Forms or joins the group, and maintains its membership while leading, until `stop`. Call it once. A failed disk
    /// is retried, and meanwhile the role is `failed`.
    #[starling_base::boxed]
    pub async fn run(&self, stop: CancellationToken) {
        self.0.run(stop).await;
    }

    /// How long this node listens for a mesh that knows it, if it has neither peers nor a log and then forms a group alone.
    pub fn founding_delay(&self) -> Option<Duration> {
        let Member { settings, tuning, log, .. } = &*self.0;
        let forms_alone = !settings.has_peers && settings.expect.is_none_or(|expected| expected == 1);
        (forms_alone && log.applied().is_none() && !tuning.founding_after.is_zero())
            .then_some(tuning.founding_after)
    }

    /// Subscribes to the group's status.
    pub fn status(&self) -> watch::Receiver<GroupStatus> {
        self.0.status.subscribe()
    }

    /// Commits a change through the region's leader. Retries across leader changes until the proposal's deadline.
    #[starling_base::boxed]
    pub async fn propose(&self, proposal: Proposal) -> Result<Committed, NotCommitted> {
        self.0.propose(proposal, true).await
    }

    /// Gets the commit position from the leader, confirmed by a quorum (read index, Ongaro 2014 section 6.4).
    #[starling_base::boxed]
    pub async fn head(&self, timeout: Duration) -> Option<Version> {
        self.0.head(timeout, true).await
    }

    /// Removes a dead member that will not return.
    #[starling_base::boxed]
    pub async fn release(&self, node: NodeId, timeout: Duration) -> Result<(), String> {
        self.0.release(node, timeout).await
    }

    /// Releases the member with this name or id. Returns whether there was one.
    #[starling_base::boxed]
    pub async fn remove(&self, node: &str, timeout: Duration) -> Result<bool, String> {
        let names = self.0.status.borrow().names.clone();
        if names.is_empty() {
            return Err("it does not know the members of its region's group yet".to_owned());
        }
        match names.iter().find(|(id, name)| *name == node || id.to_string() == node) {
            Some((id, _)) => self.release(*id, timeout).await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Forms a new group from the region's live nodes, unless the present one has a quorum.
    #[starling_base::boxed]
    pub async fn recover(&self, timeout: Duration) -> Result<(), String> {
        self.0.recover(timeout).await
    }

    /// Explains why the group cannot do without this node now. `None` means that it can.
    pub async fn need(&self) -> Option<String> {
        self.0.need().await
    }

    /// Answers [`Call::Group`], [`Call::Propose`] and [`Call::Head`].
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, call: Call) -> Reply {
        self.0.answer(from, call).await
    }

    /// Hands leadership and vote over to nodes that stay, within [`RESIGN_TIMEOUT`]. The node must stop afterwards.
    #[starling_base::boxed]
    pub async fn resign(&self) {
        self.0.resign().await;
    }

    /// The peers that this node can call, but that cannot call it. It is empty if one of those asked can.
    pub fn unreached_by(&self) -> Vec<NodeId> {
        self.0.fitness.lock().unreached_by.clone()
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.0.is_stalled()
    }

    /// How long the latest commit of this node as the leader took, unless that was asked before.
    pub(crate) fn take_latest_commit(&self) -> Duration {
        std::mem::take(&mut self.0.latest_commit.lock())
    }

    /// The last entry that was known when this node began the log's present epoch, if it did.
    pub(crate) fn entry_before_epoch(&self) -> Option<Version> {
        let (epoch, before) = self.0.decided.borrow().begun_epoch?;
        (self.0.log.applied()?.epoch == epoch).then_some(before)
    }

    /// Whether the region has a group or can form one, and most of its voters may work.
    pub(crate) fn may_have_quorum(&self) -> bool {
        self.0.may_have_quorum()
    }

    /// Hands leadership over, if this node has it, before it leaves. To be called before `run` is stopped.
    #[starling_base::boxed]
    pub async fn hand_over(&self, timeout: Duration) {
        self.0.hand_over(timeout).await;
    }

    /// Hands leadership over, if this node has it. The node may campaign again afterwards.
    #[starling_base::boxed]
    pub async fn step_down(&self) {
        self.0.step_down().await;
    }

    /// Cancels a hand-over, so that the node may campaign again.
    pub fn stay(&self) {
        self.0.stay();
    }
}
