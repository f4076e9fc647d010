//! Handles calls from members of the group.
//!
//! Invariants: group calls from outside the region are refused. Another group's messages change nothing. No candidate
//! gets a vote if it lacks an entry known to be committed. A node that may have lost acknowledged entries does not
//! vote.
//!
//! A node learns of committed entries by gossip too, and remembers them while it runs. A restarted leader must win a
//! later term, so that one restored from a backup never reuses its followers' log ids.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use openraft::{ServerState, raft::VoteRequest};
use starling_proto::{
    NodeId,
    group::{Note, Standing, State},
    purge::Version,
    wire::{Call, Lease, Refusal, Reply},
};
use tokio::time::{Instant, timeout};

use super::{
    codec,
    disk::Name,
    member::{Member, Running},
    pieces::{Incoming, Piece, SnapshotChunk},
    types::{Append, LogId, end},
    wire::{Appended, Candidate, Request, Response},
};

/// A request for the head gets the election timeout, but at least this long.
const HEAD_MIN: Duration = Duration::from_secs(2);
/// A successor has this long to win the election.
const ELECT_MAX: Duration = Duration::from_secs(5);
/// The refusal that a rolled-back leader gets.
const OVERWRITTEN: &str = "the leader lacks entries that are committed here; this node resets its log";
/// The longest interval between campaigns.
const ELECT_EVERY: Duration = Duration::from_secs(1);

impl Member {
    pub async fn answer(self: &Arc<Self>, from: NodeId, call: Call) -> Reply {
        let is_of_region = self.is_of_region(&from);
        match call {
            Call::Group(bytes) => {
                let response = match self.running() {
                    _ if !is_of_region => Response::No("the sender belongs to another region".to_owned()),
                    None => Response::No("its disk is not open".to_owned()),
                    Some(running) => match codec::decode(&bytes) {
                        Ok(request) => self.handle(&running, from, request).await,
                        Err(why) => Response::No(why),
                    },
                };
                match codec::encode(&response) {
                    Ok(bytes) => Reply::Group(Bytes::from(bytes)),
                    Err(_) => Reply::Refused(Refusal::NotServed),
                }
            }
            // Nodes of this region ask the leader directly, so their proposals are not forwarded again.
            Call::Propose(proposal) => Reply::Proposed(self.propose(proposal, !is_of_region).await),
            Call::Head => {
                let head = self.head(self.settings.election.max(HEAD_MIN), !is_of_region).await;
                let remaining_ms = u64::try_from(self.settings.fence.as_millis()).unwrap_or(u64::MAX);
                Reply::Head(head.map(|head| Lease {
                    region: self.settings.region.clone(),
                    head,
                    remaining_ms,
                }))
            }
            _ => Reply::Refused(Refusal::NotServed),
        }
    }

    fn is_of_region(&self, node: &NodeId) -> bool {
        let view = self.view.borrow();
        let claim = view.members.get(node).map(|node| &node.profile.ticket.claim);
        claim.is_some_and(|claim| claim.region == self.settings.region.as_str())
    }

    async fn handle(self: &Arc<Self>, running: &Running, from: NodeId, request: Request) -> Response {
        let may_join = request.group_id().is_some() || matches!(request, Request::Promise(_));
        let _turn = if may_join { running.turn_to_join().await } else { None };
        if let Some(group_id) = request.group_id()
            && let Err(response) = self.admit(running, group_id).await
        {
            return response;
        }
        self.handle_admitted(running, from, request).await.unwrap_or_else(Response::No)
    }

