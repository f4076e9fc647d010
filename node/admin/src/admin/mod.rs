//! The admin listener: a JSON API under `/v1`, metrics, health checks, the dashboard, and the APIs of other vendors.
//!
//! [`routes`] is the table of all routes. The router, the token checks and the OpenAPI document follow from that table and
//! from the signatures of its handlers. Handlers reach the rest of the node through [`AdminState`].

mod aliases;
mod analytics;
mod announce;
mod api;
mod audit;
mod auth;
mod backup;
mod blackholes;
mod buckets;
mod certificates;
mod check;
mod conditions;
mod confinement;
mod connections;
mod dashboard;
mod dns;
mod doctor;
mod error;
mod extract;
mod functions;
mod invites;
mod lists;
mod mesh;
mod mesh_settings;
mod node;
mod openapi;
mod operations;
mod overview;
mod paths;
mod plan;
mod problems;
mod purge;
mod records;
mod requests;
mod review;
mod roster;
mod router;
mod routes;
mod rules;
mod s3;
mod services;
mod settings;
mod signing;
mod sigv4;
mod status;
mod team;
mod telemetry;
#[cfg(test)]
mod tests;
mod tokens;
mod vendors;
mod waf;
mod why;
mod zones;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as StdListener},
    ops::Deref,
    sync::Arc,
    time::Duration,
};

use starling_base::{clock::Clock, metrics::Metrics, records::Records, tasks::Tasks, tokens::Tokens};
use starling_bucket::Buckets;
use starling_cluster::{purges::Purger, roster::RosterManager};
use starling_proto::{Key, members::View, traffic::Advert};
use tokio::{net::TcpListener, sync::watch, task::JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use self::connections::{Admission, Server};
pub use self::settings::Settings;
pub use aliases::add_route_aliases;
pub use announce::{DrainBody, DrainState, DrainStatus, PopStatus, RoutesReport};
pub use api::{PurgeBody, PurgesReport, WarmBody, WarmResult};
pub use audit::AuditReport;
pub use backup::{Backup, Restored, SavedRecord};
pub use blackholes::{BlackholeStatus, Blackholes};
pub use certificates::{
    CertificateSet, CertificateSource, CertificateStatus, Certificates, PendingCertificate, PendingState,
};
pub use check::{CHECK_TIMEOUT, CheckReport, CheckResult, CheckState, Checker, HostCertificate};
pub use dashboard::connect_dashboard;
pub use doctor::{
    DIAGNOSIS_TIMEOUT, Diagnosis, Examination, ExaminationRequest, Examine, ExaminedNode, Finding, Severity,
};
pub use error::{ApiError, ErrorBody};
pub use functions::{FunctionChange, FunctionsReport};
pub use invites::{Cluster, InviteStatus, NewInvite};
pub use lists::{ListChange, ListEntries, ListsReport};
pub use mesh::{PeerState, PeerStatus, PeersReport, RingNode, RingReport};
pub use mesh_settings::{SettingChange, SettingStatus, SettingsChange, SettingsReport};
pub use operations::{Control, ControlError, Operation, Operations};
pub use paths::PathStatus;
pub use purge::{
    names::target_url,
    preview::{NodePreview, OriginLoad, PurgePreview},
};
pub use records::{RecordConflict, RecordKind, RecordMetrics, RecordsReport};
pub use review::mesh_serves_dns;
pub use roster::{Recovery, Regions};
pub use rules::{RulesReport, TrialRequest, without_rules};
pub use services::{
    ApplyReport, ServiceDiff, ServiceHistory, ServiceSet, ServiceStatus, StagedStatus, domains::DnsTargets,
    forms::ServiceKey,
};
pub use status::{CacheStatus, MeshStatus, OriginStatus, RegionStatus, StatusReport, StoreStatus};
pub(crate) use team::grant::person_of;
pub use tokens::{TokenChange, TokenStatus};
pub use waf::{WafChange, WafMatches, WafReport, WafSuggestions};
pub use why::{WhyReport, span};
pub use zones::{ZoneStatus, ZonesReport};

pub use crate::services::{CheckService, ServiceSource, ServiceView, ServiceViews};
pub use crate::settings::{Departure, DepartureState};
pub use starling_cluster::purges::{Applied, PurgeReceipt, PurgeRequest, Wait};

/// The time that a region's Raft group has to remove a member.
pub const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest that a request to warm URLs may take. One of them may be a film.
pub const WARM_TIMEOUT: Duration = Duration::from_secs(3600);
/// The client address of the requests that warm the cache, as the access log shows it.
pub const WARM_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A validated URL for a warm-up or a ring lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetUrl {
    pub url: String,
    /// `http` or `https`.
    pub scheme: String,
    /// The host, in lower case, with the port if one was given.
    pub authority: String,
    pub path_and_query: String,
}

/// Finds the key of a URL's object.
pub type KeyOf = Arc<dyn Fn(&TargetUrl) -> Option<Key> + Send + Sync>;

/// The API's handles to the rest of the node.
#[derive(Clone)]
pub struct AdminState {
    pub purges: Arc<dyn Purger>,
    pub control: Arc<dyn Control>,
    pub operations: Operations,
    /// The call is cheap and never blocks.
    pub status: Arc<dyn Fn() -> StatusReport + Send + Sync>,
    pub services: watch::Receiver<Arc<ServiceViews>>,
    pub check: CheckService,
    pub editor: crate::services::Editor,
    pub audit: crate::audit::Audit,
    pub examine: Examine,
    /// Opens a stream of the mesh's requests.
    pub follow: starling_telemetry::Follow,
    /// The alerts that fire or ended lately.
    pub alerts: Arc<dyn Fn() -> Vec<starling_telemetry::alerts::AlertReport> + Send + Sync>,
    pub buckets: Buckets,
    pub records: Records,
    /// It also gives the edge, whose rules read the lists.
    pub lists: Option<crate::lists::Lists>,
    pub functions: Option<starling_functions::Functions>,
    /// A standalone node has none.
    pub roster: Option<RosterManager>,
    /// An open mesh has none either.
    pub cluster: Option<Cluster>,
    /// The current view of the mesh. A standalone node sees only itself.
    pub view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    /// The result is `None` if no service has the URL's host.
    pub key_of: KeyOf,
    /// The result is `None` if the node has no recent routing decision.
    pub routes: Arc<dyn Fn() -> Option<RoutesReport> + Send + Sync>,
    /// The adverts of `routes` alone.
    pub adverts: Arc<dyn Fn() -> Option<Vec<Advert>> + Send + Sync>,
    /// It also relays calls to other nodes.
    pub analytics: Option<crate::analytics::Analytics>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    pub certificates: Arc<dyn Certificates>,
}

/// The state of all handlers.
///
/// The trait object saves build time: the compiler would otherwise prove that the whole node is `Send`, for each use of an extractor.
#[derive(Clone)]
struct Api(Arc<dyn std::borrow::Borrow<ApiParts> + Send + Sync>);

struct ApiParts {
    state: AdminState,
    authorizer: auth::Authorizer,
}

impl Deref for Api {
    type Target = ApiParts;

    fn deref(&self) -> &ApiParts {
        (*self.0).borrow()
    }
}

/// The result of a handler.
type Answer<T = axum::response::Response> = Result<T, ApiError>;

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
    attempts: auth::attempts::Attempts,
    tls: Option<TlsAcceptor>,
}

