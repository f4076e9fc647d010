//! The one file that knows every room: it builds them bottom-up, owns their tasks, and drains them top-down.
//!
//! ```text
//! build:  store → listeners, doors → identity → link → gossip → group, spread, fence → edge → routes → front, admin
//! drain:  not ready → routes (withdrawn, and traffic gone) → accepted purges → group (hand leadership over) → gossip (leave the ring) → front (finish what
//!         is under way) → edge (finish fills, and what peers asked) → group → link → store → admin → logs
//! ```

mod buckets;
mod calls;
mod commands;
mod process;
mod reload;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context;
use http::HeaderMap;
use starling_proto::{Key, cache::key::primary_key, members::View, traffic::PopName};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::process::run;
use self::{calls::Calls, commands::Commands, reload::Reload};
use crate::{
    access_log::AccessLog,
    acme::ChallengeResponder,
    admin::{Admin, AdminState, CommandError, TargetUrl},
    analytics::{self, Analytics},
    bucket::{self, Buckets},
    certificates::CertificateManager,
    clock::Clock,
    config::{self, Config, Sources},
    edge::{Edge, EdgeParts, MeshParts},
    formats,
    front::{self, Certificates, Drained, Front},
    gossip::ReadLocal,
    health::{NodeStats, QueueDelay},
    link::LinkMetrics,
    mesh::{self, Mesh},
    metrics::{self, Metrics},
    process::service_manager,
    purges::{self, Purges},
    records::Records,
    routing::{Announcers, Deps, Routing},
    services::{self, limits},
    status::{self, MeshReporter, Reporter},
    store::Store,
    telemetry::{self, NodeLabels, Telemetry},
    tokens::{IssuedTokens, Tokens},
    tracer::Tracer,
    trust::Trust,
};

/// Commands of the admin API that may wait to be taken.
const COMMANDS_MAX: usize = 1_024;
/// Longest wait for the access log to be written at the end.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest that all but the traffic takes at the end: the mesh, newcomers, the store, the logs, a disk that hangs.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Where a node listens, with the ports that the system chose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// Cleartext, for clients.
    pub http: Vec<SocketAddr>,
    /// TLS, for clients.
    pub https: Vec<SocketAddr>,
    /// For operators.
    pub admin: Vec<SocketAddr>,
    /// For other nodes; none when it stands alone.
    pub mesh: Option<SocketAddr>,
    /// For DNS queries, over UDP and TCP.
    pub dns: Vec<SocketAddr>,
}

