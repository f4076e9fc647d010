//! Builds the modules on the path of a request, and starts the background work around them.

use std::sync::Arc;

use starling_admin::admin::AdminState;
use starling_analytics::{self as analytics, Analytics};
use starling_anycast::Routes;
use starling_base::{
    access_log::AccessLog,
    clock::Clock,
    identity::Identity,
    records::Records,
    tasks::Tasks,
    tokens::{IssuedTokens, Tokens},
    tracer::Tracer,
    trust::Trust,
};
use starling_bucket::{self as bucket, Buckets};
use starling_cluster::{
    gossip::ReadLocal,
    purges::{self, Purges},
    region,
    roster::{self, RosterManager},
};
use starling_edge::{Edge, EdgeParts, MeshParts};
use starling_forward::{self as forward, Forwarder};
use starling_functions::{self as functions, Functions};
use starling_link::{Incoming, Link, rpc::Nodes};
use starling_prefetch::{self as prefetch, Prefetcher};
use starling_proto::{members::View, purge::Region, roster::Public, traffic::PopName};
use starling_relay::{self as relay, Relays};
use starling_service::service::Services;
use starling_state::{
    audit::Audit,
    lists::{GeoFiles, Lists},
    services::{Reconciler, ServiceViews, limits},
};
use starling_store::Store;
use starling_telemetry::{self as telemetry, NodeLabels, Telemetry};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{buckets, listeners::Listeners, tokens};
use crate::{
    config::Config,
    health::{NodeStats, QueueDelay},
    mesh::{self, Mesh, Unstarted},
    routing::{Announcers, Deps, Routing},
};

/// Returns the current view of the mesh. A standalone node sees only itself.
pub type ReadView = Arc<dyn Fn() -> Arc<View> + Send + Sync>;

pub struct Core {
    pub clock: Clock,
    pub identity: Arc<Identity>,
    pub labels: NodeLabels,
    pub access_log: AccessLog,
    pub telemetry: Telemetry,
    pub store: Store,
    pub mesh: Option<Mesh>,
    pub trust: Trust,
    pub purges: Purges,
    pub records: Records,
    pub roster: Option<RosterManager>,
    /// Where visitors reach this node.
    pub public: watch::Sender<Public>,
    /// Whether the node has been ready since its start.
    pub has_started: watch::Sender<bool>,
    pub(crate) admissions: Arc<crate::join::Counters>,
    /// A reload updates it.
    pub services_digest: watch::Sender<u64>,
    pub tokens: Tokens,
    pub audit: Audit,
    pub buckets: Buckets,
    pub edge: Edge,
    pub prefetcher: Prefetcher,
    pub relays: Option<Relays>,
    pub lists: Lists,
    pub(crate) geo_files: GeoFiles,
    pub functions: Functions,
    /// An operator's drain and the shutdown both set this.
    pub draining: watch::Sender<bool>,
    /// The shutdown sets this once the routes are withdrawn.
    pub ending: watch::Sender<bool>,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
    /// The tasks that responses in progress need. Unlike the others, they go on beside a process that has taken over.
    pub response_tasks: TaskTracker,
    pub stop_responses: CancellationToken,
}

