//! A node's part in its group: opens what is on disk, keeps Raft running over it, and starts it anew when the disk
//! failed or another group superseded this one.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use openraft::{Config, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    members::{Member as Node, Status, View},
    purge::Version,
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    GroupStatus, Log, Settings,
    disk::{Disk, Name, Retained},
    form::Forming,
    heads::Reads,
    lead::Leading,
    machine::Machine,
    network::Network,
    pieces::Incoming,
    storage::LogStore,
    types::{Entry, MemberInfo, Metrics, Raft, end, id_and_epoch, version},
    wire::{Promise, Wire},
};
use crate::clock::Clock;

/// Between two looks at what is to be done.
const TICK: Duration = Duration::from_millis(200);
/// A disk that failed is tried again after this, then after twice as long.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A disk that held for so long is a good one.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);
/// Raft has so long to end.
const END_MAX: Duration = Duration::from_secs(10);
/// Proposals that wait here; more are refused.
pub(super) const PROPOSALS_MAX: usize = 256;
/// Proposals that are under way to other nodes: half of what the link carries to one of them, so that Raft's own
/// messages have places left.
pub(super) const FORWARDS_MAX: usize = 32;

/// What tests make shorter.
#[derive(Clone, Debug)]
pub(super) struct Tuning {
    /// Entries between two snapshots, and entries that are kept behind one.
    pub snapshot_every: u64,
    pub keep: u64,
    /// A disk that failed is tried again after this.
    pub retry: Duration,
    /// Without `expect`, the same nodes are to be seen for so long.
    pub stable: Duration,
    /// And a node that sees nobody of its region looks for them so long, where it may form a group alone.
    pub alone_after: Duration,
    /// A group that nobody is of any more is given up after this.
    pub new_epoch_after: Duration,
    /// Silent members are replaced after this.
    pub replace_after: Duration,
    /// When not all voters answer, entries that none of those has are given up after this.
    pub lost_after: Duration,
}

/// What is behind the handle.
pub(super) struct Member {
    pub settings: Settings,
    pub tuning: Tuning,
    pub wire: Arc<dyn Wire>,
    pub view: watch::Receiver<Arc<View>>,
    pub log: Arc<dyn Log>,
    pub clock: Clock,
    pub status: watch::Sender<GroupStatus>,
    /// The disk, opened and not yet in use.
    pub opened: Mutex<Option<Arc<Disk>>>,
    pub running: Mutex<Option<Running>>,
    /// The id of a group that superseded this one.
    pub superseded: watch::Sender<u64>,
    /// The epoch of the group that this node asks others to form.
    pub forming: Mutex<Option<u64>>,
    /// Since when this node is of no group and hears of none.
    pub ungrouped_since: Mutex<Option<Instant>>,
    /// How far the region's log was ever heard of while this node runs. Who said so may be dead, and who had the
    /// entries may be back with an older disk: they were committed all the same.
    pub known: Mutex<Option<Version>>,
    /// Votes are given though entries are known that the candidate lacks: no voter has them any more.
    pub is_lost: AtomicBool,
    /// Entries were known at the last look that the log lacks at this one.
    pub is_lacking: AtomicBool,
    /// It is about to go, and stands for election no more: else who hands its leadership over may win it back.
    pub leaving: AtomicU32,
    /// Who writes with a key holds its lock until what became of it is known.
    pub key_locks: Mutex<HashMap<u128, Arc<tokio::sync::Mutex<()>>>>,
    pub proposal_permits: Semaphore,
    /// Proposals on their way to other nodes.
    pub forwards: Semaphore,
    /// Members that will not come back, as an operator said.
    pub released: Mutex<BTreeSet<NodeId>>,
    /// Why no group is formed yet, for people.
    pub waiting: Mutex<Option<String>>,
    pub tasks: TaskTracker,
}

