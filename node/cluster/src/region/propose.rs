//! Proposes changes.
//!
//! A key is written once per epoch. The leader looks it up after applying all entries of earlier terms, and locks it
//! until the write's outcome is known or the term ends.
//!
//! An entry carries the later of the proposer's and the leader's time, so that a slow clock cannot expire a purge early.

use std::{sync::Arc, time::Duration};

use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use starling_base::tasks::Tasks;
use starling_proto::{
    Backoff, NodeId, UnixMs,
    members::Status,
    purge::{Change, EntryId, Version},
    wire::{Call, Committed, NotCommitted, Proposal, Reply},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};

use super::{
    member::{Member, PROPOSALS_MAX, Running},
    types::Proposed,
};

/// The pause between attempts. It doubles while no leader is known.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// The bounds of the timeout for a forwarded attempt.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);
const ATTEMPT_MAX: Duration = Duration::from_secs(3);
/// So many nodes of a region take turns at being asked for its leader or a lease. All voters are among them, and each costs a
/// connection.
pub(crate) const CANDIDATES_MAX: usize = 9;

enum Attempt {
    Done(Committed),
    Never(NotCommitted),
    /// The disk of the only voter has failed, so no election can help.
    Stuck(String),
    /// It may be tried again.
    Not {
        may_be_written: bool,
        why: String,
    },
}

impl Member {
    pub async fn propose(
        self: &Arc<Self>,
        proposal: Proposal,
        may_forward: bool,
    ) -> Result<Committed, NotCommitted> {
        let text_bytes = proposal.change.text_bytes();
        if text_bytes > Change::TEXT_BYTES_MAX {
            let why = format!("{text_bytes} bytes of text are more than {}", Change::TEXT_BYTES_MAX);
            return Err(NotCommitted::Refused(why));
        }
        if proposal.key == 0 {
            return Err(NotCommitted::Refused("the proposal has no key".to_owned()));
        }
        if self.has_only_caches() {
            return Err(self.no_quorum("it has only pure caches, which keep no log".to_owned()));
        }
        let Ok(_permit) = self.proposal_permits.try_acquire() else {
            // The requester may retry elsewhere or later.
            return Err(self.no_quorum(format!("{PROPOSALS_MAX} proposals wait here already")));
        };
        let deadline = Instant::now() + Duration::from_millis(proposal.deadline_ms.into());
        let (mut may_be_written, mut attempts) = (false, 0);
        let mut backoff = Backoff::new(PAUSE, PAUSE_MAX);
        loop {
            let why = match self.attempt(&proposal, deadline, may_forward, attempts).await {
                Attempt::Done(committed) => return Ok(committed),
                Attempt::Never(error) => return Err(error),
                Attempt::Stuck(why) if may_be_written => return Err(NotCommitted::Unknown(why)),
                Attempt::Stuck(why) => return Err(self.no_quorum(why)),
                Attempt::Not { may_be_written: may, why } => {
                    may_be_written |= may;
                    why
                }
            };
            attempts += 1;
            let running = self.running();
            let leads = running.as_ref().is_some_and(Running::leads);
            let is_led = running
                .is_some_and(|running| running.with_metrics(|metrics| metrics.current_leader.is_some()));
            let left = deadline.saturating_duration_since(Instant::now());
            if left <= PAUSE || (!may_forward && !leads) {
                let why = self.absent_majority().unwrap_or(why);
                return Err(match (self.failure(), may_be_written) {
                    // An earlier attempt may have left it in the log, here or elsewhere.
                    (Some(failure), true) => NotCommitted::Unknown(format!(
                        "the disk of {} failed, in {}: {failure}; {why}",
                        self.settings.name,
                        self.settings.dir.display()
                    )),
                    (Some(why), false) => NotCommitted::NotDurable { node: self.settings.name.clone(), why },
                    (None, true) => NotCommitted::Unknown(why),
                    (None, false) => self.no_quorum(why),
                });
            }
            if is_led {
                backoff.reset();
            }
            sleep(backoff.advance().min(left / 2)).await;
        }
    }

    fn has_only_caches(&self) -> bool {
        let peers = self.peers();
        !peers.is_durable() && self.voters().is_empty() && peers.durable().is_empty()
    }

    pub fn may_have_quorum(&self) -> bool {
        let has_failed = self.failure().is_some();
        let works = |voter: &NodeId| {
            self.status_of(voter).is_in_ring() && !(has_failed && *voter == self.settings.me)
        };
        let voters = self.voters();
        !self.has_only_caches()
            && (voters.is_empty() || 2 * voters.iter().copied().filter(works).count() > voters.len())
    }