impl Core {
    pub(super) async fn open(
        config: &Config,
        identity: Arc<Identity>,
        clock: Clock,
        access_log: AccessLog,
        store: Store,
        tasks: TaskTracker,
        (services, views): (Services, watch::Receiver<Arc<ServiceViews>>),
    ) -> anyhow::Result<(Self, Option<Unstarted>)> {
        let node = &config.node;

        let (mesh, unstarted) = match &config.mesh {
            Some(settings) => {
                let parts = mesh::Parts { settings, node, identity: &identity, store: &store, clock };
                Some(Mesh::open(parts).await?).unzip()
            }
            None => (None, None),
        };
        let (tracer, stop) = (Tracer::default(), CancellationToken::new());
        let (response_tasks, stop_responses) = (TaskTracker::new(), CancellationToken::new());
        let labels =
            NodeLabels { node: node.name.clone(), pop: node.pop.clone(), region: node.region.clone() };
        let telemetry = Telemetry::new(telemetry::Parts {
            labels: labels.clone(),
            data: node.data.clone(),
            log: access_log.clone(),
            tracer: tracer.clone(),
        });
        telemetry.configure_mail(config.mail.clone());
        telemetry.configure(&config.telemetry);

        let trust = mesh.as_ref().map_or_else(Trust::alone, |mesh| mesh.replication.trust.clone());
        let purges = Purges::new(purges::Parts {
            store: store.clone(),
            clock,
            me: identity.id,
            name: node.name.clone(),
            replication: mesh.as_ref().map(|mesh| mesh.replication.clone()),
        });
        let commit = starling_state::shares::within_shares(store.catalog(), purges.committer());
        let records = Records::new(store.catalog(), identity.id, clock, commit);
        let secret = tokens::cluster_secret(config, &identity);
        let tokens = Tokens::new(config.admin.tokens.clone())
            .and(IssuedTokens::new(records.clone(), secret.clone()))
            .trusting(trust.clone());
        let services_digest = watch::Sender::new(config.services_digest);
        let roster = mesh.as_ref().zip(config.mesh.as_ref()).map(|(mesh, settings)| {
            RosterManager::new(roster::Parts {
                replication: mesh.replication.clone(),
                gossip: mesh.gossip.clone(),
                purges: purges.clone(),
                records: records.clone(),
                settings: region::Settings { region: Region::new(&node.region), ..settings.region.clone() },
                seeds: settings.gossip.peers.clone(),
                services: services_digest.subscribe(),
            })
        });

        let buckets = Buckets::new(bucket::Parts {
            settings: config.buckets.clone(),
            me: buckets::member(identity.id, node),
            clock,
            trust: trust.clone(),
            catalog: store.catalog(),
            stamps: store.stamps(),
            mesh: mesh.as_ref().map(|mesh| (mesh.link.clone(), mesh.gossip.view())),
            host: Arc::new(buckets::BucketHost {
                services: views,
                catalog: store.catalog(),
                purges: purges.clone(),
                cache: buckets::shares_disk(&config.buckets.dir, &node.data).then(|| store.clone()),
            }),
            tasks: tasks.clone(),
            stop: stop.child_token(),
        });
        buckets.start();

        let relays = mesh.as_ref().map(|mesh| {
            Relays::start(relay::Parts {
                settings: config.relay.clone(),
                link: mesh.link.clone(),
                view: mesh.gossip.view(),
                shields: mesh.shields.clone(),
                tasks: response_tasks.clone(),
                stop: stop_responses.child_token(),
            })
        });
        let in_mesh = mesh.as_ref().zip(config.mesh.as_ref());
        let parts_of_mesh = in_mesh.zip(relays.clone()).map(|((mesh, settings), relays)| MeshParts {
            view: mesh.gossip.view(),
            shields: mesh.shields.clone(),
            peers: Arc::new(relays),
            notices: purges.notices(),
            settings: settings.edge.clone(),
        });
        let managed = Arc::clone(&config.front.managed);
        let edge = Edge::build(EdgeParts {
            node: node.name.clone(),
            store: store.clone(),
            services,
            clock,
            access_log: access_log.clone(),
            tracer,
            purge_guard: tokens::purge_guard(tokens.clone()),
            purges: purges.clone(),
            awaits_certificate: Arc::new(move |host| managed.is_awaited(host)),
            trust: trust.clone(),
            mesh: parts_of_mesh,
            buckets: Some(buckets.clone()),
        });
        let key = secret.unwrap_or_else(|| tokens::secret_of_members(&identity));
        edge.protect(&key, config.limits.overload);
        purges.hide_urls_with(purges::UrlHiding { has_secret: edge.finder_of_secret_urls(), key });
        edge.cap_output(config.limits.output_rate_max.unwrap_or(0));
        edge.monitor().set_pop(&node.pop);
        let prefetcher = Prefetcher::start(prefetch::Parts {
            settings: config.prefetch.clone(),
            edge: edge.clone(),
            store: store.clone(),
            clock,
            mesh: in_mesh.map(|(mesh, settings)| prefetch::MeshParts {
                link: mesh.link.clone(),
                view: mesh.gossip.view(),
                shields: mesh.shields.clone(),
                shard_bytes: settings.edge.shard_bytes,
            }),
            tasks: tasks.clone(),
            stop: stop.child_token(),
        });
        let audit = Audit::new(node.name.clone(), node.data.join("audit"));
        edge.observe_purges(audit.observe_purges(tokens.clone()));
        let lists = Lists::new(edge.clone(), records.clone(), identity.id, config.lists.clone());
        let nodes = mesh.as_ref().map(|mesh| {
            let view = mesh.gossip.view();
            Nodes { view: Arc::new(move || Arc::clone(&view.borrow())), link: Some(mesh.link.clone()) }
        });
        let geo_files = GeoFiles::new(node.data.clone(), nodes, trust.clone());
        let sets = edge.current_services().firewalls().map(|(_, waf)| waf.rules.clone()).collect();
        edge.firewall().require(sets, records.watch()).await;
        edge.firewall().catch_up(&records).await;
        tasks.keep_until(
            "keys of tokens",
            &stop,
            edge.clone().follow_issuers(config.node.data.join("token-keys")),
        );
        tasks.keep_until("WAF sets", &stop, edge.firewall().clone().follow(records.clone()));
        let parts_of_functions = functions::Parts {
            settings: config.functions.clone(),
            pop: node.pop.clone(),
            store: store.clone(),
            buckets: buckets.clone(),
            records: records.clone(),
            clock,
            tasks: response_tasks.clone(),
            stop: stop_responses.child_token(),
        };
        let functions =
            Functions::with_dir(parts_of_functions, edge.clone(), Some(node.data.join("compiled")));
        let (draining, ending) = Default::default();
        let core = Self {
            clock,
            identity,
            labels,
            access_log,
            telemetry,
            store,
            mesh,
            trust,
            purges,
            records,
            roster,
            public: watch::Sender::default(),
            has_started: watch::Sender::default(),
            admissions: Arc::default(),
            services_digest,
            tokens,
            audit,
            buckets,
            edge,
            prefetcher,
            relays,
            lists,
            geo_files,
            functions,
            draining,
            ending,
            tasks,
            stop,
            response_tasks,
            stop_responses,
        };
        Ok((core, unstarted))
    }