/// Raft over an open disk.
#[derive(Clone)]
pub(super) struct Running {
    pub raft: Raft,
    pub disk: Arc<Disk>,
    pub held_promise: Arc<tokio::sync::Mutex<Option<Promise>>>,
    /// Groups that were formed before are not joined.
    pub group_id_min: u64,
    pub is_newcomer: Arc<AtomicBool>,
    /// The greatest epoch that was promised.
    pub promised: Arc<AtomicU64>,
    /// When a leader last had a message taken here; Raft names the last leader for as long as nobody else stands.
    pub led: Arc<Mutex<Option<Instant>>>,
    pub reads: Arc<Reads>,
    /// Entries that went ahead of their message.
    pub incoming: Arc<Mutex<Incoming>>,
    /// The group's log is another one than this: its leader was rolled back.
    pub overwritten: CancellationToken,
}

enum Ended {
    Stopped,
    Failed(String),
    /// A later group took the place of this one, which is left for good.
    Superseded(u64),
    /// The group goes on with another log than this node's.
    Overwritten,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            snapshot_every: 4_000,
            keep: 4_000,
            retry: RETRY_MIN,
            stable: Duration::from_secs(3),
            alone_after: Duration::from_secs(5),
            new_epoch_after: Duration::from_secs(30),
            replace_after: Duration::from_secs(5),
            lost_after: Duration::from_secs(30),
        }
    }
}

impl Running {
    pub fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow().clone()
    }

    /// The id of the group that this node is of.
    pub fn group_id(&self) -> Option<u64> {
        id_and_epoch(self.raft.metrics().borrow().membership_config.membership())
            .map(|(group_id, _)| group_id)
    }

    /// The epoch of its log.
    pub fn epoch(&self) -> Option<u64> {
        id_and_epoch(self.raft.metrics().borrow().membership_config.membership()).map(|(_, epoch)| epoch)
    }

    pub fn leads(&self) -> bool {
        self.raft.metrics().borrow().state == ServerState::Leader
    }

    /// The entries of this name that went ahead of their message, or how much of them is there.
    pub fn held(&self, id: u64) -> Result<Vec<Entry>, u64> {
        let incoming = self.incoming.lock();
        incoming.entries(id).ok_or_else(|| incoming.held(id))
    }

    /// Up to where the log goes, as its disk has it. Metrics are told once Raft has worked through all that was asked of
    /// it, which may be thousands of entries. None when Raft has ended, or the disk cannot be read.
    async fn end(&self) -> Option<Version> {
        let id_and_epoch =
            self.raft.with_raft_state(|state| id_and_epoch(state.membership_state.effective().membership()));
        let (_, epoch) = id_and_epoch.await.ok()??;
        let last = self.disk.run(|disk| disk.last()).await.ok()?;
        Some(Version { epoch, index: last.map_or(0, |last| last.index + 1) })
    }
}

impl Member {
    pub fn running(&self) -> Option<Running> {
        self.running.lock().clone()
    }

    /// The nodes of the region that may be in the group, and how they are.
    pub fn region(&self) -> Vec<(NodeId, Node)> {
        let view = self.view.borrow();
        let may = view.members.iter().filter(|(_, node)| {
            let claim = &node.profile.ticket.claim;
            claim.may_shield && claim.region == self.settings.region.as_str()
        });
        may.map(|(id, node)| (*id, node.clone())).collect()
    }

    /// Those of them that are there, this one among them.
    pub fn live(&self) -> Vec<(NodeId, Node)> {
        let mut region = self.region();
        region.retain(|(id, node)| *id == self.settings.me || node.status == Status::Alive);
        region
    }

    /// A node's place in a group of this epoch.
    pub fn member_info(node: &Node, (group_id, epoch): (u64, u64)) -> MemberInfo {
        let claim = &node.profile.ticket.claim;
        MemberInfo {
            name: claim.name.clone(),
            pop: claim.pop.clone(),
            weight: node.profile.weight,
            group_id,
            epoch,
        }
    }

