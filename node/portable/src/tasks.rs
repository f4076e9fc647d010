//! Starts tasks through a box, so that tokio's code for a task is compiled once and not again for each kind of work.
//!
//! A task that must run until it is stopped has a name. If it returns or panics earlier, its node's [`Supervisor`] reports that.

use std::{any::Any, collections::BTreeMap, panic::AssertUnwindSafe, pin::Pin, sync::Arc};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Either, OptionFuture},
};
use parking_lot::Mutex;
use starling_proto::problem::Problem;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::simulation::{host, hosted};

tokio::task_local! {
    static SUPERVISOR: Supervisor;
}

/// An owner of tasks whose results nobody reads.
pub trait Tasks: Sized {
    fn start_boxed(self, task: BoxFuture<'static, ()>);

    fn start(self, task: impl Future + Send + 'static) {
        self.start_boxed(Box::pin(task.map(drop)));
    }

    /// Drops the task at its next wait once `stop` is cancelled.
    fn start_until(self, stop: &CancellationToken, task: impl Future + Send + 'static) {
        self.start_boxed(until(stop, Box::pin(task.map(drop))));
    }

    /// Like [`start_until`](Self::start_until), for a task whose earlier end is a problem.
    fn keep_until(self, name: &'static str, stop: &CancellationToken, task: impl Future + Send + 'static) {
        self.start_boxed(named(name, stop, until(stop, Box::pin(task.map(drop)))));
    }

    /// Starts a task that watches `stop` itself, and whose earlier end is a problem.
    fn keep(self, name: &'static str, stop: &CancellationToken, task: impl Future + Send + 'static) {
        self.start_boxed(named(name, stop, Box::pin(task.map(drop))));
    }
}

impl Tasks for &TaskTracker {
    fn start_boxed(self, task: BoxFuture<'static, ()>) {
        self.spawn(hosted(task));
    }
}

impl Tasks for &mut JoinSet<()> {
    fn start_boxed(self, task: BoxFuture<'static, ()>) {
        self.spawn(hosted(task));
    }
}

/// The named tasks of one node that ended early. It covers those that start in its scope, and those that they start.
#[derive(Clone, Default)]
pub struct Supervisor(Arc<Mutex<BTreeMap<&'static str, Vec<CancellationToken>>>>);

impl Supervisor {
    /// The supervisor of the calling task. Outside any scope, it is a new one.
    pub fn current() -> Self {
        SUPERVISOR.try_with(Self::clone).unwrap_or_default()
    }

    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        SUPERVISOR.scope(self, work)
    }

    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        SUPERVISOR.sync_scope(self.clone(), work)
    }

    /// A task is no longer missed once it would have been stopped, as when a reload replaces it.
    pub fn diagnosis(&self) -> Vec<Problem> {
        let problem = |name| {
            let remedy = "restart the node, and report the error in its log";
            Problem::failure("TaskEnded", format!("the background task `{name}` has ended"), remedy)
        };
        let ended = self.0.lock();
        let missed = ended.iter().filter(|(_, stops)| stops.iter().any(|stop| !stop.is_cancelled()));
        missed.map(|(name, _)| problem(*name)).collect()
    }
}

/// Reports a task that ends before `stop` is cancelled.
pub fn named(
    name: &'static str,
    stop: &CancellationToken,
    task: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let (supervisor, stop) = (Supervisor::current(), stop.clone());
    Box::pin(supervisor.clone().scope(async move {
        let has_panicked = AssertUnwindSafe(task).catch_unwind().await.is_err();
        if !stop.is_cancelled() {
            tracing::error!(task = name, has_panicked, "a background task has ended early");
            let mut ended = supervisor.0.lock();
            let stops = ended.entry(name).or_default();
            stops.retain(|stop| !stop.is_cancelled());
            stops.push(stop);
        }
    }))
}

/// Boxes a large future without copying it.
///
/// `Box::pin` makes a future on the stack and copies all of it, although only its arguments are set before the first poll. This
/// function allocates first, so the compiler writes just those.
#[inline(always)]
pub fn pin_in_place<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}

fn until(stop: &CancellationToken, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    Box::pin(stop.clone().run_until_cancelled_owned(task).map(drop))
}

/// Starts `work` at once on a thread that may block. It goes on if the future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, JoinError>> {
    outcome(spawn_boxed(Box::new(|| Box::new(work()))))
}

/// The same for work that syncs the disk, and then publishes that itself. A simulation lets the time of the sync pass first.
pub fn spawn_syncing<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, JoinError>> {
    outcome(spawn_boxed_syncing(Box::new(|| Box::new(work()))))
}

type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;
type Started =
    Either<JoinHandle<Box<dyn Any + Send>>, BoxFuture<'static, Result<Box<dyn Any + Send>, JoinError>>>;

fn outcome<T: Send + 'static>(task: Started) -> BoxFuture<'static, Result<T, JoinError>> {
    Box::pin(async { Ok(*task.await?.downcast().expect("the work returns this type")) })
}

fn spawn_boxed(work: Work) -> Started {
    let Some(host) = host() else { return Either::Left(tokio::task::spawn_blocking(work)) };
    let syncs = host.syncs();
    let done = work();
    let sync = (host.syncs() > syncs).then(|| host.sync());
    Either::Right(Box::pin(OptionFuture::from(sync).map(|_| Ok(done))))
}

#[expect(clippy::disallowed_methods, reason = "it stands for a thread, which nobody can stop either")]
fn spawn_boxed_syncing(work: Work) -> Started {
    match host() {
        Some(host) => Either::Left(tokio::spawn(hosted(host.sync().map(|()| work())))),
        None => spawn_boxed(work),
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_stop_drops_a_waiting_task_before_its_tracker_is_done() {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let (held, mut dropped) = oneshot::channel::<()>();
        tasks.start_until(&stop, pending().map(|()| held));
        tasks.close();
        assert_eq!(tasks.len(), 1);
        stop.cancel();
        tasks.wait().await;
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[tokio::test]
    async fn a_named_task_that_ends_early_is_a_problem_of_its_own_node() {
        let (tasks, stop, stopped) = (TaskTracker::new(), CancellationToken::new(), CancellationToken::new());
        let (own, other) = (Supervisor::default(), Supervisor::default());
        let (inner, inner_stop) = (tasks.clone(), stop.clone());
        own.enter(|| {
            tasks.keep_until("parent", &stop, async move {
                inner.keep("child", &inner_stop, async { panic!("expected") });
            });
        });
        other.enter(|| tasks.keep_until("sound", &stopped, pending::<()>()));
        stopped.cancel();
        tasks.close();
        tasks.wait().await;
        let texts: Vec<_> = own.diagnosis().into_iter().map(|problem| problem.text).collect();
        assert_eq!(texts, ["child", "parent"].map(|name| format!("the background task `{name}` has ended")));
        assert_eq!(other.diagnosis(), []);
        stop.cancel();
        assert_eq!(own.diagnosis(), []);
    }

    #[tokio::test]
    async fn blocking_work_runs_without_a_waiter_and_reports_its_result_or_panic() {
        let (sender, ran) = oneshot::channel();
        drop(spawn_blocking(|| sender.send(())));
        assert_eq!(ran.await, Ok(()));
        assert_eq!(spawn_blocking(|| "done").await.ok(), Some("done"));
        assert!(spawn_blocking::<()>(|| panic!("expected")).await.is_err_and(|error| error.is_panic()));
    }
}
