//! Keeps routes and DNS at their settings, and at the roster from which those are completed.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use starling_anycast::{self as anycast, DrainScope, Routes, bgp::Bgp, dns};
use starling_base::clock::next_tick;
use starling_proto::{
    members::View,
    purge::Catalog,
    roster::{Public, Roster},
    traffic::{Drain, Places, PopName},
};
use tokio::{runtime::Handle, sync::watch, time::Instant};

use super::{
    leave::DrainTiming,
    places,
    sockets::{Sockets, own_addresses},
    ttl,
};

const TICK: Duration = Duration::from_millis(500);
/// An attempt to bind may close the former sockets for a moment.
const BIND_PAUSE: Duration = Duration::from_secs(5);

starling_proto::settings! {
    /// With this section, the node is an [authoritative name server](routing.md) that sends each client to the best
    /// PoP.
    #[derive(Clone, Debug)]
    pub struct DnsSettings {
        /// Without `listen`, the server uses this port.
        port: u16 = number(..).default(53),
        server: dns::Settings = flatten(),
    }
}

/// A cheap handle that applies new settings.
#[derive(Clone)]
pub struct Reloader {
    pub(super) routes: Routes,
    /// The driver starts when the node first has routes or DNS, and then runs until the node stops.
    pub(super) is_driven: watch::Sender<bool>,
    pub(super) bgp: Option<Bgp>,
    pub(super) names: dns::Names,
    pub(crate) zones: super::Zones,
    pub(super) timing: Arc<Mutex<DrainTiming>>,
    pub(super) pop: PopName,
    pub(super) view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    pub(super) catalog: watch::Receiver<Arc<Catalog>>,
    pub(super) draining: watch::Receiver<bool>,
    pub(super) public: watch::Sender<Public>,
    pub(super) failure: Arc<Mutex<Option<String>>>,
    pub(super) state: Arc<tokio::sync::Mutex<(State, Sockets)>>,
}

/// The settings, and what has been made of them so far.
#[derive(Default)]
pub(super) struct State {
    anycast: anycast::Settings,
    dns: Option<DnsSettings>,
    roster: (Arc<Catalog>, Roster),
    /// The public addresses at the last attempt to bind, its time and its result.
    bound: Option<(Vec<IpAddr>, Instant, Result<(), String>)>,
    served: Option<dns::Settings>,
    places: Option<BTreeMap<PopName, Places>>,
}

