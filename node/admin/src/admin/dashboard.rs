//! The files of the dashboard, as `node/dashboard` builds them, and the service that publishes it with the API.
//!
//! The files hold no data, so they need no token. The service is an ordinary one, and so has certificates, DNS, rules and versions.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_edge::ServiceSettings;
use starling_proto::settings::formats::is_dns_name;

use super::{
    Answer, Api, ApiError, ServiceView, conditions::IfMatch, extract::JsonBody, rules::demand_level, services,
};
use crate::services::definition::as_written;

pub(super) const SERVICE: &str = "dashboard";
/// It stands for each node's own admin listener. The name never resolves (RFC 6761 section 6.4).
const ORIGIN: &str = "http://starling-admin.invalid";
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; \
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
    State(api): State<Api>,
    JsonBody(DashboardHost { host }): JsonBody<DashboardHost>,
) -> Answer<Json<PublishedDashboard>> {
    if !is_dns_name(&host) {
        return Err(ApiError::field("host", "give a name such as cdn.example.org, without scheme or port"));
    }
    demand_level(&api.state, 2, "publish the dashboard").await?;
    let condition = IfMatch::any_of([api.state.service_tag(&api.state.records.catalog(), SERVICE)]);
    // A new host keeps the rules that the operator has added.
    let text = services::find(&api, SERVICE).map_or_else(|| Some(template()), |service| service.definition);
    let Some(mut table) =
        text.filter(|text| is_own(text)).and_then(|text| as_written(&text).parse::<toml::Table>().ok())
    else {
        let message = format!("another service is called {SERVICE}: give it a new name first");
        return Err(ApiError::new(StatusCode::CONFLICT, "exists", message));
    };
    table.insert("hosts".to_owned(), vec![host.clone()].into());
    let (_, Json(set)) =
        services::set(&api, SERVICE.to_owned(), table.to_string(), condition, StatusCode::OK).await?;
    if let Ok(id) = set.result.id.parse() {
        api.applied(id).await;
    }
    Ok(Json(PublishedDashboard { url: url_of(&api, &host), warnings: set.warnings }))
}

/// Whether a definition publishes the dashboard.
pub(super) fn is_own(definition: &str) -> bool {
    let has_origin =
        |table: toml::Table| table.get("origins").is_some_and(|all| all.to_string().contains(ORIGIN));
    definition.contains(ORIGIN) && definition.parse().is_ok_and(has_origin)
}

pub(super) fn is_served_by(service: &ServiceView) -> bool {
    service.definition.as_deref().is_some_and(is_own)
}

/// The address of the published dashboard.
pub(super) fn url(api: &Api) -> Option<String> {
    let service = services::find(api, SERVICE).filter(is_served_by)?;
    Some(url_of(api, service.hosts.first()?))
}

/// Gives the dashboard's service one of these admin listeners as its origin.
#[doc(hidden)]
pub fn connect_dashboard(mut service: ServiceSettings, listeners: &[SocketAddr]) -> ServiceSettings {
    if let Some(mut address) = listeners.first().copied().filter(|_| service.name == SERVICE) {
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            });
        }
        for origin in service.pool.origins.iter_mut().filter(|origin| origin.url == ORIGIN) {
            origin.url = format!("http://{address}");
        }
    }
    service
}

/// Warming may take an hour, and the listener closes a connection that is idle for ten seconds. Half of its requests stay
/// free for local clients.
fn template() -> String {
    format!(
        "origins = ['{ORIGIN}']\norigin = {{ head_timeout = '1h', keep_alive = '5s', concurrency_max = 128 }}\n\
         https = 'redirect'\nhsts = 'max-age=31536000'\nesi = false\nrules = [{{ name = 'uncached', bypass = true }}]"
    )
}

fn url_of(api: &Api, host: &str) -> String {
    let listeners = api.state.control.public().https;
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
