//! The way of every change of a service: read its text, check it, commit it, and record its version.

use axum::body::Body;
use http::{Request, StatusCode};
use starling_api::services::ServiceSet;
use starling_base::records::{EditError, Retries};
use starling_origin::reach::Claims;
use starling_proto::purge::EntryId;
use starling_state::services::history::{self, Cause};

use crate::admin::{
    AdminState, Answer, Api, ApiError, IfMatch, Permit, audit,
    extract::{body_of, demand_type, json},
    grants::{
        self,
        upkeep::{self, Writer},
    },
    levels::demand_enforcement,
    operations::SET_TIMEOUT,
    review::{self, Findings, Reviewed},
};

/// Reads the body, and converts JSON to TOML.
pub(crate) async fn definition_of(request: Request<Body>) -> Result<String, ApiError> {
    if demand_type(request.headers(), "application/toml").is_ok() {
        let body = body_of(request).await?;
        return String::from_utf8(body.into())
            .map_err(|_| ApiError::bad_request("toml", "the body is not UTF-8, which TOML requires"));
    }
    demand_type(request.headers(), "application/json").map_err(|error| ApiError {
        message: "send Content-Type: application/toml or application/json".to_owned(),
        ..error
    })?;
    let body: serde_json::Map<String, serde_json::Value> = json(request).await?;
    starling_state::services::definition::from_json(&body).map_err(|error| {
        let message = format!("the body cannot be converted to TOML: {error}");
        ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "json", message)
    })
}

/// Checks a text, and makes it the definition of a service.
pub(crate) async fn set(
    api: &Api,
    permit: &Permit,
    name: String,
    written: String,
    mut condition: IfMatch,
) -> Answer<Reviewed<ServiceSet>> {
    if !permit.is_admin() {
        // What an editor may write depends on the current version.
        let tag = api.state.service_tag(&api.state.records.catalog(), &name);
        condition.check(&tag)?;
        condition = IfMatch::any_of([tag]);
    }
    let (definition, Findings { warnings, .. }) = check(api, permit, &name, &written).await?;
    let cause = Cause::of(audit::current().author, Some(&definition));
    Ok(Reviewed {
        result: commit(api, Writer::of(permit), name, Some(definition), cause, condition).await?,
        warnings,
    })
}

/// Deletes a service, or returns it to the file.
pub(crate) async fn unset(
    api: &Api,
    name: String,
    definition: Option<String>,
    condition: IfMatch,
) -> Answer<Reviewed<ServiceSet>> {
    let warnings = review::services(&api.state, vec![(name.clone(), definition.clone())]).await?.warnings;
    let cause = Cause::of(audit::current().author, definition.as_deref());
    Ok(Reviewed {
        result: commit(api, Writer::Administrator, name, definition, cause, condition).await?,
        warnings,
    })
}

/// Returns the stored form of a text, and what its review has found.
pub(super) async fn check(
    api: &Api,
    permit: &Permit,
    name: &str,
    written: &str,
) -> Answer<(String, Findings)> {
    let (definition, mut warnings) = api.state.editor.read(name, written).map_err(ApiError::invalid)?;
    warnings.extend(grants::definition::check(api, permit, name, &definition).await?);
    (api.state.check)(name, &definition).map_err(ApiError::invalid)?;
    let mut found = review::services(&api.state, vec![(name.to_owned(), Some(definition.clone()))]).await?;
    found.warnings.splice(..0, warnings);
    demand_enforcement(&api.state, &definition).await?;
    Ok((definition, found))
}

/// Commits a checked definition, and records its version, even if the client disconnects.
pub(super) async fn commit(
    api: &Api,
    writer: Writer,
    name: String,
    definition: Option<String>,
    cause: Cause,
    condition: IfMatch,
) -> Answer<ServiceSet> {
    let restores = cause.restores.map(|number| format!(", as version {number}")).unwrap_or_default();
    let claims = upkeep::claims(&api.state, writer, &name, definition.as_deref()).await?;
    let change = replace(api.state.clone(), writer, claims, name.clone(), definition, cause, condition);
    let (id, version) = api.state.operations.commit(SET_TIMEOUT, change).await??;

    let detail = version.map_or_else(|| id.to_string(), |number| format!("version {number}{restores}"));
    audit::note(Some(&name), detail);
    let problem = api.state.service(&name).and_then(|service| service.problem);
    Ok(ServiceSet { name, id: id.to_string(), version, problem })
}

/// Returns the entry and the version. The inner error is that of the client's condition, or of the grant.
async fn replace(
    state: AdminState,
    writer: Writer,
    claims: Claims,
    name: String,
    definition: Option<String>,
    cause: Cause,
    condition: IfMatch,
) -> Result<Answer<(EntryId, Option<u64>)>, EditError> {
    let _turn = state.editor.turn(&name).await;
    let prepare = async {
        condition.check(&state.service_tag(&state.records.catalog(), &name))?;
        upkeep::prepare(&state, writer, &name, definition.as_deref(), claims).await
    };
    let remainder = match prepare.await {
        Ok(remainder) => remainder,
        Err(refusal) => return Ok(Err(refusal)),
    };

    let mut retries = Retries::start();
    let (id, before) = loop {
        let basis = state.records.catalog();
        if let Err(refusal) = condition.check(&state.service_tag(&basis, &name)) {
            return Ok(Err(refusal));
        }
        let before = basis.service(&name).cloned();
        match state.control.replace_service(basis, name.clone(), definition.clone()).await {
            Ok(id) => break (id, before),
            Err(error) => retries.after(error).await?,
        }
    };

    let catalog = state.records.catalog();
    // A concurrent change may have won already, and is recorded by its own node.
    let Some(now) = catalog.service(&name).filter(|now| now.definition == definition) else {
        return Ok(Ok((id, None)));
    };
    let version = history::record(&state.records, (state.view)().me, before.as_ref(), now, cause).await;
    Ok(remainder.finish(&state, &name).await.map(|()| (id, version)))
}
