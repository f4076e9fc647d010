//! The two ends of a node: it stops, or it hands over to another process and finishes its responses beside that one.

use std::{io, path::PathBuf, time::Duration};

use futures_util::{FutureExt, future::OptionFuture};
use starling_base::{listen::PassedSocket, tasks::spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Running, core::Core, late_requests, listeners::Sockets};
use crate::restart::former;

/// Each log gets this long to be flushed at shutdown.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// Functions get this long for their work after a response.
const FUNCTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// The bound on all steps of a shutdown that do not wait for traffic.
const END_LIMIT: Duration = Duration::from_secs(30);
/// The node stays a member for this long after its listeners close, so that the requests that were on their way are still hits.
const LAST_REQUESTS: Duration = Duration::from_millis(150);
/// Short requests get this long to end with the cache and the analytics still open. New clients wait meanwhile.
const SHORT_REQUESTS: Duration = Duration::from_millis(300);
/// A hand-over waits this long for background tasks, which may hold ports.
const TASKS_TIMEOUT: Duration = Duration::from_secs(5);

impl Running {
    /// The longest that [`stop`](Self::stop) takes.
    pub(super) fn stop_limit(&self) -> Duration {
        self.routing.stop_limit().max(starling_cluster::region::RESIGN_TIMEOUT)
            + 2 * self.drain_timeout
            + starling_bucket::HAND_OVER_TIMEOUT
            + END_LIMIT
    }

    /// Drains and stops the node. Requests get the drain timeout to finish, and no task outlives this call.
    pub async fn stop(mut self) {
        tracing::info!("draining");
        self.withdraw().await;
        let mut core = self.core;
        core.step_down().await;
        if let Some(mesh) = &core.mesh {
            let replicator = mesh.replication.replicator.clone();
            core.edge.check_services_with(late_requests::ask_peers(replicator, core.records.clone()));
        }
        self.stop_front.cancel();
        // The task reports its own failure.
        let is_drained = timeout(LAST_REQUESTS, &mut self.front).await.is_ok();
        core.leave_mesh().await;
        if !is_drained {
            let _ = self.front.await;
        }
        self.routing.end();
        core.functions.drain(FUNCTIONS_TIMEOUT).await;
        core.stop_background();
        core.stop_responses.cancel();
        core.edge.drain(self.drain_timeout).await;
        self.analytics.close().await;
        if let Some(mesh) = core.mesh.take() {
            mesh.close().await;
        }
        core.flush_logs().await;
        core.store.close().await;
        self.stop_admin.cancel();
        // An error of the admin API no longer matters.
        let _ = self.admin.await;
        core.end().await;
    }

    /// The sockets that a successor adopts, in the order in which its listeners ask for them.
    pub(super) fn copy_sockets(&self) -> io::Result<Vec<PassedSocket>> {
        let of_link = self.core.link().and_then(|link| link.copy_quic_socket().transpose());
        let own = self.sockets.clients.iter().chain(&self.sockets.others);
        let copy = |own: &PassedSocket| PassedSocket::copy(own.address, &own.socket);
        own.map(copy).chain(of_link).chain(self.sockets.flows.iter().map(copy)).collect()
    }

    /// Gives up all that only one process can have: the node's place in the mesh, its ports and its data directory.
    /// [`retire`](Self::retire) must follow.
    pub(super) async fn hand_over(&mut self, data: PathBuf) {
        tracing::info!("handing over to a new process");
        self.withdraw().await;
        // From here on a purge waits in the listener for the next process.
        self.stop_admin.cancel();
        let _ = (&mut self.admin).await;
        let core = &self.core;
        core.edge.check_services_with(late_requests::ask_successor(data.clone(), core.records.clone()));
        let tasks = core.response_tasks.clone();
        core.edge.pass_writes_on(Box::new(move |write| {
            tasks.spawn(former::send(data.clone(), write)).map(drop).boxed()
        }));
        core.edge.flush_writes().await;
        core.step_down().await;
        self.overlap.begin();
        self.stop_front.cancel();
        let leave = async {
            sleep(LAST_REQUESTS).await;
            core.leave_mesh().await;
        };
        tokio::join!(leave, sleep(SHORT_REQUESTS));
        core.stop_background();
        let mesh = async {
            self.analytics.clone().close().await;
            OptionFuture::from(core.mesh.as_ref().map(|mesh| mesh.hand_over())).await
        };
        tokio::join!(mesh, core.flush_logs());
        core.store.hand_over().await;
        // A node without a mesh knows every purge until here.
        core.trust.leave();
        self.routing.end();
        core.tasks.close();
        if timeout(TASKS_TIMEOUT, core.tasks.wait()).await.is_err() {
            tracing::warn!(tasks = core.tasks.len(), "background tasks have not ended before the hand-over");
        }
    }

    /// Finishes the responses to clients and peers within `limit`, or within the drain timeout once the process is `stopping`.
    pub(super) async fn retire(self, limit: Duration, stopping: CancellationToken) {
        let Self { mut core, front, overlap, drain_timeout, .. } = self;
        let link = core.link();
        let cut_off = async {
            let stopped = async {
                stopping.cancelled().await;
                sleep(drain_timeout).await;
            };
            let _ = timeout(limit, stopped).await;
            tracing::warn!("the former process breaks off the responses that it has not finished");
            overlap.end();
            if let Some(link) = &link {
                link.overlap().end();
            }
            std::future::pending().await
        };
        let peers = OptionFuture::from(core.mesh.take().map(|mesh| mesh.close()));
        tokio::select! {
            _ = futures_util::future::join(front, peers) => {}
            () = cut_off => {}
        }
        core.functions.drain(FUNCTIONS_TIMEOUT).await;
        core.stop_responses.cancel();
        // Nobody could read what a fill still brings.
        core.edge.drain(Duration::ZERO).await;
        core.end().await;
        tracing::info!("the former process has finished its responses");
    }

    /// Moves the traffic, the vote and pushed content away, while the node still serves.
    async fn withdraw(&mut self) {
        // The copies would keep the listeners open.
        self.sockets = Sockets::default();
        self.moved.release_listeners();
        let core = &self.core;
        core.draining.send_replace(true);
        core.edge.flush_writes().await;
        let resign = OptionFuture::from(core.mesh.as_ref().map(|mesh| mesh.replication.group.resign()));
        tokio::join!(self.routing.leave(), resign);
        core.ending.send_replace(true);
        core.buckets.hand_over().await;
    }
}

impl Core {
    async fn step_down(&self) {
        self.telemetry.step_down();
        self.purges.close().await;
        if let Some(mesh) = &self.mesh {
            mesh.step_down().await;
        }
    }

    async fn leave_mesh(&self) {
        if let Some(mesh) = &self.mesh {
            mesh.depart().await;
        }
    }

    fn stop_background(&self) {
        self.stop.cancel();
        if let Some(mesh) = &self.mesh {
            mesh.refuse();
        }
    }

    /// The spool lies in the data directory, so the store must still have that locked.
    async fn flush_logs(&self) {
        let _ = timeout(LOG_TIMEOUT, self.telemetry.close()).await;
        self.audit.flush().await;
    }

    async fn end(self) {
        for tasks in [&self.tasks, &self.response_tasks] {
            tasks.close();
            tasks.wait().await;
        }
        let access_log = self.access_log;
        // The log reports its own flush errors. A hung disk may block the flush for ever.
        let _ = timeout(LOG_TIMEOUT, spawn_blocking(move || access_log.close())).await;
    }
}