    async fn handle_admitted(
        &self,
        running: &Running,
        from: NodeId,
        request: Request,
    ) -> Result<Response, String> {
        let raft = &running.raft;
        Ok(match request {
            Request::State => Response::State(self.state_here(running)),
            Request::Standing => Response::Standing(Standing {
                // This time is shorter than the requester's, since a dead leader's last messages arrive at different times.
                is_led: running.is_led(self.settings.election / 3),
                is_stopping: self.fitness.lock().is_stopping,
            }),
            Request::Distances => Response::Distances(self.offer_distances(running).await),
            Request::Stop if running.leads() && self.note_stopping(from) => Response::Yes,
            Request::Willing if self.facts(running).may_succeed() => Response::Yes,
            Request::Stop | Request::Willing => Response::Later,
            Request::Promise(promise) => {
                self.promise(running, from, promise).await.map(|()| Response::Yes)?
            }
            Request::Append(group_id, rpc) => Response::Append(self.append(running, group_id, rpc).await?),
            Request::Piece(_, Piece { id, at, bytes }) => {
                Response::Held(running.incoming.lock().add(id, at, &bytes))
            }
            Request::AppendHeld(group_id, rpc, id) => {
                let held = running.incoming.lock().entries(id);
                match held {
                    Ok(entries) => {
                        let appended = self.append(running, group_id, Append { entries, ..rpc }).await?;
                        *running.incoming.lock() = Incoming::default();
                        Response::Append(appended)
                    }
                    Err(held) => Response::Held(held),
                }
            }
            Request::Snapshot(_, chunk) => install(running, chunk).await?,
            Request::PreVote(_, Candidate { vote, last_log_id }) => {
                Response::Vote(raft.pre_vote(VoteRequest::new(vote, last_log_id)).await.map_err(text)?)
            }
            Request::Vote(group_id, epoch, candidate) => {
                self.may_vote(running, group_id, epoch, candidate).await?;
                // A leader refuses every candidate, unless it is passing its leadership on.
                let own = running.with_metrics(|metrics| metrics.vote);
                let leadership_transfer_from = (self.is_leaving() && running.leads()).then_some(own);
                let Candidate { vote, last_log_id } = candidate;
                let rpc = VoteRequest { vote, last_log_id, leadership_transfer_from };
                Response::Vote(raft.vote(rpc).await.map_err(text)?)
            }
            Request::Transfer(_, rpc) => match raft.handle_transfer_leader(rpc).await.map_err(text)? {
                Ok(()) => Response::Yes,
                Err(_) => Response::Later,
            },
            Request::Elect(_) if !self.facts(running).may_succeed() => {
                return Err("it cannot lead now".to_owned());
            }
            Request::Elect(_) => self.campaign(running).await.map(|()| Response::Yes)?,
            Request::Release(_, node) => self.mark_released(running, node).map(|()| Response::Yes)?,
            Request::Abandon(group_id) => {
                self.abandon(group_id);
                Response::Yes
            }
        })
    }

    fn state_here(&self, running: &Running) -> State {
        State {
            group_id: running.group_id(),
            forming: self.decided.borrow().forming,
            applied: self.log.applied(),
            last: end(&running.metrics()),
            promised: running.promised.load(Relaxed),
        }
    }

    /// Whether a message of the group with this id is for this node.
    async fn admit(&self, running: &Running, group_id: u64) -> Result<(), Response> {
        match running.group_id() {
            Some(mine) if mine == group_id => return Ok(()),
            Some(mine) if mine > group_id => return Err(Response::Superseded(mine)),
            Some(_) => {
                self.observe_group(group_id);
                return Err(Response::No("it is leaving a group that was superseded".to_owned()));
            }
            None if running.group_id_min > group_id => {
                return Err(Response::Superseded(running.group_id_min));
            }
            None => {}
        }
        self.note(Note::HeardOfGroup);
        match &*running.held_promise.lock().await {
            Some(promise) if promise.epoch != group_id => {
                Err(Response::No("it is promised to another".to_owned()))
            }
            _ => Ok(()),
        }
    }

    async fn append(&self, running: &Running, group_id: u64, rpc: Append) -> Result<Appended, String> {
        if running.group_id().is_none() && !self.has_promised(running, group_id).await {
            self.be_newcomer(running, true).await?;
        }
        let entries = rpc.entries.iter().map(|entry| entry.log_id);
        let ids = rpc.prev_log_id.into_iter().chain(rpc.leader_commit).chain(entries);
        if is_overwritten(running, &ids.collect::<Vec<_>>()).await {
            return Err(OVERWRITTEN.to_owned());
        }
        let is_whole = rpc.last_log_id() >= rpc.leader_commit && rpc.leader_commit.is_some();
        running.note_leader(rpc.vote.leader_id);
        let response = running.raft.append_entries(rpc).await.map_err(text)?;
        if is_whole && response.is_ok() {
            self.be_newcomer(running, false).await?;
        }
        Ok(response.into())
    }

