//! `/v1/functions` and `/v1/kv`: functions, and their key-value data.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use http::header;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_analytics::Missing;
use starling_api::functions::{FunctionChange, FunctionsReport};
use starling_base::clock::unix_ms;
use starling_functions::{
    Deployment, Edit, Entry, FunctionError, Functions, KeyList, Namespace, NodeStatus, Project, Status,
    VALUE_BYTES_MAX,
};
use starling_proto::{
    purge::kinds::FUNCTION,
    settings::formats::{NAME_RULE, is_name},
};

use super::{
    AdminState, Answer, Api, ApiError, ETag, Empty, IfMatch, JsonBody, Params, Permit, audit,
    calls::{ChangeCall, NodeCall},
    conditions::etag,
    extract::{body_within, demand_type, json_within},
    levels::demand_level,
    review::{self, Reviewed},
};

const BODY_BYTES_MAX: usize = 48 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(240);
/// A node reports a function that takes longer as still loading.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const BYTES: &str = "application/octet-stream";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "FunctionRollback")]
pub(super) struct Rollback {
    /// The default is the one before the current.
    version: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyQuery {
    prefix: Option<String>,
    /// From the previous page.
    cursor: Option<String>,
    /// At most 1,000, which is the default.
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Lifetime {
    /// The entry expires after so many seconds.
    ttl: Option<u32>,
}

impl AdminState {
    fn functions(&self) -> Answer<Functions> {
        self.functions.clone().ok_or_else(|| ApiError::unavailable("this node runs no functions"))
    }

    fn function(&self, service: &str, name: &str) -> Answer<Option<Status>> {
        Ok(self.functions()?.list().into_iter().find(|known| known.service == service && known.name == name))
    }

    fn namespace(&self, service: &str, name: &str) -> Answer<Namespace> {
        let is_known = self.services.borrow().get(service).is_some();
        match (is_known, is_name(name)) {
            (false, _) => Err(ApiError::not_found(format!("there is no service {service:?}"))),
            (true, false) => Err(ApiError::field("namespace", NAME_RULE)),
            (true, true) => Ok(self.functions()?.namespace(service, name)),
        }
    }
}

/// Gets the state of all functions, or that of one once it is loaded.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FunctionsCall(Option<String>);

impl NodeCall for FunctionsCall {
    const PATH: &[&str] = &["functions"];
    type Reply = BTreeMap<String, NodeStatus>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        Ok(state.functions()?.report(self.0.as_deref(), LOAD_TIMEOUT).await)
    }
}

impl ChangeCall for FunctionsCall {
    /// A large function takes a while, and a busy node serves its hits first.
    const PATIENCE: Duration = Duration::from_secs(120);

