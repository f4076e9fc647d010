//! The periodic work of leaders and followers.
//!
//! A leader never takes away its own vote. If it were deposed before that entry arrived, the others could need its vote,
//! which it would refuse to their shorter logs. And openraft lets only voters campaign.
//!
//! A leader that learns of a later epoch acknowledges nothing and grants no lease, until it has started a higher one.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use futures_util::future::join_all;
use openraft::ChangeMembers;
use rand::seq::IteratorRandom;
use starling_base::simulation::{InjectedBug, RareBranch, has_bug, hosted, reach};
use starling_proto::{
    NodeId,
    group::{Bounds, Liveness, Observed, Step, next_change},
    members::Status,
    purge::Version,
};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{
    member::{Member, Running},
    types::{MemberInfo, Membership, Metrics, end, id_and_epoch},
};

/// The pause between membership changes.
const PAUSE: Duration = Duration::from_secs(1);
/// The limit of non-voting members.
pub const LEARNERS_MAX: usize = 16;
/// A few are enough to replace voters, and each further one would starve a starved leader more.
pub(super) const FEW_LEARNERS: usize = 4;
/// A member that left this long ago is released.
const RELEASE_AFTER: Duration = Duration::from_secs(60);
/// A member has caught up if it lacks at most this many entries.
const LAG_MAX: u64 = 64;
/// A node without a leader queries its peers at this interval.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// It picks so many of them at random each time.
const ASKED_MAX: usize = 8;

/// The state between ticks, in any role.
#[derive(Default)]
pub(super) struct Leading {
    changed: Option<Instant>,
    changing: Option<Changing>,
    /// The highest known applied position at the last tick.
    known_head: Option<Version>,
    /// When an epoch later than the group's became known.
    outdated_since: Option<Instant>,
    /// When each member stopped being alive or suspect.
    silent: HashMap<NodeId, Instant>,
    leaderless_since: Option<Instant>,
    asked: Option<Instant>,
}

/// A membership change in progress. A change of voters may take two writes, and only its initiator makes the second. It is
/// therefore cancelled only on loss of leadership, never by a timeout.
struct Changing {
    term: u64,
    begins_epoch: bool,
    task: AbortOnDropHandle<bool>,
}

