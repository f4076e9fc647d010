//! Fastly's API: purges by surrogate key, by URL and of all, and the look-up of a service by its name.

use axum::{
    Json,
    body::Body,
    extract::{Path, Query},
    response::{IntoResponse, Response},
};
use http::{HeaderMap, Request, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use starling_api::purge::PurgeBody;
use starling_base::tokens::{Scope, bearer};
use starling_state::services::id_of;

use super::purging::{purge_of, service};
use crate::admin::{Answer, Api, ApiError, Empty, Permit, PurgeReceipt, extract::body_of, purge::selectors};

/// The command line does not start without this document, although it needs nothing in it when it has a token.
pub(crate) async fn accounts() -> Json<Empty> {
    Json(Empty {})
}

pub(crate) async fn purge_key(
    api: Api,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Answer {
    let receipt = purge_tags(&api, &headers, &id, vec![key]).await?;
    Ok(Json(json!({ "status": "ok", "id": receipt.id })).into_response())
}

#[derive(Default, Deserialize)]
struct Keys {
    surrogate_keys: Vec<String>,
}

pub(crate) async fn purge_keys(api: Api, Path(id): Path<String>, request: Request<Body>) -> Answer {
    let headers = request.headers().clone();
    // The token is checked before the body is read.
    permit(&api, &headers, &[Scope::Purge])?;
    let body = body_of(request).await?;
    let Keys { mut surrogate_keys } = match &body[..] {
        [] => Keys::default(),
        body => {
            serde_json::from_slice(body).map_err(|error| wrong(format!("the body holds no keys: {error}")))?
        }
    };
    for field in headers.get_all("surrogate-key") {
        let field = field.to_str().map_err(|_| wrong("Surrogate-Key is not valid text"))?;
        surrogate_keys.extend(field.split_ascii_whitespace().map(str::to_owned));
    }
    let receipt = purge_tags(&api, &headers, &id, surrogate_keys.clone()).await?;
    // Clients look for each key that they asked for.
    let ids: Map<String, Value> = surrogate_keys.into_iter().map(|key| (key, json!(receipt.id))).collect();
    Ok(Json(ids).into_response())
}

pub(crate) async fn purge_all(api: Api, Path(id): Path<String>, headers: HeaderMap) -> Answer {
    // Fastly's call has no soft mode, so that header is ignored.
    let body = PurgeBody { all: true, ..PurgeBody::default() };
    purge_service(&api, &headers, &id, body).await?;
    Ok(Json(json!({ "status": "ok" })).into_response())
}

/// The path contains the URL verbatim, with its query and an optional scheme.
pub(crate) async fn purge_url(api: Api, uri: Uri, headers: HeaderMap) -> Answer {
    let permit = permit(&api, &headers, &[Scope::Purge])?;
    let target = uri.path_and_query().map_or("", |target| target.as_str());
    let written = target.strip_prefix("/purge/").unwrap_or(target);
    // Some clients encode the URL as one segment of the path.
    let url = match written.contains('/') {
        true => written.into(),
        false => percent_decode_str(written).decode_utf8_lossy(),
    };
    let body = PurgeBody { urls: vec![url.into_owned()], soft: is_soft(&headers), ..PurgeBody::default() };
    let services = api.state.service_views();
    let receipt = api.purge(selectors::request(&body, &services, &permit, api.timeouts())?).await?;
    Ok(Json(json!({ "status": "ok", "id": receipt.id })).into_response())
}

/// The list has one page, because clients ask for more only if they see a `Link` header.
pub(crate) async fn list(api: Api, headers: HeaderMap) -> Answer {
    let permit = permit(&api, &headers, &[Scope::Purge, Scope::Read])?;
    let services = api.state.service_views();
    let all = permit.covered(&services).into_iter().map(|service| described(&service.name, &service.name));
    Ok(Json(all.collect::<Vec<_>>()).into_response())
}

fn described(service: &str, name: &str) -> serde_json::Value {
    json!({ "id": id_of(service), "name": name, "type": "vcl", "comment": "", "customer_id": "", "versions": [] })
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Search {
    name: String,
}

pub(crate) async fn search(api: Api, Query(Search { name }): Query<Search>, headers: HeaderMap) -> Answer {
    let permit = permit(&api, &headers, &[Scope::Purge, Scope::Read])?;
    let service = service(&api, &permit, &name)?;
    Ok(Json(described(&service.name, &name)).into_response())
}

async fn purge_tags(
    api: &Api,
    headers: &HeaderMap,
    id: &str,
    tags: Vec<String>,
) -> Result<PurgeReceipt, ApiError> {
    purge_service(api, headers, id, PurgeBody { tags, soft: is_soft(headers), ..PurgeBody::default() }).await
}

async fn purge_service(
    api: &Api,
    headers: &HeaderMap,
    id: &str,
    body: PurgeBody,
) -> Result<PurgeReceipt, ApiError> {
    let permit = permit(api, headers, &[Scope::Purge])?;
    let service = service(api, &permit, id)?;
    purge_of(api, &permit, &service, body).await
}

fn permit(api: &Api, headers: &HeaderMap, scopes: &[Scope]) -> Result<Permit, ApiError> {
    let key = headers.get("fastly-key").map(|key| key.as_bytes());
    let permit = api.authorizer.check_presented(headers, scopes, key.or_else(|| bearer(headers)))?;
    match headers.get("fastly-purge-environment") {
        Some(other) if other != "production" => Err(wrong("the only environment is production")),
        _ => Ok(permit),
    }
}

fn is_soft(headers: &HeaderMap) -> bool {
    headers.get("fastly-soft-purge").is_some_and(|value| value == "1")
}

fn wrong(message: impl Into<String>) -> ApiError {
    ApiError::bad_request("invalid", message)
}

pub(super) fn refusal(error: &ApiError) -> Response {
    let summary = match error.status {
        StatusCode::UNAUTHORIZED => "Provided credentials are missing or invalid",
        StatusCode::FORBIDDEN => "You are not authorized to perform this action",
        StatusCode::NOT_FOUND => "Record not found",
        status if status.is_server_error() => "Service unavailable",
        _ => "Bad request",
    };
    (error.status, Json(json!({ "msg": summary, "detail": error.message }))).into_response()
}
