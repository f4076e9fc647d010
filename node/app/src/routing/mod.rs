//! Connects `anycast` to the running node: the warm-up before the first announcement, drains, reloads and shutdown.

mod drain;
mod drain_watcher;
mod leave;
mod places;
mod public;
mod reloader;
mod reporter;
mod sockets;
mod warm_up;
mod zones;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context;
use parking_lot::Mutex;
use starling_anycast::{self as anycast, Clients, Driver, Routes, bgp::Bgp, dns, driver::Mailbox};
use starling_base::{
    channels::seen,
    clock::Clock,
    metrics::{Collector, Scrape},
    tasks::Tasks,
    trust::Trust,
};
use starling_cluster::{gossip::Gossip, region::Group};
use starling_edge::Edge;
use starling_front::GracefulClose;
use starling_proto::{
    NodeId,
    members::{Member, View},
    purge::Catalog,
    roster::Public,
    traffic::{Advert, PopName, Weights},
};
use tokio::sync::watch;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

pub use self::{
    drain::set_draining,
    reloader::{DnsSettings, Reloader},
    reporter::RoutesReporter,
    zones::Zones,
};
use self::{
    drain_watcher::DrainWatcher, leave::DrainTiming, reloader::State, sockets::Sockets, warm_up::WarmUpGate,
};
pub(crate) use self::{public::public_addresses, reloader::fixed, sockets::own_addresses};

/// The assumed TTL if this node serves no DNS. It is the default of `dns.zones.ttl_s`.
const TTL: Duration = Duration::from_secs(20);
/// The time that routers need to converge after an update.
const CONVERGENCE: Duration = Duration::from_millis(500);

/// The open announcers, before the first decision.
pub struct Announcers {
    settings: Option<anycast::Settings>,
    dns: Option<DnsSettings>,
    routes: (Routes, Mailbox),
    adverts: watch::Sender<Arc<Vec<Advert>>>,
    weights: watch::Sender<Arc<Weights>>,
    bgp: Option<Bgp>,
    /// Every node has one, without zones and sockets while DNS is off.
    server: dns::Server,
    listeners: Option<dns::Listeners>,
    zones: Zones,
    public: watch::Sender<Public>,
    stop: DropGuard,
}

pub struct Deps {
    pub me: NodeId,
    pub view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    /// Signals changes of the view.
    pub changes: Option<watch::Receiver<Arc<View>>>,
    pub edge: Edge,
    pub clock: Clock,
    pub draining: watch::Sender<bool>,
    pub trust: Trust,
    pub catalog: watch::Receiver<Arc<Catalog>>,
    /// Sends clients elsewhere.
    pub graceful_close: GracefulClose,
    /// A standalone node has none.
    pub mesh: Option<(Gossip, Group)>,
}

/// The running driver and announcers.
pub struct Routing {
    reloader: Reloader,
    weights: watch::Receiver<Arc<Weights>>,
    /// The addresses of `dns.listen` at the start.
    pub(crate) dns_addresses: Vec<SocketAddr>,
    pub(crate) counters: Arc<dns::Counters>,
    graceful_close: GracefulClose,
    edge: Edge,
    stop: CancellationToken,
}

/// The counters of the DNS server while it has zones.
pub(crate) struct DnsMetrics(dns::Names, Arc<dns::Counters>);