    /// How far the region's log is known to be, or to have been, applied anywhere.
    pub fn known_head(&self) -> Option<Version> {
        let advertised = {
            let view = self.view.borrow();
            view.members.values().filter_map(|node| node.versions.get(&self.settings.region)).max()
        };
        let mut known = self.known.lock();
        *known = (*known).max(advertised).max(self.log.applied());
        *known
    }

    /// Takes note of what nodes say, also while the disk fails here and no group runs.
    async fn listen(self: Arc<Self>) {
        let mut view = self.view.clone();
        while view.changed().await.is_ok() {
            self.known_head();
            sleep(self.settings.heartbeat).await;
        }
    }

    /// Whether entries are known that this log lacks, though it should have them: of its own epoch, or of a later one.
    /// While much is written the metrics lag behind, and it may seem so: see [`Self::has_lost`].
    pub fn lacks(&self, known: Option<Version>, metrics: &Metrics) -> bool {
        known.is_some_and(|known| end(metrics).is_some_and(|end| end < known))
    }

    /// Whether the log itself lacks what was known before this is called. One that cannot be asked counts as if it did.
    pub async fn has_lost(&self, known: Option<Version>, running: &Running) -> bool {
        self.lacks(known, &running.metrics()) && running.end().await < known
    }

    pub async fn run(self: &Arc<Self>, stop: CancellationToken) {
        self.tasks.spawn(stop.clone().run_until_cancelled_owned(Arc::clone(self).listen()));
        let mut pause = self.tuning.retry;
        loop {
            let since = Instant::now();
            let disk = self.opened.lock().take();
            let ended = match self.start(disk).await {
                Ok(running) => {
                    let closed = running.disk.closed();
                    let raft = running.raft.clone();
                    *self.running.lock() = Some(running.clone());
                    let ended = self.supervise(running, &stop).await;
                    *self.running.lock() = None;
                    self.end(raft, closed).await;
                    ended
                }
                Err(error) => Ended::Failed(error.to_string()),
            };
            let region = &self.settings.region;
            let forgotten = match ended {
                Ended::Stopped => break,
                Ended::Superseded(group_id) => {
                    tracing::warn!(%region, group_id, "a later Raft group has superseded this one");
                    self.forget(group_id).await
                }
                Ended::Overwritten => {
                    tracing::error!(
                        %region,
                        "the leader lost entries that are applied here: this node resets its Raft log"
                    );
                    self.forget(0).await
                }
                Ended::Failed(why) => Err(io::Error::other(why)),
            };
            match forgotten {
                Ok(()) => continue,
                Err(error) => self.fail(error.to_string()),
            }
            if since.elapsed() >= BACKOFF_RESET_AFTER {
                pause = self.tuning.retry;
            }
            tokio::select! {
                () = stop.cancelled() => break,
                () = sleep(pause) => pause = (2 * pause).min(RETRY_MAX),
            }
        }
        self.tasks.close();
        let _ = timeout(END_MAX, self.tasks.wait()).await;
    }

    /// Says why no group is formed yet; nothing once that is under way.
    pub fn wait_because(&self, why: Option<String>) {
        *self.waiting.lock() = why.clone();
        self.status.send_if_modified(|status| {
            let is_new = status.problem != why;
            status.problem = why;
            is_new
        });
    }

    fn fail(&self, why: String) {
        tracing::error!(region = %self.settings.region, %why, "the Raft log failed on this node and will be reopened");
        self.status.send_modify(|status| {
            let GroupStatus { epoch, term, .. } = *status;
            *status =
                GroupStatus { role: "failed", epoch, term, problem: Some(why), ..GroupStatus::default() };
        });
    }

