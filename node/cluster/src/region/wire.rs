//! The messages between members, and their transport.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use starling_link::{AskErrorKind, Caller, Peer};
use starling_proto::{
    NodeId,
    members::View,
    purge::Version,
    wire::{Call, Reply},
};
use tokio::sync::watch;

use super::{codec, pieces::Piece, types::Types};

/// A request to a member.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// A message of Raft, to a member of the group with this id.
    Append(u64, AppendEntriesRequest<Types>),
    /// With the epoch of the candidate's log.
    Vote(u64, u64, VoteRequest<NodeId>),
    Snapshot(u64, InstallSnapshotRequest<Types>),
    /// Queries the member's state.
    State,
    /// Asks the node to join no other group until the sender has formed its own or given up.
    Promise(Promise),
    /// Asks the member to campaign, because the leader is leaving.
    Elect(u64),
    /// A chunk of entries for a later `AppendHeld`, to a member of the group with this id.
    Piece(u64, Piece),
    /// Like `Append`, with the id of entries that were sent ahead.
    AppendHeld(u64, AppendEntriesRequest<Types>, u64),
    /// To the leader of the group with this id: this node will not come back.
    Release(u64, NodeId),
    /// An operator has given up the group with this id, and all earlier ones.
    Abandon(u64),
    /// Queries the member's [`Standing`]. Earlier releases refuse this and the following.
    Standing,
    /// To the leader: the sender is stopping, and waits until the group can do without it.
    Stop,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(AppendEntriesResponse<NodeId>),
    Vote(VoteResponse<NodeId>),
    Snapshot(InstallSnapshotResponse<NodeId>),
    State(State),
    /// It is promised, or done.
    Yes,
    /// A refusal with its reason.
    No(String),
    /// The group is superseded by one with this id.
    Superseded(u64),
    /// The bytes of the entries received so far.
    Held(u64),
    Standing(Standing),
    /// The request should be repeated.
    Later,
}

/// The response to [`Request::Standing`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Standing {
    /// It hears a leader, or leads a majority.
    pub is_led: bool,
    pub is_stopping: bool,
}

/// The response to [`Request::State`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The id of the node's group.
    pub group_id: Option<u64>,
    /// The epoch of the group that it asks others to form.
    pub forming: Option<u64>,
    /// How far the region's log is applied there.
    pub applied: Option<Version>,
    /// The end of its Raft log.
    pub last: Option<Version>,
    /// The node joins a new group only if its id is higher than this.
    pub promised: u64,
}

/// A node's commitment to join one group and no other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promise {
    /// The initiator.
    pub by: NodeId,
    /// The group's id.
    pub epoch: u64,
    /// The prospective members, in order.
    pub set: Vec<NodeId>,
}

/// Why there is no answer.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct Lost {
    /// Whether the peer may have processed the request anyway.
    pub may_have_arrived: bool,
    pub why: String,
}

/// The transport to other nodes. Tests substitute one that they can partition.
pub(crate) trait Wire: Send + Sync + 'static {
    fn call(&self, to: NodeId, call: Call, timeout: Duration) -> BoxFuture<'static, Result<Reply, Lost>>;

    /// Whether this node is short of CPU.
    fn is_starved(&self) -> bool {
        false
    }

    fn is_starved_in_large_mesh(&self) -> bool {
        false
    }
}

/// The link, to the addresses of the view.
pub(crate) struct Linked {
    pub link: Arc<dyn Caller>,
    pub view: watch::Receiver<Arc<View>>,
}

impl Wire for Linked {
    fn call(&self, to: NodeId, call: Call, timeout: Duration) -> BoxFuture<'static, Result<Reply, Lost>> {
        let peer = Peer::of(&self.view.borrow(), to);
        let link = self.link.clone();
        Box::pin(async move {
            let unknown = || Lost { may_have_arrived: false, why: format!("the address of {to} is unknown") };
            let peer = peer.ok_or_else(unknown)?;
            link.call(peer, call, timeout).await.map_err(|error| Lost {
                may_have_arrived: !matches!(
                    error.kind,
                    AskErrorKind::Connect
                        | AskErrorKind::NotAdmitted(_)
                        | AskErrorKind::Full
                        | AskErrorKind::Refused(_)
                ),
                why: error.to_string(),
            })
        })
    }

    fn is_starved(&self) -> bool {
        self.link.is_starved()
    }

    fn is_starved_in_large_mesh(&self) -> bool {
        self.link.is_starved_in_large_mesh()
    }
}

pub(super) async fn ask(
    wire: &dyn Wire,
    to: NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<Response, Lost> {
    let unfit = |why| Lost { may_have_arrived: false, why };
    let bytes = Bytes::from(codec::encode(request).map_err(unfit)?);
    match wire.call(to, Call::Group(bytes), timeout).await? {
        Reply::Group(bytes) => codec::decode(&bytes).map_err(|why| Lost { may_have_arrived: true, why }),
        other => Err(unfit(format!("{to} answered {other:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_numbers() {
        let standing = Response::Standing(Standing { is_led: true, is_stopping: false });
        assert_eq!(codec::encode(&Request::Standing).unwrap()[1..], [10]);
        assert_eq!(codec::encode(&Request::Stop).unwrap()[1..], [11]);
        assert_eq!(codec::encode(&standing).unwrap()[1..], [8, 1, 0]);
        assert_eq!(codec::encode(&Response::Later).unwrap()[1..], [9]);
    }
}