impl Member {
    /// Begins one change at most, and none while another is under way.
    pub async fn lead(&self, running: &Running, leading: &mut Leading) {
        // A leader campaigns only after a transfer has failed.
        running.raft.runtime_config().elect(!self.is_leaving());
        // A leader acknowledges only what it has applied, and gets proposals only if it can be called.
        if self.is_stalled() || self.yields_leadership() {
            self.step_down().await;
        }
        if let Some(changing) = leading.changing.take() {
            if changing.task.is_finished() {
                let is_done = changing.task.await.unwrap_or(false);
                if is_done && changing.begins_epoch {
                    self.is_lost.store(false, Relaxed);
                }
            } else if changing.term == running.metrics().current_term {
                leading.changing = Some(changing);
                return;
            }
        }
        // A reported entry may still be in flight. It counts as lost only if the next tick still lacks it.
        let known = leading.known_head.take();
        let metrics = running.metrics();
        let is_lost = self.is_lost.load(Relaxed);
        if is_lost || self.has_lost(known, running).await {
            let is_later = known.map(|known| known.epoch) > running.epoch();
            let is_due = is_lost || !is_later || self.is_the_last(running, leading).await;
            if is_due
                && self.is_still_leader(running).await
                && (is_lost || self.has_lost(known, running).await)
            {
                leading.outdated_since = None;
                self.begin_epoch(running, &metrics, leading);
            } else {
                leading.known_head = known;
            }
            return;
        }
        leading.outdated_since = None;
        leading.known_head = self.known_head();
        if leading.changed.is_some_and(|changed| changed.elapsed() < PAUSE) && !self.is_awaited() {
            return;
        }
        leading.changed = Some(Instant::now());
        let membership = metrics.membership_config.membership();
        let Some(id_and_epoch) = id_and_epoch(membership) else { return };
        if let Some(voters) = unfinished(membership, self.settings.me) {
            tracing::info!(region = %self.settings.region, ?voters, "a change of the voters is finished");
            self.change(running, leading, ChangeMembers::ReplaceAllVoters(voters), false);
            return;
        }
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let learners: BTreeSet<NodeId> = membership.non_write_voter_ids().collect();
        if self.is_awaited() {
            self.find_stopping(&voters).await;
        }
        let mut seen = self.seen(&metrics, leading);
        let bounds = Bounds {
            voters_max: self.settings.voters_max,
            learners_max: if self.wire.is_starved() { FEW_LEARNERS } else { LEARNERS_MAX },
            replace_after_ms: millis(self.tuning.replace_after),
            release_after_ms: millis(RELEASE_AFTER),
        };
        if self.successor(&voters, &learners, &seen).is_some_and(|node| voters.contains(&node)) {
            // As the leader, the successor makes the number of voters odd again.
            return self.step_down().await;
        }
        let next = |seen: &BTreeMap<NodeId, Observed>| match self.successor(&voters, &learners, seen) {
            Some(node) => Some(Step::SetVoters(voters.iter().copied().chain([node]).collect())),
            // The whole region is stopping, and keeps its voters for the next start.
            None if self.is_last_to_stop(seen) && voters.len() % 2 == 1 => None,
            None => next_change(self.settings.me, &voters, &learners, seen, bounds),
        };
        if matches!(next(&seen), Some(Step::SetVoters(new)) if !new.is_subset(&voters)) {
            self.confirm(&learners, &mut seen).await;
        }
        let Some(step) = next(&seen) else { return self.let_go(&seen) };
        tracing::info!(region = %self.settings.region, ?step, "the group changes");
        let change = match step {
            Step::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters),
            Step::RemoveLearner(node) => ChangeMembers::RemoveNodes(BTreeSet::from([node])),
            Step::AddLearners(nodes) => {
                let new = self.region().into_iter().filter(|(id, _)| nodes.contains(id));
                let new = BTreeMap::from_iter(
                    new.map(|(id, member)| (id, Self::member_info(&member, id_and_epoch))),
                );
                if new.is_empty() {
                    return;
                }
                ChangeMembers::AddNodes(new)
            }
        };
        self.change(running, leading, change, false);
    }

    /// A leader that was paused or cut off may hear of its successor's entries before it hears of the successor.
    async fn is_still_leader(&self, running: &Running) -> bool {
        has_bug(InjectedBug::DeposedLeadersDeclareLoss)
            || running.confirm_lead(self.settings.election).await.is_some()
    }

    /// The quorum's log lacks applied entries, so it was rolled back. A new epoch keeps new entries distinct from the
    /// lost ones.
    fn begin_epoch(&self, running: &Running, metrics: &Metrics, leading: &mut Leading) {
        let membership = metrics.membership_config.membership();
        let Some((group_id, known)) = id_and_epoch(membership) else { return };
        let known_head = self.known_head().map_or(0, |known_head| known_head.epoch);
        let epoch = self.clock.wall_ms().max(known.max(known_head).saturating_add(1));
        tracing::error!(region = %self.settings.region, epoch, "entries of the region's log are lost, so a new epoch begins");
        reach(RareBranch::NewEpoch);
        *self.begun_epoch.lock() = self.known_head().map(|known| (epoch, known));
        let member_infos = membership.nodes().map(|(id, member_info)| {
            let mut member_info = member_info.clone();
            (member_info.group_id, member_info.epoch) = (group_id, epoch);
            (*id, member_info)
        });
        self.change(running, leading, ChangeMembers::SetNodes(member_infos.collect()), true);
    }

    /// A later epoch means that this group was restored from old disks, or superseded. Returns true once all nodes of
    /// the region report no later group, or the reachable ones do and the others have timed out.
    async fn is_the_last(&self, running: &Running, leading: &mut Leading) -> bool {
        let since = *leading.outdated_since.get_or_insert_with(Instant::now);
        let others = self.region().into_iter().filter(|(id, _)| *id != self.settings.me);
        let response = join_all(others.map(|(id, _)| self.state(id))).await;
        let group_id = response.iter().flatten().filter_map(|state| state.group_id).max();
        self.observe_group(group_id.unwrap_or_default());
        group_id <= running.group_id()
            && (response.iter().all(Option::is_some) || since.elapsed() >= self.tuning.lost_after)
    }

    /// Records that this group exists. It supersedes older ones.
    pub(super) fn observe_group(&self, group_id: u64) {
        self.superseded.send_if_modified(|known| std::mem::replace(known, group_id.max(*known)) < group_id);
    }

    fn change(
        &self,
        running: &Running,
        leading: &mut Leading,
        change: ChangeMembers<NodeId, MemberInfo>,
        begins_epoch: bool,
    ) {
        let (raft, region) = (running.raft.clone(), self.settings.region.clone());
        let task = self.tasks.spawn(hosted(async move {
            let changed = raft.change_membership(change, true).await;
            changed.inspect_err(|error| tracing::info!(%region, %error, "the group did not change")).is_ok()
        }));
        let term = running.metrics().current_term;
        leading.changing = Some(Changing { term, begins_epoch, task: AbortOnDropHandle::new(task) });
    }

    fn seen(&self, metrics: &Metrics, leading: &mut Leading) -> BTreeMap<NodeId, Observed> {
        let last = metrics.last_log_index.unwrap_or_default();
        let replication = metrics.replication.as_ref();
        let has = |id: &NodeId| {
            let reached = replication.and_then(|all| all.get(id)).and_then(|reached| reached.as_ref());
            reached.is_some_and(|reached| reached.index + LAG_MAX >= last)
        };
        let known: BTreeMap<_, _> = self.region().into_iter().collect();
        let members = metrics
            .membership_config
            .membership()
            .nodes()
            .map(|(id, member_info)| (*id, member_info.pop.clone()));
        let mut all: BTreeMap<NodeId, String> = members.collect();
        all.extend(known.iter().map(|(id, node)| (*id, node.profile.ticket.claim.pop.clone())));
        let stopping = self.stopping_for();
        let seen = all.into_iter().map(|(id, pop)| {
            let status = known.get(&id).map(|node| node.status);
            let liveness = match status {
                Some(Status::Alive | Status::Suspect) => Liveness::Alive,
                other => {
                    let since = *leading.silent.entry(id).or_insert_with(Instant::now);
                    let for_ms = millis(since.elapsed());
                    if other == Some(Status::Left) {
                        Liveness::Left(for_ms)
                    } else {
                        Liveness::Silent(for_ms)
                    }
                }
            };
            let liveness = match liveness {
                Liveness::Alive => {
                    leading.silent.remove(&id);
                    self.released.lock().remove(&id);
                    stopping.get(&id).map_or(liveness, |time| Liveness::Stopping(millis(*time)))
                }
                _ if self.released.lock().contains(&id) || self.is_removed(&id) => Liveness::Left(u64::MAX),
                _ => liveness,
            };
            (id, Observed { pop, liveness, caught_up: has(&id) && status == Some(Status::Alive) })
        });
        seen.collect()
    }

    /// Allows campaigns only if the log has all entries known to be committed. Queries peers while there is no leader.
    pub async fn follow(&self, running: &Running, metrics: &Metrics, leading: &mut Leading) {
        leading.silent.clear();
        self.released.lock().clear();
        leading.changing = None;
        self.stopping.lock().clear();
        leading.known_head = None;
        if self.is_stalled() {
            self.note_unfit();
        }
        let known = self.known_head();
        let lacks = self.lacks(known, metrics);
        let patience = self.settings.election.min(self.tuning.alone_after);
        let is_early = leading.leaderless_since.is_none_or(|since| since.elapsed() < patience);
        let may_campaign = self.may_campaign(running)
            && (!lacks || self.is_lost.load(Relaxed))
            && !(is_early && self.is_unchecked_only_voter());
        running.raft.runtime_config().elect(may_campaign);
        if metrics.current_leader.is_some() && running.is_led(self.settings.election) {
            self.is_lost.store(false, Relaxed);
            leading.leaderless_since = None;
            if let Some(leader) = metrics.current_leader.filter(|_| lacks) {
                self.compare_with(leader, running, leading).await;
            }
            return;
        }
        let since = *leading.leaderless_since.get_or_insert_with(Instant::now);
        if since.elapsed() < 2 * self.settings.election
            || leading.asked.is_some_and(|asked| asked.elapsed() < ASK_EVERY)
        {
            return;
        }
        leading.asked = Some(Instant::now());
        let asked = self.live().into_iter().map(|(id, _)| id).sample(&mut rand::rng(), ASKED_MAX);
        for id in asked {
            if let Some(group_id) = self.state(id).await.and_then(|state| state.group_id) {
                self.observe_group(group_id);
            }
        }
        if since.elapsed() >= self.tuning.lost_after {
            if lacks && self.is_dismissed().await {
                return running.dismissed.cancel();
            }
            self.abandon_if_unelectable(running, metrics).await;
        }
        let Some(known) = known.filter(|_| lacks) else { return };
        let voters: Vec<NodeId> = metrics.membership_config.membership().voter_ids().collect();
        let mut lacking = 0;
        for voter in &voters {
            let last = match *voter == self.settings.me {
                true => end(metrics),
                false => match self.state(*voter).await {
                    Some(state) => state.last,
                    None => continue,
                },
            };
            if last >= Some(known) {
                return;
            }
            lacking += 1;
        }
        let is_lost = lacking == voters.len()
            || (lacking * 2 > voters.len() && since.elapsed() >= self.tuning.lost_after);
        self.is_lost.store(is_lost, Relaxed);
    }

    /// Detects a log that is as long as the leader's but lacks the entry that began the leader's epoch. A rolled-back
    /// leader that wins the same term again causes this: it reuses log ids, and Raft assumes that the entries match.
    async fn compare_with(&self, leader: NodeId, running: &Running, leading: &mut Leading) {
        if leading.asked.is_some_and(|asked| asked.elapsed() < ASK_EVERY) {
            return;
        }
        leading.asked = Some(Instant::now());
        let Some(there) = self.state(leader).await.and_then(|state| state.last) else { return };
        let here = end(&running.metrics());
        if here.is_some_and(|here| here.epoch < there.epoch && here.index >= there.index) {
            running.overwritten.cancel();
        }
    }

    /// Whether a leader works without this node, and has more candidates than places. It has then removed the node in its absence.
    async fn is_dismissed(&self) -> bool {
        let voters = self.roster.borrow().voters_of(&self.settings.region).to_vec();
        if voters.contains(&self.settings.me) || self.live().len() <= voters.len() + LEARNERS_MAX {
            return false;
        }
        let standings = join_all(voters.iter().map(|voter| self.standing(*voter))).await;
        2 * standings.iter().flatten().filter(|standing| standing.is_led).count() > voters.len()
    }

    /// Abandons the group if too many voters were replaced or lost their disks for an election, since they vote only
    /// after a leader has refilled them. A later group can then form.
    async fn abandon_if_unelectable(&self, running: &Running, metrics: &Metrics) {
        let Some(group_id) = running.group_id() else { return };
        let membership = metrics.membership_config.membership();
        let mut empty = BTreeSet::new();
        for voter in membership.voter_ids().filter(|voter| *voter != self.settings.me) {
            if self.is_gone(&voter) || self.state(voter).await.is_some_and(|state| state.group_id.is_none()) {
                empty.insert(voter);
            }
        }
        let has_no_quorum =
            |voters: &BTreeSet<NodeId>| 2 * voters.intersection(&empty).count() >= voters.len();
        if membership.get_joint_config().iter().any(has_no_quorum) {
            let region = &self.settings.region;
            tracing::error!(%region, ?empty, "voters of the region's group lost their disks, so the group is abandoned");
            self.observe_group(group_id + 1);
        }
    }

    pub(super) async fn state(&self, node: NodeId) -> Option<super::wire::State> {
        self.states(&[node]).await?.pop()
    }
}

/// The voters that end a joint membership whose initiator is gone or was refused: the new ones, or the old ones if only
/// those include the leader. Until then, commits need majorities of both.
fn unfinished(membership: &Membership, leader: NodeId) -> Option<BTreeSet<NodeId>> {
    let configs = membership.get_joint_config();
    configs.iter().rfind(|voters| configs.len() > 1 && voters.contains(&leader)).cloned()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
