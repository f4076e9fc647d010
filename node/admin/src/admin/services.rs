//! `/v1/services`: lists services, and changes them on all nodes.
//!
//! A definition is one `[[services]]` table, as TOML or JSON. It is stored as TOML, and [`super::CheckService`]
//! validates it.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, State},
};
use http::{HeaderMap, Request, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::tokens::Scope;
use starling_edge::ALL;
use starling_proto::purge::Catalog;

use super::{
    AdminState, Answer, Api, ApiError, ServiceSource, ServiceView, audit,
    auth::Permit,
    conditions::{ETag, IfMatch},
    extract::{Empty, JsonBody, body_of, demand_type, json},
    review::{self, Reviewed},
};
use crate::services::{
    FROM_FILE,
    definition::as_written,
    history::{self, Cause},
};

pub(super) mod apply;
pub(super) mod domains;
pub(super) mod forms;
pub(super) mod staged;
#[cfg(test)]
mod tests;
mod trial;
pub(super) mod versions;
mod watch;

pub use self::{
    apply::ApplyReport,
    staged::StagedStatus,
    versions::{ServiceDiff, ServiceHistory},
};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStatus {
    pub name: String,
    /// The list is empty if this node does not serve the service.
    pub hosts: Vec<String>,
    pub origins: Vec<String>,
    #[serde(default)]
    pub source: ServiceSource,
    /// The TOML of a service that was set at run time. Only a token that may edit the service sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// The TOML of a service of this node's file, without its secrets, for the same tokens. A list leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_definition: Option<String>,
    /// A service that was never changed at run time has none. A list leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The reason why this node does not serve the latest definition.
    pub problem: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Service")]
pub(super) struct TaggedService {
    #[serde(flatten)]
    status: ServiceStatus,
    /// The value for `If-Match` in a change that begins from `definition`.
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    /// Whether it serves pushed content.
    has_bucket: bool,
}

/// The result of a change of a service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSet {
    pub name: String,
    /// The log entry, as `region/epoch/index`.
    pub id: String,
    /// It is absent if a concurrent change has won, or if the history could not be written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The reason why this node does not serve the new definition.
    pub problem: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ServiceList {
    services: Vec<TaggedService>,
}

pub(super) type Changed = (StatusCode, Json<Reviewed<ServiceSet>>);

impl AdminState {
    /// The definition as the catalog would have it. A service that does not exist has none.
    fn definition<'a>(&self, catalog: &'a Catalog, name: &str) -> Option<&'a str> {
        let definition =
            catalog.service(name).map_or(Some(FROM_FILE), |change| change.definition.as_deref())?;
        (definition != FROM_FILE || name == ALL || self.editor.of_file(name).is_some()).then_some(definition)
    }

    pub(super) fn service_tag(&self, catalog: &Catalog, name: &str) -> ETag {
        ETag::of(self.definition(catalog, name))
    }
}

/// The tag of a definition that this node shows, which may lag behind its catalog.
pub(super) fn shown_tag(definition: Option<&str>) -> ETag {
    ETag::of(definition.or(Some(FROM_FILE)))
}

pub(super) async fn list(State(api): State<Api>, Extension(permit): Extension<Permit>) -> Json<ServiceList> {
    let services = Arc::clone(&api.state.services.borrow());
    let covered = permit.covered(&services).into_iter();
    Json(ServiceList {
        services: covered.map(|service| status(service, permit.may_edit(&service.name))).collect(),
    })
}

pub(super) async fn show(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    Path(name): Path<String>,
) -> Answer<(ETag, Json<TaggedService>)> {
    permit.demand(&name)?;
    let service = find(&api, &name).ok_or_else(|| none(&name))?;
    let with_definition = permit.may_edit(&name);
    let is_of_file = with_definition && service.source == ServiceSource::File;
    let mut shown = status(&service, with_definition);
    shown.status.file_definition = file_definition(&api, &name).filter(|_| is_of_file);
    shown.status.version = history::of(&api.state.records.catalog(), &name).1;
    if shown.status.file_definition.is_some() {
        shown.etag = shown_tag(None).0;
    }
    Ok((ETag(shown.etag.clone()), Json(shown)))
}

pub(super) async fn create(State(api): State<Api>, request: Request<Body>) -> Answer<Changed> {
    let definition = definition(request).await?;
    let name = name_of(&definition)?;
    let message = format!("there is a service {name:?} already; PUT /v1/services/{name} changes it");
    let exists = ApiError::new(StatusCode::CONFLICT, "exists", message);
    if find(&api, &name).is_some() {
        return Err(exists);
    }
    let created = set(&api, name, definition, IfMatch::any_of([ETag(None)]), StatusCode::CREATED).await;
    created.map_err(|error| if error.status == StatusCode::PRECONDITION_FAILED { exists } else { error })
}

pub(super) async fn put(
    State(api): State<Api>,
    Path(name): Path<String>,
    condition: IfMatch,
    request: Request<Body>,
) -> Answer<Changed> {
    let definition = definition(request).await?;
    let is_new = find(&api, &name).is_none();
    set(&api, name, definition, condition, if is_new { StatusCode::CREATED } else { StatusCode::OK }).await
}

pub(super) async fn delete(
    State(api): State<Api>,
    Path(name): Path<String>,
    condition: IfMatch,
) -> Answer<Changed> {
    find(&api, &name).ok_or_else(|| none(&name))?;
    change(&api, name, None, condition, StatusCode::OK).await
}