    /// Names the voters without which there is no quorum, and the remedy.
    fn absent_majority(&self) -> Option<String> {
        let (voters, region) = (self.voters(), &self.settings.region);
        let describe = |voter: &NodeId| {
            let state = match self.status_of(voter) {
                Status::Alive => return None,
                Status::Suspect => "does not answer",
                Status::Dead => "is dead",
                Status::Left => "has stopped",
            };
            Some(format!("the voter {} {state}", self.view.borrow().name_of(voter)))
        };
        let absent: Vec<String> = voters.iter().filter_map(describe).collect();
        let them = if absent.len() == 1 { "it" } else { "them" };
        (!absent.is_empty() && 2 * absent.len() >= voters.len()).then(|| {
            format!(
                "{}: start {them}, or run `starling regions recover {region}` if that is impossible",
                absent.join(", ")
            )
        })
    }

    /// Why this node's disk cannot be used now.
    fn failure(&self) -> Option<String> {
        let status = self.status.borrow();
        status.problem.clone().filter(|_| status.role == "failed")
    }

    async fn attempt(
        self: &Arc<Self>,
        proposal: &Proposal,
        deadline: Instant,
        may_forward: bool,
        attempts: usize,
    ) -> Attempt {
        let running = self.running();
        if let Some(running) = running.as_ref().filter(|running| running.leads()) {
            return self.write(running, proposal, deadline).await;
        }
        if !may_forward {
            return not("this node does not lead the group");
        }
        // The link has few call slots per peer, and Raft's messages take priority.
        let Ok(Ok(_permit)) = timeout_at(deadline, self.forwards.acquire()).await else {
            return not("too many proposals of this node are under way to others");
        };
        // The leader may have changed meanwhile.
        let Some(to) = self.heard_leader().or_else(|| self.another(attempts, proposal.key)) else {
            return not("no other node of the region is there, and this one does not lead it");
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let limit = left.min(ATTEMPT_MAX).max(ATTEMPT_MIN);
        let mut sent = proposal.clone();
        // A busy leader gives up early enough for its reply to arrive, or it would count as silent.
        sent.deadline_ms = u32::try_from(limit.as_millis() * 5 / 6).unwrap_or(u32::MAX);
        match self.wire.call(to, Call::Propose(sent), limit).await {
            Ok(Reply::Proposed(Ok(committed))) => Attempt::Done(committed),
            Ok(Reply::Proposed(Err(error @ NotCommitted::Refused(_)))) => Attempt::Never(error),
            Ok(Reply::Proposed(Err(NotCommitted::NoQuorum { why, .. }))) => not(&why),
            Ok(Reply::Proposed(Err(error @ NotCommitted::NotDurable { .. }))) if self.voters() == [to] => {
                Attempt::Stuck(error.to_string())
            }
            Ok(Reply::Proposed(Err(error))) => Attempt::Not { may_be_written: true, why: error.to_string() },
            Ok(_) => not("the peer sent an unexpected reply"),
            Err(lost) => Attempt::Not {
                may_be_written: lost.may_have_arrived,
                why: format!("{}: {lost}", self.view.borrow().name_of(&to)),
            },
        }
    }

    /// A node outside the group knows the voters from the log.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let voters = self.status.borrow().voters.clone();
        if voters.is_empty() {
            self.roster.borrow().voters_of(&self.settings.region).to_vec()
        } else {
            voters
        }
    }

    /// Picks another eligible node of the region by the key, and prefers voters.
    pub(super) fn another(&self, attempts: usize, key: u128) -> Option<NodeId> {
        let voters = self.voters();
        let mut others = self.peers().live();
        others.retain(|id| *id != self.settings.me);
        // The link reaches a suspect voter through a third node.
        let suspects = voters.iter().copied().filter(|voter| self.status_of(voter) == Status::Suspect);
        // Voters come first. A non-leader refuses at once, and the next attempt moves on.
        others.sort_by_key(|id| !voters.contains(id));
        let voting = others.iter().filter(|id| voters.contains(id)).count();
        let first = usize::try_from(key % voting.max(1) as u128).unwrap_or_default();
        others[..voting].rotate_left(first);
        others.splice(voting..voting, suspects);
        others.truncate(CANDIDATES_MAX);
        others.get(attempts.checked_rem(others.len())?).copied()
    }

