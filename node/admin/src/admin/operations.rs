//! Calls into the node that must finish even if the client disconnects.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use http::StatusCode;
use starling_base::{
    problem::Problem,
    records::{CommitError, Retries},
};
use starling_proto::{
    purge::{Catalog, EntryId},
    roster::Public,
};
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    AdminState, Answer, Api, ApiError, DrainBody, DrainStatus, PurgeReceipt, PurgeRequest, TargetUrl,
    WARM_TIMEOUT, Wait, WarmResult, audit, conditions::IfMatch,
};
use crate::{
    audit::describe_purge,
    services::history::{self, Cause},
};

/// The limit of concurrent operations, including those whose client has gone.
const OPERATIONS_MAX: usize = 1_024;
/// The time that the node has for a reply, on top of the operation's own timeout.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time until a drain has begun or is staged.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// A reload may read the files of many services and certificates.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an answer waits for all nodes to apply a change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time to commit a change of a service.
pub(super) const SET_TIMEOUT: Duration = Duration::from_secs(10);

/// The operations on a node other than purges.
pub trait Control: Send + Sync {
    /// Commits a validated definition in TOML. `None` deletes the service.
    fn set_service(&self, name: String, definition: Option<String>) -> Operation<EntryId, CommitError>;

    /// The same if the service is still as in `basis`. The default does not check that.
    fn replace_service(
        &self,
        _basis: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, CommitError> {
        self.set_service(name, definition)
    }

    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>>;
    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus>;
    /// Returns notes on the changes that need a restart.
    fn reload(&self) -> Operation<Vec<String>>;

    fn settings(&self) -> Option<Arc<dyn crate::settings::Applier>> {
        None
    }

    /// Where visitors reach this node.
    fn public(&self) -> Public {
        Public::default()
    }

    /// Without one, the node takes no part in checks.
    fn checker(&self) -> Option<&super::Checker> {
        None
    }

    fn dns_server(&self) -> Option<starling_anycast::dns::Names> {
        None
    }

    fn dns_targets(&self) -> Option<Box<dyn super::DnsTargets>> {
        None
    }

    fn recent(&self) -> Option<&starling_telemetry::recent::Recent> {
        None
    }

    /// The keys that a definition can have.
    fn service_keys(&self) -> Vec<super::ServiceKey> {
        Vec::new()
    }

    /// The disks of the cache.
    fn disks(&self) -> Vec<starling_store::DiskStatus> {
        Vec::new()
    }

    /// The typed form of `problems` in the status.
    fn diagnosis(&self) -> Vec<Problem> {
        Vec::new()
    }
}

/// An operation has no effect until it is polled.
pub type Operation<T, E = ControlError> = BoxFuture<'static, Result<T, E>>;

#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("{0}")]
    Failed(String),
    /// The node is busy or stopping, so a retry may help.
    #[error("the node cannot take it now: {0}")]
    Unavailable(String),
    /// The node is not configured for this.
    #[error("{0}")]
    Unsupported(String),
}

impl Api {
    pub async fn purge(&self, mut request: PurgeRequest) -> Answer<PurgeReceipt> {
        audit::note(Some(&request.service), describe_purge(&request.selectors, request.mode));
        if let Some(services) = self.state.lists.as_ref().map(|lists| lists.edge().services()) {
            services
                .by_name(&request.service)
                .inspect(|service| service.complete_purge(&mut request.selectors));
        }
        let (purges, timeout) = (Arc::clone(&self.state.purges), request.timeout);
        self.state.operations.commit(timeout, async move { purges.purge(request).await }).await
    }

    pub async fn receipt(&self, id: EntryId, wait: Wait, timeout: Duration) -> Answer<Option<PurgeReceipt>> {
        let purges = Arc::clone(&self.state.purges);
        self.state
            .operations
            .run(timeout, async move { purges.receipt(id, wait, timeout).await.map_err(after_validation) })
            .await
    }

    /// Waits until all nodes have applied a change, and returns whether they have and which have not. It is committed, so a
    /// missing receipt is not an error.
    pub async fn applied(&self, id: EntryId) -> (bool, Vec<String>) {
        let receipt = self.receipt(id, Wait::Applied, APPLY_TIMEOUT).await.ok().flatten();
        receipt.map(|receipt| (receipt.complete, receipt.missing)).unwrap_or_default()
    }

    /// Sets or deletes a service, and returns the entry and the version.
    pub async fn set_service(
        &self,
        name: String,
        definition: Option<String>,
        cause: Cause,
        condition: IfMatch,
    ) -> Answer<(EntryId, Option<u64>)> {
        let state = self.state.clone();
        let change = async move {
            let _turn = state.editor.turn(&name).await;
            let mut retries = Retries::start();
            let (id, before) = loop {
                let basis = state.records.catalog();
                if let Err(refusal) = condition.check(&state.service_tag(&basis, &name)) {
                    return Ok(Err(refusal));
                }
                let before = basis.service(&name).cloned();
                match state.control.replace_service(basis, name.clone(), definition.clone()).await {
                    Ok(id) => break (id, before),
                    Err(error) => retries.after(error).await?,
                }
            };
            let catalog = state.records.catalog();
            // A concurrent change may have won already, and is recorded by its own node.
            let Some(now) = catalog.service(&name).filter(|now| now.definition == definition) else {
                return Ok(Ok((id, None)));
            };
            Ok(Ok((
                id,
                history::record(&state.records, (state.view)().me, before.as_ref(), now, cause).await,
            )))
        };
        self.state.operations.commit(SET_TIMEOUT, change).await?
    }

