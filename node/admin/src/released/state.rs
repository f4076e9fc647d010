//! The released handles of the API, of which nine are methods of [`Control`].

use std::sync::Arc;

use futures_util::{FutureExt, TryFutureExt};
use starling_anycast::Routes;
use starling_api::{
    routes::{DrainBody, DrainStatus, RoutesReport},
    warm::WarmResult,
};
use starling_base::{
    clock::Clock,
    metrics::Metrics,
    problem::Problem,
    records::{CommitError, EditError, Records},
};
use starling_bucket::Buckets;
use starling_cluster::{purges::Purger, roster::RosterManager};
use starling_inputs::urls::TargetUrl;
use starling_link::rpc::Nodes;
use starling_proto::{
    NodeId,
    members::View,
    purge::{Catalog, EntryId},
    roster::Public,
    traffic::Advert,
};
use starling_state::settings::Applier;
use tokio::sync::watch;

use super::reports::StatusReport;
use crate::admin::{
    self, Certificates, CheckService, Checker, Cluster, DnsTargets, Examine, Getter, KeyOf, Operation,
    Operations, SearchRequests, ServiceKey, ServiceViews,
};

/// The operations on a node other than purges.
pub trait Control: Send + Sync {
    /// Commits a validated definition in TOML. `None` deletes the service.
    fn set_service(&self, name: String, definition: Option<String>) -> Operation<EntryId, CommitError>;

    /// Commits a definition if the service is still as in `basis`. The default does not check that.
    fn replace_service(
        &self,
        _basis: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, CommitError> {
        self.set_service(name, definition)
    }

    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>>;
    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus>;
    /// Returns notes on the changes that need a restart.
    fn reload(&self) -> Operation<Vec<String>>;

    fn settings(&self) -> Option<Arc<dyn Applier>> {
        None
    }

    /// Where visitors reach this node.
    fn public(&self) -> Public {
        Public::default()
    }

    /// Without one, the node takes no part in checks.
    fn checker(&self) -> Option<&Checker> {
        None
    }

    fn dns_server(&self) -> Option<starling_anycast::dns::Names> {
        None
    }

    fn dns_targets(&self) -> Option<Box<dyn DnsTargets>> {
        None
    }

    fn recent(&self) -> Option<&starling_telemetry::recent::Recent> {
        None
    }

    /// The keys that a definition can have.
    fn service_keys(&self) -> Vec<ServiceKey> {
        Vec::new()
    }

    /// The disks of the cache.
    fn disks(&self) -> Vec<starling_store::DiskStatus> {
        Vec::new()
    }

    /// The typed form of `problems` in the status.
    fn diagnosis(&self) -> Vec<Problem> {
        Vec::new()
    }
}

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
    pub editor: starling_state::services::Editor,
    pub audit: starling_state::audit::Audit,
    pub examine: Examine,
    /// Opens a stream of the mesh's requests.
    pub follow: starling_telemetry::Follow,
    /// The alerts that fire or ended lately.
    pub alerts: Arc<dyn Fn() -> Vec<starling_telemetry::alerts::AlertReport> + Send + Sync>,
    pub buckets: Buckets,
    pub records: Records,
    /// It also gives the edge, whose rules read the lists.
    pub lists: Option<starling_state::lists::Lists>,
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
    pub analytics: Option<starling_analytics::Analytics>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    pub certificates: Arc<dyn Certificates>,
}

impl AdminState {
    /// Answers the call of a peer. The error is a message for the operator.
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Result<Vec<u8>, String> {
        admin::AdminState::from(self.clone()).answer(from, request).await
    }

    /// Sends each new audit entry to other nodes, until it is dropped.
    #[starling_base::boxed]
    pub async fn copy_audit(self) {
        admin::AdminState::from(self).copy_audit().await;
    }

    /// Undoes and promotes staged changes, until it is dropped.
    #[starling_base::boxed]
    pub async fn watch_staged(self) {
        admin::AdminState::from(self).watch_staged().await;
    }

    /// Withdraws failing nodes from DNS, until it is dropped.
    #[starling_base::boxed]
    pub async fn watch_nodes(self, routes: Option<Routes>) {
        admin::AdminState::from(self).watch_nodes(routes).await;
    }
}

impl From<AdminState> for admin::AdminState {
    fn from(state: AdminState) -> Self {
        let control = state.control;
        let status = state.status;
        let link = state.analytics.as_ref().and_then(|analytics| analytics.peers().link().cloned());
        Self {
            edge: state.lists.as_ref().map(|lists| lists.edge().clone()),
            nodes: Nodes { view: Arc::clone(&state.view), link },
            status: Arc::new(move || status().into()),
            // A released status has its origins in it.
            origins: Arc::new(Vec::new),
            failing_origins: Arc::new(Vec::new),
            mesh_settings: control.settings(),
            public: getter(&control, |control| control.public()),
            checker: control.checker().cloned(),
            dns_server: control.dns_server(),
            dns_targets: getter(&control, |control| control.dns_targets()),
            search_requests: search_requests(Arc::clone(&control)),
            setting_keys: Vec::new,
            service_keys: getter(&control, |control| control.service_keys()),
            disks: getter(&control, |control| control.disks()),
            diagnosis: getter(&control, |control| control.diagnosis()),
            control: Arc::new(Adapter(control)),
            purges: state.purges,
            operations: state.operations,
            services: state.services,
            check: state.check,
            editor: state.editor,
            audit: state.audit,
            examine: state.examine,
            follow: state.follow,
            alerts: state.alerts,
            telemetry: None,
            buckets: state.buckets,
            records: state.records,
            lists: state.lists,
            functions: state.functions,
            connectors: None,
            roster: state.roster,
            cluster: state.cluster,
            view: state.view,
            key_of: state.key_of,
            routes: state.routes,
            adverts: state.adverts,
            flows: Arc::new(|| None),
            analytics: state.analytics,
            clock: state.clock,
            metrics: state.metrics,
            certificates: state.certificates,
        }
    }
}

fn getter<T: 'static>(control: &Arc<dyn Control>, get: fn(&dyn Control) -> T) -> Getter<T> {
    let control = Arc::clone(control);
    Arc::new(move || get(&*control))
}

fn search_requests(control: Arc<dyn Control>) -> SearchRequests {
    Arc::new(move |search| {
        let control = Arc::clone(&control);
        async move { control.recent().ok_or("it keeps no requests")?.search(search).await }.boxed()
    })
}

struct Adapter(Arc<dyn Control>);

impl admin::Control for Adapter {
    fn replace_service(
        &self,
        basis: Arc<Catalog>,
        name: String,
        definition: Option<String>,
    ) -> Operation<EntryId, EditError> {
        self.0.replace_service(basis, name, definition).err_into().boxed()
    }

    fn warm(&self, urls: Vec<TargetUrl>) -> Operation<Vec<WarmResult>> {
        self.0.warm(urls)
    }

    fn set_draining(&self, draining: bool, body: DrainBody) -> Operation<DrainStatus> {
        self.0.set_draining(draining, body)
    }

    fn reload(&self) -> Operation<Vec<String>> {
        self.0.reload()
    }
}
