//! Builds the parts of a node bottom-up, and drains them top-down. The logic lives in those parts.
//!
//! ```text
//! build:  store → listeners → mesh (open) → purges → buckets → edge → routing → admin → mesh (start) → serve
//! drain:  not ready → routes, vote → accepted purges → gossip → front → edge → Raft → link → store → admin → logs
//! ```

mod admin;
mod applied;
mod buckets;
mod calls;
mod certificates;
mod clients;
mod connectors;
mod control;
mod core;
mod joining;
mod listeners;
mod process;
mod public;
mod reload;
mod settings;
mod steering;
#[cfg(test)]
mod tests;
mod tokens;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::OptionFuture};
use starling_analytics::Analytics;
use starling_base::{
    access_log::AccessLog,
    clock::Clock,
    tasks::{Supervisor, named, spawn_blocking},
};
use starling_rocksdb::formats;
use starling_state::services;
use starling_store::Store;
use tokio::task::JoinHandle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::{applied::Applied, settings::Settings};
use self::{
    calls::Calls,
    core::Core,
    listeners::Listeners,
    reload::{Reload, Started},
};
pub use self::{
    listeners::Addresses,
    process::{run, run_on},
};
use crate::{
    config::{self, Config},
    routing::{Announcers, Routing},
};

/// Each log gets this long to be flushed at shutdown.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// Functions get this long for their work after a response.
const FUNCTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// The bound on all steps of a shutdown that do not wait for traffic.
const END_LIMIT: Duration = Duration::from_secs(30);

/// A running node. Several can run in one process, because they share no state.
///
/// End it with [`stop`](Self::stop). If it is dropped instead, it runs as long as its runtime.
pub struct Running {
    pub(crate) core: Core,
    addresses: Addresses,
    reload: Arc<Reload>,
    routing: Routing,
    analytics: Analytics,
    drain_timeout: Duration,
    front: JoinHandle<()>,
    stop_front: CancellationToken,
    admin: JoinHandle<()>,
    stop_admin: CancellationToken,
}