/// The settings that need a restart, by section, in a comparable form. They include those of sidecars, which are
/// separate processes. Those of DNS need none.
pub(crate) fn fixed(anycast: Option<&anycast::Settings>) -> [(&'static str, String); 4] {
    let anycast = anycast.filter(|settings| !settings.routes.prefixes.is_empty());
    let announcers = anycast.map(|settings| (settings.bgp.is_some(), &settings.bird, &settings.exabgp));
    [
        ("anycast", format!("{:?}", announcers.is_some_and(|(has_bgp, ..)| has_bgp))),
        ("anycast.bird", format!("{:?}", announcers.and_then(|(_, bird, _)| bird.as_ref()))),
        ("anycast.exabgp", format!("{:?}", announcers.and_then(|(.., exabgp)| exabgp.as_ref()))),
        ("anycast.ask", format!("{:?}", anycast.map(|settings| settings.ask.clone()).unwrap_or_default())),
    ]
}

impl State {
    pub fn new(anycast: anycast::Settings, dns: Option<DnsSettings>) -> Self {
        Self { anycast, dns, ..Self::default() }
    }
}

impl Reloader {
    /// Applies the reloadable settings. The error concerns the routers. Call it on a blocking thread of the runtime.
    pub(crate) fn configure(
        &self,
        settings: Option<anycast::Settings>,
        dns: Option<DnsSettings>,
    ) -> Result<(), String> {
        let speaker = self.bgp.as_ref().zip(settings.as_ref().and_then(|settings| settings.bgp.as_ref()));
        let renewed = speaker.map_or(Ok(()), |(bgp, speaker)| bgp.renew(speaker));
        Handle::current().block_on(async {
            let (state, sockets) = &mut *self.state.lock().await;
            let (needs_driver, former) = (settings.is_some() || dns.is_some(), &state.anycast);
            // Routes and their speaker stay until a restart, even if the file no longer has them.
            let announces =
                |one: &anycast::Settings| one.bgp.is_some() || one.bird.is_some() || one.exabgp.is_some();
            let mut settings = match settings {
                None if announces(former) => former.clone(),
                Some(new) if announces(former) && !announces(&new) && new.routes.prefixes.is_empty() => {
                    anycast::Settings { pops: new.pops, ..former.clone() }
                }
                settings => settings.unwrap_or_default(),
            };
            settings.bgp = self.bgp.as_ref().map(Bgp::settings);
            *state = State::new(settings, dns);
            if needs_driver && !self.is_driven.send_replace(true) && *self.draining.borrow() {
                // The driver takes over a drain that began without it.
                self.routes.drain(DrainScope::Node, Some(Drain { force: true })).await;
            }
            self.step(state, sockets).await;
        });
        renewed.map_err(|error| format!("the routers stay as they were: anycast.bgp: {error}"))
    }

    /// The driver's handle, if it runs.
    pub(crate) fn routes(&self) -> Option<Routes> {
        self.is_driven.borrow().then(|| self.routes.clone())
    }

    /// Why DNS does not follow its settings.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Follows the roster as it is now.
    pub(crate) async fn refresh(&self) {
        let (state, sockets) = &mut *self.state.lock().await;
        if state.dns.is_some() {
            self.step(state, sockets).await;
        }
    }

    pub(super) async fn follow(self) {
        loop {
            next_tick(TICK).await;
            self.refresh().await;
        }
    }

    async fn step(&self, state: &mut State, sockets: &mut Sockets) {
        let Some(routes) = self.routes() else { return };
        let bound = self.listen(state, sockets).await;
        let (catalog, view) = (Arc::clone(&self.catalog.borrow()), (self.view)());
        if Roster::differs(&catalog, &state.roster.0) {
            state.roster.1 = Roster::of(&catalog);
        }
        state.roster.0 = catalog;
        let nodes = places::nodes(&view, &state.roster.1, &self.public.borrow());
        let dns = state.dns.as_ref().map(|dns| &dns.server);
        let wanted = dns.map_or_else(super::no_zones, |dns| places::with_nameservers(dns, &nodes));
        let mut named = Ok(());
        if state.served.as_ref() != Some(&wanted) {
            named = self.names.renew(&wanted).map(|()| self.zones.set(&wanted));
            state.served = named.is_ok().then_some(wanted);
        }
        let failure = bound.and(named.map_err(|error| format!("the zones stay as they were: {error}"))).err();
        let before = std::mem::replace(&mut *self.failure.lock(), failure.clone());
        failure.iter().filter(|_| failure != before).for_each(|why| tracing::warn!("{why}"));

        let is_of_roster = dns.is_some() && !places::are_written(&state.anycast);
        let places = if is_of_roster {
            places::of_pops(&state.anycast, &nodes)
        } else {
            state.anycast.routes.places.clone()
        };
        if state.places.as_ref() != Some(&places) {
            let mut settings = state.anycast.clone();
            settings.routes.places.clone_from(&places);
            settings.routes.has_fallback =
                dns.is_some_and(|dns| dns.zones.iter().all(|zone| zone.fallback.is_some()));
            let mut timing = DrainTiming::new(&settings, &self.pop, ttl(dns));
            timing.has_own_address = is_of_roster;
            *self.timing.lock() = timing;
            // A stopped driver needs no settings.
            routes.renew(settings).await;
            state.places = Some(places);
        }
    }

    async fn listen(&self, state: &mut State, sockets: &mut Sockets) -> Result<(), String> {
        let public = self.public.borrow().addresses.clone();
        if let Some((known, at, result)) = &state.bound
            && *known == public
            && (result.is_ok() || at.elapsed() < BIND_PAUSE)
        {
            return result.clone();
        }
        let wanted = state.dns.clone().map(|DnsSettings { port, mut server }| {
            if server.listen.is_empty() {
                server.listen = own_addresses(&public, port);
            }
            server
        });
        let result = match wanted {
            Some(dns) if dns.listen.is_empty() => {
                Err("the node knows no address of its own: set `dns.listen`".to_owned())
            }
            Some(dns) => sockets.renew(&dns).await.map_err(|error| error.to_string()),
            None => {
                sockets.close().await;
                Ok(())
            }
        };
        self.public.send_modify(|public| public.dns = sockets.addresses());
        state.bound = Some((public, Instant::now(), result.clone()));
        result
    }
}
