//! Builds the parts of a node bottom-up, and drains them top-down. The logic lives in those parts.
//!
//! ```text
//! build:  store → listeners → mesh (open) → purges → buckets → edge → routing → flows → admin → mesh (start) → serve
//! drain:  not ready → routes, vote → accepted purges → listeners → trust, gossip → front → edge → Raft → link → store → admin → logs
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
mod fixed;
mod joining;
mod late_requests;
mod listeners;
mod process;
mod public;
mod reload;
mod settings;
mod shutdown;
mod steering;
#[cfg(test)]
mod tests;
mod tokens;

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use starling_analytics::Analytics;
use starling_base::{
    access_log::AccessLog,
    clock::Clock,
    listen::Overlap,
    tasks::{Supervisor, named},
};
use starling_rocksdb::formats;
use starling_state::services;
use starling_store::Store;
use tokio::task::JoinHandle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::{applied::Applied, core::Core, settings::Settings, tokens::cluster_secret};
use self::{
    calls::Calls,
    listeners::{Listeners, Sockets},
    reload::{Reload, Started},
};
pub use self::{
    listeners::Addresses,
    process::{run, run_command, run_on},
};
use crate::{
    config::{self, Config},
    flows::MovedConnections,
    routing::{Announcers, Routing},
};

/// A running node. Several can run in one process, because they share no state.
///
/// End it with [`stop`](Self::stop). If it is dropped instead, it runs as long as its runtime.
pub struct Running {
    pub(crate) core: Core,
    addresses: Addresses,
    reload: Arc<Reload>,
    routing: Routing,
    moved: MovedConnections,
    analytics: Analytics,
    drain_timeout: Duration,
    sockets: Sockets,
    overlap: Overlap,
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
        let moved = MovedConnections::new(&config, &identity);
        let mut listeners = Listeners::bind(&config, &identity, moved.flows.as_ref(), sources.is_some())?;
        let (mut sockets, overlap) = (listeners.copy_sockets(&config)?, listeners.front.overlap());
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
        sockets.flows = moved.start(&config, &core, &listeners.front, &routing).await;
        clients::start(&core, &view, listeners.front.counters(), &routing.dns_server());
        let analytics = core.start_analytics(&config, &view);
        steering::start(&core, &view, &analytics, &routing.dns_server());
        let forwarder = core.start_forwarder(&config, &view);
        let settings =
            Settings::start(&config, &core, &view, (routing.reloader(), acme.clone(), forwarder.clone()))
                .await;
        let standing = joining::start(&core, &config, sources.as_ref().map(|started| &started.sources)).await;
        let reload = Arc::new(Reload::new(sources, &core, &listeners, &reconciler, &acme, settings));
        let deps = admin::Deps {
            config: &config,
            core: &core,
            listeners: &listeners,
            reconciler: &reconciler,
            routing: &routing,
            moved: &moved,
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
        let guarding = core.edge.clone();
        front.ask_for_certificates(Box::new(move |host| guarding.client_authorities(host)));
        core.edge.answer_challenges(Box::new(acme.answerer()));
        let (stop_front, stop_admin) = (CancellationToken::new(), CancellationToken::new());
        let (edge, stopped) = (core.edge.clone(), stop_front.clone());
        let front = joining::catch_up_briefly(&core, &config).then(|()| front.run(edge, stopped));
        let front = front.map(|drained| tracing::info!(?drained, "all client connections are closed"));
        let admin = admin.run(admin_state, stop_admin.clone());
        Ok(Self {
            front: core.response_tasks.spawn(named("client listeners", &stop_front, front.boxed())),
            admin: core.tasks.spawn(named("admin API", &stop_admin, admin.boxed())),
            drain_timeout: config.front.limits.drain_timeout,
            core,
            addresses,
            sockets,
            overlap,
            reload,
            routing,
            moved,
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
}
