//! The handlers for `/v1/routes` and for drains.

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use starling_anycast::{bgp, rpki};
use starling_proto::traffic::{Advert, PopReport, Weights};

use super::{Answer, Api, ApiError, extract::JsonBody};

/// The node's announcements and their reasons.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Routes")]
pub struct RoutesReport {
    pub node: String,
    /// The name of the node that decided for the PoP.
    pub decider: String,
    pub decided_ago_ms: u64,
    /// One entry for each prefix, and then for each blackhole. A withdrawn prefix has no attributes.
    pub adverts: Vec<Advert>,
    /// Pending or refused actions, with reasons.
    pub notes: Vec<String>,
    pub drain_node: DrainStatus,
    pub drain_pop: DrainStatus,
    /// The PoPs that the decision considered. The node's own PoP comes first.
    pub pops: Vec<PopStatus>,
    /// The DNS weights, with their reasons.
    pub weights: Weights,
    /// The sessions with the PoP's routers.
    pub routers: Option<Vec<bgp::PeerState>>,
    /// The validity of the prefixes, with `[anycast.rpki]`.
    pub rpki: Option<rpki::Report>,
}

/// The health, capacity and load of a PoP.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PopStatus {
    /// `region/pop`.
    pub name: String,
    #[serde(flatten)]
    pub report: PopReport,
}

/// The scope of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Drain")]
pub struct DrainBody {
    /// The drain applies to the whole PoP, not only to this node.
    pub pop: bool,
    /// Proceed even if the neighbours lack capacity.
    pub force: bool,
}

/// The progress of a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Draining")]
pub struct DrainStatus {
    /// Whether traffic is being sent away.
    pub draining: bool,
    pub state: DrainState,
    /// The reasons for a delay.
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// No drain is requested.
    #[default]
    Off,
    /// The drain begins when the neighbours have spare capacity.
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
