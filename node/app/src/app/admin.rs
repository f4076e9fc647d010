//! Connects the admin API, the metrics and the alerts to the modules.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use futures_util::FutureExt;
use starling_acme::{Acme, Targets};
use starling_admin::admin::{AdminState, Checker, Getter, HostCertificate, Operations, RecordMetrics};
use starling_analytics::{Analytics, usage::Meter};
use starling_base::{
    handler::{Request, Scheme},
    metrics::{self, Metrics},
    tasks::Tasks,
};
use starling_edge::Edge;
use starling_forward::Forwarder;
use starling_inputs::urls::TargetUrl;
use starling_link::{LinkMetrics, rpc::Nodes};
use starling_proto::{Key, roster::Roster};
use starling_state::services::{Reconciler, staging::StagedMetrics};
use starling_store::Store;
use starling_telemetry::Telemetry;

use super::{
    certificates,
    control::NodeControl,
    core::{Core, ReadView},
    listeners::Listeners,
    reload::Reload,
};
use crate::{
    config::{self, Config},
    doctor::Examiner,
    flows::MovedConnections,
    mesh::MeshSettings,
    routing::Routing,
    status::{self, MeshReporter, Reporter},
};

pub struct Deps<'a> {
    pub config: &'a Config,
    pub core: &'a Core,
    pub listeners: &'a Listeners,
    pub reconciler: &'a Reconciler,
    pub routing: &'a Routing,
    pub(crate) moved: &'a MovedConnections,
    pub analytics: &'a Analytics,
    pub acme: &'a Acme,
    pub forwarder: &'a Forwarder,
    pub connectors: &'a starling_connector::Hub,
    pub reload: &'a Arc<Reload>,
    pub(crate) standing: Option<&'a Arc<crate::join::Standing>>,
}

