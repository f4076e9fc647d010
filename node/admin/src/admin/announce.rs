//! The handlers for `/v1/routes` and for drains.

use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use starling_api::{
    route_aliases::add_route_aliases,
    routes::{DrainBody, DrainStatus, FlowsReport, RoutesReport},
};
use starling_proto::traffic::Advert;

use super::{AdminState, Answer, Api, ApiError, JsonBody, calls::NodeCall};

/// The time until a drain has begun or is staged.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The node's announcements and their reasons, and its moved connections.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Routes")]
struct AllRoutes {
    #[serde(flatten)]
    routes: RoutesReport,
    flows: Option<FlowsReport>,
}

// A report that is serialised with its released field names too.
#[derive(JsonSchema)]
#[schemars(inline)]
pub(super) struct WithAliases(AllRoutes);

impl WithAliases {
    pub fn new(routes: RoutesReport, state: &AdminState) -> Self {
        Self(AllRoutes { routes, flows: (state.flows)() })
    }
}

impl Serialize for WithAliases {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut report = serde_json::json!(self.0);
        add_route_aliases(&mut report);
        report.serialize(serializer)
    }
}

pub(super) async fn routes(api: Api) -> Answer<Json<WithAliases>> {
    Ok(Json(WithAliases::new((api.state.routes)().ok_or_else(undecided)?, &api.state)))
}

/// The health-check sidecars poll this many times a second. A response shows that the node still makes decisions.
pub(super) async fn adverts(api: Api) -> Answer<Json<Vec<Advert>>> {
    (api.state.adverts)().map(Json).ok_or_else(undecided)
}

pub(super) async fn set_draining<const DRAINING: bool>(
    api: Api,
    JsonBody(body): JsonBody<DrainBody>,
) -> Answer<Json<DrainStatus>> {
    DrainCall { draining: DRAINING, body }.run(&api.state).await.map(Json)
}

fn undecided() -> ApiError {
    ApiError::unavailable("the node has no recent routing decision: it has just started, or it is stalled")
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DrainCall {
    pub draining: bool,
    pub body: DrainBody,
}

impl NodeCall for DrainCall {
    const PATH: &[&str] = &["drain"];
    type Reply = DrainStatus;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        state.operations.run(DRAIN_TIMEOUT, state.control.set_draining(self.draining, self.body)).await
    }
}