impl Announcers {
    /// Binds the DNS listener and starts the BGP sessions, without routes. Dropping the result stops them.
    pub(crate) fn bind(
        settings: Option<anycast::Settings>,
        dns_settings: Option<DnsSettings>,
        clock: Clock,
        tasks: &TaskTracker,
    ) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let zones = Zones::default();
        let dns = dns_settings.as_ref().map(|dns| &dns.server);
        if let Some(dns) = dns {
            zones.set(dns);
        }
        let (adverts, wanted) = watch::channel(Arc::default());
        let (weights, weighed) = watch::channel(Arc::default());
        let server = dns::Server::bind(&no_zones(), weighed)?;
        // What is not written comes from the roster, once the node runs.
        let written = dns.filter(|dns| dns.zones.iter().all(|zone| !zone.nameservers.is_empty()));
        written.map(|dns| server.names().renew(dns)).transpose()?;
        let listeners = dns.map(|dns| server.names().listen(dns)).transpose()?;
        let speaker = settings.as_ref().and_then(|settings| settings.bgp.as_ref());
        let bgp = speaker
            .map(|speaker| Bgp::start(speaker, &wanted, tasks, &stop))
            .transpose()
            .context("anycast.bgp")?;
        Ok(Self {
            settings,
            dns: dns_settings,
            routes: Routes::channel(clock),
            adverts,
            weights,
            bgp,
            server,
            listeners,
            zones,
            public: watch::Sender::default(),
            stop: stop.drop_guard(),
        })
    }

    /// Gives DNS the node's addresses. It adds its listeners to `public`.
    pub(crate) fn at(self, public: watch::Sender<Public>) -> Self {
        Self { public, ..self }
    }

    /// A node without prefixes and DNS has nothing to decide.
    pub fn routes(&self) -> Option<Routes> {
        (self.settings.is_some() || self.dns.is_some()).then(|| self.driver())
    }

    /// The handle of a driver that may start later, and has no decision until then.
    pub(crate) fn driver(&self) -> Routes {
        self.routes.0.clone()
    }

    /// The handle of the DNS server, which every node has.
    pub(crate) fn dns_server(&self) -> dns::Names {
        self.server.names()
    }

    /// Starts DNS, and the driver as soon as the node has prefixes or zones.
    pub fn run(self, pop: PopName, deps: Deps, tasks: &TaskTracker) -> Routing {
        let (is_driven, mut starts) = watch::channel(self.routes().is_some());
        let (names, stop, (routes, mailbox)) = (self.server.names(), self.stop.disarm(), self.routes);
        let settings = self.settings.unwrap_or_default();
        let dns = self.dns.as_ref().map(|dns| &dns.server);
        let timing = DrainTiming::new(&settings, &pop, ttl(dns));
        let mut sockets = Sockets::new(names.clone(), tasks.clone(), stop.clone());
        if let Some((listeners, dns)) = self.listeners.zip(dns)
            && !dns.listen.is_empty()
        {
            sockets.serve(listeners, dns.clone());
        }
        let dns_addresses = sockets.addresses();
        let reloader = Reloader {
            routes: routes.clone(),
            is_driven,
            bgp: self.bgp.clone(),
            names: self.server.names(),
            zones: self.zones,
            timing: Arc::new(Mutex::new(timing)),
            pop: pop.clone(),
            view: Arc::clone(&deps.view),
            catalog: deps.catalog.clone(),
            draining: deps.draining.subscribe(),
            public: self.public,
            failure: Arc::default(),
            state: Arc::new((State::new(settings.clone(), self.dns), sockets).into()),
        };
        let (edge, bgp, weights) = (deps.edge.clone(), self.bgp.clone(), self.weights.subscribe());
        let warm_up = WarmUpGate {
            trust: deps.trust,
            clock: deps.clock,
            view: Arc::clone(&deps.view),
            is_alone: deps.changes.is_none(),
            began_ms: deps.clock.up_ms(),
        };
        let parts = anycast::Parts {
            me: deps.me,
            pop,
            settings,
            view: deps.view,
            changes: deps.changes,
            clients: Arc::new(move || clients(&deps.edge)),
            is_met: Arc::new(move || warm_up.is_open()),
            is_told: Arc::new(move || bgp.as_ref().is_none_or(Bgp::is_advertised)),
            clock: deps.clock,
            adverts: self.adverts,
            weights: self.weights,
            catalog: deps.catalog,
        };
        let driver = Driver::new(parts, mailbox).locate_with(reloader.names.clone()).run(stop.clone());
        tasks.keep_until("routes", &stop, async move {
            if seen(&mut starts, |is_driven| *is_driven).await.is_ok() {
                driver.await;
            }
        });
        let drain_watcher = DrainWatcher {
            routes,
            draining: deps.draining,
            graceful_close: deps.graceful_close.clone(),
            bgp: self.bgp,
            pause: timing.sidecar_poll.max(CONVERGENCE),
            mesh: deps.mesh,
        };
        let counters = self.server.counters();
        tasks.keep_until("drains", &stop, drain_watcher.run());
        tasks.keep_until("DNS settings", &stop, reloader.clone().follow());
        tasks.keep("DNS", &stop, self.server.run(stop.clone()));
        Routing {
            reloader,
            weights,
            dns_addresses,
            counters,
            graceful_close: deps.graceful_close,
            edge,
            stop,
        }
    }
}

impl Routing {
    /// The driver's handle, if the driver runs.
    pub fn routes(&self) -> Option<Routes> {
        self.reloader.routes()
    }

    /// See [`Announcers::driver`].
    pub(crate) fn driver(&self) -> Routes {
        self.reloader.routes.clone()
    }

    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
    }

    pub fn reporter(&self, name: String, clock: Clock) -> RoutesReporter {
        RoutesReporter { name, reloader: self.reloader(), weights: self.weights.clone(), clock }
    }

    /// The built-in BGP speaker.
    pub fn bgp(&self) -> Option<Bgp> {
        self.reloader.bgp.clone()
    }

    pub fn zones(&self) -> Zones {
        self.reloader.zones.clone()
    }

    pub(crate) fn dns_server(&self) -> dns::Names {
        self.reloader.names.clone()
    }

    pub(crate) fn dns_metrics(&self) -> DnsMetrics {
        DnsMetrics(self.reloader.names.clone(), Arc::clone(&self.counters))
    }

    /// Closes the BGP sessions and stops DNS.
    pub fn end(&self) {
        self.stop.cancel();
    }
}

impl Collector for DnsMetrics {
    fn collect(&self, out: &mut Scrape) {
        if self.0.is_serving() {
            self.1.collect(out);
        }
    }
}

/// The settings of a server that is off. It keeps no table for rate limits.
fn no_zones() -> dns::Settings {
    dns::Settings {
        rate: dns::RateSettings { replies_per_second: 0, ..Default::default() },
        ..Default::default()
    }
}

/// How long resolvers remember a PoP.
fn ttl(dns: Option<&dns::Settings>) -> Duration {
    let ttl_s = dns.map(|dns| dns.zones.iter().map(|zone| zone.ttl_s).max().unwrap_or(0));
    ttl_s.map_or(TTL, |ttl_s| Duration::from_secs(ttl_s.into()))
}

fn is_near(me: &Member, other: &Member) -> bool {
    me.profile.ticket.claim.shares_pop(&other.profile.ticket.claim)
}

fn clients(edge: &Edge) -> Clients {
    let counters = edge.counters();
    Clients { requests: counters.requests(), in_flight: counters.in_flight.get() }
}