    pub async fn warm(&self, urls: Vec<TargetUrl>) -> Answer<Vec<WarmResult>> {
        self.state.operations.run(WARM_TIMEOUT, self.state.control.warm(urls)).await
    }

    pub async fn reload(&self) -> Answer<Vec<String>> {
        self.state.operations.run(RELOAD_TIMEOUT, self.state.control.reload()).await
    }
}

impl AdminState {
    pub(super) async fn set_draining(&self, draining: bool, body: DrainBody) -> Answer<DrainStatus> {
        self.operations.run(DRAIN_TIMEOUT, self.control.set_draining(draining, body)).await
    }
}

/// Runs each operation in a task of its own, because the server drops a handler when its client disconnects.
#[derive(Clone)]
pub struct Operations {
    tasks: TaskTracker,
    stop: CancellationToken,
    permits: Arc<Semaphore>,
}

impl Operations {
    /// `stop` cancels the operations in progress and refuses new ones.
    pub fn new(tasks: TaskTracker, stop: CancellationToken) -> Self {
        Self { tasks, stop, permits: Arc::new(Semaphore::new(OPERATIONS_MAX)) }
    }

    /// Runs an operation that is safe to repeat.
    pub(super) async fn run<T: Send + 'static, E: Into<ApiError> + Send + 'static>(
        &self,
        timeout: Duration,
        operation: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Answer<T> {
        self.spawn(timeout, operation, |error| error).await?.map_err(Into::into)
    }

    /// Runs a change of a region's log. A change that has begun and has no result may still be committed.
    pub(super) async fn commit<T: Send + 'static>(
        &self,
        timeout: Duration,
        change: impl Future<Output = Result<T, CommitError>> + Send + 'static,
    ) -> Answer<T> {
        let unknown = |error: ApiError| {
            CommitError::Unknown(format!("it is not known whether it was committed: {}", error.message))
                .into()
        };
        self.spawn(timeout, change, unknown).await?.map_err(after_validation)
    }

    async fn spawn<T: Send + 'static>(
        &self,
        timeout: Duration,
        operation: impl Future<Output = T> + Send + 'static,
        unfinished: fn(ApiError) -> ApiError,
    ) -> Answer<T> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok().filter(|_| !self.stop.is_cancelled());
        let permit =
            permit.ok_or_else(|| ApiError::unavailable("the node is busy or going away; try again"))?;
        let task = self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            let _permit = permit;
            operation.await
        }));
        let error = match tokio::time::timeout(timeout + REPLY_TIMEOUT, task).await {
            Ok(Ok(Some(result))) => return Ok(result),
            Ok(_) => ApiError::unavailable("the node is going away"),
            Err(_) => {
                ApiError::new(StatusCode::GATEWAY_TIMEOUT, "timeout", "the node did not answer in time")
            }
        };
        Err(unfinished(error))
    }
}

/// The handler has validated the request, so a refusal is not the client's fault.
fn after_validation(error: CommitError) -> ApiError {
    match error {
        CommitError::Refused(why) if !Catalog::is_stale(&why) => ControlError::Failed(why).into(),
        other => other.into(),
    }
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Failed(why) => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", why),
            ControlError::Unavailable(_) => Self::unavailable(error.to_string()),
            ControlError::Unsupported(why) => Self::new(StatusCode::CONFLICT, "unsupported", why),
        }
    }
}

impl From<CommitError> for ApiError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Refused(why) if Catalog::is_stale(&why) => {
                Self::new(StatusCode::CONFLICT, "conflict", why)
            }
            CommitError::Refused(why) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", why),
            CommitError::NoQuorum(why) => Self::new(StatusCode::SERVICE_UNAVAILABLE, "no-quorum", why),
            CommitError::NotDurable(why) => Self::new(StatusCode::SERVICE_UNAVAILABLE, "not-durable", why),
            CommitError::Unknown(why) => Self::new(StatusCode::SERVICE_UNAVAILABLE, "unknown", why),
            CommitError::Unavailable(why) => ControlError::Unavailable(why).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_change_finishes_after_its_client_has_gone() {
        let operations = Operations::new(TaskTracker::new(), CancellationToken::new());
        let (finish, finished) = oneshot::channel();
        let change = async {
            tokio::task::yield_now().await;
            Ok(finish.send(()))
        };
        assert!(operations.commit(SET_TIMEOUT, change).now_or_never().is_none());
        finished.await.expect("the change ran to its end");
    }

    #[tokio::test]
    async fn abandoned_changes_count_against_the_limit_and_end_at_shutdown() {
        let operations = Operations::new(TaskTracker::new(), CancellationToken::new());
        let endless = || operations.commit::<()>(SET_TIMEOUT, pending()).boxed();
        let mut waiting = endless();
        assert!((&mut waiting).now_or_never().is_none());
        assert!((1..OPERATIONS_MAX).all(|_| endless().now_or_never().is_none()));
        assert_eq!(endless().await.unwrap_err().code, "unavailable");
        operations.stop.cancel();
        assert_eq!(waiting.await.unwrap_err().code, "unknown");
        operations.tasks.close();
        operations.tasks.wait().await;
        assert_eq!(operations.commit(SET_TIMEOUT, ready(Ok(()))).await.unwrap_err().code, "unavailable");
    }
}
