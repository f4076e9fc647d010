//! The changes that the API asks of the node.

use std::time::Duration;

use http::StatusCode;
use starling_proto::purge::EntryId;
use tokio::sync::oneshot;

use super::{
    Answer, Api, ApiError, DrainBody, DrainStatus, PurgeReceipt, PurgeRequest, REMOVE_TIMEOUT, TargetUrl,
    WARM_TIMEOUT, Wait, WarmResult,
};
use crate::records::CommitError;

/// The time that the node has for a reply, on top of the command's own timeout.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time until a drain has begun or is staged.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// A reload may read the files of many services and certificates.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The time to commit a change of a service.
const SET_TIMEOUT: Duration = Duration::from_secs(10);

/// What the node is asked to do. Whoever takes a command answers its `reply`; a dropped one is told as a 503.
#[derive(Debug)]
pub enum Command {
    /// Purge, and answer when `wait` is met or `timeout` has passed.
    Purge {
        /// What and how.
        request: PurgeRequest,
        /// Who has it.
        reply: oneshot::Sender<Result<PurgeReceipt, CommandError>>,
    },
    /// Tell who has applied a purge; none when no such entry is known.
    Receipt {
        /// The purge.
        id: EntryId,
        /// Wait for what; `Committed` waits for nothing.
        wait: Wait,
        /// How long at most.
        timeout: Duration,
        /// The receipt of now.
        reply: oneshot::Sender<Result<Option<PurgeReceipt>, CommandError>>,
    },
    /// Tell of the last purges that were sent to this node, the latest first.
    Receipts {
        /// Their receipts as of now.
        reply: oneshot::Sender<Result<Vec<PurgeReceipt>, CommandError>>,
    },
    /// Create, update or delete a service in all of the mesh.
    SetService {
        /// Its name.
        name: String,
        /// It, as TOML; none to delete it. It has been checked.
        definition: Option<String>,
        /// Committed; the entry's id.
        reply: oneshot::Sender<Result<EntryId, CommandError>>,
    },
    /// Fetch URLs as a client would.
    Warm {
        /// What to fetch.
        urls: Vec<TargetUrl>,
        /// One result for each URL, in order.
        reply: oneshot::Sender<Result<Vec<WarmResult>, CommandError>>,
    },
    /// Send traffic away, of the node or its PoP, and go on serving; or no longer.
    SetDraining {
        /// Which.
        draining: bool,
        /// What, and how.
        body: DrainBody,
        /// What comes of it.
        reply: oneshot::Sender<Result<DrainStatus, CommandError>>,
    },
    /// Go on without a node of the region that is dead for good.
    RemovePeer {
        /// Its name or id.
        node: String,
        /// The region's group counts on it no more; whether it did before.
        reply: oneshot::Sender<Result<bool, CommandError>>,
    },
    /// Read the configuration and the certificates again.
    Reload {
        /// What waits for a restart.
        reply: oneshot::Sender<Result<Vec<String>, CommandError>>,
    },
}

/// Why the node did not do it. The texts are for people, and name the region or the node at fault.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// It cannot be done, or the node failed at it: nothing was acknowledged.
    #[error("{0}")]
    Failed(String),
    /// Nothing was committed: no region has a leader that a quorum follows. Asking again may help.
    #[error("{0}")]
    NoQuorum(String),
    /// Nothing was acknowledged: a disk failed. Asking again may help, once there is room.
    #[error("{0}")]
    NotDurable(String),
    /// It may be committed, or may be later, or never. Asking again with the same idempotency key finds out.
    #[error("{0}")]
    Unknown(String),
    /// The node is busy or going away; asking again may help.
    #[error("the node cannot take it now: {0}")]
    Unavailable(String),
}

/// Why a command has no answer.
enum Unanswered {
    /// The node did not take it: nothing was done.
    Refused,
    /// The node went away with it.
    Gone,
    /// The time ran out.
    TimedOut,
    /// The node could not do it.
    Error(CommandError),
}

impl Api {
    /// Purges, and answers when what the request waits for has come, or its time is up.
    pub async fn purge(&self, request: PurgeRequest) -> Result<PurgeReceipt, ApiError> {
        self.change(request.timeout, |reply| Command::Purge { request, reply }).await
    }

