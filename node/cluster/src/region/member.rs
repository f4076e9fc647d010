//! Runs this node's Raft instance, and restarts it after a disk failure or when another group supersedes it.

use std::{
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use openraft::{Config, Instant as _, ServerState, SnapshotPolicy, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use starling_base::{
    clock::Clock,
    simulation::{RareBranch, reach},
    tasks::{Tasks, spawn_blocking},
};
use starling_proto::{
    Backoff, NodeId, NodeMap,
    group::{self, Decided, Decider, Fitness, Note, Peers, Promise},
    members::{Member as Node, Status, View},
    purge::Version,
    roster::Roster,
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    GroupStatus, Log, Settings, Storage, Tuning,
    disk::{Disk, Name, Retained},
    locks::Locks,
    machine::Machine,
    network::Network,
    pieces::Incoming,
    storage::LogStore,
    types::{LeaderId, Metrics, Raft, end, id_and_epoch, version},
    wire::Wire,
};

/// The longest delay after a disk failure.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The backoff resets after this long without a failure.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);
/// The timeout of Raft's shutdown.
const END_MAX: Duration = Duration::from_secs(10);
/// Proposals that wait here; more are refused.
pub(super) const PROPOSALS_MAX: usize = 256;
/// The limit of forwarded proposals. It is half of the link's limit per peer, to leave slots for Raft's messages.
pub(super) const FORWARDS_MAX: usize = 32;

/// The state behind a `Group`.
pub(super) struct Member {
    pub settings: Settings,
    pub tuning: Tuning,
    pub storage: Arc<dyn Storage>,
    pub wire: Arc<dyn Wire>,
    pub view: watch::Receiver<Arc<View>>,
    pub log: Arc<dyn Log>,
    pub roster: watch::Receiver<Arc<Roster>>,
    pub clock: Clock,
    pub status: watch::Sender<GroupStatus>,
    /// The disk, opened and not yet in use.
    pub opened: Mutex<Option<Arc<Disk>>>,
    pub running: Mutex<Option<Running>>,
    /// The id of a group that superseded this one.
    pub superseded: watch::Sender<u64>,
    /// What the deciding task is told, and what it has decided.
    pub notes: mpsc::Sender<Note>,
    pub unread_notes: tokio::sync::Mutex<mpsc::Receiver<Note>>,
    pub decided: watch::Sender<Decided>,
    /// The highest position reported since this node started, and the members whose positions that includes. Those entries were
    /// committed, even if the reporter has died or their holders were rolled back.
    pub known: Mutex<(Option<Version>, NodeMap<Node>)>,
    pub fitness: Mutex<Fitness>,
    /// How long the latest commit of this node as the leader took.
    pub latest_commit: Mutex<Duration>,
    /// A write holds its locks until its outcome is known.
    pub locks: Locks,
    pub proposal_permits: Semaphore,
    /// Proposals on their way to other nodes.
    pub forwards: Semaphore,
    pub tasks: TaskTracker,
}

/// Raft over an open disk.
#[derive(Clone)]
pub(super) struct Running {
    pub raft: Raft,
    pub disk: Arc<Disk>,
    pub held_promise: Arc<tokio::sync::Mutex<Option<Promise>>>,
    /// See [`Self::turn_to_join`].
    pub joining: Arc<tokio::sync::Mutex<()>>,
    /// Groups that were formed before are not joined.
    pub group_id_min: u64,
    pub is_newcomer: Arc<AtomicBool>,
    /// The greatest epoch that was promised, or `group_id_min`.
    pub promised: Arc<AtomicU64>,
    /// The latest leader whose message has arrived, even if Raft has not handled it yet.
    pub latest_leader: watch::Sender<Option<LeaderId>>,
    /// The parts of a snapshot, or of entries that went ahead of their message.
    pub incoming: Arc<Mutex<Incoming>>,
    /// Cancelled when this log diverges from that of a rolled-back leader.
    pub overwritten: CancellationToken,
    /// Cancelled when Raft ends, so that no call keeps the disk open.
    pub ended: CancellationToken,
}

pub(super) enum Ended {
    Stopped,
    Failed(String),
    Hung,
    Dismissed,
    /// A later group replaced this one permanently.
    Superseded(u64),
    /// The group's log has diverged from this node's.
    Overwritten,
}

impl Running {
    pub fn metrics(&self) -> Metrics {
        self.with_metrics(Metrics::clone)
    }

    /// Reads the metrics without a copy. `read` must be brief, since Raft waits for it.
    pub fn with_metrics<T>(&self, read: impl FnOnce(&Metrics) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Waits until the metrics satisfy `holds`, which must be brief too. It is `None` if Raft ends first.
    pub async fn until(&self, holds: impl Fn(&Metrics) -> bool) -> Option<()> {
        let mut metrics = self.raft.metrics();
        while !holds(&metrics.borrow_watched()) {
            metrics.changed().await.ok()?;
        }
        Some(())
    }

    pub fn group_id(&self) -> Option<u64> {
        self.with_metrics(|metrics| id_and_epoch(metrics.membership_config.membership()))
            .map(|(group_id, _)| group_id)
    }

    pub fn epoch(&self) -> Option<u64> {
        self.with_metrics(|metrics| id_and_epoch(metrics.membership_config.membership()))
            .map(|(_, epoch)| epoch)
    }

    pub fn leads(&self) -> bool {
        self.with_metrics(|metrics| {
            metrics.state == ServerState::Leader && self.later_leader(metrics).is_none()
        })
    }

    pub fn note_leader(&self, leader: LeaderId) {
        self.latest_leader
            .send_if_modified(|latest| std::mem::replace(latest, Some(leader).max(*latest)) < Some(leader));
    }

    /// The leader of a later term than these metrics show. Raft renews them only after it has worked off its queue, so on a slow
    /// disk a deposed leader would go on taking proposals, and let them time out.
    pub fn later_leader(&self, metrics: &Metrics) -> Option<LeaderId> {
        self.latest_leader.borrow().filter(|leader| leader.term > metrics.current_term)
    }

    /// Whether this node has heard a leader within this time, or a majority as the leader.
    pub fn is_led(&self, within: Duration) -> bool {
        let leads = self.leads();
        self.with_metrics(|metrics| {
            let heard = if leads { metrics.last_quorum_acked } else { metrics.last_leader_contact };
            heard.is_some_and(|heard| heard.elapsed() < within)
                || (leads && metrics.membership_config.membership().voter_ids().eq([metrics.id]))
        })
    }

    /// The end of the log on disk. Raft's metrics can lag by thousands of queued entries. Returns `None` if Raft has
    /// stopped or the disk is unreadable.
    pub async fn end(&self) -> Option<Version> {
        let group = async || {
            let group = self
                .raft
                .with_raft_state(|state| id_and_epoch(state.membership_state.effective().membership()));
            group.await.ok()?
        };
        // The first question waits for the queued entries. The second sees an epoch that has begun meanwhile.
        group().await?;
        let last = self.disk.run(|disk| disk.last()).await.ok()?;
        let (_, epoch) = group().await?;
        Some(Version { epoch, index: last.map_or(0, |last| last.index + 1) })
    }
}

impl Member {
    pub fn running(&self) -> Option<Running> {
        self.running.lock().clone()
    }

    pub fn peers(&self) -> Peers {
        let (view, roster) = (Arc::clone(&self.view.borrow()), Arc::clone(&self.roster.borrow()));
        Peers { me: self.settings.me, region: self.settings.region.clone(), view, roster }
    }

    /// The time since this node's start.
    pub fn now(&self) -> Duration {
        Duration::from_millis(self.clock.up_ms())
    }

    /// A node that the view lacks counts as dead.
    pub fn status_of(&self, node: &NodeId) -> Status {
        self.view.borrow().members.get(node).map_or(Status::Dead, |member| member.status)
    }

    /// The other node that leads. Raft would name the last one for as long as no other reaches this node.
    pub fn heard_leader(&self) -> Option<NodeId> {
        let running = self.running()?;
        let (later, last) =
            running.with_metrics(|metrics| (running.later_leader(metrics), metrics.current_leader));
        let leader =
            later.map(|later| later.node_id).or(last.filter(|_| running.is_led(self.settings.election)));
        leader.filter(|leader| *leader != self.settings.me && self.status_of(leader) != Status::Left)
    }

    /// The highest position that any node is known to have applied.
    pub fn known_head(&self) -> Option<Version> {
        let (known, counted) = &mut *self.known.lock();
        let members = NodeMap::clone(&self.view.borrow().members);
        let changed = members.changed_since(&std::mem::replace(counted, members.clone()));
        let advertised =
            changed.iter().filter_map(|id| members.get(id)?.versions.get(&self.settings.region)).max();
        *known = (*known).max(advertised).max(self.log.applied());
        *known
    }

    /// Tracks the positions that peers report, even while Raft is down after a disk failure.
    async fn listen(self: Arc<Self>) {
        let mut view = self.view.clone();
        while view.changed().await.is_ok() {
            self.known_head();
            sleep(self.settings.heartbeat).await;
        }
    }

    /// Whether the log lacks entries that were `known` before this call, or no voter has some. An unreadable log lacks them.
    pub async fn has_lost(&self, known: Option<Version>, running: &Running) -> bool {
        let seems_short = running.with_metrics(|metrics| end(metrics).is_some_and(|end| Some(end) < known));
        let is_lost = self.decided.borrow().is_lost;
        is_lost || (seems_short && running.end().await < known)
    }

    pub fn decider_settings(&self) -> group::Settings {
        let Settings { expect, has_peers, voters_max, election, .. } = self.settings;
        let Tuning {
            stable, alone_after, founding_after, new_epoch_after, replace_after, lost_after, ..
        } = self.tuning;
        group::Settings {
            expect,
            has_peers,
            voters_max,
            election,
            stable,
            alone_after,
            founding_after,
            new_epoch_after,
            replace_after,
            lost_after,
        }
    }

    pub async fn run(self: &Arc<Self>, stop: CancellationToken) {
        self.tasks.start_until(&stop, Arc::clone(self).listen());
        self.tasks.keep_until("check of reach", &stop, Arc::clone(self).check_reach());
        let mut decider = Decider::new(self.decider_settings());
        let mut backoff = Backoff::new(self.tuning.retry, RETRY_MAX);
        loop {
            let since = Instant::now();
            let disk = self.opened.lock().take();
            let ended = match self.start(disk, &mut decider).await {
                Ok(running) => {
                    let closed = running.disk.closed();
                    let (raft, calls) = (running.raft.clone(), running.ended.clone());
                    *self.running.lock() = Some(running.clone());
                    let ended = self.supervise(running, &mut decider, &stop).await;
                    *self.running.lock() = None;
                    calls.cancel();
                    if matches!(ended, Ended::Hung) {
                        self.fail(format!("the disk of {} does not answer", self.settings.dir.display()));
                        stop.run_until_cancelled(self.end(raft, closed.clone())).await;
                        stop.run_until_cancelled(closed.cancelled()).await;
                    } else {
                        self.end(raft, closed).await;
                    }
                    ended
                }
                Err(error) => Ended::Failed(error.to_string()),
            };
            let region = &self.settings.region;
            let forgotten = match ended {
                Ended::Stopped => break,
                Ended::Hung if stop.is_cancelled() => break,
                Ended::Hung => Ok(()),
                Ended::Dismissed => {
                    tracing::info!(%region, "the group has no place for this node, which drops its Raft log");
                    self.forget(0).await
                }
                Ended::Superseded(group_id) => {
                    reach(RareBranch::SupersededGroup);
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
                backoff.reset();
            }
            tokio::select! {
                () = stop.cancelled() => break,
                () = sleep(backoff.advance()) => {}
            }
        }
        self.tasks.close();
        let _ = timeout(END_MAX, self.tasks.wait()).await;
    }

    fn fail(&self, why: String) {
        tracing::error!(region = %self.settings.region, %why, "the Raft log failed on this node and will be reopened");
        self.status.send_modify(|status| {
            let GroupStatus { epoch, term, .. } = *status;
            *status =
                GroupStatus { role: "failed", epoch, term, problem: Some(why), ..GroupStatus::default() };
        });
    }

    async fn start(&self, disk: Option<Arc<Disk>>, decider: &mut Decider) -> io::Result<Running> {
        let disk = match disk {
            Some(disk) => disk,
            None => open(&self.settings, &self.storage).await?,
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
            let opening = spawn_blocking(move || Machine::open(disk, log, region));
            opening.await.map_err(io::Error::other)??
        };
        machine.refill().await?;
        let is_rolled_back_alone = self.is_rolled_back_alone(&machine, &disk).await?;
        self.apply(decider, Note::Started { is_rolled_back_alone });
        let ended = CancellationToken::new();
        let network = Network {
            wire: Arc::clone(&self.wire),
            superseded: self.superseded.clone(),
            status: self.status.subscribe(),
            election: self.settings.election,
            ended: ended.clone(),
        };
        let config = Arc::new(self.config().validate().map_err(io::Error::other)?);
        let log = LogStore { disk: Arc::clone(&disk) };
        let raft = Raft::new(self.settings.me, config, network, log, machine).await;
        let raft = raft.map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Running {
            raft,
            disk,
            held_promise: Arc::new(tokio::sync::Mutex::new(held_promise)),
            joining: Arc::default(),
            group_id_min,
            is_newcomer: Arc::new(AtomicBool::new(is_newcomer)),
            promised: Arc::new(AtomicU64::new(promised.max(group_id_min))),
            latest_leader: watch::Sender::default(),
            incoming: Arc::default(),
            overwritten: CancellationToken::new(),
            ended,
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
        let heartbeat_ms = millis((self.settings.heartbeat * 3 / 2).min(self.settings.election / 3));
        let election = election_timeout_ms(heartbeat_ms, millis(self.settings.election));
        let Tuning { snapshot_every, keep, .. } = self.tuning;
        Config {
            cluster_name: self.settings.region.to_string(),
            heartbeat_interval: heartbeat_ms,
            election_timeout_min: election.start,
            election_timeout_max: election.end,
            // Installing a snapshot includes an attempt to fetch the skipped entries.
            install_snapshot_timeout: 20_000,
            replication_lag_threshold: snapshot_every + keep,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_every),
            max_in_snapshot_log_to_keep: keep,
            purge_batch_size: 64.min(keep.max(1)),
            // The decider allows each campaign.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // A former leader must win a later term in the usual way, since its disk may be an old copy.
            enable_leader_restore: Some(false),
            allow_log_reversion: Some(true),
            ..Config::default()
        }
    }

    async fn supervise(
        self: &Arc<Self>,
        running: Running,
        decider: &mut Decider,
        stop: &CancellationToken,
    ) -> Ended {
        let mut metrics = running.raft.metrics();
        let mut superseded = self.superseded.subscribe();
        let mut latest_leader = running.latest_leader.subscribe();
        let (mut decided, mut notes) = (self.decided.subscribe(), self.unread_notes.lock().await);
        let work = self.decide(decider, &mut notes, &running);
        let hung = self.until_hung(&running.disk);
        let nearest = self.seek_nearest_leader(&running);
        tokio::pin!(work, hung, nearest);
        loop {
            self.publish(&running, &metrics.borrow_and_update());
            if let Err(fatal) = &metrics.borrow_watched().running_state {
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
                _ = latest_leader.changed() => {}
                () = running.overwritten.cancelled() => return Ended::Overwritten,
                () = &mut hung => return Ended::Hung,
                _ = decided.changed() => {}
                ended = &mut work => return ended,
                () = &mut nearest => {}
            }
        }
    }

    fn publish(&self, running: &Running, metrics: &Metrics) {
        let later_leader = running.later_leader(metrics);
        let membership = metrics.membership_config.membership();
        let id_and_epoch = id_and_epoch(membership);
        let epoch = id_and_epoch.map_or(0, |(_, epoch)| epoch);
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let role = match metrics.state {
            _ if id_and_epoch.is_none() => "none",
            ServerState::Leader | ServerState::Candidate if later_leader.is_some() => "follower",
            ServerState::Leader => "leader",
            ServerState::Candidate => "candidate",
            ServerState::Follower => "follower",
            ServerState::Learner | ServerState::Shutdown => "learner",
        };
        let problem = match &*self.decided.borrow() {
            Decided { is_lacking: true, .. } => {
                Some("this node's Raft log lacks entries that are known to be committed".to_owned())
            }
            Decided { waiting, .. } => waiting.clone().filter(|_| id_and_epoch.is_none()),
        };
        let status = GroupStatus {
            role,
            leader: later_leader.map(|leader| leader.node_id).or(metrics.current_leader),
            term: later_leader.map_or(metrics.current_term, |leader| leader.term),
            epoch,
            voters,
            learners: membership.non_write_voter_ids().collect(),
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
        let disk = open(&self.settings, &self.storage).await?;
        let work = move |disk: &Disk| {
            let kept = disk.retained()?;
            disk.reset(Retained { group_id: group_id.max(kept.group_id), ..kept })
        };
        disk.run(work).await?;
        *self.opened.lock() = Some(disk);
        Ok(())
    }
}

/// The bounds of Raft's election timeout that make a node campaign after `silence_ms`.
///
/// A follower campaigns after the leader's lease (the upper bound) plus its timeout, which is 100 to 120 % of
/// `silence_ms`. A candidate retries after the timeout alone.
pub(super) fn election_timeout_ms(heartbeat_ms: u64, silence_ms: u64) -> Range<u64> {
    let min = (silence_ms / 5 * 2).max(heartbeat_ms + 1);
    min..silence_ms.saturating_sub(min).max(min + 1)
}

/// Opens the disk, off the async threads.
pub(super) async fn open(settings: &Settings, storage: &Arc<dyn Storage>) -> io::Result<Arc<Disk>> {
    let (dir, region, storage) = (settings.dir.clone(), settings.region.clone(), Arc::clone(storage));
    let opening = spawn_blocking(move || {
        let disk = Disk::open_in(&*storage, &dir)?;
        disk.assign_to(region.as_str())?;
        Ok(Arc::new(disk))
    });
    opening.await.map_err(io::Error::other)?
}
