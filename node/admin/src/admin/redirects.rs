//! `/v1/lists/{name}/redirects`, and the lists of redirects in `/v1/apply`.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, Request},
};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::lists::ListChange;
use starling_base::tasks::spawn_blocking;
use starling_rules::{list, redirects};
use starling_state::lists::{RedirectChange, RedirectPlan};

use super::{
    Answer, Api, ApiError, IfMatch, Permit,
    extract::json_within,
    levels::demand_level,
    lists::{self, CHANGE_TIMEOUT},
    review::Reviewed,
    site_redirects,
};

/// The redirects of a whole mesh, with the quotes of JSON.
pub(super) const BODY_BYTES_MAX: usize = 40 << 20;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RedirectEdit {
    /// Each is `SOURCE TARGET [STATUS] [OPTION…]`, and takes the place of a redirect with that source.
    add: Vec<String>,
    /// The text of a CSV file or another table, with more redirects to add.
    table: String,
    /// The sources of the redirects to remove.
    remove: Vec<String>,
    /// All former redirects of the list are removed.
    replace: bool,
}

pub(super) async fn edit(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    condition: IfMatch,
    request: Request,
) -> Answer<Json<Reviewed<ListChange>>> {
    if !permit.is_admin() {
        site_redirects::demand_owner(&api, &permit, &name, Permit::may_edit)?;
    }
    let edit = json_within(request, BODY_BYTES_MAX, CHANGE_TIMEOUT).await?;
    let Reviewed { result: mut plans, warnings } = plan(&api, [(name, edit)].into()).await?;
    if !permit.is_admin() {
        site_redirects::check_size(&plans[0])?;
    }
    let result = commit(&api, plans.remove(0), condition).await?;
    Ok(Json(Reviewed { result, warnings }))
}

/// Checks the edits of some lists, and returns a plan for each, in the order in which they have room.
pub(super) async fn plan(
    api: &Api,
    edits: BTreeMap<String, RedirectEdit>,
) -> Answer<Reviewed<Vec<RedirectPlan>>> {
    if edits.values().any(|edit| !edit.add.is_empty() || !edit.table.is_empty()) {
        demand_level(&api.state, redirects::LEVEL, "understand lists of redirects").await?;
    }
    api.state.demand_caught_up()?;

    let catalog = api.state.records.catalog();
    let lists = api.state.lists.clone();
    let planned = spawn_blocking(move || {
        let mut plans = Vec::new();
        let mut warnings = Vec::new();
        for (name, edit) in edits {
            list::check_name(&name).map_err(|why| ApiError::field("name", why))?;
            let about_list = |text: String| format!("list {name}: {text}");
            let refusal = |why| ApiError::invalid(about_list(why));

            let change = edit.read().map_err(refusal)?;
            if let Some(source) = lists.as_ref().and_then(|lists| lists.source_in_file(&name, &change.remove))
            {
                return Err(refusal(format!("{source} comes from a file, and can only be removed there")));
            }
            let lines = Vec::from_iter(change.add.iter().map(redirects::Redirect::line));
            warnings.extend(redirects::check(&lines).map_err(refusal)?.map(about_list));
            plans.push(change.plan(&catalog, &name).map_err(refusal)?);
        }
        RedirectPlan::check_room(&plans, &catalog).map_err(ApiError::invalid)?;
        plans.sort_by_key(RedirectPlan::growth_bytes);
        Ok(Reviewed { result: plans, warnings })
    });
    planned.await?
}

pub(super) async fn commit(api: &Api, plan: RedirectPlan, condition: IfMatch) -> Answer<ListChange> {
    let name = plan.list.clone();
    let Json(change) =
        lists::change(api, name, condition, |lists, _| async move { lists.change_redirects(plan).await })
            .await?;
    Ok(change)
}

impl RedirectEdit {
    fn read(self) -> Result<RedirectChange, String> {
        if self.add.len().max(self.remove.len()) > redirects::COUNT_MAX {
            return Err(format!("it has more than {} redirects", redirects::COUNT_MAX));
        }
        let mut add = redirects::read(&self.table)?;
        for (line, number) in self.add.iter().zip(1..) {
            add.push(line.parse().map_err(|why| format!("entry {number}: {why}"))?);
        }
        let sources =
            self.remove.iter().map(|line| redirects::spell_source(redirects::source_in(line.trim())));
        Ok(RedirectChange { add, remove: sources.collect::<Result<_, _>>()?, replaces_all: self.replace })
    }
}