impl Deps<'_> {
    /// Builds the state of the admin API. It starts the alerts and the orderer of certificates, whose handles the API needs,
    /// and the listener for metrics, which answers from that state.
    pub fn admin_state(&self, view: ReadView) -> AdminState {
        let Self { config, core, reconciler, routing, acme, reload, .. } = *self;
        let reporter = Arc::new(self.reporter());
        let nodes = Nodes { view: Arc::clone(&view), link: core.link() };
        let observe = status::observer(&reporter, core.purges.clone());
        core.telemetry.notify_sites(Arc::new(status::recipients::ServedSites(core.edge.clone())));
        let following = core.telemetry.start(nodes.clone(), observe, core.stop.child_token());
        let routes = Arc::new(routing.reporter(config.node.name.clone(), core.clock));
        acme.point_at(self.dns_targets(Arc::clone(&routes)));
        let mut metrics = self.metrics();
        metrics.register(Arc::clone(&reporter));
        let files = self.listeners.front.certificates();
        let certificates =
            certificates::start(core, acme, config.front.secret.clone(), reconciler.views(), files);
        super::public::note_start(core, Arc::clone(&reporter));

        let control = NodeControl {
            services: Arc::new(reconciler.setter(core.identity.id, core.clock, core.purges.committer())),
            edge: core.edge.clone(),
            draining: core.draining.clone(),
            routes: routing.reloader(),
            reload: Arc::clone(reload),
        };
        let zones = routing.zones();
        let editor = reconciler
            .editor()
            .with_reader(|name, text| config::definition(name, text).map_err(|error| error.to_string()))
            .with_zones(move |name| zones.cannot_steer(name));
        let edge = core.edge.clone();
        let telemetry = core.telemetry.clone();
        let state = AdminState {
            purges: Arc::new(self.forwarder.clone()),
            control: Arc::new(control),
            operations: Operations::new(core.tasks.clone(), core.stop.child_token()),
            examine: Examiner::new(config, Arc::clone(&reporter), core.link(), reload.sources.clone())
                .into_handle(),
            status: getter(&reporter, |reporter| reporter.report()),
            origins: getter(&reporter, |reporter| reporter.origins(false)),
            failing_origins: getter(&reporter, |reporter| reporter.origins(true)),
            diagnosis: getter(&reporter, |reporter| reporter.diagnosis()),
            checker: Some(reporter.checker.clone()),
            disks: getter(&core.store, Store::disks),
            services: reconciler.views(),
            setting_keys: || config::shared::SECTIONS.iter().flat_map(config::shared::Shared::keys).collect(),
            service_keys: Arc::new(|| config::service_keys("services")),
            check: reconciler.check(),
            editor,
            audit: core.audit.clone(),
            follow: Arc::new(move |filter, services| following.follow(filter, services)),
            alerts: getter(&core.telemetry, Telemetry::alerts),
            telemetry: Some(core.telemetry.clone()),
            search_requests: Arc::new(move |search| {
                let telemetry = telemetry.clone();
                async move { telemetry.recent().search(search).await }.boxed()
            }),
            buckets: core.buckets.clone(),
            records: core.records.clone(),
            edge: Some(core.edge.clone()),
            lists: Some(core.lists.clone()),
            functions: Some(core.functions.clone()),
            connectors: Some(self.connectors.clone()),
            roster: core.roster.clone(),
            cluster: config.mesh.as_ref().and_then(MeshSettings::cluster),
            mesh_settings: Some(Arc::new(reload.settings.clone())),
            public: getter(&core.public.subscribe(), |public| public.borrow().clone()),
            routes: getter(&routes, |routes| routes.report()),
            adverts: getter(&routes, |routes| routes.adverts()),
            flows: getter(&reporter, |reporter| {
                Some(reporter.moved.report(reporter.front_counters.connections_open.get()))
            }),
            dns_server: Some(routing.dns_server()),
            dns_targets: getter(acme, certificates::dns_targets),
            view,
            nodes,
            key_of: Arc::new(move |url| key_of(&edge, url)),
            analytics: Some(self.analytics.clone()),
            clock: core.clock,
            metrics: Arc::new(metrics),
            certificates,
        };

        let listener = reload.settings.metrics_listener();
        let serving = self.listeners.admin.serve_metrics(listener, state.clone(), core.tokens.clone());
        core.tasks.keep("metrics listener", &core.stop, serving);
        state
    }

    fn dns_targets(&self, routes: Arc<crate::routing::RoutesReporter>) -> impl Fn() -> Targets + use<> {
        let (zones, own, catalog) =
            (self.routing.zones(), self.core.public.subscribe(), self.core.store.catalog());
        move || {
            let (roster, report) = (Roster::of(&catalog.borrow()), routes.report().unwrap_or_default());
            let nodes =
                roster.nodes.values().filter_map(|node| node.public.clone()).chain([own.borrow().clone()]);
            let mut addresses: BTreeSet<IpAddr> = nodes.flat_map(|node| node.addresses).collect();
            for pop in report.weights.pops {
                addresses
                    .extend(pop.ipv4.into_iter().map(IpAddr::V4).chain(pop.ipv6.into_iter().map(IpAddr::V6)));
            }
            let prefixes = report.adverts.iter().map(|advert| advert.prefix).collect();
            Targets { addresses: Vec::from_iter(addresses), prefixes, zones: zones.all() }
        }
    }

    fn reporter(&self) -> Reporter {
        let Self { config, core, .. } = *self;
        core.records.register(self.reconciler.follower());
        Reporter {
            labels: core.labels.clone(),
            clock: core.clock,
            store: core.store.clone(),
            store_limits: (core.store.memory_bytes_max(), config.store.disk_bytes_max),
            edge: core.edge.clone(),
            services: self.reconciler.views(),
            certificates: self.listeners.certificates(),
            front_counters: self.listeners.front.counters(),
            acme: self.acme.clone(),
            checker: self.checker(),
            forwarder: self.forwarder.clone(),
            telemetry: core.telemetry.clone(),
            draining: core.draining.subscribe(),
            trust: core.trust.clone(),
            mesh: core.mesh.as_ref().zip(config.mesh.as_ref()).map(|(mesh, settings)| MeshReporter {
                address: mesh.addresses.mesh,
                is_open: settings.is_open(),
                view: mesh.gossip.view(),
                group: mesh.replication.group.status(),
                leases: mesh.replication.leases.clone(),
            }),
            routes: self.routing.driver(),
            moved: self.moved.clone(),
            settings: self.reload.settings.clone(),
            zones: self.routing.zones(),
            roster: core.roster.clone(),
            buckets: core.buckets.clone(),
            meter: Meter::of(self.analytics),
            relays: core.relays.clone(),
            file: self.reconciler.of_file(),
            lists: core.lists.clone(),
            functions: core.functions.clone(),
            connectors: self.connectors.clone(),
            records: core.records.clone(),
            applied: Arc::clone(&self.reload.applied),
            tasks: starling_base::tasks::Supervisor::current(),
            standing: self.standing.cloned(),
            was_ready: false.into(),
        }
    }

    fn checker(&self) -> Checker {
        let front = &self.config.front;
        let (managed, certificates) = (Arc::clone(&front.managed), self.listeners.front.certificates());
        Checker::new(front.trusted_proxies.clone(), front.proxy_protocol == Some(true), move |host| {
            if certificates.lacks(host) {
                HostCertificate::Absent
            } else if managed.is_awaited(host) && !certificates.is_given(host) {
                HostCertificate::Awaited
            } else {
                HostCertificate::Present
            }
        })
    }

    fn metrics(&self) -> Metrics {
        let Self { config, core, listeners, routing, acme, .. } = *self;
        let mut metrics = Metrics::default();
        let process = metrics::Process::new(&config.node.name, &config.node.pop, &config.node.region);
        metrics.register(process.built_from(crate::COMMIT));
        metrics.register(core.store.clone());
        metrics.register(core.purges.clone());
        metrics.register(self.forwarder.clone());
        metrics.register(core.buckets.clone());
        metrics.register(Meter::of(self.analytics));
        metrics.register(core.edge.clone());
        metrics.register(core.edge.firewall().clone());
        metrics.register(core.functions.clone());
        metrics.register(Arc::clone(core.edge.monitor()));
        metrics.register(core.edge.steering().clone());
        metrics.register(core.prefetcher.clone());
        metrics.register(core.relays.clone());
        metrics.register(self.connectors.clone());
        metrics.register(core.access_log.clone());
        metrics.register(core.telemetry.clone());
        metrics.register(core.audit.clone());
        listeners.admin.register_metrics(&mut metrics);
        metrics.register(RecordMetrics::new(core.records.clone()));
        metrics.register(StagedMetrics(core.records.clone()));
        metrics.register(listeners.front.counters());
        listeners.certificates().into_iter().for_each(|set| metrics.register(set));
        metrics.register(acme.clone());
        metrics.register(routing.driver());
        metrics.register(self.reload.settings.clone());
        metrics.register(routing.bgp());
        metrics.register(self.moved.clone());
        metrics.register(routing.dns_metrics());
        metrics.register(core.roster.clone());
        if let Some(mesh) = &core.mesh {
            metrics.register(LinkMetrics(mesh.link.clone(), mesh.gossip.view()));
            metrics.register(Arc::clone(&core.admissions));
            metrics.register(mesh.gossip.clone());
            metrics.register(mesh.replication.group.clone());
        }
        metrics
    }
}

/// Returns a function that reads the current value from a clone of `handle`.
fn getter<H: Clone + Send + Sync + 'static, T: 'static>(handle: &H, read: fn(&H) -> T) -> Getter<T> {
    let handle = handle.clone();
    Arc::new(move || read(&handle))
}

/// The key under which a GET without any fields is stored.
fn key_of(edge: &Edge, url: &TargetUrl) -> Option<Key> {
    let scheme = if url.scheme == "https" { Scheme::Https } else { Scheme::Http };
    let request = Request::get(
        scheme,
        url.authority.clone(),
        url.path_and_query.clone(),
        Default::default(),
        ([203, 0, 113, 1], 0).into(),
    );
    Some(edge.key_of(request)?.key)
}