pub(super) async fn reset(
    State(api): State<Api>,
    Path(name): Path<String>,
    condition: IfMatch,
    _: JsonBody<Empty>,
) -> Answer<Changed> {
    api.state.records.catalog().service(&name).ok_or_else(|| none(&name))?;
    change(&api, name, Some(FROM_FILE.to_owned()), condition, StatusCode::OK).await
}

pub(super) fn may_set(api: &Api, headers: &HeaderMap) -> bool {
    api.authorizer.check(headers, Scope::Admin).is_ok_and(|permit| permit.services.is_none())
}

pub(super) async fn set(
    api: &Api,
    name: String,
    written: String,
    condition: IfMatch,
    done: StatusCode,
) -> Answer<Changed> {
    // What an editor may write depends on the current version.
    let condition = if super::auth::caller_is_admin() {
        condition
    } else {
        let tag = api.state.service_tag(&api.state.records.catalog(), &name);
        condition.check(&tag)?;
        IfMatch::any_of([tag])
    };
    let (definition, warnings) = check(api, &name, &written).await?;
    let cause = Cause::of(audit::current().author, Some(&definition));
    Ok((
        done,
        Json(Reviewed { result: commit(api, name, Some(definition), cause, condition).await?, warnings }),
    ))
}

/// Deletes a service, or returns it to the file.
pub(super) async fn change(
    api: &Api,
    name: String,
    definition: Option<String>,
    condition: IfMatch,
    done: StatusCode,
) -> Answer<Changed> {
    let warnings = review::services(&api.state, vec![(name.clone(), definition.clone())]).await?;
    let cause = Cause::of(audit::current().author, definition.as_deref());
    Ok((done, Json(Reviewed { result: commit(api, name, definition, cause, condition).await?, warnings })))
}

async fn commit(
    api: &Api,
    name: String,
    definition: Option<String>,
    cause: Cause,
    condition: IfMatch,
) -> Answer<ServiceSet> {
    let restores = cause.restores.map(|number| format!(", as version {number}")).unwrap_or_default();
    let (id, version) = api.set_service(name.clone(), definition, cause, condition).await?;
    audit::note(
        Some(&name),
        version.map_or_else(|| id.to_string(), |number| format!("version {number}{restores}")),
    );
    let problem = find(api, &name).and_then(|service| service.problem);
    Ok(ServiceSet { name, id: id.to_string(), version, problem })
}

/// Returns the stored form of a text, and the warnings about it.
async fn check(api: &Api, name: &str, written: &str) -> Answer<(String, Vec<String>)> {
    let (definition, mut warnings) = api.state.editor.read(name, written).map_err(invalid)?;
    super::confinement::check(api, name, &definition).await?;
    (api.state.check)(name, &definition).map_err(invalid)?;
    warnings.extend(review::services(&api.state, vec![(name.to_owned(), Some(definition.clone()))]).await?);
    super::rules::demand_enforcement(&api.state, &definition).await?;
    Ok((definition, warnings))
}

pub(super) fn invalid(why: String) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", why)
}

fn file_definition(api: &Api, name: &str) -> Option<String> {
    api.state.editor.of_file(name)?.shown.as_deref().map(str::to_owned)
}

pub(super) fn find(api: &Api, name: &str) -> Option<ServiceView> {
    api.state.services.borrow().get(name).cloned()
}

pub(super) fn none(name: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "no-service", format!("there is no service {name:?}"))
}

/// Definitions may hold secrets, such as a header that authenticates the node to an origin.
fn status(service: &ServiceView, with_definition: bool) -> TaggedService {
    let stored = service.definition.as_deref().filter(|_| with_definition);
    let status = ServiceStatus {
        name: service.name.clone(),
        hosts: service.hosts.clone(),
        origins: service.origins.clone(),
        source: service.source,
        definition: stored.map(as_written),
        file_definition: None,
        version: None,
        problem: service.problem.clone(),
    };
    TaggedService { etag: ETag::of(stored).0, has_bucket: service.bucket.is_some(), status }
}

/// Reads the body, and converts JSON to TOML.
pub(super) async fn definition(request: Request<Body>) -> Result<String, ApiError> {
    if demand_type(request.headers(), "application/toml").is_ok() {
        let body = body_of(request).await?;
        return String::from_utf8(body.into()).map_err(|_| {
            ApiError::new(StatusCode::BAD_REQUEST, "toml", "the body is not UTF-8, which TOML requires")
        });
    }
    demand_type(request.headers(), "application/json").map_err(|error| ApiError {
        message: "send Content-Type: application/toml or application/json".to_owned(),
        ..error
    })?;
    let body: serde_json::Map<String, serde_json::Value> = json(request).await?;
    toml::to_string(&body).map_err(|error| {
        let message = format!("the body cannot be converted to TOML: {error}");
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "json", message)
    })
}

fn name_of(definition: &str) -> Result<String, ApiError> {
    let table: toml::Table = definition.parse().map_err(|error: toml::de::Error| {
        let message = format!("the body is not TOML: {}", error.message());
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message)
    })?;
    let only = table.get("services").and_then(toml::Value::as_array).filter(|all| all.len() == 1);
    let name =
        table.get("name").or_else(|| only?[0].get("name")).and_then(toml::Value::as_str).map(str::to_owned);
    name.ok_or_else(|| ApiError::field("name", "the service's name is missing"))
}
