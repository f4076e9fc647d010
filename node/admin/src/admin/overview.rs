//! `/v1/mesh`: the state of every node, and the drain of any node, through one node.

use std::time::Duration;

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use starling_analytics::RecentPurge;
use starling_api::{
    mesh::PeerState,
    route_aliases::add_route_aliases,
    routes::{DrainBody, DrainStatus, RoutesReport},
    status::StatusReport,
};
use starling_base::access_log::timestamp;
use starling_proto::{
    NodeId,
    members::{Load, Member, PopMembers, Status, View},
    traffic::Fitness,
};

use super::{
    AdminState, Answer, Api, ApiError, JsonBody, Params, Permit,
    announce::{DrainCall, WithAliases},
    calls::NodeCall,
    node::memory_of_process,
    pages::{NodesQuery, Page},
};

/// Time for a call, beyond the work that it asks for.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The failing origins, and the problems, that one node reports.
const ROWS_MAX: usize = 100;
const PATHS_MAX: usize = 16;

#[derive(Serialize, JsonSchema)]
pub(super) struct MeshNodes {
    nodes: Vec<MeshNode>,
    /// The `after` of the next page. It is absent on the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// All PoPs, whatever the page. They are known from gossip, so no node is asked for them.
    pops: Vec<MeshPop>,
}

