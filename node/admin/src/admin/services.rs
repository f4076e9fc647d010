//! `/v1/services`: lists services, and changes them on all nodes.
//!
//! A definition is one `[[services]]` table, as TOML or JSON. It is stored as TOML, and [`super::CheckService`]
//! validates it.

use axum::{Json, body::Body, extract::Path};
use http::{Request, StatusCode};
use starling_api::services::{ServiceList, ServiceSet, ServiceStatus};
use starling_state::services::{FROM_FILE, definition::as_written, history};

use self::{change::definition_of, versions::file_definition};
use super::{
    Answer, Api, ApiError, ETag, Empty, IfMatch, JsonBody, Permit, ServiceSource, ServiceView,
    dashboard_service::is_dashboard, review::Reviewed,
};

pub(super) mod apply;
pub(super) mod change;
pub(super) mod domains;
pub(super) mod forms;
pub(super) mod health;
pub(super) mod origins;
pub(super) mod staged;
pub(super) mod summary;
#[cfg(test)]
mod tests;
mod trial;
pub(super) mod versions;
pub(super) mod watch;

pub(super) type Changed = Json<Reviewed<ServiceSet>>;

/// The tag of a definition that this node shows, which may lag behind its catalog.
pub(super) fn shown_tag(definition: Option<&str>) -> ETag {
    ETag::of(definition.or(Some(FROM_FILE)))
}

pub(super) async fn list(api: Api, permit: Permit) -> Json<ServiceList> {
    let services = api.state.service_views();
    let covered = permit.covered(&services).into_iter();
    Json(ServiceList { services: covered.map(|service| status(service, &permit)).collect() })
}

pub(super) async fn show(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
) -> Answer<(ETag, Json<ServiceStatus>)> {
    permit.demand(&name)?;
    let service = api.state.known_service(&name)?;
    let mut shown = status(&service, &permit);
    shown.version = history::of(&api.state.records.catalog(), &name).1;
    if permit.may_edit(&name)
        && service.source == ServiceSource::File
        && let Some(text) = file_definition(&api, &name)
    {
        shown.file_definition = Some(text);
        shown.etag = shown_tag(None).0;
    }
    Ok((ETag(shown.etag.clone()), Json(shown)))
}

pub(super) async fn create(
    api: Api,
    permit: Permit,
    request: Request<Body>,
) -> Answer<(StatusCode, Changed)> {
    let definition = definition_of(request).await?;
    let name = name_of(&definition)?;
    let message = format!("there is a service {name:?} already; PUT /v1/services/{name} changes it");
    let exists = ApiError::conflict("exists", message);
    if api.state.service(&name).is_some() {
        return Err(exists);
    }
    match change::set(&api, &permit, name, definition, IfMatch::any_of([ETag(None)])).await {
        Ok(set) => Ok((StatusCode::CREATED, Json(set))),
        Err(error) if error.status == StatusCode::PRECONDITION_FAILED => Err(exists),
        Err(error) => Err(error),
    }
}

pub(super) async fn put(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    condition: IfMatch,
    request: Request<Body>,
) -> Answer<(StatusCode, Changed)> {
    let definition = definition_of(request).await?;
    let done = if api.state.service(&name).is_none() { StatusCode::CREATED } else { StatusCode::OK };
    Ok((done, Json(change::set(&api, &permit, name, definition, condition).await?)))
}

pub(super) async fn delete(api: Api, Path(name): Path<String>, condition: IfMatch) -> Answer<Changed> {
    let service = api.state.known_service(&name)?;
    let mut deleted = change::unset(&api, name, None, condition).await?;
    if is_dashboard(&service) {
        let warning = "everybody who used the dashboard's host is locked out; `starling services rollback dashboard` at a node restores it";
        deleted.warnings.push(warning.to_owned());
    }
    Ok(Json(deleted))
}

pub(super) async fn reset(
    api: Api,
    Path(name): Path<String>,
    condition: IfMatch,
    _: JsonBody<Empty>,
) -> Answer<Changed> {
    api.state.records.catalog().service(&name).ok_or_else(|| ApiError::no_service(&name))?;
    change::unset(&api, name, Some(FROM_FILE.to_owned()), condition).await.map(Json)
}

fn status(service: &ServiceView, permit: &Permit) -> ServiceStatus {
    // Definitions may hold secrets, such as a header that authenticates the node to an origin.
    let stored = if permit.may_edit(&service.name) { service.definition.as_deref() } else { None };
    ServiceStatus {
        name: service.name.clone(),
        hosts: service.hosts.clone(),
        origins: service.origins.clone(),
        source: service.source,
        definition: stored.map(as_written),
        file_definition: None,
        version: None,
        problem: service.problem.clone(),
        etag: ETag::of(stored).0,
        is_dashboard: is_dashboard(service),
        has_bucket: Some(service.bucket.is_some()),
    }
}

fn name_of(definition: &str) -> Result<String, ApiError> {
    let table = definition.parse::<toml::Table>();
    let table =
        table.map_err(|error| ApiError::invalid(format!("the body is not TOML: {}", error.message())))?;
    let only = table.get("services").and_then(toml::Value::as_array).filter(|all| all.len() == 1);
    let name =
        table.get("name").or_else(|| only?[0].get("name")).and_then(toml::Value::as_str).map(str::to_owned);
    name.ok_or_else(|| ApiError::field("name", "the service's name is missing"))
}
