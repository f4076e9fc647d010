//! `/v1/mesh`: the state of every node, and the drain of any node, through one node.
//!
//! The node that is asked checks the token, and relays the request over the link, whose peers hold tickets. The messages
//! are JSON, so that neighbouring releases can add fields.

use std::{collections::BTreeSet, time::Duration};

use axum::{
    Json,
    extract::{Path, State},
};
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use starling_base::access_log::timestamp;
use starling_proto::{
    NodeId,
    members::{Load, Member, Status, View},
    purge::Selector,
    ticket::Claim,
    wire::{Call, Reply},
};

use super::{
    AdminState, Answer, Api, ApiError, DrainBody, DrainStatus, PeerState, TrialRequest,
    announce::WithAliases, extract::JsonBody, paths::WithPaths, problems::DiagnosedStatus, span,
};
use crate::{
    analytics::{EARLIER_RELEASE, Missing, Peers, RecentPurge},
    audit::{AuditEntry, AuditFilter},
};

/// Time for a call, beyond the work that it asks for.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// A node reads its cache within five seconds.
const CACHE_TIMEOUT: Duration = Duration::from_secs(7);
pub(super) const UNKNOWN_REQUEST: &str = "it does not know this request";
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The failing origins, and the problems, that one node reports.
const ROWS_MAX: usize = 100;
const PATHS_MAX: usize = 16;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Relayed {
    Report,
    Examine(super::ExaminationRequest),
    Check(super::check::CheckCall),
    Recover,
    Matches,
    Staged,
    Audit(AuditFilter),
    AuditCopies(Vec<AuditEntry>),
    Drain { draining: bool, body: DrainBody },
    Inspect(TrialRequest),
    Requests(starling_telemetry::recent::Search),
    Survey { service: String, selectors: Vec<Selector> },
    Functions(Option<String>),
    WafSettle,
    Settings(bool),
    WafEvents { services: Option<BTreeSet<String>>, limit: usize },
}

#[derive(Serialize, JsonSchema)]
pub(super) struct MeshNodes {
    nodes: Vec<MeshNode>,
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
    status: WithPaths<DiagnosedStatus>,
    routes: Option<WithAliases>,
    load: Option<Load>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RecentPurges {
    purges: Vec<RecentPurge>,
}

pub(super) async fn nodes(State(api): State<Api>) -> Json<MeshNodes> {
    let view = (api.state.view)();
    let ids = view.expected().map(|(id, _)| *id).collect();
    let mut nodes = Peers::each(ids, |id| describe(&api.state, &view, id)).await;
    nodes.sort_by(|a, b| (&a.region, &a.pop, &a.node).cmp(&(&b.region, &b.pop, &b.node)));
    Json(MeshNodes { nodes })
}

async fn describe(state: &AdminState, view: &View, id: NodeId) -> MeshNode {
    let member = &view.members[&id];
    let (claim, liveness) = (&member.profile.ticket.claim, PeerState::from(member.status));
    let mut report = match member.status {
        Status::Alive => state.relay(view, id, Relayed::Report, CALL_TIMEOUT).await,
        _ => Err(state.absence(&id, member)),
    };
    if let Some(routes) = report.as_mut().ok().and_then(|report| report.get_mut("routes")) {
        super::add_route_aliases(routes);
    }
    MeshNode {
        node: claim.name.clone(),
        id: id.to_string(),
        region: claim.region.clone(),
        pop: claim.pop.clone(),
        state: liveness,
        durable: member.is_durable(),
        is_self: id == view.me,
        ticket_ends_at: (claim.expires_ms != u64::MAX).then(|| timestamp(claim.expires_ms)),
        error: report.as_ref().err().cloned(),
        report: report.ok(),
    }
}

pub(super) async fn purges(State(api): State<Api>) -> Answer<Json<RecentPurges>> {
    let purges = api.state.analytics()?.recent_purges().await;
    let purges =
        purges.map_err(|error| ApiError::unavailable(format!("this node cannot read the logs: {error}")))?;
    Ok(Json(RecentPurges { purges }))
}

pub(super) async fn set_draining<const DRAINING: bool>(
    State(api): State<Api>,
    Path(node): Path<String>,
    JsonBody(body): JsonBody<DrainBody>,
) -> Answer<Json<DrainStatus>> {
    let (view, drain) = ((api.state.view)(), Relayed::Drain { draining: DRAINING, body });
    let status = api.state.relay(&view, find(&view, &node)?, drain, DRAIN_TIMEOUT + CALL_TIMEOUT).await;
    let status = status.and_then(|status| serde_json::from_value(status).map_err(|error| error.to_string()));
    status.map(Json).map_err(|why| ApiError::unavailable(format!("{node}: {why}")))
}

/// The live node with this name or id.
fn find(view: &View, node: &str) -> Result<NodeId, ApiError> {
    let mut found = view.named(node).filter(|(_, member)| member.status.is_in_ring());
    let (status, code, message) = match (found.next(), found.next()) {
        (Some((id, _)), None) => return Ok(*id),
        (None, _) => (StatusCode::NOT_FOUND, "not-found", format!("no live node is called {node:?}")),
        _ => (StatusCode::CONFLICT, "ambiguous", format!("several nodes are called {node:?}: use the id")),
    };
    Err(ApiError::new(status, code, message))
}

impl AdminState {
    /// Answers the [`Call::Admin`] of a peer. The error is a message for the operator.
    #[starling_base::boxed]
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Result<Vec<u8>, String> {
        let request = serde_json::from_slice(request).map_err(|_| UNKNOWN_REQUEST)?;
        if let Relayed::Drain { draining, body } = request {
            let via = (self.view)().name_of(&from);
            tracing::info!(via, draining, pop = body.pop, "an operator sets a drain through another node");
        }
        Ok(self.execute(request).await?.to_string().into_bytes())
    }

