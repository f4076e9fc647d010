//! Keeps the calls of Raft, leases, purges and failure detection apart from the work for clients.
//!
//! These calls have their own runtime, queue and TCP connections. An inbound connection starts on that runtime, and moves
//! to that of the clients for good with its first other request.
//!
//! A saturated node thus stays a member. So that its peers need not wait for it, the control plane refuses their fetches
//! while the clients' runtime is too far behind to accept them in time.

use std::{pin::pin, sync::atomic::Ordering::Relaxed};

use starling_base::clock::next_tick;
use starling_proto::wire::Class;
use tokio::{
    runtime::{EnterGuard, Handle},
    sync::mpsc,
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Inner,
    events::{CALLS_MAX, IncomingCall},
};

/// Where a link handles the calls whose timing holds the mesh together.
#[derive(Clone)]
pub struct ControlPlane {
    pub(super) runtime: Handle,
    pub(super) clients: Handle,
    pub(super) calls: mpsc::Sender<IncomingCall>,
}

impl ControlPlane {
    /// Also returns the queue of these calls. Everything else stays on the caller's runtime.
    pub fn new(runtime: Handle) -> (Self, mpsc::Receiver<IncomingCall>) {
        let (calls, queue) = mpsc::channel(CALLS_MAX);
        (Self { runtime, clients: Handle::current(), calls }, queue)
    }

    /// Sockets and tasks that are made under this guard belong to the control plane.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }
}

impl Inner {
    /// Keeps `is_behind` current. A fetch needs two turns of the clients' runtime to be acknowledged.
    pub(super) async fn watch_clients(&self) {
        let Some(control) = &self.control else { return };
        let turn_max = self.settings.ack_timeout / 2;
        loop {
            let mut turn = pin!(run_on(&control.clients, async {}));
            let is_behind = timeout(turn_max, &mut turn).await.is_err();
            self.is_behind.store(is_behind, Relaxed);
            if is_behind { turn.await } else { next_tick(turn_max).await }
        }
    }

    /// The control plane, if it carries calls of this class.
    pub(super) fn control_of(&self, class: Class) -> Option<&ControlPlane> {
        self.control.as_ref().filter(|_| class != Class::Visitor)
    }
}

/// Runs `work` on another runtime as a part of the calling task: it ends with that task, and passes a panic on.
pub(super) async fn run_on(runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
    if let Err(error) = AbortOnDropHandle::new(runtime.spawn(work)).await
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}
