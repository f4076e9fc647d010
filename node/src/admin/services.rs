//! `/v1/services`: what is served, and changes of it in all of the mesh.
//!
//! A definition is the table of one `[[services]]`, as TOML or as JSON of the same keys; it is kept as TOML. What it
//! may say is known elsewhere, and asked for by [`super::CheckService`].

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, State},
};
use http::{HeaderMap, Request, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Answer, Api, ApiError, ServiceSource, ServiceView,
    extract::{body_of, demand_type, json},
};
use crate::tokens::Scope;

#[cfg(test)]
mod tests;

/// A service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Service")]
pub struct ServiceStatus {
    /// Its name.
    pub name: String,
    /// The hosts it answers for here; none when it is not served.
    pub hosts: Vec<String>,
    /// Its origins.
    pub origins: Vec<String>,
    /// Who said so.
    #[serde(default)]
    pub source: ServiceSource,
    /// It as TOML, if it is of the mesh; told to who may set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// Why it is not served here, or not as it was set last.
    pub problem: Option<String>,
}

/// What became of a change of a service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSet {
    /// The service.
    pub name: String,
    /// The entry that says so: `region/epoch/index`.
    pub id: String,
    /// Why it is not served by the node that was asked, or not as it was set.
    pub problem: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ServiceList {
    services: Vec<ServiceStatus>,
}

type Changed = (StatusCode, Json<ServiceSet>);

pub(super) async fn list(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    headers: HeaderMap,
) -> Json<ServiceList> {
    let with_definition = may_set(&api, &headers);
    let services = Arc::clone(&api.state.services.borrow());
    let covered = permit.covered(&services).into_iter();
    Json(ServiceList { services: covered.map(|service| status(service, with_definition)).collect() })
}

pub(super) async fn show(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Answer<Json<ServiceStatus>> {
    permit.demand(&name)?;
    let service = find(&api, &name).ok_or_else(|| none(&name))?;
    Ok(Json(status(&service, may_set(&api, &headers))))
}

pub(super) async fn create(State(api): State<Api>, request: Request<Body>) -> Answer<Changed> {
    let definition = definition(request).await?;
    let name = name_of(&definition)?;
    if find(&api, &name).is_some() {
        let message = format!("there is a service {name:?} already; PUT /v1/services/{name} changes it");
        return Err(ApiError::new(StatusCode::CONFLICT, "exists", message));
    }
    set(&api, name, definition, StatusCode::CREATED).await
}

pub(super) async fn put(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: Request<Body>,
) -> Answer<Changed> {
    let definition = definition(request).await?;
    let is_new = find(&api, &name).is_none();
    set(&api, name, definition, if is_new { StatusCode::CREATED } else { StatusCode::OK }).await
}

pub(super) async fn delete(State(api): State<Api>, Path(name): Path<String>) -> Answer<Changed> {
    find(&api, &name).ok_or_else(|| none(&name))?;
    change(&api, name, None, StatusCode::OK).await
}

fn may_set(api: &Api, headers: &HeaderMap) -> bool {
    api.guard.check(headers, Scope::Admin).is_ok_and(|permit| permit.services.is_none())
}

async fn set(api: &Api, name: String, definition: String, done: StatusCode) -> Answer<Changed> {
    (api.state.check)(&name, &definition)
        .map_err(|why| ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", why))?;
    change(api, name, Some(definition), done).await
}

async fn change(api: &Api, name: String, definition: Option<String>, done: StatusCode) -> Answer<Changed> {
    let id = api.set_service(name.clone(), definition).await?;
    let problem = find(api, &name).and_then(|service| service.problem);
    Ok((done, Json(ServiceSet { name, id: id.to_string(), problem })))
}

fn find(api: &Api, name: &str) -> Option<ServiceView> {
    api.state.services.borrow().get(name).cloned()
}

fn none(name: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no-service", format!("there is no service {name:?}"))
}

/// Definitions may hold secrets, such as a field that an origin knows its callers by.
fn status(service: &ServiceView, with_definition: bool) -> ServiceStatus {
    ServiceStatus {
        name: service.name.clone(),
        hosts: service.hosts.clone(),
        origins: service.origins.clone(),
        source: service.source,
        definition: service.definition.clone().filter(|_| with_definition),
        problem: service.problem.clone(),
    }
}

/// The body as TOML, whatever it came as.
async fn definition(request: Request<Body>) -> Result<String, ApiError> {
    if demand_type(request.headers(), "application/toml").is_ok() {
        let body = body_of(request).await?;
        return String::from_utf8(body.into()).map_err(|_| {
            ApiError::new(StatusCode::BAD_REQUEST, "toml", "the body is not UTF-8, as TOML is")
        });
    }
    demand_type(request.headers(), "application/json").map_err(|error| ApiError {
        message: "send Content-Type: application/toml or application/json".to_owned(),
        ..error
    })?;
    let body: serde_json::Map<String, serde_json::Value> = json(request).await?;
    toml::to_string(&body).map_err(|error| {
        let message = format!("the body cannot be told as TOML: {error}");
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "json", message)
    })
}

fn name_of(definition: &str) -> Result<String, ApiError> {
    let table: toml::Table = definition.parse().map_err(|error: toml::de::Error| {
        let message = format!("the body is not TOML: {}", error.message());
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message)
    })?;
    let name = table.get("name").and_then(toml::Value::as_str).map(str::to_owned);
    name.ok_or_else(|| ApiError::field("name", "missing: what the service is called"))
}