    async fn be_newcomer(&self, running: &Running, is_newcomer: bool) -> Result<(), String> {
        if running.is_newcomer.load(Relaxed) != is_newcomer {
            let write = move |disk: &super::disk::Disk| disk.put(Name::Newcomer, &is_newcomer);
            running.disk.run(write).await.map_err(|error| error.to_string())?;
            running.is_newcomer.store(is_newcomer, Relaxed);
        }
        Ok(())
    }

    async fn has_promised(&self, running: &Running, group_id: u64) -> bool {
        running.held_promise.lock().await.as_ref().is_some_and(|promise| promise.epoch == group_id)
    }

    async fn may_vote(
        &self,
        running: &Running,
        group_id: u64,
        epoch: u64,
        rpc: Candidate,
    ) -> Result<(), String> {
        let is_empty = running.group_id().is_none() && !self.has_promised(running, group_id).await;
        if is_empty || running.is_newcomer.load(Relaxed) {
            return Err("the node may have lost entries, and votes only after it has caught up".to_owned());
        }
        let has = Version { epoch, index: rpc.last_log_id.map_or(0, |last| last.index + 1) };
        let is_lost = self.decided.borrow().is_lost;
        match self.known_head() {
            Some(known) if known > has && !is_lost => {
                let last = running.disk.run(|disk| disk.last()).await.map_err(|error| error.to_string())?;
                if last > rpc.last_log_id {
                    // Raft itself refuses, and tells the candidate to leave the next election to others.
                    return Ok(());
                }
                Err(format!("the candidate lacks entries up to {known}"))
            }
            _ => Ok(()),
        }
    }

    /// Campaigns until the leader changes, for a leader of an earlier release.
    async fn campaign(&self, running: &Running) -> Result<(), String> {
        let (since, before) = (Instant::now(), running.with_metrics(|metrics| metrics.current_leader));
        // Voters that still hear the old leader refuse: each attempt has time to depose it.
        let patience = self.settings.election.min(ELECT_EVERY);
        while since.elapsed() < ELECT_MAX {
            if running.leads() {
                return Ok(());
            }
            if self.has_lost(self.known_head(), running).await || running.is_newcomer.load(Relaxed) {
                return Err("it lacks entries".to_owned());
            }
            running.raft.trigger().elect(false).await.map_err(text)?;
            let led = running.until(|metrics| {
                let is_other = metrics.current_leader.is_some() && metrics.current_leader != before;
                metrics.state == ServerState::Leader || is_other
            });
            match timeout(patience, led).await {
                Ok(Some(())) => return Ok(()),
                Ok(None) => return Err("the group ended".to_owned()),
                Err(_) => {}
            }
        }
        Err("it was not elected".to_owned())
    }
}

async fn install(running: &Running, chunk: SnapshotChunk) -> Result<Response, String> {
    if is_overwritten(running, chunk.last_log_id.as_slice()).await {
        return Err(OVERWRITTEN.to_owned());
    }
    let (vote, own) = (chunk.vote, running.with_metrics(|metrics| metrics.vote));
    if own > vote {
        return Ok(Response::Snapshot(own));
    }
    let Some(snapshot) = running.incoming.lock().add_chunk(chunk)? else {
        return Ok(Response::Snapshot(vote));
    };
    Ok(Response::Snapshot(running.raft.install_full_snapshot(vote, snapshot).await.map_err(text)?.vote))
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

/// Whether these entries show that the leader lacks some that are committed here. An entry of a later leader follows all
/// entries committed under earlier ones (Ongaro 2014, section 3.6.3), unless disks were rolled back. Raft assumes that
/// committed entries match and would mix the logs, so this node must discard its own.
async fn is_overwritten(running: &Running, ids: &[LogId]) -> bool {
    let stands_in_place_of =
        |last: LogId| ids.iter().any(|id| id.leader_id > last.leader_id && id.index <= last.index);
    let (applied, end) = running.with_metrics(|metrics| (metrics.last_applied, metrics.last_log_index));
    // The commit index lies between the two. Query Raft only if its exact value matters.
    let (Some(applied), Some(end)) = (applied, end) else { return false };
    if !stands_in_place_of(LogId { index: end.max(applied.index), ..applied }) {
        return false;
    }
    let committed = running.raft.with_raft_state(|state| state.local_committed().copied()).await;
    let is_overwritten = committed.ok().flatten().is_some_and(stands_in_place_of);
    if is_overwritten {
        running.overwritten.cancel();
    }
    is_overwritten
}