impl Admin {
    /// Opens all listeners. It must be called within a runtime.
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
        Ok(Self {
            listeners,
            tokens: Tokens::new(settings.tokens.clone()),
            settings,
            attempts: Default::default(),
            tls: None,
        })
    }

    /// Checks requests against these tokens instead of those of its settings.
    pub fn use_tokens(&mut self, tokens: Tokens) {
        self.tokens = tokens;
    }

    /// Offers TLS to all clients, and requires it of those on other machines.
    pub fn speak_tls(&mut self, acceptor: TlsAcceptor) {
        self.tls = Some(acceptor);
    }

    #[doc(hidden)]
    pub fn register_metrics(&self, metrics: &mut Metrics) {
        metrics.register(self.attempts.clone());
    }

    /// The bound addresses, with the ports that the system chose.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect()
    }

    /// Serves until `stop`, and then drains its connections.
    #[starling_base::boxed]
    pub async fn run(self, state: AdminState, stop: CancellationToken) {
        let authorizer = auth::Authorizer::new(&self.settings, self.tokens, self.attempts, &state);
        let api = Api(Arc::new(ApiParts { state, authorizer }));
        let (cleartext, router) = (router::health_only(api.clone()), router::router(api));
        let admission = Admission::default();
        let mut listeners = JoinSet::new();
        for listener in self.listeners {
            let tls = self.tls.clone().map(|tls| (tls, cleartext.clone()));
            let server = Server { router: router.clone(), tls, admission: admission.clone() };
            listeners.start(connections::serve(listener, server, stop.clone()));
        }
        while listeners.join_next().await.is_some() {}
    }
}