    #[starling_base::boxed]
    pub(super) async fn relay(
        &self,
        view: &View,
        node: NodeId,
        request: Relayed,
        limit: Duration,
    ) -> Result<Value, String> {
        if node == view.me {
            return self.execute(request).await;
        }
        let peers = self.analytics().map_err(|error| error.message)?.peers();
        let call = Call::Admin(json!(request).to_string().into());
        match peers.call(node, call, limit).await.map_err(|error| error.to_string())? {
            Reply::Admin(answer) => serde_json::from_slice(&answer).map_err(|error| error.to_string()),
            _ => Err("its reply is of another kind".to_owned()),
        }
    }

    /// Asks all live nodes about their caches. Returns the answers, this node's first, and the nodes that gave none.
    pub(super) async fn ask_all<T: DeserializeOwned>(
        &self,
        request: Relayed,
    ) -> (Vec<(Claim, T)>, Vec<Missing>) {
        self.ask_members(request, false).await
    }

    /// The same after a change. As for a purge, suspect nodes count, and absent ones catch up when they return.
    pub(super) async fn ask_present<T: DeserializeOwned>(
        &self,
        request: Relayed,
    ) -> (Vec<(Claim, T)>, Vec<Missing>) {
        self.ask_members(request, true).await
    }

    async fn ask_members<T: DeserializeOwned>(
        &self,
        request: Relayed,
        only_present: bool,
    ) -> (Vec<(Claim, T)>, Vec<Missing>) {
        let (view, request) = (&*(self.view)(), &request);
        let ask = |id| async move {
            let member = &view.members[&id];
            let answer = match only_present || member.status == Status::Alive || id == view.me {
                true => self.relay(view, id, request.clone(), CACHE_TIMEOUT).await,
                false => Err(self.absence(&id, member)),
            };
            (id != view.me, member.profile.ticket.claim.clone(), answer)
        };
        let members = view
            .expected()
            .filter(|(id, member)| !only_present || member.status.is_in_ring() || **id == view.me);
        let mut all = Peers::each(members.map(|(id, _)| *id).collect(), ask).await;
        all.sort_by(|one, other| (one.0, &one.1.name).cmp(&(other.0, &other.1.name)));
        let (mut answers, mut missing) = (Vec::new(), Vec::new());
        for (_, claim, answer) in all {
            match answer.and_then(|answer| serde_json::from_value(answer).map_err(|error| error.to_string()))
            {
                Ok(answer) => answers.push((claim, answer)),
                Err(reason) => {
                    let reason = reason.replace(UNKNOWN_REQUEST, EARLIER_RELEASE);
                    missing.push(Missing { node: claim.name, reason });
                }
            }
        }
        (answers, missing)
    }