    fn is_unfinished(reply: &Self::Reply) -> bool {
        reply.values().any(NodeStatus::is_loading)
    }
}

pub(super) async fn list(api: Api, permit: Permit) -> Answer<Json<FunctionsReport>> {
    let mut functions = api.state.functions()?.list();
    functions.retain(|function| permit.covers(&function.service));
    let (answers, missing) = api.state.ask_all(FunctionsCall(None)).await;
    for function in &mut functions {
        let key = format!("{}/{}", function.service, function.name);
        function.nodes = answers
            .iter()
            .filter_map(|(node, all)| Some((node.name.clone(), all.get(&key)?.clone())))
            .collect();
        function.nodes.values().for_each(|node| function.usage.add(&node.usage));
        let may_set = permit.may_edit(&function.service);
        for options in function.versions.iter_mut().map(|version| &mut version.options).filter(|_| !may_set) {
            options.variables.values_mut().chain(&mut options.when).for_each(String::clear);
        }
    }
    Ok(Json(FunctionsReport { functions, missing }))
}

pub(super) async fn get(
    api: Api,
    Path((service, name)): Path<(String, String)>,
) -> Answer<(ETag, Json<Status>)> {
    let key = format!("{service}/{name}");
    // The tag comes first, so that it is never newer than the body.
    let tag = etag(&api.state.records.catalog(), FUNCTION.name, &key);
    let function = api.state.function(&service, &name)?;
    Ok((tag, Json(function.ok_or_else(|| ApiError::not_found(format!("there is no function {key}")))?)))
}

pub(super) async fn put(
    api: Api,
    permit: Permit,
    Path((service, name)): Path<(String, String)>,
    condition: IfMatch,
    request: Request,
) -> Answer<Json<Reviewed<FunctionChange>>> {
    let deployment: Deployment = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    // Rules and functions came with one release.
    demand_level(&api.state, 1, "run functions").await?;
    let warnings = review::function(&api.state, &permit, &service, &name, deployment.when.as_deref())?;
    let Json(result) = settle(&api, (service, name), Edit::Deploy(Box::new(deployment)), condition).await?;
    Ok(Json(Reviewed { result, warnings }))
}

pub(super) async fn put_project(
    api: Api,
    permit: Permit,
    Path(function): Path<(String, String)>,
    condition: IfMatch,
    request: Request,
) -> Answer<Json<Reviewed<FunctionChange>>> {
    let project: Box<Project> = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    demand_level(&api.state, 2, "run projects").await?;
    let warnings =
        review::function(&api.state, &permit, &function.0, &function.1, project.function.when.as_deref())?;
    let Json(result) = settle(&api, function, Edit::DeployProject(project), condition).await?;
    Ok(Json(Reviewed { result, warnings }))
}

pub(super) async fn roll_back(
    api: Api,
    Path((service, name)): Path<(String, String)>,
    condition: IfMatch,
    JsonBody(Rollback { version }): JsonBody<Rollback>,
) -> Answer<Json<FunctionChange>> {
    settle(&api, (service, name), Edit::RollBack(version), condition).await
}

pub(super) async fn delete(
    api: Api,
    Path((service, name)): Path<(String, String)>,
    condition: IfMatch,
) -> Answer<Json<FunctionChange>> {
    settle(&api, (service, name), Edit::Delete, condition).await
}

/// Commits a change, and waits until all nodes have made it.
async fn settle(
    api: &Api,
    (service, name): (String, String),
    edit: Edit,
    condition: IfMatch,
) -> Answer<Json<FunctionChange>> {
    audit::note(Some(&service), format!("function {name}"));
    let (key, catalog) = (format!("{service}/{name}"), api.state.records.catalog());
    condition.check(&etag(&catalog, FUNCTION.name, &key))?;
    let change = api.state.functions()?.change(key.clone(), edit, condition.is_given().then_some(catalog));
    let changed = api.state.operations.run(CHANGE_TIMEOUT, change).await;
    if changed.as_ref().is_err_and(|error| error.code == "conflict") {
        // Another change has overtaken the version that the client named.
        condition.check(&ETag::default())?;
    }
    let changed = changed?;
    let version = changed.version;
    version.inspect(|version| audit::note(None, format!("function {name}, version {version}")));
    api.applied(changed.id.clone()).await;
    let (answers, mut missing) = api.state.ask_present(FunctionsCall(Some(key.clone()))).await;
    let now = api.state.function(&service, &name)?;
    let current = now.as_ref().map(|now| now.version);
    let newest = now.and_then(|now| Some(now.versions.last()?.number));
    let mut nodes = Vec::new();
    for (node, mut all) in answers {
        let (runs, problem) = all.remove(&key).map(|status| (status.version, status.problem)).unzip();
        let has_it = has_change(runs, version, current, newest);
        match problem.flatten().or_else(|| (!has_it).then(|| "it has another version".to_owned())) {
            Some(reason) => missing.push(Missing { node: node.name, reason }),
            None => nodes.push(node.name),
        }
    }
    Ok(Json(FunctionChange { service, name, version, nodes, missing }))
}

/// Whether a node that `runs` a version has made the change to `changed`. Later changes may have built on it, even some that this node
/// has yet to apply. `current` and `newest` are what this node knows, and `None` stands for no function.
fn has_change(runs: Option<u64>, changed: Option<u64>, current: Option<u64>, newest: Option<u64>) -> bool {
    runs == changed
        || runs == current
        || (changed..current).contains(&runs)
        || (newest.is_some() && runs > newest)
}

pub(super) async fn list_keys(
    api: Api,
    Path((service, namespace)): Path<(String, String)>,
    Params(KeyQuery { prefix, cursor, limit }): Params<KeyQuery>,
) -> Answer<Json<KeyList>> {
    Ok(Json(
        api.state
            .namespace(&service, &namespace)?
            .list(&prefix.unwrap_or_default(), cursor.as_deref(), limit)
            .await?,
    ))
}

pub(super) async fn get_value(
    api: Api,
    Path((service, namespace, key)): Path<(String, String, String)>,
) -> Answer<Response> {
    let found = api.state.namespace(&service, &namespace)?.get(&key).await?;
    let (_, _, value) = found.ok_or_else(|| ApiError::not_found(format!("there is no key {key:?}")))?;
    Ok(([(header::CONTENT_TYPE, BYTES)], Body::from_stream(value)).into_response())
}

pub(super) async fn put_value(
    api: Api,
    Path((service, namespace, name)): Path<(String, String, String)>,
    Params(Lifetime { ttl }): Params<Lifetime>,
    request: Request,
) -> Answer<Json<Empty>> {
    demand_type(request.headers(), BYTES)?;
    let (namespace, value) = (
        api.state.namespace(&service, &namespace)?,
        body_within(request, VALUE_BYTES_MAX, BODY_TIMEOUT).await?,
    );
    let (length, expiration) =
        (value.len() as u64, ttl.map(|ttl| unix_ms().div_ceil(1_000) + u64::from(ttl)));
    namespace
        .put(Entry { name, expiration, metadata: None }, stream::iter([Ok(value)]).boxed(), Some(length))
        .await?;
    Ok(Json(Empty {}))
}

pub(super) async fn delete_value(
    api: Api,
    Path((service, namespace, key)): Path<(String, String, String)>,
) -> Answer<Json<Empty>> {
    api.state.namespace(&service, &namespace)?.delete(&key).await?;
    Ok(Json(Empty {}))
}

impl From<FunctionError> for ApiError {
    fn from(error: FunctionError) -> Self {
        match error {
            FunctionError::Invalid(field, why) => Self::field(field, why),
            FunctionError::NotFound(why) => Self::not_found(why),
            FunctionError::Bucket(error) => error.into(),
            FunctionError::Commit(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::has_change;

    #[test]
    fn a_node_that_is_ahead_has_a_change_and_one_that_is_behind_lacks_it() {
        let after_deploying_7 = |runs| has_change(runs, Some(7), Some(8), Some(8));
        assert_eq!(
            [None, Some(6), Some(7), Some(8), Some(9)].map(after_deploying_7),
            [false, false, true, true, true]
        );
        let after_rolling_back_to_7 = |runs| has_change(runs, Some(7), Some(7), Some(8));
        assert_eq!([Some(7), Some(8), Some(9)].map(after_rolling_back_to_7), [true, false, true]);
        assert_eq!([None, Some(8)].map(|runs| has_change(runs, None, None, None)), [true, false]);
    }
}
