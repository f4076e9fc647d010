//! `/v1/logs`, the requests of the whole mesh as they end, and `/v1/alerts`.

use std::{convert::Infallible, future::ready};

use axum::{
    Json, Router,
    body::Body,
    extract::{Query, State, rejection::QueryRejection},
    response::IntoResponse,
    routing::get,
};
use futures_util::StreamExt as _;
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;

use super::{
    ApiError,
    routes::{Answer, Room, understood},
};
use crate::{telemetry::FollowError, tokens::Scope};

/// Path and method of each route; the test of `openapi.json` reads this list.
#[cfg(test)]
pub(super) const ROUTES: [(&str, &str); 2] = [("get", "/v1/logs"), ("get", "/v1/alerts")];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LogsQuery {
    #[serde(default, rename = "where")]
    filter: String,
}

pub(super) fn routes() -> Router<Room> {
    Router::new().route("/v1/logs", get(logs)).route("/v1/alerts", get(alerts))
}

async fn logs(
    State(room): State<Room>,
    headers: HeaderMap,
    query: Result<Query<LogsQuery>, QueryRejection>,
) -> Answer {
    let services = room.guard.check(&headers, Scope::Read)?.services();
    let lines =
        (room.state.follow)(understood(query)?.filter, services.clone()).map_err(|error| match error {
            FollowError::Filter(why) => ApiError::field("where", why),
            FollowError::Busy => {
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error.to_string())
            }
        })?;
    // The stream ends when its token is revoked or changed.
    let is_allowed =
        move || room.guard.check(&headers, Scope::Read).is_ok_and(|permit| permit.services() == services);
    let lines = lines.take_while(move |_| ready(is_allowed())).filter(|text| ready(!text.is_empty()));
    let fields = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok((fields, Body::from_stream(lines.map(Ok::<_, Infallible>))).into_response())
}

async fn alerts(State(room): State<Room>, headers: HeaderMap) -> Answer {
    room.guard.check(&headers, Scope::Read)?.demand_all()?;
    Ok(Json(serde_json::json!({ "alerts": (room.state.alerts)() })).into_response())
}