    async fn start(&self, disk: Option<Arc<Disk>>) -> io::Result<Running> {
        let disk = match disk {
            Some(disk) => disk,
            None => open(&self.settings).await?,
        };
        let (held_promise, promised, group_id_min, is_newcomer) = disk
            .run(|disk| {
                Ok((
                    disk.get::<Option<Promise>>(Name::Promise)?.flatten(),
                    disk.get::<u64>(Name::Promised)?.unwrap_or_default(),
                    disk.get(Name::GroupId)?.unwrap_or_default(),
                    disk.get(Name::Newcomer)?.unwrap_or_default(),
                ))
            })
            .await?;
        let machine = {
            let (disk, log) = (Arc::clone(&disk), Arc::clone(&self.log));
            let region = self.settings.region.clone();
            let opening = tokio::task::spawn_blocking(move || Machine::open(disk, log, region));
            opening.await.map_err(io::Error::other)??
        };
        machine.refill().await?;
        self.is_lost.store(self.is_rolled_back_alone(&machine, &disk).await?, Relaxed);
        let (wire, superseded) = (Arc::clone(&self.wire), self.superseded.clone());
        let network = Network { wire, disk: Arc::clone(&disk), superseded };
        let config = Arc::new(self.config().validate().map_err(io::Error::other)?);
        let log =
            LogStore { disk: Arc::clone(&disk), me: self.settings.me, sync_limit: self.settings.election };
        let raft = Raft::new(self.settings.me, config, network, log, machine).await;
        let raft = raft.map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Running {
            raft,
            disk,
            held_promise: Arc::new(tokio::sync::Mutex::new(held_promise)),
            group_id_min,
            is_newcomer: Arc::new(AtomicBool::new(is_newcomer)),
            promised: Arc::new(AtomicU64::new(promised)),
            led: Arc::default(),
            reads: Arc::default(),
            incoming: Arc::default(),
            overwritten: CancellationToken::new(),
        })
    }

    /// Whether this is the only voter, and its log lacks entries that are applied: nobody else has them.
    async fn is_rolled_back_alone(&self, machine: &Machine, disk: &Arc<Disk>) -> io::Result<bool> {
        let membership = machine.applied.members.membership();
        let is_alone = membership.voter_ids().eq([self.settings.me]);
        let epoch = id_and_epoch(membership).map(|(_, epoch)| epoch);
        let last = disk.run(|disk| disk.last()).await?.or(machine.applied.last);
        let next = last.map_or(0, |last| last.index + 1);
        let known = self.log.applied().filter(|known| Some(known.epoch) == epoch);
        Ok(is_alone && known.is_some_and(|known| known.index > next))
    }

    fn config(&self) -> Config {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let heartbeat_ms = millis(self.settings.heartbeat);
        let election = election_timeout_ms(heartbeat_ms, millis(self.settings.election));
        let Tuning { snapshot_every, keep, .. } = self.tuning;
        Config {
            cluster_name: self.settings.region.to_string(),
            heartbeat_interval: heartbeat_ms,
            election_timeout_min: election.start,
            election_timeout_max: election.end,
            // Who installs a snapshot first looks for the exact entries.
            install_snapshot_timeout: 20_000,
            replication_lag_threshold: snapshot_every + keep,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
            max_in_snapshot_log_to_keep: keep,
            purge_batch_size: 64.min(keep.max(1)),
            ..Config::default()
        }
    }

    async fn supervise(self: &Arc<Self>, running: Running, stop: &CancellationToken) -> Ended {
        let mut metrics = running.raft.metrics();
        let mut superseded = self.superseded.subscribe();
        let work = self.work(running.clone());
        tokio::pin!(work);
        loop {
            self.publish(&metrics.borrow_and_update());
            if let Err(fatal) = &metrics.borrow().running_state {
                return Ended::Failed(fatal.to_string());
            }
            let by = *superseded.borrow_and_update();
            if running.group_id().is_some_and(|group_id| group_id < by) {
                return Ended::Superseded(by);
            }
            tokio::select! {
                () = stop.cancelled() => return Ended::Stopped,
                changed = metrics.changed() => if changed.is_err() {
                    return Ended::Failed("Raft ended".to_owned());
                },
                _ = superseded.changed() => {}
                () = running.overwritten.cancelled() => return Ended::Overwritten,
                () = &mut work => {}
            }
        }
    }

    /// Does what is to be done now and then, for ever.
    async fn work(self: &Arc<Self>, running: Running) {
        let (mut forming, mut leading) = (Forming::default(), Leading::default());
        let mut known = None;
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let metrics = running.metrics();
            if id_and_epoch(metrics.membership_config.membership()).is_none() {
                self.form(&running, &mut forming).await;
                continue;
            }
            forming = Forming::default();
            *self.forming.lock() = None;
            *self.ungrouped_since.lock() = None;
            match metrics.state {
                ServerState::Leader => {
                    self.lead(&running, &mut leading).await;
                }
                _ => self.follow(&running, &metrics, &mut leading).await,
            }
            let is_lacking = self.has_lost(known, &running).await;
            known = self.known_head();
            if self.is_lacking.swap(is_lacking, Relaxed) != is_lacking {
                self.publish(&running.metrics());
            }
        }
    }

    fn publish(&self, metrics: &Metrics) {
        let membership = metrics.membership_config.membership();
        let id_and_epoch = id_and_epoch(membership);
        let epoch = id_and_epoch.map_or(0, |(_, epoch)| epoch);
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let role = match metrics.state {
            _ if id_and_epoch.is_none() => "none",
            ServerState::Leader => "leader",
            ServerState::Candidate => "candidate",
            ServerState::Follower => "follower",
            ServerState::Learner | ServerState::Shutdown => "learner",
        };
        let problem = self
            .is_lacking
            .load(Relaxed)
            .then(|| "this node's Raft log lacks entries that are known to be committed".to_owned())
            .or_else(|| self.waiting.lock().clone().filter(|_| id_and_epoch.is_none()));
        let status = GroupStatus {
            role,
            leader: metrics.current_leader,
            term: metrics.current_term,
            epoch,
            voters,
            learners: membership.learner_ids().collect(),
            names: membership.nodes().map(|(id, member_info)| (*id, member_info.name.clone())).collect(),
            committed: metrics.last_applied.map(|last| version(epoch, last.index)),
            problem,
        };
        self.status.send_if_modified(|known| {
            let is_new = *known != status;
            *known = status;
            is_new
        });
    }

    async fn end(&self, raft: Raft, closed: CancellationToken) {
        let _ = timeout(END_MAX, raft.shutdown()).await;
        drop(raft);
        // Replication may still read: the database closes when its last holder lets it go.
        let _ = timeout(END_MAX, closed.cancelled()).await;
    }

    /// Forgets the group, and all groups that were formed before this.
    async fn forget(&self, group_id: u64) -> io::Result<()> {
        let disk = open(&self.settings).await?;
        let work = move |disk: &Disk| {
            let kept = disk.retained()?;
            disk.reset(Retained { group_id: group_id.max(kept.group_id), ..kept })
        };
        disk.run(work).await?;
        *self.opened.lock() = Some(disk);
        Ok(())
    }
}

/// Between which bounds Raft chooses a node's election timeout, for a silence after which it is to stand for election.
///
/// A node that heard a leader stands when it was silent for the upper bound, which is the leader's lease, and the
/// timeout: so after at least the whole silence, and at most a fifth more. A candidate stands again after the timeout
/// alone, and its votes are to come within the lower bound.
pub(super) fn election_timeout_ms(heartbeat_ms: u64, silence_ms: u64) -> Range<u64> {
    let min = (silence_ms / 5 * 2).max(heartbeat_ms + 1);
    min..silence_ms.saturating_sub(min).max(min + 1)
}

/// Opens the disk, off the async threads.
pub(super) async fn open(settings: &Settings) -> io::Result<Arc<Disk>> {
    let dir = settings.dir.clone();
    let opening = tokio::task::spawn_blocking(move || Disk::open(&dir).map(Arc::new));
    opening.await.map_err(io::Error::other)?
}
