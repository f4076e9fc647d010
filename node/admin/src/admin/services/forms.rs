//! What a form for a service needs: the keys of a definition, and the effect of a change before it is made.

use std::collections::BTreeSet;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
};
use http::Request;
use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::settings::{Key, Shape};

use super::{Answer, Api, IfMatch, check, definition, versions};

#[derive(Serialize, JsonSchema)]
pub(in crate::admin) struct ServiceSchema {
    /// A table comes before its keys.
    keys: Vec<ServiceKey>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ServiceKey {
    /// Such as `policy.default_ttl`.
    path: &'static str,
    /// Other spellings of the last part of the path.
    aliases: BTreeSet<&'static str>,
    /// `value`, `list`, `table` or `tables`.
    shape: &'static str,
    /// This and the default are Markdown.
    description: String,
    default: &'static str,
    /// The unit and range of the values.
    values: &'static str,
    required: bool,
}

#[derive(Serialize, JsonSchema)]
pub(in crate::admin) struct ServicePreview {
    /// A unified diff from the current definition.
    diff: String,
    warnings: Vec<String>,
    /// The PoPs with a live node, as `region/pop`.
    pops: BTreeSet<String>,
    /// The reason why the change cannot be staged on one of them.
    unstageable: Option<String>,
}

impl ServiceKey {
    /// A hidden key has none.
    pub fn new(key: &'static Key, path: &'static str, aliases: BTreeSet<&'static str>) -> Option<Self> {
        let shape = match key.shape {
            Shape::Hidden => return None,
            Shape::Value => "value",
            Shape::List => "list",
            Shape::Table => "table",
            Shape::Tables => "tables",
        };
        let Key { default, values, is_required, .. } = key;
        Some(Self {
            path,
            aliases,
            shape,
            description: key.description(),
            default,
            values,
            required: *is_required,
        })
    }
}

pub(in crate::admin) async fn schema(State(api): State<Api>) -> Json<ServiceSchema> {
    Json(ServiceSchema { keys: api.state.control.service_keys() })
}

pub(in crate::admin) async fn preview(
    State(api): State<Api>,
    Path(name): Path<String>,
    condition: IfMatch,
    request: Request<Body>,
) -> Answer<Json<ServicePreview>> {
    let (new, warnings) = check(&api, &name, &definition(request).await?).await?;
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
