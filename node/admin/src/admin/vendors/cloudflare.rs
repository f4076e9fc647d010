//! Cloudflare's API v4: purges of a zone, and what clients look up before. A zone is a service.

use axum::{
    Json,
    body::Body,
    extract::{Path, Query},
    response::{IntoResponse, Response},
};
use http::{HeaderMap, Request, StatusCode};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Value, json};
use starling_api::purge::PurgeBody;
use starling_base::tokens::{Scope, bearer};
use starling_state::services::id_of;

use super::purging::{purge_of, service};
use crate::admin::{
    Answer, Api, ApiError, Permit, ServiceView, ServiceViews, dashboard_service::is_dashboard,
    extract::body_of,
};

pub(crate) async fn purge<const SOFT: bool>(
    api: Api,
    Path(zone): Path<String>,
    request: Request<Body>,
) -> Answer {
    let permit = permit(&api, request.headers(), &[Scope::Purge])?;
    let service = service(&api, &permit, &zone)?;
    let body = PurgeBody { soft: SOFT, ..named(&body_of(request).await?)? };
    let receipt = purge_of(&api, &permit, &service, body).await?;
    Ok(result(json!({ "id": receipt.id })))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ZonesQuery {
    name: Option<String>,
    #[serde(default = "first_page")]
    page: u64,
}

fn first_page() -> u64 {
    1
}

pub(crate) async fn zones(api: Api, Query(query): Query<ZonesQuery>, headers: HeaderMap) -> Answer {
    // A client looks a zone up before it purges.
    let permit = permit(&api, &headers, &[Scope::Purge, Scope::Read])?;
    let services = api.state.service_views();
    let zones: Vec<Value> = match &query.name {
        Some(name) => zone_called(name, &services, &permit).into_iter().collect(),
        None => services.sorted().filter(|service| permit.covers(&service.name)).map(own_zone).collect(),
    };
    let count = zones.len();
    // Clients ask for page after page, until one is empty.
    let zones = if query.page <= 1 { zones } else { Vec::new() };
    let info = json!({
        "page": query.page, "per_page": count.max(20), "count": zones.len(), "total_count": count, "total_pages": 1,
    });
    let answer =
        json!({ "success": true, "errors": [], "messages": [], "result": zones, "result_info": info });
    Ok(Json(answer).into_response())
}

pub(crate) async fn verify(api: Api, headers: HeaderMap) -> Answer {
    let permit = permit(&api, &headers, &[Scope::Purge, Scope::Read])?;
    let holder = permit.holder.unwrap_or_default();
    Ok(result(json!({ "id": id_of(&holder), "status": "active" })))
}

/// Finds the service with the host `name`, or else the only service with hosts below that name.
fn zone_called(name: &str, services: &ServiceViews, permit: &Permit) -> Option<Value> {
    let name = name.to_ascii_lowercase();
    let below = format!(".{name}");
    let covered = || services.iter().filter(|service| permit.covers(&service.name));
    let mut under = covered()
        .filter(|service| service.hosts.iter().any(|host| host.ends_with(&below)))
        .filter(|service| !is_dashboard(service));
    let only = under.next().filter(|_| under.next().is_none());
    let service = covered().find(|service| service.hosts.contains(&name)).or(only);
    let service = service.or_else(|| services.for_host(&name));
    service.filter(|service| permit.covers(&service.name)).map(|service| zone(service, &name))
}

fn own_zone(service: &ServiceView) -> Value {
    let host = service.hosts.iter().find(|host| !host.contains('*'));
    zone(service, host.unwrap_or(&service.name))
}

fn zone(service: &ServiceView, name: &str) -> Value {
    json!({ "id": id_of(&service.name), "name": name, "status": "active", "paused": false, "type": "full" })
}

/// Older clients send the token as `X-Auth-Key`, with an email address that is ignored.
fn permit(api: &Api, headers: &HeaderMap, scopes: &[Scope]) -> Result<Permit, ApiError> {
    let key = headers.get("x-auth-key").map(|key| key.as_bytes());
    api.authorizer.check_presented(headers, scopes, bearer(headers).or(key))
}

/// The body that [`named`] reads. It has no Rust type, because each mistake in it has its own error code.
pub(crate) fn body_schema(_: &mut SchemaGenerator) -> Schema {
    let list = |items: Value| json!({ "type": "array", "items": items });
    let text = json!({ "type": "string" });
    let variant = json!({ "type": "object", "properties": { "url": text }, "required": ["url"] });
    let (files, texts) = (list(json!({ "oneOf": [text, variant] })), list(text));
    json_schema!({ "type": "object", "properties": {
        "files": files, "tags": texts, "hosts": texts, "prefixes": texts, "purge_everything": { "type": "boolean" },
    } })
}

/// Parses the selectors of a purge.
fn named(body: &[u8]) -> Result<PurgeBody, ApiError> {
    let wrong = |code, message: String| ApiError::bad_request(code, message);
    let body: Value = match body {
        // Some proxies and clients lose the body of a DELETE.
        [] => Value::Null,
        body => serde_json::from_slice(body)
            .map_err(|error| wrong("json", format!("the body is not JSON: {error}")))?,
    };
    let list = |field: &str| -> Result<Vec<String>, ApiError> {
        let items = match &body[field] {
            Value::Null => return Ok(Vec::new()),
            Value::Array(items) => items,
            _ => return Err(wrong("no-array", format!("{field:?} must be an array"))),
        };
        // An object names one variant of a URL; all of them are purged.
        let text = |item: &Value| item.as_str().or_else(|| item["url"].as_str()).map(str::to_owned);
        let texts: Option<_> = items.iter().map(text).collect();
        texts.ok_or_else(|| wrong("invalid", format!("{field:?} must hold strings")))
    };
    let named = PurgeBody {
        urls: list("files")?,
        tags: list("tags")?,
        hosts: list("hosts")?,
        prefixes: list("prefixes")?,
        all: body["purge_everything"] == true,
        ..PurgeBody::default()
    };
    if named == PurgeBody::default() {
        let message = "Request must contain one of \"purge_everything\", \"files\", \"tags\", \"hosts\" or \"prefixes\"";
        return Err(wrong("empty", message.to_owned()));
    }
    Ok(named)
}

fn result(result: Value) -> Response {
    Json(json!({ "success": true, "errors": [], "messages": [], "result": result })).into_response()
}

pub(super) fn refusal(error: &ApiError) -> Response {
    let code = match (error.code, error.status) {
        (_, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => 10000,
        ("no-service", _) => 7003,
        ("empty", _) => 1012,
        ("no-array", _) => 1014,
        // The vendor has no such case; its clients go by the status.
        (_, status) => status.as_u16(),
    };
    let errors = json!([{ "code": code, "message": error.message }]);
    let answer = json!({ "success": false, "errors": errors, "messages": [], "result": null });
    (error.status, Json(answer)).into_response()
}
