//! The operator's door: a JSON API under `/v1`, metrics, health and a dashboard, and the purge APIs of other CDNs.
//!
//! What it is asked to do leaves as a [`Command`] with a channel for the reply; what
//! it tells comes from [`AdminState`]. The API is described by `openapi.json`, which it serves and which a
//! test holds against the routes. Who may ask is decided in [`guard`].

mod analytics;
mod announce;
mod api;
mod buckets;
mod certificates;
mod connections;
mod dashboard;
mod guard;
mod mesh;
mod overview;
mod purge;
mod routes;
mod s3;
mod services;
mod signing;
mod sigv4;
mod telemetry;
#[cfg(test)]
mod tests;
mod tokens;
mod vendors;
mod views;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as StdListener},
    sync::Arc,
    time::Duration,
};

use starling_proto::{
    Key,
    cache::key::KeyRules,
    members::View,
    purge::{EntryId, Mode, Selector},
    rib::Advert,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use self::connections::{Answering, Places};
#[cfg(test)]
pub(crate) use self::routes::OPENAPI;
pub use announce::{DrainBody, DrainState, DrainStatus, PopStatus, RoutesReport};
pub use api::{
    ApiError, Applied, CacheStatus, ErrorBody, MeshStatus, OriginStatus, PurgeBody, PurgeReceipt,
    PurgesReport, RegionStatus, StatusReport, StoreStatus, Wait, WarmBody, WarmResult,
};
pub use certificates::{CertificateSet, CertificateSource, CertificateStatus, Certificates};
pub use mesh::{PeerState, PeerStatus, PeersReport, RingNode, RingReport};
pub use purge::names::target_url;
pub use services::{CheckService, ServiceSet, ServiceSource, ServiceStatus};
pub use tokens::{TokenChange, TokenStatus};
pub use views::ServiceViews;

use crate::{
    bucket::{BucketSettings, Buckets},
    clock::Clock,
    metrics::Metrics,
    tokens::{Token, Tokens},
};

/// What it may take until a region's group has let go of a member.
pub const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest that a request to warm URLs may take. One of them may be a film.
pub const WARM_TIMEOUT: Duration = Duration::from_secs(3600);
/// The client address of the requests that warm the cache, as the access log shows it.
pub const WARM_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// What an operator may set.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where to listen; any address that is not loopback needs tokens.
    pub listen: Vec<SocketAddr>,
    /// Names, beside IP addresses and `localhost`, by which the API may be called without a token.
    pub hosts: Vec<String>,
    /// Who may ask what; with none, whoever reaches the listener may ask everything.
    pub tokens: Vec<Token>,
}

/// What the node is asked to do. Whoever takes a command answers its `reply`; a dropped one is told as a 503.
#[derive(Debug)]
pub enum Command {
    /// Purge, and answer when `wait` is met or `timeout` has passed.
    Purge {
        /// What and how.
        request: PurgeRequest,
        /// Who has it.
        reply: oneshot::Sender<Result<PurgeReceipt, CommandError>>,
    },
    /// Tell who has applied a purge; none when no such entry is known.
    Receipt {
        /// The purge.
        id: EntryId,
        /// Wait for what; `Committed` waits for nothing.
        wait: Wait,
        /// How long at most.
        timeout: Duration,
        /// The receipt of now.
        reply: oneshot::Sender<Result<Option<PurgeReceipt>, CommandError>>,
    },
    /// Tell of the last purges that were sent to this node, the latest first.
    Receipts {
        /// Their receipts as of now.
        reply: oneshot::Sender<Result<Vec<PurgeReceipt>, CommandError>>,
    },
    /// Create, update or delete a service in all of the mesh.
    SetService {
        /// Its name.
        name: String,
        /// It, as TOML; none to delete it. It has been checked.
        definition: Option<String>,
        /// Committed; the entry's id.
        reply: oneshot::Sender<Result<EntryId, CommandError>>,
    },
    /// Fetch URLs as a client would.
    Warm {
        /// What to fetch.
        urls: Vec<TargetUrl>,
        /// One result for each URL, in order.
        reply: oneshot::Sender<Result<Vec<WarmResult>, CommandError>>,
    },
    /// Send traffic away, of the node or its PoP, and go on serving; or no longer.
    SetDraining {
        /// Which.
        draining: bool,
        /// What, and how.
        body: DrainBody,
        /// What comes of it.
        reply: oneshot::Sender<Result<DrainStatus, CommandError>>,
    },
    /// Go on without a node of the region that is dead for good.
    RemovePeer {
        /// Its name or id.
        node: String,
        /// The region's group counts on it no more; whether it did before.
        reply: oneshot::Sender<Result<bool, CommandError>>,
    },
    /// Read the configuration and the certificates again.
    Reload {
        /// What waits for a restart.
        reply: oneshot::Sender<Result<Vec<String>, CommandError>>,
    },
}

/// A purge that has been checked: the service is there, URLs are in the form of cache keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeRequest {
    /// Whose objects.
    pub service: String,
    /// Which of them; never empty.
    pub selectors: Vec<Selector>,
    /// Whether the old bytes may still be used.
    pub mode: Mode,
    /// When to answer.
    pub wait: Wait,
    /// When to answer at the latest.
    pub timeout: Duration,
    /// By which it is recognised when it comes again.
    pub key: Option<u128>,
}

