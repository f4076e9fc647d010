//! Connects `anycast` to the running node: the warm-up before the first announcement, drains, reloads and shutdown.

mod drain;
mod drain_watcher;
mod leave;
mod public;
mod reloader;
mod reporter;
mod warm_up;
mod zones;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context;
use parking_lot::Mutex;
use starling_base::tasks::Tasks;
use starling_proto::{
    NodeId,
    members::{Member, View},
    purge::Catalog,
    traffic::{Advert, PopName, Weights},
};
use tokio::sync::watch;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

pub(crate) use self::public::public_addresses;
pub use self::{
    drain::set_draining,
    reloader::{Reloader, fixed},
    reporter::RoutesReporter,
    zones::Zones,
};
use self::{drain_watcher::DrainWatcher, leave::DrainTiming, warm_up::WarmUpGate};
use crate::{
    anycast::{self, Clients, Driver, Routes, bgp::Bgp, dns, driver::Mailbox},
    clock::Clock,
    edge::Edge,
    front::GracefulClose,
    gossip::Gossip,
    region::Group,
    trust::Trust,
};

/// The assumed TTL if this node serves no DNS. It is the default of `dns.zones.ttl_s`.
const TTL: Duration = Duration::from_secs(20);
/// The time that routers need to converge after an update.
const CONVERGENCE: Duration = Duration::from_millis(500);

/// The open announcers, before the first decision.
pub struct Announcers {
    settings: Option<anycast::Settings>,
    /// A node without prefixes and DNS has nothing to decide.
    routes: Option<(Routes, Mailbox)>,
    ttl: Duration,
    adverts: watch::Sender<Arc<Vec<Advert>>>,
    weights: watch::Sender<Arc<Weights>>,
    bgp: Option<Bgp>,
    dns: Option<dns::Server>,
    zones: Zones,
    dns_addresses: Vec<SocketAddr>,
    counters: Option<Arc<dns::Counters>>,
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
    routes: Option<Routes>,
    weights: watch::Receiver<Arc<Weights>>,
    bgp: Option<Bgp>,
    dns_addresses: Vec<SocketAddr>,
    counters: Option<Arc<dns::Counters>>,
    timing: Arc<Mutex<DrainTiming>>,
    names: Option<dns::Names>,
    zones: Zones,
    pop: PopName,
    graceful_close: GracefulClose,
    view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    edge: Edge,
    stop: CancellationToken,
}

impl Announcers {
    /// Binds the DNS listener and starts the BGP sessions, without routes. Dropping the result stops them.
    pub fn open(
        settings: Option<anycast::Settings>,
        dns: Option<&dns::Settings>,
        clock: Clock,
        tasks: &TaskTracker,
    ) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let (ttl, zones) = (ttl(dns), Zones::default());
        dns.inspect(|settings| zones.set(settings));
        let (adverts, wanted) = watch::channel(Arc::default());
        let (weights, weighed) = watch::channel(Arc::default());
        let dns = dns.map(|settings| dns::Server::bind(settings, weighed)).transpose()?;
        let speaker = settings.as_ref().and_then(|settings| settings.bgp.as_ref());
        let bgp = speaker
            .map(|speaker| Bgp::start(speaker, &wanted, tasks, &stop))
            .transpose()
            .context("anycast.bgp")?;
        let dns_addresses = dns.as_ref().map(dns::Server::addresses).unwrap_or_default();
        let counters = dns.as_ref().map(dns::Server::counters);
        let stop = stop.drop_guard();
        let routes = (settings.is_some() || dns.is_some()).then(|| Routes::channel(clock));
        Ok(Self { settings, routes, ttl, adverts, weights, bgp, dns, zones, dns_addresses, counters, stop })
    }

    pub fn routes(&self) -> Option<Routes> {
        self.routes.as_ref().map(|(routes, _)| routes.clone())
    }

    /// The DNS names, if this node serves DNS.
    pub fn names(&self) -> Option<dns::Names> {
        self.dns.as_ref().map(dns::Server::names)
    }

    /// Starts the driver, unless the node has neither prefixes nor DNS.
    pub fn run(self, pop: PopName, deps: Deps, tasks: &TaskTracker) -> Routing {
        let names = self.names();
        let stop = self.stop.disarm();
        let settings = self.settings;
        let timing =
            settings.as_ref().map(|settings| DrainTiming::new(settings, &pop, self.ttl)).unwrap_or_default();
        let (edge, view, bgp) = (deps.edge.clone(), Arc::clone(&deps.view), self.bgp.clone());
        let (graceful_close, speaker) = (deps.graceful_close.clone(), self.bgp.clone());
        let warm_up = WarmUpGate {
            trust: deps.trust,
            clock: deps.clock,
            view: Arc::clone(&view),
            is_alone: deps.changes.is_none(),
            began_ms: deps.clock.up_ms(),
        };
        let weights = self.weights.subscribe();
        let routes = self.routes.map(|(routes, mailbox)| {
            let parts = anycast::Parts {
                me: deps.me,
                pop: pop.clone(),
                settings: settings.unwrap_or_default(),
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
            tasks.keep("routes", &stop, Driver::new(parts, mailbox).run(stop.clone()));
            let drain_watcher = DrainWatcher {
                routes: routes.clone(),
                draining: deps.draining,
                graceful_close: deps.graceful_close,
                bgp: speaker,
                pause: timing.sidecar_poll.max(CONVERGENCE),
                mesh: deps.mesh,
            };
            tasks.keep_until("drains", &stop, drain_watcher.run());
            routes
        });
        if let Some(server) = self.dns {
            tasks.keep("DNS", &stop, server.run(stop.clone()));
        }
        Routing {
            routes,
            weights,
            bgp: self.bgp,
            dns_addresses: self.dns_addresses,
            counters: self.counters,
            timing: Arc::new(Mutex::new(timing)),
            names,
            zones: self.zones,
            pop,
            graceful_close,
            view,
            edge,
            stop,
        }
    }
}

impl Routing {
    /// The driver's handle, if there is a driver.
    pub fn routes(&self) -> Option<Routes> {
        self.routes.clone()
    }

    pub fn reloader(&self) -> Reloader {
        Reloader {
            routes: self.routes.clone(),
            bgp: self.bgp.clone(),
            names: self.names.clone(),
            zones: self.zones(),
            timing: Arc::clone(&self.timing),
            pop: self.pop.clone(),
        }
    }

    pub fn reporter(&self, name: String, clock: Clock) -> RoutesReporter {
        let (routes, weights, bgp) = (self.routes.clone(), self.weights.clone(), self.bgp.clone());
        RoutesReporter {
            name,
            pop: self.pop.clone(),
            routes,
            view: Arc::clone(&self.view),
            weights,
            bgp,
            clock,
        }
    }

    /// The built-in BGP speaker.
    pub fn bgp(&self) -> Option<Bgp> {
        self.bgp.clone()
    }

    pub fn zones(&self) -> Zones {
        self.zones.clone()
    }

    /// Where DNS queries are answered.
    pub fn dns_addresses(&self) -> &[SocketAddr] {
        &self.dns_addresses
    }

    pub fn dns_counters(&self) -> Option<Arc<dns::Counters>> {
        self.counters.clone()
    }

    /// Closes the BGP sessions and stops DNS.
    pub fn end(&self) {
        self.stop.cancel();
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