    /// Why a node that is not alive is not asked.
    fn absence(&self, id: &NodeId, member: &Member) -> String {
        let silent_ms = self.silent_ms(id, member);
        let since = timestamp(self.clock.wall_ms().saturating_sub(silent_ms));
        let state = if member.status == Status::Left { "it has stopped, and is" } else { "it has been" };
        format!("{state} silent since {} UTC ({} ago)", since[..16].replace('T', " "), span(silent_ms))
    }

    async fn execute(&self, request: Relayed) -> Result<Value, String> {
        let answer = match request {
            Relayed::Report => Ok(self.report()),
            Relayed::Examine(request) => Ok(json!((self.examine)(request).await?)),
            Relayed::Requests(search) => Ok(json!(self.search_here(search).await?)),
            Relayed::Check(call) => self.answer_check(call).await,
            Relayed::Matches => self.matches().map(|matches| json!(matches)),
            Relayed::Inspect(trial) => self.inspect(&trial).await.map(|inspection| json!(inspection)),
            Relayed::Survey { service, selectors } => {
                self.survey(&service, &selectors).await.map(|survey| json!(survey))
            }
            Relayed::Functions(key) => self.report_functions(key).await.map(|all| json!(all)),
            Relayed::WafSettle => self.settle_waf().await.map(|failures| json!(failures)),
            Relayed::WafEvents { services, limit } => {
                self.observed(services, limit).map(|found| json!(found))
            }
            Relayed::Settings(after_change) => self.departures(after_change).await.map(|all| json!(all)),
            Relayed::Staged => Ok(json!(self.staged_here())),
            Relayed::Audit(filter) => match self.audit.read(filter).await {
                Ok(entries) => Ok(json!(entries)),
                Err(error) => Err(ApiError::unavailable(format!("its audit log cannot be read: {error}"))),
            },
            Relayed::AuditCopies(entries) => {
                self.audit.keep(entries);
                Ok(Value::Null)
            }
            Relayed::Recover => self.recover().await.map(|recovery| json!(recovery)),
            Relayed::Drain { draining, body } => {
                self.set_draining(draining, body).await.map(|status| json!(status))
            }
        };
        answer.map_err(|error| error.message)
    }

    /// The size of a report depends neither on the number of services nor on that of PoPs.
    fn report(&self) -> Value {
        let (view, mut status, mut routes) = ((self.view)(), (self.status)(), (self.routes)());
        status.origins.retain(|origin| !origin.healthy || origin.problem.is_some());
        status.origins.truncate(ROWS_MAX);
        status.problems.truncate(ROWS_MAX);
        if let Some(routes) = &mut routes {
            routes.pops.truncate(1);
            routes.weights.pops.retain(|pop| routes.pops.iter().any(|own| own.name == pop.name.to_string()));
        }
        let status = DiagnosedStatus::new(
            status,
            self.control.diagnosis().into_iter().take(ROWS_MAX),
            self.control.disks(),
        );
        json!(NodeReport {
            status: WithPaths { report: status, paths: self.paths().into_iter().take(PATHS_MAX).collect() },
            routes: routes.map(WithAliases),
            load: view.members.get(&view.me).map(|me| me.load)
        })
    }
}