    pub async fn receipt(&self, id: EntryId, wait: Wait, timeout: Duration) -> Answer<Option<PurgeReceipt>> {
        self.ask(timeout, |reply| Command::Receipt { id, wait, timeout, reply }).await
    }

    pub async fn receipts(&self) -> Answer<Vec<PurgeReceipt>> {
        self.ask(Duration::ZERO, |reply| Command::Receipts { reply }).await
    }

    pub async fn set_service(&self, name: String, definition: Option<String>) -> Answer<EntryId> {
        self.change(SET_TIMEOUT, |reply| Command::SetService { name, definition, reply }).await
    }

    pub async fn remove_peer(&self, node: String) -> Answer<bool> {
        self.ask(REMOVE_TIMEOUT, |reply| Command::RemovePeer { node, reply }).await
    }

    pub async fn warm(&self, urls: Vec<TargetUrl>) -> Answer<Vec<WarmResult>> {
        self.ask(WARM_TIMEOUT, |reply| Command::Warm { urls, reply }).await
    }

    pub async fn set_draining(&self, draining: bool, body: DrainBody) -> Answer<DrainStatus> {
        self.ask(DRAIN_TIMEOUT, |reply| Command::SetDraining { draining, body, reply }).await
    }

    pub async fn reload(&self) -> Answer<Vec<String>> {
        self.ask(RELOAD_TIMEOUT, |reply| Command::Reload { reply }).await
    }

    /// Has the node do something that can be done again without harm.
    async fn ask<T>(
        &self,
        timeout: Duration,
        command: impl FnOnce(oneshot::Sender<Result<T, CommandError>>) -> Command,
    ) -> Result<T, ApiError> {
        self.command(timeout, command).await.map_err(|why| match why {
            Unanswered::Gone => ApiError::unavailable("the node is going away"),
            Unanswered::TimedOut => {
                ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timeout", "the node did not answer in time")
            }
            Unanswered::Refused => busy(),
            Unanswered::Error(error) => error.into(),
        })
    }

    /// Has the node change a region's log. Once the node has taken that on, silence is no refusal.
    async fn change<T>(
        &self,
        timeout: Duration,
        command: impl FnOnce(oneshot::Sender<Result<T, CommandError>>) -> Command,
    ) -> Result<T, ApiError> {
        let unknown =
            |why: &str| CommandError::Unknown(format!("it is not known whether it was committed: {why}"));
        self.command(timeout, command).await.map_err(|why| match why {
            Unanswered::Gone => unknown("the node is going away").into(),
            Unanswered::TimedOut => unknown("the node did not answer in time").into(),
            Unanswered::Refused => busy(),
            Unanswered::Error(error) => error.into(),
        })
    }

    async fn command<T>(
        &self,
        timeout: Duration,
        command: impl FnOnce(oneshot::Sender<Result<T, CommandError>>) -> Command,
    ) -> Result<T, Unanswered> {
        let (reply, answer) = oneshot::channel();
        self.state.commands.try_send(command(reply)).map_err(|_| Unanswered::Refused)?;
        match tokio::time::timeout(timeout + REPLY_TIMEOUT, answer).await {
            Ok(Ok(answer)) => answer.map_err(Unanswered::Error),
            Ok(Err(_)) => Err(Unanswered::Gone),
            Err(_) => Err(Unanswered::TimedOut),
        }
    }
}

fn busy() -> ApiError {
    let message = "the node is busy or going away; try again";
    ApiError::unavailable(message)
}

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        let (status, code) = match &error {
            CommandError::Failed(_) => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
            CommandError::NoQuorum(_) => (StatusCode::SERVICE_UNAVAILABLE, "no-quorum"),
            CommandError::NotDurable(_) => (StatusCode::SERVICE_UNAVAILABLE, "not-durable"),
            CommandError::Unknown(_) => (StatusCode::SERVICE_UNAVAILABLE, "unknown"),
            CommandError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        Self::new(status, code, error.to_string())
    }
}

impl From<CommitError> for ApiError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Refused(why) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", why),
            CommitError::NoQuorum(why) => CommandError::NoQuorum(why).into(),
            CommitError::NotDurable(why) => CommandError::NotDurable(why).into(),
            CommitError::Unknown(why) => CommandError::Unknown(why).into(),
            CommitError::Unavailable(why) => CommandError::Unavailable(why).into(),
        }
    }
}
