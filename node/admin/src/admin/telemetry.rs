//! `/v1/logs`, the requests of the whole mesh as they end, and `/v1/alerts`.

use std::{convert::Infallible, future::ready};

use axum::{Json, body::Body, extract::Path, response::IntoResponse};
use futures_util::StreamExt as _;
use http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::alerts::AlertTest;
use starling_base::tokens::Scope;
use starling_telemetry::{
    FollowError,
    alerts::{AlertReport, TestRefusal},
    places::Viewer,
};

use super::{Answer, Api, ApiError, Params, Permit};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LogsQuery {
    /// A filter such as `status>=500 and service=shop`.
    #[serde(default, rename = "where")]
    filter: String,
}

pub(super) async fn logs(
    api: Api,
    permit: Permit,
    headers: HeaderMap,
    Params(query): Params<LogsQuery>,
) -> Answer {
    let services = permit.services();
    let viewer = match &services {
        Some(services) => Viewer::Of(services.clone()),
        None if permit.is_admin() => Viewer::Administrator,
        None => Viewer::OfAllServices,
    };
    let refused = |why| ApiError::new(StatusCode::TOO_MANY_REQUESTS, "share", why);
    let place = api.log_followers.take(viewer).map_err(refused)?;
    let lines =
        (api.state.follow)(api.state.without_dashboard(query.filter), services.clone()).map_err(|error| {
            match error {
                FollowError::Filter(why) => ApiError::field("where", why),
                FollowError::Busy => ApiError::unavailable(error.to_string()),
            }
        })?;
    // The stream ends when its token is revoked or changed.
    let is_allowed = move || {
        let _held_by_stream = &place;
        api.authorizer.check(&headers, Scope::Read).is_ok_and(|permit| permit.services() == services)
    };
    let lines = lines.take_while(move |_| ready(is_allowed())).filter(|text| ready(!text.is_empty()));
    let fields = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok((fields, Body::from_stream(lines.map(Ok::<_, Infallible>))).into_response())
}

#[derive(Serialize, JsonSchema)]
pub(super) struct AlertList {
    alerts: Vec<AlertReport>,
}

pub(super) async fn test_alerts(api: Api) -> Answer<Json<AlertTest>> {
    send_test(&api, None).await
}

pub(super) async fn test_service_alerts(api: Api, Path(name): Path<String>) -> Answer<Json<AlertTest>> {
    api.state.known_service(&name)?;
    send_test(&api, Some(&name)).await
}

async fn send_test(api: &Api, service: Option<&str>) -> Answer<Json<AlertTest>> {
    let telemetry =
        api.state.telemetry.as_ref().ok_or_else(|| ApiError::unavailable("this node sends no alerts"))?;
    let deliveries = telemetry.test_alerts(service).await.map_err(|refusal| match refusal {
        TestRefusal::NoRecipient => ApiError::conflict("conflict", refusal.to_string()),
        TestRefusal::TooMany => ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too-many", refusal.to_string()),
    })?;
    Ok(Json(AlertTest { deliveries }))
}

pub(super) async fn alerts(api: Api) -> Json<AlertList> {
    Json(AlertList { alerts: (api.state.alerts)() })
}