    /// Writes the proposal as the leader, unless its key is already in the log.
    async fn write(self: &Arc<Self>, running: &Running, proposal: &Proposal, deadline: Instant) -> Attempt {
        let Ok(key_lock) = timeout_at(deadline, self.locks.proposal(proposal.key)).await else {
            return Attempt::Not {
                may_be_written: true,
                why: "a proposal with the same key is in progress".to_owned(),
            };
        };
        if !self.is_current(running, deadline).await {
            return not("the leader has not yet applied what was committed before it");
        }
        let known = self.known_head();
        let term = running.with_metrics(|metrics| metrics.current_term);
        let epoch = running.epoch();
        if self.has_lost(known, running).await {
            return not(match known.map(|known| known.epoch) > epoch {
                true => {
                    "the region's log has a later epoch than this group, and its next epoch has not begun"
                }
                false => "entries of the region's log are lost, and its next epoch has not begun",
            });
        }
        // An entry of an earlier epoch may have been lost.
        let found = self.log.find(proposal.key).filter(|(version, _)| Some(version.epoch) == epoch);
        if let Some((version, at_ms)) = found {
            return Attempt::Done(self.committed(version, at_ms));
        }
        let Proposal { key, at_ms, ref change, .. } = *proposal;
        // Purges expire by this time, so a proposer's slow clock must not shorten their retention.
        let at_ms = at_ms.max(self.clock.wall_ms());
        let Ok(catalog_lock) = timeout_at(deadline, self.locks.catalog(change, &*self.log)).await else {
            return not("another change of the catalog is under way");
        };
        if catalog_lock.is_some()
            && let Err(why) = self.log.catalog().admits(change)
        {
            return Attempt::Never(NotCommitted::Refused(why));
        }
        if !running.leads() || running.with_metrics(|metrics| metrics.current_term) != term {
            return not("the leader was replaced");
        }
        let proposed = Proposed { change: change.clone(), key, at_ms };
        let (member, running) = (Arc::clone(self), running.clone());
        let (sender, response) = oneshot::channel();
        // The task outlives the caller, so that the key stays locked until the outcome is known or the term ends.
        self.tasks.start(async move {
            let began = Instant::now();
            let written = tokio::select! {
                biased;
                written = running.raft.client_write(proposed) => Some(written),
                Some(()) = running.until(|metrics| metrics.current_term > term) => None,
            };
            drop(running);
            if matches!(written, Some(Ok(_))) {
                *member.latest_commit.lock() = began.elapsed();
            }
            drop((key_lock, catalog_lock));
            let _ = sender.send(written);
        });
        let unknown = |why: String| Attempt::Not { may_be_written: true, why };
        match timeout_at(deadline, response).await {
            Ok(Ok(Some(Ok(written)))) => Attempt::Done(self.committed(written.data, at_ms)),
            Ok(Ok(Some(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))))) => {
                not(match refusal.reason {
                    ForwardReason::LeaseExpired => "the leader cannot reach a majority of the voters",
                    ForwardReason::LeadershipTransfer => "the leader is transferring its leadership",
                    _ => "the leader was replaced",
                })
            }
            Ok(Ok(None | Some(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))))) => {
                unknown("the leader was replaced".to_owned())
            }
            Ok(Ok(Some(Err(error)))) => unknown(error.to_string()),
            Ok(Err(_)) => unknown("the group ended".to_owned()),
            Err(_) => unknown("no majority of the voters answered in time".to_owned()),
        }
    }

    /// Waits until the leader has applied an entry of its own term, and with it all that was committed before.
    async fn is_current(&self, running: &Running, deadline: Instant) -> bool {
        let applied = running.until(|metrics| {
            let has = metrics.last_applied.map(|last| last.leader_id.term) == Some(metrics.current_term);
            has || metrics.state != openraft::ServerState::Leader
        });
        let is_there = timeout_at(deadline, applied).await.is_ok_and(|applied| applied.is_some());
        is_there && running.leads()
    }

    fn committed(&self, version: Version, at_ms: UnixMs) -> Committed {
        let fence_ms = u64::try_from(self.settings.fence.as_millis()).unwrap_or(u64::MAX);
        Committed { id: EntryId { region: self.settings.region.clone(), version }, at_ms, fence_ms }
    }

    fn no_quorum(&self, why: String) -> NotCommitted {
        NotCommitted::NoQuorum { region: self.settings.region.clone(), why }
    }
}

fn not(why: &str) -> Attempt {
    Attempt::Not { may_be_written: false, why: why.to_owned() }
}
