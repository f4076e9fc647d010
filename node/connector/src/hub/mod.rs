//! A node's connectors. A dial takes these steps:
//!
//! 1. It uses one of the node's own sessions (`session`).
//! 2. Otherwise it borrows those of another node (`borrow`), which it may have to find first (`census`).
//! 3. While the connector is restarting at any node, it waits for either to become possible.

mod accept;
mod borrow;
mod carried;
mod census;
mod connector;
mod directory;
mod loans;
mod peers;
mod session;
mod stock;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use rustls::ServerConfig;
use starling_agent::wire::{Availability, DialError, PROTOCOL};
use starling_base::{
    identity::Identity,
    metrics::{By, Collector, Scrape, expose},
    problem::Problem,
    records::Records,
    tasks::Tasks,
};
use starling_origin::connector::{Open, Opened, Wanted};
use starling_proto::{
    members::View,
    purge::{Catalog, kinds::CONNECTOR},
    roster::Public,
};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_rustls::TlsConnector;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::connector::{Presence, Report};
use self::{connector::Connector, directory::Directory, peers::Peers};
use crate::Registration;

/// The head start of an agent or a node that is asked to connect to the origin.
const OPEN_HEAD_START: Duration = Duration::from_secs(1);

const DIRECTORY_EVERY: Duration = Duration::from_secs(1);
/// Agents need this long to find a node that has restarted, so its first dials wait for them.
const RETURN_TIMEOUT: Duration = Duration::from_secs(4);
/// The addresses in a token.
const SEEDS_MAX: usize = 8;
/// An agent can pause or leave just after it was found ready. A dial begins anew this often.
const TRIES_MAX: usize = 4;

pub struct Parts {
    pub identity: Arc<Identity>,
    pub records: Records,
    pub view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    /// Where visitors reach this node.
    pub public: watch::Receiver<Public>,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
    /// The streams for other nodes, which go on after `stop` while the node finishes its responses.
    pub stream_tasks: TaskTracker,
    pub stop_streams: CancellationToken,
}

/// Why no dial through a connector can succeed.
#[derive(Clone, Copy)]
pub enum Absence {
    /// It is revoked, or was never created.
    Unknown,
    /// No node is known to have a session with it.
    Away,
}

#[derive(Clone)]
pub struct Hub(Arc<Inner>);

struct Inner {
    parts: Parts,
    client: TlsConnector,
    server: Arc<ServerConfig>,
    connectors: Mutex<BTreeMap<String, Arc<Connector>>>,
    /// It is kept current only while the mesh has a connector.
    directory: watch::Sender<Arc<Directory>>,
    peers: Mutex<Peers>,
    /// Tells this process from the one before it, which may still borrow under the same key.
    process_id: u64,
    started: Instant,
}

impl Hub {
    pub fn start(parts: Parts) -> Self {
        let (client, server) = starling_portable::peer_tls::mutual_tls(&parts.identity.keypair, PROTOCOL)
            .expect("a node's key can sign a certificate");
        let hub = Self(Arc::new(Inner {
            parts,
            client: Arc::new(client).into(),
            server: Arc::new(server),
            connectors: Mutex::default(),
            directory: watch::Sender::default(),
            peers: Mutex::default(),
            process_id: rand::random(),
            started: Instant::now(),
        }));
        let Parts { records, tasks, stop, .. } = &hub.0.parts;
        let catalog = records.catalog();
        hub.apply_records(&catalog, &Catalog::default());
        tasks.keep_until("connectors", stop, hub.clone().follow_mesh(catalog));
        tasks.keep_until("connectors at other nodes", stop, hub.clone().take_censuses());
        hub
    }

    /// What the pools of origins dial with.
    pub fn opener(&self) -> Box<dyn Open> {
        Box::new(Opener(Arc::downgrade(&self.0)))
    }

    /// The addresses for a new token. There are none if no node listens for HTTPS.
    pub fn seeds(&self) -> Vec<String> {
        let addresses = self.current_directory().nodes.into_iter().flat_map(|node| node.addresses);
        addresses.take(SEEDS_MAX).map(|address| address.to_string()).collect()
    }

    pub fn reports(&self) -> Vec<Report> {
        self.connectors().iter().map(|connector| connector.report()).collect()
    }

