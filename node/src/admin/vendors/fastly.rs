//! Fastly's API: purges by surrogate key, by URL and of all, and the look-up of a service by its name.

use std::sync::Arc;

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Query, State},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use http::{HeaderMap, Request, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{id_of, purge_of, service};
use crate::{
    admin::{
        ApiError, PurgeBody, PurgeReceipt,
        guard::Permit,
        purge,
        routes::{Answer, Room, body_of},
    },
    tokens::{Scope, bearer},
};

#[cfg(test)]
pub(super) const ROUTES: [(&str, &str); 7] = [
    ("get", "/service"),
    ("get", ACCOUNTS),
    ("get", "/service/search"),
    ("post", "/service/{service}/purge"),
    ("post", "/service/{service}/purge/{*key}"),
    ("post", "/service/{service}/purge_all"),
    ("post", "/purge/{*url}"),
];

/// The command line does not start without this document, although it needs nothing in it when it has a token.
const ACCOUNTS: &str = "/realms/fastly/.well-known/openid-configuration";

pub(super) fn routes() -> Router<Room> {
    Router::new()
        .route(ACCOUNTS, get(async || Json(json!({}))))
        .route("/service", get(list))
        .route("/service/search", get(search))
        .route("/service/{service}/purge", post(purge_keys))
        // Keys and URLs have slashes of their own.
        .route("/service/{service}/purge/{*key}", post(purge_key))
        .route("/service/{service}/purge_all", post(purge_all))
        .route("/purge/{*url}", post(purge_url))
}

async fn purge_key(
    State(room): State<Room>,
    Path((id, key)): Path<(String, String)>,
    headers: HeaderMap,
) -> Answer {
    let receipt = purge_tags(&room, &headers, &id, vec![key]).await?;
    Ok(Json(json!({ "status": "ok", "id": receipt.id })).into_response())
}

#[derive(Default, Deserialize)]
struct Keys {
    surrogate_keys: Vec<String>,
}

async fn purge_keys(State(room): State<Room>, Path(id): Path<String>, request: Request<Body>) -> Answer {
    let headers = request.headers().clone();
    // Before the body is read.
    permit(&room, &headers, &[Scope::Purge])?;
    let body = body_of(request).await?;
    let Keys { mut surrogate_keys } = match &body[..] {
        [] => Keys::default(),
        body => {
            serde_json::from_slice(body).map_err(|error| wrong(format!("the body holds no keys: {error}")))?
        }
    };
    for field in headers.get_all("surrogate-key") {
        let field = field.to_str().map_err(|_| wrong("Surrogate-Key is no text"))?;
        surrogate_keys.extend(field.split_ascii_whitespace().map(str::to_owned));
    }
    let receipt = purge_tags(&room, &headers, &id, surrogate_keys.clone()).await?;
    // Clients look for each key that they asked for.
    let ids: Map<String, Value> = surrogate_keys.into_iter().map(|key| (key, json!(receipt.id))).collect();
    Ok(Json(ids).into_response())
}

async fn purge_all(State(room): State<Room>, Path(id): Path<String>, headers: HeaderMap) -> Answer {
    // It knows no soft mode; a field that asks for it is ignored.
    let body = PurgeBody { all: true, ..PurgeBody::default() };
    purge_service(&room, &headers, &id, body).await?;
    Ok(Json(json!({ "status": "ok" })).into_response())
}

/// The URL stands in the path as it is, with a scheme or without, and with its query.
async fn purge_url(State(room): State<Room>, uri: Uri, headers: HeaderMap) -> Answer {
    let permit = permit(&room, &headers, &[Scope::Purge])?;
    let target = uri.path_and_query().map_or("", |target| target.as_str());
    let written = target.strip_prefix("/purge/").unwrap_or(target);
    // Some clients encode the URL as one segment of the path.
    let url = match written.contains('/') {
        true => written.into(),
        false => percent_decode_str(written).decode_utf8_lossy(),
    };
    let body = PurgeBody { urls: vec![url.into_owned()], soft: is_soft(&headers), ..PurgeBody::default() };
    let services = Arc::clone(&room.state.services.borrow());
    let receipt = room.purge(purge::request(&body, &services, &permit)?).await?;
    Ok(Json(json!({ "status": "ok", "id": receipt.id })).into_response())
}

/// All on one page: without a `Link` field, clients ask for no other.
async fn list(State(room): State<Room>, headers: HeaderMap) -> Answer {
    let permit = permit(&room, &headers, &[Scope::Purge, Scope::Read])?;
    let services = Arc::clone(&room.state.services.borrow());
    let all = permit.covered(&services).into_iter().map(|service| described(&service.name, &service.name));
    Ok(Json(all.collect::<Vec<_>>()).into_response())
}

fn described(service: &str, name: &str) -> serde_json::Value {
    json!({ "id": id_of(service), "name": name, "type": "vcl", "comment": "", "customer_id": "", "versions": [] })
}

#[derive(Deserialize)]
struct Search {
    name: String,
}

async fn search(
    State(room): State<Room>,
    Query(Search { name }): Query<Search>,
    headers: HeaderMap,
) -> Answer {
    let permit = permit(&room, &headers, &[Scope::Purge, Scope::Read])?;
    let service = service(&room, &permit, &name)?;
    Ok(Json(described(&service.name, &name)).into_response())
}

async fn purge_tags(
    room: &Room,
    headers: &HeaderMap,
    id: &str,
    tags: Vec<String>,
) -> Result<PurgeReceipt, ApiError> {
    purge_service(room, headers, id, PurgeBody { tags, soft: is_soft(headers), ..PurgeBody::default() }).await
}

async fn purge_service(
    room: &Room,
    headers: &HeaderMap,
    id: &str,
    body: PurgeBody,
) -> Result<PurgeReceipt, ApiError> {
    let permit = permit(room, headers, &[Scope::Purge])?;
    let service = service(room, &permit, id)?;
    purge_of(room, &permit, &service, body).await
}

fn permit(room: &Room, headers: &HeaderMap, scopes: &[Scope]) -> Result<Permit, ApiError> {
    let key = headers.get("fastly-key").map(|key| key.as_bytes());
    let permit = room.guard.check_presented(headers, scopes, key.or_else(|| bearer(headers)))?;
    match headers.get("fastly-purge-environment") {
        Some(other) if other != "production" => Err(wrong("there is no other environment than production")),
        _ => Ok(permit),
    }
}

fn is_soft(headers: &HeaderMap) -> bool {
    headers.get("fastly-soft-purge").is_some_and(|value| value == "1")
}

fn wrong(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "invalid", message)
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
