//! The handlers for this node itself: health, metrics, status, warm-up and reload.

use axum::{Extension, Json, extract::State, response::IntoResponse};
use http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    Answer, Api, ApiError, StatusReport, WarmBody, WarmResult,
    auth::Permit,
    extract::{Empty, JsonBody},
    paths::WithPaths,
    problems::DiagnosedStatus,
    target_url,
};

pub(super) const WARM_URLS_MAX: usize = 1000;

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

pub(super) async fn readyz(State(api): State<Api>) -> (StatusCode, &'static str) {
    match (api.state.status)() {
        StatusReport { draining: true, .. } => (StatusCode::SERVICE_UNAVAILABLE, "draining\n"),
        StatusReport { ready: false, .. } => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
        _ => (StatusCode::OK, "ready\n"),
    }
}

pub(super) async fn metrics(State(api): State<Api>, headers: HeaderMap) -> Answer {
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let (kind, text) = api.state.metrics.render_for(accept).map_err(|_| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", "a metric could not be written")
    })?;
    Ok(([(header::CONTENT_TYPE, kind)], text).into_response())
}

pub(super) async fn status(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
) -> Json<WithPaths<DiagnosedStatus>> {
    let (mut report, mut problems) = ((api.state.status)(), api.state.control.diagnosis());
    report.origins.retain(|origin| permit.covers(&origin.service));
    // The node's own problems name the hosts and receivers of all services.
    if let Some(services) = permit.services() {
        problems.retain(
            |one| matches!(&one.subject, Some(("service", name)) if services.contains(name.as_str())),
        );
        report.problems = problems.iter().map(ToString::to_string).collect();
    }
    let (paths, disks) = if permit.services().is_none() {
        (api.state.paths(), api.state.control.disks())
    } else {
        Default::default()
    };
    Json(WithPaths { report: DiagnosedStatus::new(report, problems, disks), paths })
}

pub(super) async fn warm(
    State(api): State<Api>,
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
        .collect::<Result<_, _>>()?;
    Ok(Json(WarmResults { results: api.warm(urls).await? }))
}

pub(super) async fn reload(State(api): State<Api>, _: JsonBody<Empty>) -> Answer<Json<Reloaded>> {
    Ok(Json(Reloaded { notes: api.reload().await? }))
}