    pub fn diagnosis(&self) -> Vec<Problem> {
        let obstacle = self.obstacle();
        self.connectors().iter().flat_map(|connector| connector.diagnosis(obstacle.as_deref())).collect()
    }

    pub fn absence(&self, name: &str) -> Option<Absence> {
        match self.connector(name) {
            None => Some(Absence::Unknown),
            Some(connector) if connector.has_session() || connector.holder().is_some() => None,
            Some(_) => Some(Absence::Away),
        }
    }

    fn connector(&self, name: &str) -> Option<Arc<Connector>> {
        self.0.connectors.lock().get(name).cloned()
    }

    fn connectors(&self) -> Vec<Arc<Connector>> {
        self.0.connectors.lock().values().cloned().collect()
    }

    async fn dial(self, wanted: Wanted) -> io::Result<Opened> {
        let Some(connector) = self.connector(&wanted.connector) else {
            return Err(io::Error::other(format!(
                "the connector {} is revoked, or was never created",
                wanted.connector
            )));
        };
        let opened = self.open_anywhere(&connector, &wanted).await;
        opened.map_err(|error| io::Error::other(connector.explain(&error, self.obstacle().as_deref())))
    }

    async fn open_anywhere(&self, connector: &Arc<Connector>, wanted: &Wanted) -> Result<Opened, DialError> {
        for _ in 0..TRIES_MAX {
            match connector.open(wanted).await {
                Err(DialError::Away) => {}
                opened => return opened,
            }
            tokio::select! {
                biased;
                _ = connector.wait_until(|own| own == Availability::Ready) => {}
                borrowed = self.borrow(connector, wanted) => match borrowed {
                    Err(DialError::Away) if connector.availability() != Availability::Away => {}
                    borrowed => return borrowed,
                },
            }
        }
        Err(DialError::Away)
    }

    async fn follow_mesh(self, mut applied: Arc<Catalog>) {
        let mut catalogs = self.0.parts.records.watch();
        let mut ticks = interval(DIRECTORY_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let catalog = Arc::clone(&catalogs.borrow_and_update());
            self.apply_records(&catalog, &applied);
            applied = catalog;
            let has_connectors = !self.0.connectors.lock().is_empty();
            tokio::select! {
                Ok(()) = catalogs.changed() => {}
                _ = ticks.tick(), if has_connectors => self.update_directory(),
                else => return,
            }
        }
    }

    fn apply_records(&self, catalog: &Catalog, earlier: &Catalog) {
        let changed = catalog.changed_records(earlier, CONNECTOR.name);
        if !changed.is_empty() {
            self.update_directory();
        }
        let mut connectors = self.0.connectors.lock();
        for name in changed {
            let registration = Registration::of(catalog, name);
            if registration.as_ref() == connectors.get(name).map(|known| &known.registration) {
                continue;
            }
            if let Some(former) = connectors.remove(name) {
                former.revoked.cancel();
            }
            if let Some(registration) = registration {
                let connector =
                    Connector::new(name.to_owned(), registration, self.0.started + RETURN_TIMEOUT);
                connectors.insert(name.to_owned(), Arc::new(connector));
            }
        }
    }

    fn current_directory(&self) -> Directory {
        let Parts { view, records, public, .. } = &self.0.parts;
        let own = public.borrow().clone();
        Directory::of(&view(), &records.catalog(), &own)
    }

    fn update_directory(&self) {
        let directory = self.current_directory();
        if directory != **self.0.directory.borrow() {
            self.0.directory.send_replace(Arc::new(directory));
        }
    }
}

/// The hub holds parts of the node that hold the services, so a strong reference from those would never be dropped.
struct Opener(Weak<Inner>);

impl Open for Opener {
    fn open(&self, wanted: Wanted) -> BoxFuture<'static, io::Result<Opened>> {
        let hub = self.0.upgrade().map(Hub).ok_or_else(|| io::Error::other("the node has stopped"));
        async move { hub?.dial(wanted).await }.boxed()
    }
}

impl Collector for Hub {
    fn collect(&self, out: &mut Scrape) {
        let sessions = self.reports().into_iter().map(|report| (report.name, report.present.len()));
        expose! { out;
            /// Running connectors of this name that are connected to this node.
            gauge starling_connector_sessions = By("connector", sessions);
        }
    }
}