#[derive(Serialize, JsonSchema)]
struct MeshPop {
    region: String,
    pop: String,
    alive: usize,
    suspect: usize,
    /// Pure caches that have died or left do not count.
    dead: usize,
    left: usize,
    /// That of its healthiest node. It is null while the PoP's reports do not arrive.
    health: Option<Fitness>,
    /// The use of its CPUs, in thousandths.
    cpu_permille: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct MeshNode {
    node: String,
    id: String,
    region: String,
    pop: String,
    state: PeerState,
    /// It is false for a pure cache.
    durable: bool,
    #[serde(rename = "self")]
    is_self: bool,
    ticket_ends_at: Option<String>,
    // The report is not parsed, because the node may run another release.
    #[schemars(with = "Option<NodeReport>")]
    report: Option<Value>,
    /// The reason why there is no report.
    error: Option<String>,
}

/// The status lists only failing origins and the busiest paths, and the routes list only the node's own PoP.
#[derive(Serialize, JsonSchema)]
struct NodeReport {
    status: StatusReport,
    routes: Option<WithAliases>,
    load: Option<Load>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RecentPurges {
    purges: Vec<RecentPurge>,
}

pub(super) async fn nodes(api: Api, Params(query): Params<NodesQuery>) -> Answer<Json<MeshNodes>> {
    let view = &*(api.state.view)();
    let Page { nodes, next } =
        query.page(view, |id, member| *id == view.me || member.is_expected(), |_, _| 0)?;
    let alive = nodes.iter().filter(|(_, member)| member.status == Status::Alive).map(|(id, _)| **id);
    let mut reports = api.state.relay_to_all(alive.collect(), ReportCall {}, CALL_TIMEOUT).await;
    let nodes = nodes.into_iter().map(|(id, member)| {
        describe(view, *id, member, api.state.reply_or_reason(reports.remove(id), id, member))
    });
    let pops = view.members.pops().filter_map(|pop| describe_pop(view, pop)).collect();
    Ok(Json(MeshNodes { nodes: nodes.collect(), next, pops }))
}

fn describe_pop(view: &View, pop: &PopMembers) -> Option<MeshPop> {
    let report =
        if pop.all.contains(&view.me) { Some(&view.pops.own) } else { view.pops.others.get(&pop.name) };
    let expected = pop.all.iter().map(|id| &view.members[id]).filter(|member| member.is_expected());
    let count = |status| expected.clone().filter(|member| member.status == status).count();
    expected.clone().next().map(|_| MeshPop {
        region: pop.name.region.clone(),
        pop: pop.name.pop.clone(),
        alive: count(Status::Alive),
        suspect: count(Status::Suspect),
        dead: count(Status::Dead),
        left: count(Status::Left),
        health: report.map(|report| report.fitness),
        cpu_permille: report.map(|report| report.pressure.cpu_permille),
    })
}

fn describe(view: &View, id: NodeId, member: &Member, report: Result<AnyReport, String>) -> MeshNode {
    let claim = &member.profile.ticket.claim;
    MeshNode {
        node: claim.name.clone(),
        id: id.to_string(),
        region: claim.region.clone(),
        pop: claim.pop.clone(),
        state: member.status.into(),
        durable: member.is_durable(),
        is_self: id == view.me,
        ticket_ends_at: (claim.expires_ms != u64::MAX).then(|| timestamp(claim.expires_ms)),
        error: report.as_ref().err().cloned(),
        report: report.ok().map(AnyReport::with_aliases),
    }
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct PurgesQuery {
    /// Only this service's purges, among the last 1,000 entries of each log. A token for some services must name one.
    service: Option<String>,
}

pub(super) async fn purges(
    api: Api,
    permit: Permit,
    Params(query): Params<PurgesQuery>,
) -> Answer<Json<RecentPurges>> {
    match &query.service {
        Some(name) => permit.demand(name)?,
        None => permit.demand_all()?,
    }
    let purges = api.state.analytics()?.recent_purges_of(query.service).await;
    let purges =
        purges.map_err(|error| ApiError::unavailable(format!("this node cannot read the logs: {error}")))?;
    Ok(Json(RecentPurges { purges }))
}

pub(super) async fn set_draining<const DRAINING: bool>(
    api: Api,
    Path(node): Path<String>,
    JsonBody(body): JsonBody<DrainBody>,
) -> Answer<Json<DrainStatus>> {
    let id = find(&(api.state.view)(), &node)?;
    let status =
        api.state.relay(id, DrainCall { draining: DRAINING, body }, DRAIN_TIMEOUT + CALL_TIMEOUT).await;
    status.map(Json).map_err(|why| ApiError::unavailable(format!("{node}: {why}")))
}

/// The live node with this name or id.
fn find(view: &View, node: &str) -> Result<NodeId, ApiError> {
    let mut found = view.named(node).filter(|(_, member)| member.status.is_in_ring());
    match (found.next(), found.next()) {
        (Some((id, _)), None) => Ok(*id),
        (None, _) => Err(ApiError::not_found(format!("no live node is called {node:?}"))),
        _ => Err(ApiError::conflict("ambiguous", format!("several nodes are called {node:?}: use the id"))),
    }
}

/// A [`NodeReport`] of any release.
#[derive(Serialize, Deserialize)]
pub(crate) struct AnyReport(Value);

impl AnyReport {
    pub fn status(mut self) -> Option<StatusReport> {
        serde_json::from_value(self.0.get_mut("status")?.take()).ok()
    }

    pub fn routes(self) -> Option<RoutesReport> {
        serde_json::from_value(self.with_aliases().get_mut("routes")?.take()).ok()
    }

    fn with_aliases(mut self) -> Value {
        if let Some(routes) = self.0.get_mut("routes") {
            add_route_aliases(routes);
        }
        self.0
    }
}

/// The size of a report depends neither on the number of services nor on that of PoPs.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReportCall {}

impl NodeCall for ReportCall {
    const PATH: &[&str] = &["report"];
    type Reply = AnyReport;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let mut status = (state.status)();
        status.origins.retain(|origin| !origin.healthy || origin.problem.is_some());
        status.origins.extend((state.failing_origins)());
        status.origins.truncate(ROWS_MAX);
        status.problems.truncate(ROWS_MAX);
        status.diagnosis = (state.diagnosis)().into_iter().take(ROWS_MAX).map(Into::into).collect();
        status.disks = (state.disks)();
        status.memory = Some(memory_of_process());
        status.paths = state.paths().into_iter().take(PATHS_MAX).collect();

        let mut routes = (state.routes)();
        if let Some(routes) = &mut routes {
            routes.pops.truncate(1);
            routes.weights.pops.retain(|pop| routes.pops.iter().any(|own| own.name == pop.name.to_string()));
        }
        let view = (state.view)();
        let load = view.members.get(&view.me).map(|me| me.load);
        Ok(AnyReport(json!(NodeReport {
            status,
            routes: routes.map(|routes| WithAliases::new(routes, state)),
            load
        })))
    }
}
