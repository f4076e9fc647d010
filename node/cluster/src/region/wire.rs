//! The messages between members, and their transport.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::raft::{AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};
use starling_link::{AskErrorKind, Caller, Peer};
use starling_proto::{
    NodeId,
    group::{Distances, Promise, Standing, State},
    members::View,
    pace::Pace,
    wire::{Call, Reply},
};
use tokio::sync::watch;

use super::{
    codec,
    pieces::{Piece, SnapshotChunk},
    types::{Append, LogId, Types, Vote},
};

/// A request to a member.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// A message of Raft, to a member of the group with this id.
    Append(u64, Append),
    /// With the epoch of the candidate's log.
    Vote(u64, u64, Candidate),
    Snapshot(u64, SnapshotChunk),
    /// Queries the member's state.
    State,
    /// Asks the node to join no other group until the sender has formed its own or given up.
    Promise(Promise),
    /// Asks the member to campaign. It stands for `Transfer` if one side has an earlier release.
    Elect(u64),
    /// A chunk of entries for a later `AppendHeld`. Only earlier releases send these two.
    Piece(u64, Piece),
    /// Like `Append`, with the id of entries that were sent ahead.
    AppendHeld(u64, Append, u64),
    /// To the leader of the group with this id: this node will not come back.
    Release(u64, NodeId),
    /// An operator has given up the group with this id, and all earlier ones.
    Abandon(u64),
    /// Queries the member's [`Standing`]. Earlier releases refuse this and the following.
    Standing,
    /// To the leader: the sender is stopping, and waits until the group can do without it.
    Stop,
    /// Whether the member would give its vote. Releases up to 0.5 refuse this and the following.
    PreVote(u64, Candidate),
    /// Whether the member is willing to lead. It answers `Yes` or `Later`.
    Willing,
    /// The leader of the group with this id passes its leadership on.
    Transfer(u64, TransferLeaderRequest<Types>),
    /// Asks the member to measure its round trips to the other voters.
    Distances,
}

impl Request {
    /// The group whose members alone may handle it.
    pub fn group_id(&self) -> Option<u64> {
        match *self {
            Self::Append(id, _)
            | Self::Vote(id, ..)
            | Self::Snapshot(id, _)
            | Self::Elect(id)
            | Self::Piece(id, _)
            | Self::AppendHeld(id, ..)
            | Self::Release(id, _)
            | Self::PreVote(id, _)
            | Self::Transfer(id, _) => Some(id),
            Self::State
            | Self::Promise(_)
            | Self::Abandon(_)
            | Self::Standing
            | Self::Stop
            | Self::Willing
            | Self::Distances => None,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(Appended),
    Vote(VoteResponse<Types>),
    /// With the member's vote.
    Snapshot(Vote),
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
    Distances(Distances),
}

/// What a vote request says of its sender.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Candidate {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
}

impl From<VoteRequest<Types>> for Candidate {
    fn from(VoteRequest { vote, last_log_id, .. }: VoteRequest<Types>) -> Self {
        Self { vote, last_log_id }
    }
}

/// The response to [`Request::Append`].
#[derive(Serialize, Deserialize)]
pub(super) enum Appended {
    Success,
    /// No member sends this.
    PartialSuccess(Option<LogId>),
    /// The member lacks the entry before those of the message.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for Appended {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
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

    fn pace(&self, _peer: Option<NodeId>) -> Pace {
        Pace::default()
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

    fn pace(&self, peer: Option<NodeId>) -> Pace {
        self.link.pace(peer)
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
    use serde::de::DeserializeOwned;

    use super::{super::types::SnapshotMeta, *};

    #[test]
    fn messages_keep_their_numbers() {
        let standing = Response::Standing(Standing { is_led: true, is_stopping: false });
        assert_eq!(codec::encode(&Request::Standing).unwrap()[1..], [10]);
        assert_eq!(codec::encode(&Request::Stop).unwrap()[1..], [11]);
        assert_eq!(codec::encode(&standing).unwrap()[1..], [8, 1, 0]);
        assert_eq!(codec::encode(&Response::Later).unwrap()[1..], [9]);
        assert_eq!(codec::encode(&Request::Willing).unwrap()[1..], [13]);
        assert_eq!(codec::encode(&Request::Distances).unwrap()[1..], [15]);
        assert_eq!(codec::encode(&Response::Append(Appended::Conflict)).unwrap()[1..], [0, 2]);
    }

    /// The fields are those of openraft 0.9, which earlier releases send and store.
    #[test]
    fn messages_and_snapshots_keep_their_layouts() {
        fn is_kept<T: Serialize + DeserializeOwned>(fields: impl Serialize) -> bool {
            let bytes = codec::encode(&fields).unwrap();
            codec::decode::<T>(&bytes).and_then(|read| codec::encode(&read)) == Ok(bytes)
        }
        let node = NodeId::from_bytes([1; 32]);
        let (vote, at) = (((3u64, node), true), ((3u64, node), 9u64));
        let membership = (vec![vec![node]], vec![(node, ("lon-1", "lon", 100u16, 5u64, 6u64))]);
        let members = (Some(at), &membership);

        assert!(is_kept::<Append>((vote, Some(at), vec![(at, 2u32, &membership)], Some(at))));
        assert!(is_kept::<Appended>((3u32, vote)));
        assert!(is_kept::<Candidate>((vote, Some(at))));
        assert!(is_kept::<VoteResponse<Types>>((vote, true, Some(at))));
        assert!(is_kept::<SnapshotChunk>((vote, (Some(at), members, "id"), 0u64, vec![7u8], true)));
        assert!(is_kept::<SnapshotMeta>((Some(at), members, "")));
    }
}