/// What a node was started with: its sources, and what they said that only a start takes over.
type Started = (Sources, BTreeMap<&'static str, String>);

/// A node at work. There may be several in one process: none has anything that is not its own.
///
/// It is to be ended by [`stop`](Self::stop); dropped, it goes on for as long as its runtime.
pub struct Running {
    addresses: Addresses,
    store: Store,
    edge: Edge,
    mesh: Option<Mesh>,
    pub(crate) purges: Purges,
    reload: Arc<Reload>,
    access_log: AccessLog,
    telemetry: Telemetry,
    routing: Routing,
    analytics: Analytics,
    draining: watch::Sender<bool>,
    ending: watch::Sender<bool>,
    drain_timeout: Duration,
    front: JoinHandle<Drained>,
    stop_front: CancellationToken,
    admin: JoinHandle<()>,
    stop_admin: CancellationToken,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Running {
    /// Starts a node: when this returns it listens, answers, and is on its way into the mesh. On an error what
    /// was opened is closed.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        Self::start_from(config, None).await
    }

    async fn start_from(config: Config, sources: Option<Started>) -> anyhow::Result<Self> {
        let clock = Clock::start();
        let access_log = AccessLog::open(&config.log.access)?;
        formats::check(&config.store.dir)?;
        let store = Store::open(config.store.clone(), clock.now_ms()).await?;
        if let Err(error) = formats::note(&config.store.dir) {
            // It is looked at by earlier releases alone.
            tracing::warn!(%error, "the release could not be recorded in the data directory");
        }
        let node = Self::build((config, sources), clock, access_log, store.clone()).await;
        if node.is_err() {
            store.close().await;
        }
        node
    }

    async fn build(
        (config, sources): (Config, Option<Started>),
        clock: Clock,
        access_log: AccessLog,
        store: Store,
    ) -> anyhow::Result<Self> {
        let drain_timeout = config.front.limits.drain_timeout;
        let lifetime_max_ms = config.store.object_lifetime_max_ms;
        let parse = move |name: &str, text: &str| {
            config::parse_service(name, text, lifetime_max_ms).map_err(|error| error.to_string())
        };
        let (services, reconciler) = services::begin(config.services, Box::new(parse), store.catalog())?;
        let listeners_http = config.front.http.len();
        let managed = config.front.managed.clone();
        let (orders, secret) = (config.acme.is_some(), config.front.secret.clone());
        let mut front = Front::bind(config.front)?;
        if sources.is_some() {
            // It is the node of this process, of which alone the service manager knows.
            service_manager::keep_listeners(&mut front);
        }
        let mut admin = Admin::bind(config.admin.clone())?;
        let mut admin_certificates = Certificates::default();
        if let Some(pair) = config.admin_certificate {
            let (acceptor, certificates) =
                front::acceptor(pair).context("the admin API has no certificate")?;
            admin.speak_tls(acceptor);
            admin_certificates = certificates;
        }
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let unless_started = stop.clone().drop_guard();
        let announcers = Announcers::open(config.anycast, config.dns.as_ref(), clock, &tasks)?;
        let (data, shown) = (&config.node.data, Arc::clone(&managed));
        let certificate_manager =
            CertificateManager::open(config.acme, data, clock, shown, secret.clone(), announcers.names())?;
        let acme = certificate_manager.acme.clone();

        let (tracer, node) = (Tracer::default(), config.node.clone());
        let labels = NodeLabels { node: node.name, pop: node.pop, region: node.region };
        let telemetry = Telemetry::new(telemetry::Parts {
            labels: labels.clone(),
            data: node.data,
            log: access_log.clone(),
            tracer: tracer.clone(),
        });

        let identity = mesh::identity(&config.node, config.mesh.as_ref())?;
        // This is the last step that can fail, so `stop` ends every task that starts below.
        let (mesh, unstarted) = match &config.mesh {
            Some(settings) => {
                let parts =
                    mesh::Parts { settings, node: &config.node, identity: &identity, store: &store, clock };
                Some(Mesh::open(parts).await?).unzip()
            }
            None => (None, None),
        };
        let trust = mesh.as_ref().map_or_else(Trust::alone, |mesh| mesh.replication.trust.clone());
        telemetry.configure(&config.telemetry);
        let purges = Purges::new(purges::Parts {
            store: store.clone(),
            clock,
            me: identity.id,
            name: config.node.name.clone(),
            replication: mesh.as_ref().map(|mesh| mesh.replication.clone()),
        });
        let records = Records::new(store.catalog(), identity.id, clock, purges.committer());
        let secret = secret.or_else(|| tokens::default_secret(&identity, config.mesh.as_ref()));
        let tokens = Tokens::new(config.admin.tokens).and(IssuedTokens::new(records.clone(), secret));
        admin.use_tokens(tokens.clone());

        let buckets = Buckets::new(bucket::Parts {
            settings: config.buckets,
            me: buckets::member(identity.id, &config.node),
            clock,
            trust: trust.clone(),
            catalog: store.catalog(),
            stamps: store.stamps(),
            mesh: mesh.as_ref().map(|mesh| (mesh.link.clone(), mesh.gossip.view())),
            host: Arc::new(buckets::BucketHost { services: reconciler.views(), purges: purges.clone() }),
            tasks: tasks.clone(),
            stop: stop.child_token(),
        });
        buckets.start();

        let parts_of_mesh = mesh.as_ref().zip(config.mesh.as_ref()).map(|(mesh, settings)| MeshParts {
            view: mesh.gossip.view(),
            shields: mesh.shields.clone(),
            peers: Arc::new(mesh.link.clone()),
            settings: settings.edge.clone(),
        });
        let edge = Edge::new(EdgeParts {
            node: config.node.name.clone(),
            store: store.clone(),
            services,
            clock,
            access_log: access_log.clone(),
            tracer,
            purge_guard: tokens::purge_guard(tokens),
            purges: purges.clone(),
            awaits_certificate: Arc::new(move |host| managed.is_awaited(host)),
            trust: trust.clone(),
            mesh: parts_of_mesh,
            buckets: Some(buckets.clone()),
        });
        let forget = limits::forget_deletions(
            store.clone(),
            reconciler.of_file(),
            trust.clone(),
            clock,
            lifetime_max_ms,
        );
        tasks.spawn(stop.child_token().run_until_cancelled_owned(forget));
        let (draining, is_draining) = watch::channel(false);
        let (ending, is_ending) = watch::channel(false);
        let queue_delay = QueueDelay::default();
        tasks.spawn(queue_delay.clone().run(stop.child_token()));
        let stats = NodeStats {
            edge: edge.clone(),
            store: store.clone(),
            memory_bytes_max: config.store.memory_bytes_max,
            draining: is_draining.clone(),
            ending: is_ending,
            trust: trust.clone(),
            clock,
            queue_delay,
            capacity: config.capacity,
            routes: announcers.routes(),
            sampled: Default::default(),
        };
        let local: ReadLocal = Arc::new(move || stats.local());

        let (mine, view_of) = (identity.id, mesh.as_ref().map(|mesh| mesh.gossip.view()));
        let changes = view_of.clone();
        let ticket: reload::RenewTicket = match &mesh {
            Some(mesh) => {
                let (gossip, identity) = (mesh.gossip.clone(), Arc::clone(&identity));
                Box::new(move |file| {
                    let ticket = identity.renewed(file).map_err(|error| error.to_string())?;
                    let gossip = gossip.clone();
                    Ok(Box::new(move || gossip.renew_ticket(ticket)))
                })
            }
            None => Box::new(|_| Ok(Box::new(|| ()))),
        };
        let own = Arc::clone(&local);
        let view: Arc<dyn Fn() -> Arc<View> + Send + Sync> = Arc::new(move || match &view_of {
            Some(view) => Arc::clone(&view.borrow()),
            None => mesh::alone(&identity, own(), clock.now_ms()),
        });
        let analytics = Analytics::new(analytics::Parts {
            dir: config.node.data.join("analytics"),
            edge: edge.clone(),
            store: store.clone(),
            peers: analytics::Peers::new(Arc::clone(&view), mesh.as_ref().map(|mesh| mesh.link.clone())),
            clock,
        });
        let deps = Deps {
            me: mine,
            view: Arc::clone(&view),
            changes,
            edge: edge.clone(),
            clock,
            draining: draining.clone(),
            trust: trust.clone(),
            graceful_close: front.graceful_close(),
            mesh: mesh.as_ref().map(|mesh| (mesh.gossip.clone(), mesh.replication.group.clone())),
        };
        let routing =
            announcers.run(PopName::new(config.node.region.as_str(), config.node.pop.as_str()), deps, &tasks);

        let routes_of = Arc::new(routing.reporter(config.node.name.clone(), clock));
        let adverts_of = Arc::clone(&routes_of);
        let reporter = Reporter {
            labels,
            clock,
            store: store.clone(),
            store_limits: (config.store.memory_bytes_max, config.store.disk_bytes_max),
            edge: edge.clone(),
            services: reconciler.views(),
            certificates: vec![front.certificates(), admin_certificates.clone()],
            acme: acme.clone(),
            telemetry: telemetry.clone(),
            draining: is_draining,
            trust: trust.clone(),
            mesh: mesh.as_ref().zip(config.mesh.as_ref()).map(|(mesh, settings)| MeshReporter {
                address: mesh.addresses.mesh,
                is_open: settings.is_open(),
                view: mesh.gossip.view(),
                group: mesh.replication.group.status(),
                leases: mesh.replication.leases.clone(),
            }),
            routes: routing.routes(),
        };
        let certificates = vec![front.certificates(), admin_certificates.clone()];
        let observe = status::observer(edge.clone(), store.clone(), purges.clone(), certificates.clone());
        let peers =
            telemetry::Peers { view: Arc::clone(&view), link: mesh.as_ref().map(|mesh| mesh.link.clone()) };
        let following = telemetry.start(peers, observe, stop.child_token());
        let alerting = telemetry.clone();
        let mut metrics = Metrics::default();
        metrics.register(metrics::Process::new(&config.node.name, &config.node.pop, &config.node.region));
        metrics.register(store.clone());
        metrics.register(purges.clone());
        metrics.register(buckets.clone());
        metrics.register(edge.clone());
        metrics.register(access_log.clone());
        metrics.register(telemetry.clone());
        metrics.register(front.counters());
        certificates.into_iter().for_each(|set| metrics.register(set));
        metrics.register(orders.then(|| acme.clone()));
        metrics.register(routing.routes());
        metrics.register(routing.bgp());
        metrics.register(routing.dns_counters());
        if let Some(mesh) = &mesh {
            metrics.register(LinkMetrics(mesh.link.clone(), mesh.gossip.view()));
            metrics.register(mesh.gossip.clone());
            metrics.register(mesh.replication.group.clone());
        }
        let targets = reload::Targets {
            services: reconciler.of_file(),
            certificates: front.certificates(),
            admin_certificates,
            acme: acme.clone(),
            ticket,
            access_log: access_log.clone(),
            telemetry: telemetry.clone(),
            routes: routing.reloader(),
        };
        let reload = Arc::new(Reload::new(sources, targets));
        let (command_sender, command_receiver) = mpsc::channel(COMMANDS_MAX);
        let commands = Commands {
            receiver: command_receiver,
            purges: purges.clone(),
            services: Arc::new(reconciler.setter(mine, clock, purges.committer())),
            edge: edge.clone(),
            draining: draining.clone(),
            routes: routing.routes(),
            group: mesh.as_ref().map(|mesh| mesh.replication.group.clone()),
            reload: Arc::clone(&reload),
        };
        let shared_certificates = certificate_manager.shared();
        let certificates =
            certificate_manager.run(reconciler.views(), front.certificates(), mesh.as_ref(), &tasks, &stop);
        let admin_state = AdminState {
            commands: command_sender,
            status: Arc::new(move || reporter.report()),
            services: reconciler.views(),
            check: reconciler.check(),
            follow: Arc::new(move |filter, services| following.follow(filter, services)),
            alerts: Arc::new(move || alerting.alerts()),
            buckets,
            routes: Arc::new(move || routes_of.report()),
            adverts: Arc::new(move || adverts_of.adverts()),
            view,
            key_of: Arc::new({
                let edge = edge.clone();
                move |url| key_of(&edge, url)
            }),
            analytics: Some(analytics.clone()),
            clock,
            metrics: Arc::new(metrics),
            certificates,
        };
        tasks.spawn(reconciler.run(edge.clone(), tasks.clone(), stop.child_token()));
        tasks.spawn(stop.child_token().run_until_cancelled_owned(analytics.clone().run()));
        if let Some((mesh, unstarted)) = mesh.as_ref().zip(unstarted) {
            let calls = Calls {
                prober: mesh.prober.clone(),
                replication: mesh.replication.clone(),
                certificates: shared_certificates,
                telemetry: telemetry.clone(),
                analytics: analytics.clone(),
                admin: admin_state.clone(),
                operator_permits: Semaphore::new(calls::OPERATOR_CALLS_MAX),
                stop_operator: stop.child_token(),
            };
            mesh.start(unstarted, local, edge.clone(), calls.into_handler());
        }
        let all = front.addresses();
        let (http, https) = all.split_at(listeners_http.min(all.len()));
        let addresses = Addresses {
            http: http.to_vec(),
            https: https.to_vec(),
            admin: admin.addresses(),
            mesh: mesh.as_ref().map(|mesh| mesh.listen),
            dns: routing.dns_addresses().to_vec(),
        };
        let (stop_front, stop_admin) = (CancellationToken::new(), CancellationToken::new());
        tasks.spawn(commands.run(stop.child_token()));
        unless_started.disarm();
        Ok(Self {
            addresses,
            front: tasks.spawn(front.run(
                ChallengeResponder { acme: orders.then_some(acme), inner: edge.clone() },
                stop_front.clone(),
            )),
            admin: tasks.spawn(admin.run(admin_state, stop_admin.clone())),
            store,
            edge,
            mesh,
            purges,
            reload,
            access_log,
            telemetry,
            routing,
            analytics,
            draining,
            ending,
            drain_timeout,
            stop_front,
            stop_admin,
            tasks,
            stop,
        })
    }

    /// Where it listens.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Reads the configuration again, and the certificates, and opens the access log anew.
    pub async fn reload(&self) {
        // What came of it is in the log.
        let _ = reload_now(Arc::clone(&self.reload)).await;
    }

    /// The longest that [`stop`](Self::stop) takes.
    fn stop_limit(&self) -> Duration {
        self.routing.stop_limit() + 2 * self.drain_timeout + END_LIMIT
    }

    /// Drains the node and ends it: what is under way is finished within the drain timeout, and nothing of it
    /// is left when this returns.
    pub async fn stop(self) {
        tracing::info!("draining");
        self.draining.send_replace(true);
        self.routing.leave().await;
        self.ending.send_replace(true);
        self.telemetry.step_down();
        self.purges.close().await;
        if let Some(mesh) = &self.mesh {
            mesh.leave().await;
        }
        self.stop_front.cancel();
        match self.front.await {
            Ok(drained) => tracing::info!(?drained, "all client connections are closed"),
            Err(error) => tracing::error!(%error, "the task of the client listeners failed"),
        }
        self.routing.end();
        self.stop.cancel();
        if let Some(mesh) = &self.mesh {
            mesh.refuse();
        }
        self.edge.drain(self.drain_timeout).await;
        self.analytics.close().await;
        if let Some(mesh) = self.mesh {
            mesh.close().await;
        }
        // The spool lies in the data directory, which the store keeps locked.
        let _ = tokio::time::timeout(LOG_TIMEOUT, self.telemetry.close()).await;
        self.store.close().await;
        self.stop_admin.cancel();
        // The admin API only tells of the node: what it lost cannot matter any more.
        let _ = self.admin.await;
        self.tasks.close();
        self.tasks.wait().await;
        let access_log = self.access_log;
        // A log that cannot be flushed has said so itself; a disk that does not answer may never take it.
        let closing = tokio::task::spawn_blocking(move || access_log.close());
        let _ = tokio::time::timeout(LOG_TIMEOUT, closing).await;
    }
}

/// Files are read on the way: it runs where that stops nobody.
async fn reload_now(reload: Arc<Reload>) -> Result<Vec<String>, CommandError> {
    service_manager::reloading();
    let reloaded = tokio::task::spawn_blocking(move || reload.run()).await;
    let reloaded = reloaded.unwrap_or_else(|error| Err(format!("the reload task failed: {error}")));
    match &reloaded {
        Ok(notes) => {
            tracing::info!("the node has reloaded its configuration and reopened the access log");
            notes.iter().for_each(|note| tracing::warn!("{note}"));
        }
        Err(error) => tracing::error!(error, "the reload failed, so all stays as it was"),
    }
    service_manager::ready(match &reloaded {
        Ok(_) => "ready",
        Err(_) => "ready; the last reload failed, the log says why",
    });
    reloaded.map_err(CommandError::Failed)
}

/// The key under which a GET without any fields is stored.
fn key_of(edge: &Edge, url: &TargetUrl) -> Option<Key> {
    let services = edge.services();
    let service = services.for_authority(&url.authority)?;
    let rules = &service.settings.key;
    let (scheme, target) = (&url.scheme, &url.path_and_query);
    Some(primary_key(&service.name, scheme, &url.authority, target, &HeaderMap::new(), rules).key)
}
