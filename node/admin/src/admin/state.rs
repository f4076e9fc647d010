//! The handles through which the API reaches the rest of the node.

use std::{cmp::Reverse, sync::Arc};

use starling_analytics::Analytics;
use starling_anycast::dns::Names;
use starling_api::{
    report,
    routes::{FlowsReport, RoutesReport},
    status::{OriginStatus, PathStatus, StatusReport},
};
use starling_base::{clock::Clock, metrics::Metrics, problem::Problem, records::Records};
use starling_bucket::Buckets;
use starling_cluster::{purges::Purger, roster::RosterManager};
use starling_edge::{ALL, Edge};
use starling_functions::Functions;
use starling_link::rpc::Nodes;
use starling_proto::{
    NodeId,
    members::{Member, View},
    purge::Catalog,
    roster::Public,
    traffic::Advert,
};
use starling_state::{
    audit::Audit,
    lists::Lists,
    services::{Editor, FROM_FILE},
    settings::Applier,
};
use starling_store::DiskStatus;
use starling_telemetry::{Follow, Telemetry, alerts::AlertReport};
use tokio::sync::watch;

use super::{
    Answer, ApiError, Certificates, CheckService, Checker, Cluster, Control, DnsTargets, Examine, Getter,
    KeyOf, Operations, SearchRequests, ServiceKey, ServiceView, ServiceViews, checker::CheckerParts,
    conditions::ETag,
};

/// The API's handles to the rest of the node. A route that needs an absent part answers 503.
#[derive(Clone)]
pub struct AdminState {
    pub purges: Arc<dyn Purger>,
    pub control: Arc<dyn Control>,
    pub operations: Operations,
    /// The call is cheap and never blocks. The API adds the origins, the diagnosis, the disks, the memory and the paths.
    pub status: Getter<StatusReport>,
    pub origins: Getter<Vec<OriginStatus>>,
    /// Unlike all origins, these cost little among thousands of services.
    pub failing_origins: Getter<Vec<OriginStatus>>,
    pub services: watch::Receiver<Arc<ServiceViews>>,
    pub check: CheckService,
    pub editor: Editor,
    pub audit: Audit,
    pub examine: Examine,
    /// Opens a stream of the mesh's requests.
    pub follow: Follow,
    /// The alerts that fire or ended lately.
    pub alerts: Getter<Vec<AlertReport>>,
    /// It sends tests of alerts.
    pub telemetry: Option<Telemetry>,
    pub buckets: Buckets,
    pub records: Records,
    pub edge: Option<Edge>,
    pub lists: Option<Lists>,
    pub functions: Option<Functions>,
    pub connectors: Option<starling_connector::Hub>,
    /// A standalone node has none.
    pub roster: Option<RosterManager>,
    /// An open mesh has none either.
    pub cluster: Option<Cluster>,
    /// The current view of the mesh. A standalone node sees only itself.
    pub view: Getter<Arc<View>>,
    /// The result is `None` if no service has the URL's host.
    pub key_of: KeyOf,
    /// The result is `None` if the node has no recent routing decision.
    pub routes: Getter<Option<RoutesReport>>,
    /// The adverts of `routes` alone.
    pub adverts: Getter<Option<Vec<Advert>>>,
    pub flows: Getter<Option<FlowsReport>>,
    pub nodes: Nodes,
    pub analytics: Option<Analytics>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    pub certificates: Arc<dyn Certificates>,
    pub mesh_settings: Option<Arc<dyn Applier>>,
    /// Where visitors reach this node.
    pub public: Getter<Public>,
    /// Without one, the node takes no part in checks.
    pub checker: Option<Checker>,
    pub dns_server: Option<Names>,
    pub dns_targets: Getter<Option<Box<dyn DnsTargets>>>,
    pub search_requests: SearchRequests,
    /// The keys that a definition can have.
    pub service_keys: Getter<Vec<ServiceKey>>,
    /// The keys of the sections that the mesh can set.
    pub setting_keys: fn() -> Vec<ServiceKey>,
    /// The disks of the cache.
    pub disks: Getter<Vec<DiskStatus>>,
    /// The typed form of `problems` in the status.
    pub diagnosis: Getter<Vec<Problem>>,
}

