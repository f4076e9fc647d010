//! Starts tasks through a box, so that tokio's code for a task is compiled once and not again for each kind of work.

use std::any::Any;

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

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
}

impl Tasks for &TaskTracker {
    fn start_boxed(self, task: BoxFuture<'static, ()>) {
        self.spawn(task);
    }
}

impl Tasks for &mut JoinSet<()> {
    fn start_boxed(self, task: BoxFuture<'static, ()>) {
        self.spawn(task);
    }
}

fn until(stop: &CancellationToken, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    Box::pin(stop.clone().run_until_cancelled_owned(task).map(drop))
}

/// Starts `work` at once on a thread that may block. It goes on if the future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, JoinError>> {
    let task = spawn_boxed(Box::new(|| Box::new(work())));
    Box::pin(async { Ok(*task.await?.downcast().expect("the work returns this type")) })
}

fn spawn_boxed(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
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
    async fn blocking_work_runs_without_a_waiter_and_reports_its_result_or_panic() {
        let (sender, ran) = oneshot::channel();
        drop(spawn_blocking(|| sender.send(())));
        assert_eq!(ran.await, Ok(()));
        assert_eq!(spawn_blocking(|| "done").await.ok(), Some("done"));
        assert!(spawn_blocking::<()>(|| panic!("expected")).await.is_err_and(|error| error.is_panic()));
    }
}
