//! The node's routes as `/v1/routes` tells them, and drains.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use starling_proto::traffic::{Advert, PopReport, Weights};

use super::{Answer, Api, ApiError, extract::JsonBody};
use crate::anycast::bgp;

/// What the node announces, and why.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Routes")]
pub struct RoutesReport {
    /// Its name.
    pub node: String,
    /// The name of the node that decided for the PoP.
    pub decider: String,
    /// How long ago it was decided, in milliseconds.
    pub decided_ago_ms: u64,
    /// By prefix: the attributes, or none when it is withdrawn; and the reason.
    pub adverts: Vec<Advert>,
    /// Pending or refused actions, with reasons.
    pub notes: Vec<String>,
    /// The drain of this node.
    pub drain_node: DrainStatus,
    /// The drain of its PoP.
    pub drain_pop: DrainStatus,
    /// The PoPs it decided by, its own first.
    pub pops: Vec<PopStatus>,
    /// What DNS answers with, with the reason of each weight.
    pub weights: Weights,
    /// The sessions with the PoP's routers.
    pub routers: Option<Vec<bgp::PeerState>>,
}

/// A PoP, as it counts for routes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PopStatus {
    /// Region and PoP.
    pub name: String,
    /// How fit it is, whether it announces, what it carries and how loaded it is.
    #[serde(flatten)]
    pub report: PopReport,
}

/// What is to be emptied, and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Drain")]
pub struct DrainBody {
    /// All of the PoP, not this node alone.
    pub pop: bool,
    /// Proceed even if the neighbours lack capacity.
    pub force: bool,
}

/// How a drain stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Draining")]
pub struct DrainStatus {
    /// Whether traffic is being sent away.
    pub draining: bool,
    /// How far it is.
    pub state: DrainState,
    /// What holds it up.
    pub notes: Vec<String>,
}

/// How far a drain is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// No drain is requested.
    #[default]
    Off,
    /// It begins by itself when the neighbours have room.
    Staged,
    /// Traffic is sent away.
    Draining,
    /// The routes are withdrawn.
    Drained,
}

// A report that is serialised with its released field names too.
#[derive(JsonSchema)]
#[schemars(inline)]
pub(super) struct WithAliases(pub RoutesReport);

impl Serialize for WithAliases {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut report = serde_json::json!(self.0);
        super::add_route_aliases(&mut report);
        report.serialize(serializer)
    }
}

pub(super) async fn routes(State(api): State<Api>) -> Answer<Json<WithAliases>> {
    Ok(Json(WithAliases((api.state.routes)().ok_or_else(undecided)?)))
}

/// The health-check sidecars poll this many times a second. A response shows that the node still makes decisions.
pub(super) async fn adverts(State(api): State<Api>) -> Answer<Json<Vec<Advert>>> {
    (api.state.adverts)().map(Json).ok_or_else(undecided)
}

pub(super) async fn set_draining<const DRAINING: bool>(
    State(api): State<Api>,
    JsonBody(body): JsonBody<DrainBody>,
) -> Answer<Json<DrainStatus>> {
    api.state.set_draining(DRAINING, body).await.map(Json)
}

fn undecided() -> ApiError {
    ApiError::unavailable("the node has no recent routing decision: it has just started, or it is stalled")
}
