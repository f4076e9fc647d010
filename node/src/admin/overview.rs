//! `/v1/mesh`: the state of every node, and the drain of any node, through one node.
//!
//! The node that is asked checks the token, and relays the request over the link, whose peers hold tickets. The messages
//! are JSON, so that neighbouring releases can add fields.

use std::time::Duration;

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, State},
    response::IntoResponse,
    routing::{get, post},
};
use http::{HeaderMap, Request, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use starling_proto::{
    NodeId,
    members::{Status, View},
    wire::{Call, Reply},
};
use tokio::{sync::oneshot, time::timeout};

use super::{
    AdminState, ApiError, Command, DrainBody, PeerState,
    routes::{self, Answer, Room},
};
use crate::{access_log::timestamp, analytics::Peers, tokens::Scope};

/// Method and path of each route; the test of `openapi.json` reads this list.
#[cfg(test)]
pub(super) const ROUTES: [(&str, &str); 4] = [
    ("get", "/v1/mesh"),
    ("get", "/v1/mesh/purges"),
    ("post", "/v1/mesh/nodes/{node}/drain"),
    ("post", "/v1/mesh/nodes/{node}/undrain"),
];

/// Time for a call, beyond the work that it asks for.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The failing origins, and the problems, that one node reports.
const ROWS_MAX: usize = 100;

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Relayed {
    Report,
    Drain { draining: bool, body: DrainBody },
}

pub(super) fn routes() -> Router<Room> {
    Router::new()
        .route("/v1/mesh", get(nodes))
        .route("/v1/mesh/purges", get(purges))
        .route("/v1/mesh/nodes/{node}/drain", post(set_draining::<true>))
        .route("/v1/mesh/nodes/{node}/undrain", post(set_draining::<false>))
}

async fn nodes(State(room): State<Room>, headers: HeaderMap) -> Answer {
    room.guard.check(&headers, Scope::Read)?.demand_all()?;
    let view = (room.state.view)();
    let ids = view.members.keys().copied().collect();
    let mut nodes = Peers::each(ids, |id| describe(&room.state, &view, id)).await;
    nodes.sort_by_cached_key(|node| ["region", "pop", "node"].map(|field| node[field].to_string()));
    Ok(Json(json!({ "nodes": nodes })).into_response())
}

async fn describe(state: &AdminState, view: &View, id: NodeId) -> Value {
    let member = &view.members[&id];
    let (claim, liveness) = (&member.profile.ticket.claim, PeerState::from(member.status));
    let report = match member.status {
        Status::Alive => state.relay(view, id, Relayed::Report, CALL_TIMEOUT).await,
        _ => Err("it is not alive".to_owned()),
    };
    json!({
        "node": claim.name,
        "id": id.to_string(),
        "region": claim.region,
        "pop": claim.pop,
        "state": liveness,
        "self": id == view.me,
        "ticket_ends_at": (claim.expires_ms != u64::MAX).then(|| timestamp(claim.expires_ms)),
        "report": report.as_ref().ok(),
        "error": report.as_ref().err(),
    })
}

async fn purges(State(room): State<Room>, headers: HeaderMap) -> Answer {
    room.guard.check(&headers, Scope::Read)?.demand_all()?;
    let purges = room.state.analytics()?.recent_purges().await;
    let purges = purges.map_err(|error| unavailable(format!("this node cannot read the logs: {error}")))?;
    Ok(Json(json!({ "purges": purges })).into_response())
}

async fn set_draining<const DRAINING: bool>(
    State(room): State<Room>,
    Path(node): Path<String>,
    request: Request<Body>,
) -> Answer {
    room.guard.check(request.headers(), Scope::Admin)?.demand_all()?;
    let drain = Relayed::Drain { draining: DRAINING, body: routes::json(request).await? };
    let view = (room.state.view)();
    let status = room.state.relay(&view, find(&view, &node)?, drain, DRAIN_TIMEOUT + CALL_TIMEOUT).await;
    Ok(Json(status.map_err(|why| unavailable(format!("{node}: {why}")))?).into_response())
}

/// The live node with this name or id.
fn find(view: &View, node: &str) -> Result<NodeId, ApiError> {
    let live = view.members.iter().filter(|(_, member)| member.status.is_in_ring());
    let mut found = live.filter(|(id, member)| member.profile.name() == node || id.to_string() == node);
    let (status, code, message) = match (found.next(), found.next()) {
        (Some((id, _)), None) => return Ok(*id),
        (None, _) => (StatusCode::NOT_FOUND, "not-found", format!("no live node is called {node:?}")),
        _ => (StatusCode::CONFLICT, "ambiguous", format!("several nodes are called {node:?}: use the id")),
    };
    Err(ApiError::new(status, code, message))
}

fn unavailable(message: String) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
}

impl AdminState {
    /// Answers the [`Call::Admin`] of a peer. The error is for people.
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Result<Vec<u8>, String> {
        let request = serde_json::from_slice(request).map_err(|_| "it does not know this request")?;
        if let Relayed::Drain { draining, body } = request {
            let via = (self.view)().name_of(&from);
            tracing::info!(via, draining, pop = body.pop, "an operator sets a drain through another node");
        }
        Ok(self.execute(request).await?.to_string().into_bytes())
    }

    async fn relay(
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

    async fn execute(&self, request: Relayed) -> Result<Value, String> {
        let Relayed::Drain { draining, body } = request else { return Ok(self.report()) };
        let (reply, answer) = oneshot::channel();
        let command = Command::SetDraining { draining, body, reply };
        self.commands.try_send(command).map_err(|_| "it is busy or stopping")?;
        let answer = timeout(DRAIN_TIMEOUT, answer).await.map_err(|_| "it did not answer in time")?;
        Ok(json!(answer.map_err(|_| "it is stopping")?.map_err(|error| error.to_string())?))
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
        json!({ "status": status, "routes": routes, "load": view.members.get(&view.me).map(|me| me.load) })
    }
}