    pub(super) fn start_health(&self, config: &Config, routes: Routes) -> ReadLocal {
        let queue_delay = QueueDelay::default();
        let edge = self.edge.clone();
        let work = move || {
            let counters = edge.counters();
            counters.requests() + counters.body_bytes() + counters.peers.body_bytes.get()
        };
        self.tasks.keep("queue delay", &self.stop, queue_delay.clone().run(work, self.stop.child_token()));
        let stats = NodeStats {
            edge: self.edge.clone(),
            store: self.store.clone(),
            memory_bytes_max: self.store.memory_bytes_max(),
            draining: self.draining.subscribe(),
            ending: self.ending.subscribe(),
            trust: self.trust.clone(),
            clock: self.clock,
            queue_delay,
            capacity: config.capacity,
            routes,
            sampled: Default::default(),
        };
        Arc::new(move || stats.local())
    }

    pub(super) fn view(&self, local: ReadLocal) -> ReadView {
        let (identity, clock) = (Arc::clone(&self.identity), self.clock);
        match self.mesh.as_ref().map(|mesh| mesh.gossip.view()) {
            Some(view) => Arc::new(move || Arc::clone(&view.borrow())),
            None => Arc::new(move || mesh::alone(&identity, local(), clock.now_ms())),
        }
    }

