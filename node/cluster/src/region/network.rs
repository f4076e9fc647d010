//! Raft's messages to other members.
//!
//! A late answer counts: no call ends with the heartbeat interval, and heartbeats travel beside the entries.

#![allow(clippy::result_large_err, reason = "the errors are those of openraft")]

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use openraft::{
    OptionalSend,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{
        AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use starling_proto::{NodeId, pace::time_to_send};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    GroupStatus,
    pieces::SnapshotChunk,
    pipeline::pipelined,
    types::{Append, LogId, MemberInfo, Snapshot, Types, Vote},
    wire::{Appended, Lost, Request, Response, Wire, ask},
};

/// The pauses before a voter or a learner is called again after a failure.
const VOTER_PAUSE: starling_proto::Backoff = starling_proto::Backoff::from_millis(200, 200);
const LEARNER_PAUSE: starling_proto::Backoff = starling_proto::Backoff::from_millis(200, 1_000);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(20);
const CHUNK_BYTES: usize = 512 << 10;

pub(super) type Failed = RPCError<Types>;

/// Makes the connections of a group's members.
#[derive(Clone)]
pub(super) struct Network {
    pub wire: Arc<dyn Wire>,
    /// The id of a superseding group that a peer reported.
    pub superseded: watch::Sender<u64>,
    pub status: watch::Receiver<GroupStatus>,
    /// The election timeout. A member has this long to answer a short message.
    pub election: Duration,
    /// Raft awaits its calls even after its shutdown, and would keep the disk open.
    pub ended: CancellationToken,
}

/// Raft's client for one member.
pub(super) struct PeerClient {
    network: Network,
    to: NodeId,
    group_id: u64,
    /// The local log's epoch when this client was created.
    epoch: u64,
    sends_heartbeats: bool,
    last_heartbeat: Option<Instant>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(
        &mut self,
        to: NodeId,
        &MemberInfo { group_id, epoch, .. }: &MemberInfo,
    ) -> PeerClient {
        PeerClient {
            network: self.clone(),
            to,
            group_id,
            epoch,
            sends_heartbeats: false,
            last_heartbeat: None,
        }
    }

    async fn new_heartbeat_client(&mut self, to: NodeId, member_info: &MemberInfo) -> PeerClient {
        PeerClient { sends_heartbeats: true, ..self.new_client(to, member_info).await }
    }
}

impl PeerClient {
    async fn ask(&self, request: &Request, timeout: Duration) -> Result<Response, Failed> {
        let Network { wire, superseded, ended, .. } = &self.network;
        match ended.run_until_cancelled(ask(&**wire, self.to, request, timeout)).await {
            Some(Ok(Response::Superseded(by))) => {
                superseded.send_if_modified(|known| std::mem::replace(known, by.max(*known)) < by);
                Err(unreachable(format!("the group {by} has superseded this one")))
            }
            Some(Ok(response)) => Ok(response),
            Some(Err(lost @ Lost { may_have_arrived: false, .. })) => Err(unreachable(lost.why)),
            Some(Err(lost)) => Err(RPCError::Network(NetworkError::new(&lost))),
            None => Err(unreachable("the group has ended".to_owned())),
        }
    }

    async fn append(&self, rpc: Append, timeout: Duration) -> Result<AppendResult<Types>, Failed> {
        let (before, last) = (rpc.prev_log_id, rpc.last_log_id());
        match (self.ask(&Request::Append(self.group_id, rpc), timeout).await?, before) {
            (Response::Append(Appended::Success), _) => Ok(Ok(last)),
            (Response::Append(Appended::HigherVote(vote)), _) => Ok(Err(AppendError::HigherVote(vote))),
            (Response::Append(Appended::Conflict), Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (other, _) => Err(refusal(other)),
        }
    }

    /// Passes the leadership to an earlier release, which would campaign at once, and lose with a shorter log.
    async fn elect_once_it_has(&self, last: Option<LogId>) -> Result<(), Failed> {
        let (timeout, began) = (self.network.election, Instant::now());
        let end = last.map_or(0, |last| last.index + 1);
        while began.elapsed() < timeout {
            match self.ask(&Request::State, timeout).await? {
                Response::State(state) if state.last.is_some_and(|there| there.index >= end) => {
                    return self.ask(&Request::Elect(self.group_id), timeout).await.map(drop);
                }
                Response::State(_) => sleep(ASK_AGAIN_AFTER).await,
                other => return Err(refusal(other)),
            }
        }
        Err(unreachable("the successor has not caught up".to_owned()))
    }

    fn is_learner(&self) -> bool {
        self.network.status.borrow().learners.contains(&self.to)
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Vec<u8>;

    /// Only heartbeats come here. The next one waits for this one, and must still be in time.
    async fn append_entries(&mut self, rpc: Append, _: RPCOption) -> Result<AppendResult<Types>, Failed> {
        let election = self.network.election;
        // No quorum counts a learner, so it gets only those that it needs to know its leader.
        if self.is_learner() && self.last_heartbeat.is_some_and(|last| last.elapsed() < election / 3) {
            return Err(unreachable("the learner has just had a heartbeat".to_owned()));
        }
        self.last_heartbeat = Some(Instant::now());
        self.append(rpc, election * 3 / 4).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        messages: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, Failed>>, Failed>>
    where
        S: Stream<Item = Append> + OptionalSend + Unpin + 'static,
    {
        if self.sends_heartbeats {
            return openraft::network::stream_append_sequential(self, messages, option);
        }
        let client = &*self;
        let send =
            move |rpc, bytes| client.append(rpc, client.network.election + time_to_send(bytes)).boxed();
        std::future::ready(Ok(pipelined(messages, send).boxed())).boxed()
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        Snapshot { meta, snapshot }: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let transfer = rand::random::<u64>().to_string();
        let send = async {
            let mut rest = &snapshot[..];
            loop {
                let at = (snapshot.len() - rest.len()) as u64;
                let bytes = rest.split_off(..rest.len().min(CHUNK_BYTES)).unwrap_or_default().to_vec();
                let timeout = option.hard_ttl() + time_to_send(bytes.len());
                let chunk = SnapshotChunk {
                    vote,
                    last_log_id: meta.last_log_id,
                    last_membership: meta.last_membership.clone(),
                    transfer: transfer.clone(),
                    at,
                    bytes,
                    is_last: rest.is_empty(),
                };
                match self.ask(&Request::Snapshot(self.group_id, chunk), timeout).await? {
                    Response::Snapshot(theirs) if theirs > vote || rest.is_empty() => {
                        return Ok(SnapshotResponse::new(theirs));
                    }
                    Response::Snapshot(_) => {}
                    other => return Err(refusal(other)),
                }
            }
        };
        tokio::select! {
            sent = send => Ok(sent?),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, Failed> {
        match self.ask(&Request::Vote(self.group_id, self.epoch, rpc.into()), self.network.election).await? {
            Response::Vote(response) => Ok(response),
            other => Err(refusal(other)),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, Failed> {
        let (vote, timeout) = (rpc.vote, self.network.election);
        if let Response::Vote(response) =
            self.ask(&Request::PreVote(self.group_id, rpc.into()), timeout).await?
        {
            return Ok(response);
        }
        // An earlier release can only say whether it hears a leader.
        match self.ask(&Request::Standing, timeout).await? {
            Response::Standing(standing) if standing.is_led => Err(unreachable("it has a leader".to_owned())),
            _ => Ok(VoteResponse::new(vote, None, true)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, Failed> {
        let (is_successor, last) = (*rpc.to_node_id() == self.to, rpc.last_log_id().copied());
        let response = self.ask(&Request::Transfer(self.group_id, rpc), self.network.election).await?;
        if is_successor && matches!(response, Response::No(_)) {
            self.elect_once_it_has(last).await?;
        }
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        let pause = if self.is_learner() { LEARNER_PAUSE } else { VOTER_PAUSE };
        Some(Backoff::new((0..).map(move |failures| pause.after(failures))))
    }
}

fn refusal(response: Response) -> Failed {
    match response {
        Response::No(why) => unreachable(why),
        _ => unreachable("the peer sent an unexpected reply".to_owned()),
    }
}

fn unreachable(why: String) -> Failed {
    RPCError::Unreachable(Unreachable::from_string(why))
}