impl Running {
    /// Starts a node. On return it serves requests and is joining the mesh. An error leaves nothing open.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        Self::start_from(config, None).await
    }

    async fn start_from(config: Config, sources: Option<Started>) -> anyhow::Result<Self> {
        Supervisor::default().scope(Self::open(config, sources)).await
    }

    async fn open(config: Config, sources: Option<Started>) -> anyhow::Result<Self> {
        let clock = Clock::start();
        let access_log = AccessLog::open(&config.log.access)?;
        formats::check(&config.store.dir)?;
        let store = Store::open_with(config.store.clone(), config.disks.clone(), clock.now_ms()).await?;
        if let Err(error) = formats::note(&config.store.dir) {
            // Only earlier releases need the file.
            tracing::warn!(%error, "the release could not be recorded in the data directory");
        }
        let node = Self::build(config, sources, clock, access_log, store.clone()).await;
        if node.is_err() {
            store.close().await;
        }
        node
    }

    async fn build(
        mut config: Config,
        sources: Option<Started>,
        clock: Clock,
        access_log: AccessLog,
        store: Store,
    ) -> anyhow::Result<Self> {
        let lifetime_max_ms = config.store.object_lifetime_max_ms;
        let identity = crate::mesh::identity(&config.node, config.mesh.as_ref())?;
        let mut listeners = Listeners::bind(&config, &identity, sources.is_some())?;
        let admin_addresses = listeners.admin.addresses();
        let parse = move |name: &str, text: &str| {
            config::parse_service(name, text, lifetime_max_ms)
                .map(|service| starling_admin::admin::connect_dashboard(service, &admin_addresses))
                .map_err(|error| error.to_string())
        };
        let (services, reconciler) =
            services::begin(config.take_services(), Box::new(parse), store.catalog())?;
        let tasks = TaskTracker::new();
        let announcers = Announcers::bind(config.anycast.clone(), config.dns.clone(), clock, &tasks)?;
        let acme = certificates::open(&config, clock, announcers.dns_server())?;
        // This is the last step that can fail, so `stop` ends every task that starts from here on.
        let (core, unstarted) =
            Core::open(&config, identity, clock, access_log, store, tasks, (services, reconciler.views()))
                .await?;

        let congestion = config.machine.tcp_congestion.as_deref();
        crate::congestion::apply(congestion, &listeners.front, core.link().as_ref());
        let local = core.start_health(&config, announcers.driver());
        public::start(&core, &config, &listeners);
        let view = core.view(Arc::clone(&local));
        let connectors = connectors::start(&core, &view, &mut listeners.front);
        let routing = core.start_routing(announcers.at(core.public.clone()), &view, &listeners);
        clients::start(&core, &view, listeners.front.counters(), &routing.dns_server());
        let analytics = core.start_analytics(&config, &view);
        steering::start(&core, &view, &analytics, &routing.dns_server());
        let forwarder = core.start_forwarder(&config, &view);
        let settings =
            Settings::start(&config, &core, &view, (routing.reloader(), acme.clone(), forwarder.clone()))
                .await;
        let standing = joining::start(&core, &config, sources.as_ref().map(|(sources, _)| sources)).await;
        let reload = Arc::new(Reload::new(sources, &core, &listeners, &reconciler, &acme, settings));
        let deps = admin::Deps {
            config: &config,
            core: &core,
            listeners: &listeners,
            reconciler: &reconciler,
            routing: &routing,
            analytics: &analytics,
            acme: &acme,
            forwarder: &forwarder,
            connectors: &connectors,
            reload: &reload,
            standing: standing.as_ref(),
        };
        core.start_followers(Arc::clone(&view));
        let admin_state = deps.admin_state(view);
        core.start_services(reconciler, lifetime_max_ms);
        core.start_admin_tasks(&admin_state, &routing);
        if let Some((mesh, unstarted)) = core.mesh.as_ref().zip(unstarted) {
            let calls = Calls::new(&core, mesh, &config, &acme, &analytics, &admin_state);
            mesh.start(unstarted, local, core.on_fetch(), calls.into_handler());
            if let Some(roster) = core.roster.clone() {
                mesh.keep_while_member("roster", roster.run());
            }
        }

        let addresses = listeners.addresses(core.public.borrow().clone(), core.mesh.as_ref());
        let Listeners { front, mut admin, .. } = listeners;
        admin.use_tokens(core.tokens.clone());
        core.edge.answer_challenges(Box::new(acme.answerer()));
        let (stop_front, stop_admin) = (CancellationToken::new(), CancellationToken::new());
        let front = front.run(core.edge.clone(), stop_front.clone());
        let front = front.map(|drained| tracing::info!(?drained, "all client connections are closed"));
        let admin = admin.run(admin_state, stop_admin.clone());
        Ok(Self {
            front: core.tasks.spawn(named("client listeners", &stop_front, front.boxed())),
            admin: core.tasks.spawn(named("admin API", &stop_admin, admin.boxed())),
            drain_timeout: config.front.limits.drain_timeout,
            core,
            addresses,
            reload,
            routing,
            analytics,
            stop_front,
            stop_admin,
        })
    }

    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Reloads the configuration and the certificates, and reopens the access log.
    pub async fn reload(&self) {
        // The reload logs its own result.
        if Arc::clone(&self.reload).run().await.is_ok() {
            self.core.audit.record_own("reload", None, "by a signal".to_owned());
        }
    }

    /// The longest that [`stop`](Self::stop) takes.
    fn stop_limit(&self) -> Duration {
        self.routing.stop_limit().max(starling_cluster::region::RESIGN_TIMEOUT)
            + 2 * self.drain_timeout
            + starling_bucket::HAND_OVER_TIMEOUT
            + END_LIMIT
    }

    /// Drains and stops the node. Requests get the drain timeout to finish, and no task outlives this call.
    pub async fn stop(self) {
        let core = self.core;
        tracing::info!("draining");
        core.draining.send_replace(true);
        core.edge.flush_writes().await;
        let resign = OptionFuture::from(core.mesh.as_ref().map(|mesh| mesh.replication.group.resign()));
        tokio::join!(self.routing.leave(), resign);
        core.ending.send_replace(true);
        core.buckets.hand_over().await;
        core.telemetry.step_down();
        core.purges.close().await;
        if let Some(mesh) = &core.mesh {
            mesh.leave().await;
        }
        self.stop_front.cancel();
        // The task reports its own failure.
        let _ = self.front.await;
        self.routing.end();
        core.functions.drain(FUNCTIONS_TIMEOUT).await;
        core.stop.cancel();
        if let Some(mesh) = &core.mesh {
            mesh.refuse();
        }
        core.edge.drain(self.drain_timeout).await;
        self.analytics.close().await;
        if let Some(mesh) = core.mesh {
            mesh.close().await;
        }
        // The spool lies in the data directory, which the store keeps locked.
        let _ = tokio::time::timeout(LOG_TIMEOUT, core.telemetry.close()).await;
        core.audit.flush().await;
        core.store.close().await;
        self.stop_admin.cancel();
        // An error of the admin API no longer matters.
        let _ = self.admin.await;
        core.tasks.close();
        core.tasks.wait().await;
        let access_log = core.access_log;
        // The log reports its own flush errors. A hung disk may block the flush for ever.
        let closing = spawn_blocking(move || access_log.close());
        let _ = tokio::time::timeout(LOG_TIMEOUT, closing).await;
    }
}