/// A URL that was checked: to fetch, or to find in the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetUrl {
    /// As it was asked for.
    pub url: String,
    /// `http` or `https`.
    pub scheme: String,
    /// The host, in lower case, with the port if one was given.
    pub authority: String,
    /// Path and query.
    pub path_and_query: String,
}

/// Why the node did not do it. The texts are for people, and name the region or the node at fault.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// It cannot be done, or the node failed at it: nothing was acknowledged.
    #[error("{0}")]
    Failed(String),
    /// Nothing was committed: no region has a leader that a quorum follows. Asking again may help.
    #[error("{0}")]
    NoQuorum(String),
    /// Nothing was acknowledged: a disk failed. Asking again may help, once there is room.
    #[error("{0}")]
    NotDurable(String),
    /// It may be committed, or may be later, or never. Asking again with the same idempotency key finds out.
    #[error("{0}")]
    Unknown(String),
    /// The node is busy or going away; asking again may help.
    #[error("the node cannot take it now: {0}")]
    Unavailable(String),
}

/// What the API knows of a service, to tell it and to normalise URLs as its cache keys are.
#[derive(Clone, Debug, Default)]
pub struct ServiceView {
    /// Its name.
    pub name: String,
    /// The hosts it answers for; none when it is not served.
    pub hosts: Vec<String>,
    /// Its origins' URLs.
    pub origins: Vec<String>,
    /// Its bucket, if it has one.
    pub bucket: Option<BucketSettings>,
    /// Whether it sends clients to HTTPS.
    pub https_only: bool,
    /// How its keys are made.
    pub key: KeyRules,
    /// What clients of other CDNs call it, beside its name and hosts.
    pub purge_ids: Vec<String>,
    /// Who said last what it is.
    pub source: ServiceSource,
    /// It as TOML, if it is of the mesh.
    pub definition: Option<String>,
    /// Why it is not served, or not as it was set last; for people.
    pub problem: Option<String>,
}

/// Finds the key of a URL's object.
pub type KeyOf = Arc<dyn Fn(&TargetUrl) -> Option<Key> + Send + Sync>;

/// How the API reaches the rest of the node.
#[derive(Clone)]
pub struct AdminState {
    /// Where commands go.
    pub commands: mpsc::Sender<Command>,
    /// The status of now; cheap, never blocks.
    pub status: Arc<dyn Fn() -> StatusReport + Send + Sync>,
    /// The services of now.
    pub services: watch::Receiver<Arc<ServiceViews>>,
    /// Says whether a service may be set.
    pub check: CheckService,
    /// Opens a stream of the mesh's requests.
    pub follow: crate::telemetry::Follow,
    /// The alerts that fire or ended lately.
    pub alerts: Arc<dyn Fn() -> Vec<serde_json::Value> + Send + Sync>,
    /// Pushed content.
    pub buckets: Buckets,
    /// The mesh as the node sees it now; a node that stands alone sees itself.
    pub view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    /// The key under which a plain GET of a URL is stored; none when no service has its host.
    pub key_of: KeyOf,
    /// The node's routes; none when nothing was decided lately.
    pub routes: Arc<dyn Fn() -> Option<RoutesReport> + Send + Sync>,
    /// What it announces, likewise.
    pub adverts: Arc<dyn Fn() -> Option<Vec<Advert>> + Send + Sync>,
    /// The traffic of the mesh, and the way to its other nodes.
    pub analytics: Option<crate::analytics::Analytics>,
    /// The node's clock.
    pub clock: Clock,
    /// What `/metrics` tells.
    pub metrics: Arc<Metrics>,
    /// The certificates that clients are shown.
    pub certificates: Arc<dyn Certificates>,
}

/// A listener could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("the admin API cannot listen on {address}: {source}")]
pub struct BindError {
    address: SocketAddr,
    source: io::Error,
}

/// The API, listening but not yet answering.
pub struct Admin {
    listeners: Vec<TcpListener>,
    settings: Settings,
    tokens: Tokens,
    tls: Option<TlsAcceptor>,
}

impl Admin {
    /// Opens all listeners; called within a runtime.
    pub fn bind(settings: Settings) -> Result<Self, BindError> {
        let bind = |address: &SocketAddr| {
            let listener = StdListener::bind(address)?;
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listeners = settings
            .listen
            .iter()
            .map(|address| bind(address).map_err(|source| BindError { address: *address, source }))
            .collect::<Result<_, _>>()?;
        Ok(Self { listeners, tokens: Tokens::new(settings.tokens.clone()), settings, tls: None })
    }

    /// Checks requests against these tokens instead of those of its settings.
    pub fn use_tokens(&mut self, tokens: Tokens) {
        self.tokens = tokens;
    }

    /// Speaks TLS with whoever begins it, and with all that are not on this machine.
    pub fn speak_tls(&mut self, acceptor: TlsAcceptor) {
        self.tls = Some(acceptor);
    }

    /// Where it listens, with the ports that the system chose.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect()
    }

    /// Answers until `stop`, then finishes what is under way, within bounds.
    pub async fn run(self, state: AdminState, stop: CancellationToken) {
        let in_clear = routes::health(state.clone());
        let router = routes::router(state, &self.settings, self.tokens);
        let places = Places::default();
        let mut listeners = JoinSet::new();
        for listener in self.listeners {
            let tls = self.tls.clone().map(|tls| (tls, in_clear.clone()));
            let answering = Answering { router: router.clone(), tls, places: places.clone() };
            listeners.spawn(connections::serve(listener, answering, stop.clone()));
        }
        while listeners.join_next().await.is_some() {}
    }
}
