//! The handlers for this node itself: health, metrics, status, warm-up and reload.

use std::{collections::BTreeSet, time::Duration};

use axum::{Json, response::IntoResponse};
use http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use starling_api::{
    status::{MemoryStatus, StatusReport},
    warm::{WARM_TIMEOUT, WARM_URLS_MAX, WarmBody, WarmResult},
};
use starling_base::memory::budget;
use starling_inputs::urls::target_url;
use starling_proto::Authority;

use super::{Answer, Api, ApiError, Empty, JsonBody, Permit};

/// A reload may read the files of many services and certificates.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, JsonSchema)]
pub(super) struct WarmResults {
    results: Vec<WarmResult>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Reloaded {
    /// The changes that need a restart.
    notes: Vec<String>,
}

pub(super) async fn healthz() -> &'static str {
    "ok\n"
}

pub(super) async fn readyz(api: Api) -> (StatusCode, &'static str) {
    match (api.state.status)() {
        StatusReport { draining: true, .. } => (StatusCode::SERVICE_UNAVAILABLE, "draining\n"),
        StatusReport { ready: false, .. } => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
        _ => (StatusCode::OK, "ready\n"),
    }
}

pub(super) async fn metrics(api: Api, headers: HeaderMap) -> Answer {
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let (kind, text) = api.state.metrics.render_for(accept).map_err(|_| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", "a metric could not be written")
    })?;
    Ok(([(header::CONTENT_TYPE, kind)], text).into_response())
}

pub(super) async fn status(api: Api, permit: Permit) -> Json<StatusReport> {
    let mut report = (api.state.status)();
    let mut problems = (api.state.diagnosis)();
    report.origins.extend((api.state.origins)());
    report.origins.retain(|origin| permit.covers(&origin.service));
    if permit.services.is_some() {
        // The node's own problems name the hosts and receivers of all services.
        problems.retain(|one| matches!(&one.subject, Some(("service", name)) if permit.covers(name)));
        report.problems = problems.iter().map(ToString::to_string).collect();
    } else {
        report.disks = (api.state.disks)();
        report.paths = api.state.paths();
    }
    report.diagnosis = problems.into_iter().map(Into::into).collect();
    report.memory = Some(memory_of_process());
    Json(report)
}

pub(super) async fn openapi(api: Api) -> Json<&'static Map<String, Value>> {
    Json((api.openapi)())
}

pub(super) async fn warm(
    api: Api,
    permit: Permit,
    JsonBody(body): JsonBody<WarmBody>,
) -> Answer<Json<WarmResults>> {
    if body.urls.is_empty() || body.urls.len() > WARM_URLS_MAX {
        return Err(ApiError::field("urls", format!("give 1 to {WARM_URLS_MAX} URLs")));
    }
    let urls = body
        .urls
        .iter()
        .enumerate()
        .map(|(number, url)| target_url(url).map_err(|why| ApiError::field(format!("urls[{number}]"), why)))
        .collect::<Result<Vec<_>, _>>()?;

    let mut warmed = BTreeSet::new();
    if permit.services.is_some() {
        let services = api.state.service_views();
        for url in &urls {
            let host = Authority::split(&url.authority).name();
            let Some(service) = services.for_host(host).filter(|service| permit.covers(&service.name)) else {
                return Err(ApiError::forbidden(format!(
                    "this token is not for a service with the host {host:?}"
                )));
            };
            warmed.insert(service.name.clone());
        }
    }
    let results = api.state.operations.run_for(warmed, WARM_TIMEOUT, api.state.control.warm(urls)).await?;
    Ok(Json(WarmResults { results }))
}

pub(super) async fn reload(api: Api, _: JsonBody<Empty>) -> Answer<Json<Reloaded>> {
    Ok(Json(Reloaded { notes: api.state.operations.run(RELOAD_TIMEOUT, api.state.control.reload()).await? }))
}

pub(crate) fn memory_of_process() -> MemoryStatus {
    let leased_bytes = budget().uses().map(|(name, bytes)| (name.to_owned(), bytes)).collect();
    MemoryStatus { limit_bytes: budget().limit_bytes(), budget_bytes: budget().bytes(), leased_bytes }
}