impl AdminState {
    pub(super) fn edge(&self) -> Answer<&Edge> {
        self.edge.as_ref().ok_or_else(|| ApiError::unavailable("this node has no rules"))
    }

    pub(super) fn lists(&self) -> Answer<&Lists> {
        self.lists.as_ref().ok_or_else(|| ApiError::unavailable("this node has no rules"))
    }

    pub(super) fn analytics(&self) -> Answer<&Analytics> {
        self.analytics.as_ref().ok_or_else(|| ApiError::unavailable("this node has no analytics"))
    }

    pub(super) fn applier(&self) -> Answer<Arc<dyn Applier>> {
        self.mesh_settings.clone().ok_or_else(|| ApiError::unavailable("this node applies no settings"))
    }

    pub(super) fn checker(&self) -> Answer<&CheckerParts> {
        Ok(&self.checker.as_ref().ok_or_else(|| ApiError::unavailable("this node runs no checks"))?.0)
    }

    pub(super) fn demand_caught_up(&self) -> Answer<()> {
        if (self.status)().caught_up {
            return Ok(());
        }
        Err(ApiError::unavailable("this node has not caught up with the mesh"))
    }

    pub(super) fn service_views(&self) -> Arc<ServiceViews> {
        Arc::clone(&self.services.borrow())
    }

    pub(super) fn service(&self, name: &str) -> Option<ServiceView> {
        self.services.borrow().get(name).cloned()
    }

    pub(super) fn known_service(&self, name: &str) -> Answer<ServiceView> {
        self.service(name).ok_or_else(|| ApiError::no_service(name))
    }

    /// The definition as the catalog would have it. A service that does not exist has none.
    pub(super) fn definition<'a>(&self, catalog: &'a Catalog, name: &str) -> Option<&'a str> {
        let definition =
            catalog.service(name).map_or(Some(FROM_FILE), |change| change.definition.as_deref())?;
        (definition != FROM_FILE || name == ALL || self.editor.file_settings(name).is_some())
            .then_some(definition)
    }

    pub(super) fn service_tag(&self, catalog: &Catalog, name: &str) -> ETag {
        ETag::of(self.definition(catalog, name))
    }

    /// The time since the last message of another node, or since this node began to miss it.
    pub(super) fn silent_ms(&self, id: &NodeId, member: &Member) -> u64 {
        let absent_for = || self.roster.as_ref()?.absent_for(id);
        match (self.view)().members.heard_ms(member) {
            0 => absent_for().map_or(0, |time| time.as_millis() as u64),
            last_ms => self.clock.now_ms().saturating_sub(last_ms),
        }
    }

    pub(super) fn paths(&self) -> Vec<PathStatus> {
        let view = (self.view)();
        let status = |id: &NodeId| {
            let member = view.members.get(id).filter(|member| member.status.is_in_ring())?;
            let path = self.nodes.link.as_ref()?.path(*id)?;
            Some(report!(PathStatus {
                node: view.name_of(id),
                id: id.to_string(),
                rtt_us: path.rtt.and_then(|rtt| rtt.as_micros().try_into().ok()).or(member.rtt_us),
                loss_ratio: path.loss,
                in_bytes_per_s: path.in_bytes_per_s,
                out_bytes_per_s: path.out_bytes_per_s,
                fallback: path.is_fallback,
            }))
        };
        let mut paths: Vec<_> = view.members.keys().filter_map(status).collect();
        paths.sort_by_key(|path| Reverse((path.fallback, path.in_bytes_per_s + path.out_bytes_per_s)));
        paths
    }
}
