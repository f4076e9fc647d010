//! What a form for a service needs: the keys of a definition, and the effect of a change before it is made.

use std::collections::BTreeSet;

use axum::{Json, body::Body, extract::Path};
use http::Request;
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    change::{check, definition_of},
    versions,
};
use crate::admin::{Answer, Api, IfMatch, Permit, ServiceKey};

#[derive(Serialize, JsonSchema)]
pub(crate) struct ServiceSchema {
    /// A table comes before its keys.
    keys: Vec<ServiceKey>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ServicePreview {
    /// A unified diff from the current definition.
    diff: String,
    warnings: Vec<String>,
    /// The PoPs with a live node, as `region/pop`.
    pops: BTreeSet<String>,
    /// The reason why the change cannot be staged on one of them.
    unstageable: Option<String>,
}

pub(crate) async fn schema(api: Api) -> Json<ServiceSchema> {
    Json(ServiceSchema { keys: (api.state.service_keys)() })
}

pub(crate) async fn preview(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    condition: IfMatch,
    request: Request<Body>,
) -> Answer<Json<ServicePreview>> {
    let (new, warnings) = check(&api, &permit, &name, &definition_of(request).await?).await?;
    let (catalog, view) = (api.state.records.catalog(), (api.state.view)());
    condition.check(&api.state.service_tag(&catalog, &name))?;
    let old = api.state.definition(&catalog, &name).map(str::to_owned);
    let live = view.members.values().filter(|member| member.status.is_in_ring());
    let claims = live.map(|member| &member.profile.ticket.claim);
    Ok(Json(ServicePreview {
        unstageable: api.state.editor.check_staged(&name, &new).err(),
        diff: versions::between(&api, &name, old, Some(new)),
        warnings,
        pops: claims.map(|claim| format!("{}/{}", claim.region, claim.pop)).collect(),
    }))
}
