//! The files of the dashboard, as `node/dashboard` builds them, and its publication on a host name.
//!
//! The files hold no data, so they need no token.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use http::header;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::settings::formats::is_dns_name;
use starling_state::services::definition::as_written;

use super::{
    Answer, Api, ApiError, IfMatch, JsonBody, Permit,
    dashboard_service::{DASHBOARD, defines_dashboard, is_dashboard, template},
    levels::demand_level,
    services::change,
};

/// The manual has it too, since both share an origin, and thus the stored session.
pub(super) const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DashboardHost {
    /// A name that leads to the mesh.
    host: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PublishedDashboard {
    url: String,
    warnings: Vec<String>,
}

pub(super) async fn publish(
    api: Api,
    permit: Permit,
    JsonBody(DashboardHost { host }): JsonBody<DashboardHost>,
) -> Answer<Json<PublishedDashboard>> {
    if !is_dns_name(&host) {
        return Err(ApiError::field("host", "give a name such as cdn.example.org, without scheme or port"));
    }
    demand_level(&api.state, 2, "publish the dashboard").await?;
    let condition = IfMatch::any_of([api.state.service_tag(&api.state.records.catalog(), DASHBOARD)]);
    // A new host keeps the rules that the operator has added.
    let text = api.state.service(DASHBOARD).map_or_else(|| Some(template()), |service| service.definition);
    let Some(mut table) = text
        .filter(|text| defines_dashboard(text))
        .and_then(|text| as_written(&text).parse::<toml::Table>().ok())
    else {
        let message = format!("another service is called {DASHBOARD}: give it a new name first");
        return Err(ApiError::conflict("exists", message));
    };
    table.insert("hosts".to_owned(), vec![host.clone()].into());
    let set = change::set(&api, &permit, DASHBOARD.to_owned(), table.to_string(), condition).await?;
    if let Ok(id) = set.result.id.parse() {
        api.applied(id).await;
    }
    Ok(Json(PublishedDashboard { url: url_of(&api, &host), warnings: set.warnings }))
}

impl super::AdminState {
    /// The name of the dashboard's service, if it is published. Otherwise a site may have that name.
    pub(super) fn dashboard_service(&self) -> Option<&'static str> {
        self.service_views().get(DASHBOARD).is_some_and(is_dashboard).then_some(DASHBOARD)
    }

    /// Narrows a filter of requests so that the dashboard does not watch its own polls, unless the filter asks for them.
    pub(super) fn without_dashboard(&self, filter: String) -> String {
        let is_asked_for = filter.contains("service") && filter.contains(DASHBOARD);
        if is_asked_for || self.dashboard_service().is_none() {
            return filter;
        }
        if filter.trim().is_empty() {
            return format!("service!={DASHBOARD}");
        }
        // An error must quote the caller's own text, and a filter at its limit of length must stay valid.
        let narrowed = format!("({filter}) and service!={DASHBOARD}");
        let is_valid = |text: &str| text.parse::<starling_telemetry::Filter>().is_ok();
        if is_valid(&filter) && is_valid(&narrowed) { narrowed } else { filter }
    }
}

/// The address of the published dashboard.
pub(super) fn url(api: &Api) -> Option<String> {
    let service = api.state.service(DASHBOARD).filter(is_dashboard)?;
    Some(url_of(api, service.hosts.first()?))
}

fn url_of(api: &Api, host: &str) -> String {
    let listeners = (api.state.public)().https;
    match listeners.first().filter(|_| listeners.iter().all(|listener| listener.port() != 443)) {
        Some(listener) => format!("https://{host}:{}", listener.port()),
        None => format!("https://{host}"),
    }
}

pub(super) async fn page() -> Response {
    file("text/html; charset=utf-8", include_str!("../../../dashboard/index.html"))
}

pub(super) async fn script() -> Response {
    file("text/javascript; charset=utf-8", include_str!("../../../dashboard/dist/dashboard.js"))
}

pub(super) async fn style() -> Response {
    file("text/css; charset=utf-8", include_str!("../../../dashboard/dist/dashboard.css"))
}

fn file(kind: &'static str, content: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, content).into_response()
}