    pub(super) fn start_routing(
        &self,
        announcers: Announcers,
        view: &ReadView,
        listeners: &Listeners,
    ) -> Routing {
        let deps = Deps {
            me: self.identity.id,
            view: Arc::clone(view),
            changes: self.mesh.as_ref().map(|mesh| mesh.gossip.view()),
            edge: self.edge.clone(),
            clock: self.clock,
            draining: self.draining.clone(),
            trust: self.trust.clone(),
            catalog: self.records.watch(),
            graceful_close: listeners.front.graceful_close(),
            mesh: self.mesh.as_ref().map(|mesh| (mesh.gossip.clone(), mesh.replication.group.clone())),
        };
        announcers.run(PopName::new(self.labels.region.as_str(), self.labels.pop.as_str()), deps, &self.tasks)
    }

    pub(super) fn start_analytics(&self, config: &Config, view: &ReadView) -> Analytics {
        let analytics = Analytics::new(analytics::Parts {
            dir: config.node.data.join("analytics"),
            edge: self.edge.clone(),
            store: self.store.clone(),
            peers: analytics::Peers::new(Arc::clone(view), self.link()),
            clock: self.clock,
        });
        self.tasks.keep_until("analytics", &self.stop, analytics.clone().run());
        analytics
    }

    pub(super) fn start_forwarder(&self, config: &Config, view: &ReadView) -> Forwarder {
        let forwarder = Forwarder::new(forward::Parts {
            me: self.identity.id,
            purges: self.purges.clone(),
            store: self.store.clone(),
            records: self.records.clone(),
            trust: self.trust.clone(),
            clock: self.clock,
            view: Arc::clone(view),
            tasks: self.tasks.clone(),
            stop: self.stop.child_token(),
        });
        forwarder.configure(&config.purge_forward);
        forwarder
    }

    pub(super) fn start_services(&self, reconciler: Reconciler, lifetime_max_ms: u64) {
        let (store, trust) = (self.store.clone(), self.trust.clone());
        let forget =
            limits::forget_deletions(store, reconciler.of_file(), trust, self.clock, lifetime_max_ms);
        self.tasks.keep_until("old deletions", &self.stop, forget);
        reconciler.serve_staged(&self.labels.region, &self.labels.pop);
        self.tasks.keep(
            "services",
            &self.stop,
            reconciler.run(self.edge.clone(), self.tasks.clone(), self.stop.child_token()),
        );
    }

    /// Starts the audit log, and the watch over staged changes and failing nodes.
    pub(super) fn start_admin_tasks(&self, admin: &AdminState, routing: &Routing) {
        self.tasks.keep_until("audit log", &self.stop, self.audit.clone().run());
        self.tasks.keep_until("audit copies", &self.stop, admin.clone().copy_audit());
        self.tasks.keep_until("staged changes", &self.stop, admin.clone().watch_staged());
        self.tasks.keep_until("checks", &self.stop, admin.clone().watch_nodes(Some(routing.driver())));
    }

    /// Starts what keeps lists and functions current. The node of the first rank does their periodic work.
    pub(super) fn start_followers(&self, view: ReadView) {
        let rank = move || {
            let view = view();
            view.members
                .iter()
                .take_while(|(id, _)| **id < view.me)
                .filter(|(_, member)| member.status.is_in_ring())
                .count()
        };
        let functions = self.functions.clone().run(Box::new(rank.clone()));
        self.tasks.keep_until("functions", &self.stop, functions);
        self.tasks.keep_until("lists", &self.stop, self.lists.clone().run(rank));
    }

    /// Hands each fetch of a peer to the module that answers it.
    pub(super) fn on_fetch(&self) -> impl Fn(Incoming) + Send + 'static {
        let (edge, prefetcher, relays) = (self.edge.clone(), self.prefetcher.clone(), self.relays.clone());
        move |incoming| match &relays {
            Some(relays) if Relays::handles(&incoming) => relays.serve_peer(&edge, incoming),
            _ if Prefetcher::handles(&incoming) => prefetcher.serve_peer(incoming),
            _ => edge.spawn_peer_fetch(incoming),
        }
    }

    pub(super) fn link(&self) -> Option<Link> {
        self.mesh.as_ref().map(|mesh| mesh.link.clone())
    }
}
