//! `/v1/apply`: makes the services of the mesh and their redirects match a set of definitions.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use axum::{Json, extract::Request};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::services::{AppliedChange, ApplyReport};
use starling_base::tasks::spawn_blocking;
use starling_proto::{purge::Catalog, settings::formats::NAME_RULE, ticket::is_name};
use starling_state::{
    audit::AuditEntry,
    lists::RedirectPlan,
    services::{Edit, FROM_FILE, history::Cause, staging::StagedRecord},
};

use super::{
    change::commit,
    staged::{self, Staging},
    versions::between,
};
use crate::admin::{
    Answer, Api, ApiError, ETag, IfMatch, audit,
    dashboard_service::defines_dashboard,
    extract::json_within,
    grants::upkeep::Writer,
    levels::demand_enforcement,
    redirects::{self, RedirectEdit},
    review::{self, Reviewed},
};

/// JSON escapes the line ends and quotes of the definitions.
const BODY_BYTES_MAX: usize = 2 * Catalog::TEXT_BYTES_MAX + redirects::BODY_BYTES_MAX;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Apply {
    /// Each definition is one `[[services]]` table, as TOML.
    services: BTreeMap<String, String>,
    /// Changes of lists of redirects, by name. They are made before those of the services.
    #[serde(default)]
    redirects: BTreeMap<String, RedirectEdit>,
    /// Other services that were set at run time are deleted, or return to the node's file if that has them.
    #[serde(default)]
    prune: bool,
    /// Nothing is changed.
    #[serde(default)]
    dry_run: bool,
    /// The changes go to one PoP first. Each is promoted or undone by itself.
    stage: Option<Staging>,
}

pub(crate) async fn apply(api: Api, request: Request) -> Answer<Json<Reviewed<ApplyReport>>> {
    let Apply { services, redirects, prune, dry_run, stage } =
        json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    // Each change gets an entry of its own.
    audit::skip();
    api.state.demand_caught_up()?;
    let (services, mut warnings) = read(&api, services).await?;
    let catalog = api.state.records.catalog();
    let (edits, mut unchanged) = check(&api, &catalog, services, prune).await?;
    let filled = redirects.keys().cloned().collect();
    let mut found = review::services_with_lists(&api.state, edits.clone(), filled).await?;
    warnings.append(&mut found.warnings);

    let Reviewed { result: mut lists, warnings: of_lists } = redirects::plan(&api, redirects).await?;
    warnings.extend(of_lists);
    unchanged.extend(lists.extract_if(.., |plan| plan.is_empty()).map(|plan| format!("${}", plan.list)));
    let mut changes = Vec::new();
    for plan in &lists {
        changes.push(list_change(&api, plan, stage.as_ref())?);
    }

    let template = match &stage {
        Some(stage) => Some(stage.template(&api).await?),
        None => None,
    };
    let (mut planned, mut records) = (Vec::new(), Vec::new());
    for (name, definition) in edits {
        let mut old = api.state.definition(&catalog, &name).map(str::to_owned);
        let action = match (definition.as_deref(), &template) {
            (Some(_), _) if old == definition => {
                old = StagedRecord::running(&catalog, &name).and_then(|record| record.definition);
                "unstage"
            }
            (None | Some(FROM_FILE), Some(_)) => {
                return Err(ApiError::invalid(format!("service {name}: its removal cannot be staged")));
            }
            (Some(text), Some(template)) => {
                let Some(record) = staged::prepare(&api, template, name.clone(), text.to_owned())? else {
                    unchanged.push(name);
                    continue;
                };
                records.push(record);
                "stage"
            }
            (None, None) => "delete",
            (Some(FROM_FILE), None) => "reset",
            (Some(_), None) if old.is_none() => "create",
            (Some(_), None) => "change",
        };
        let diff = between(&api, &name, old, definition.clone());
        let examples = found.examples.remove(&name).unwrap_or_default();
        planned.push((
            AppliedChange { name, action: action.to_owned(), diff, version: None, examples },
            definition,
        ));
    }
    if !dry_run {
        staged::add_baselines(&api, &mut records).await?;
        commit_lists(&api, lists).await?;
        execute(&api, &catalog, &mut planned, records).await?;
    }
    changes.extend(planned.into_iter().map(|(change, _)| change));
    Ok(Json(Reviewed { result: ApplyReport { dry_run, changes, unchanged }, warnings }))
}

/// Describes the change of a list. All PoPs share it, so a staged change can bring only one that no rule reads yet.
fn list_change(api: &Api, plan: &RedirectPlan, stage: Option<&Staging>) -> Answer<AppliedChange> {
    let edge = api.state.edge()?;
    if stage.is_some() && edge.current_services().needs().0.contains(&plan.list) {
        return Err(ApiError::invalid(format!(
            "list {}: rules read it at all PoPs, so its change cannot be staged: give the new list another name",
            plan.list
        )));
    }
    let action =
        if edge.protection().environment.lists.0.contains_key(&plan.list) { "change" } else { "create" };
    Ok(AppliedChange {
        name: format!("${}", plan.list),
        action: action.to_owned(),
        diff: plan.diff(),
        version: None,
        examples: Vec::new(),
    })
}

async fn commit_lists(api: &Api, plans: Vec<RedirectPlan>) -> Answer<()> {
    for plan in plans {
        let subject = format!("list {}", plan.list);
        let pending =
            api.state.audit.begin(AuditEntry { detail: Some(subject.clone()), ..audit::current() }, true);
        let outcome = redirects::commit(api, plan, IfMatch::default()).await;
        pending.end(outcome.as_ref().map_or_else(|error| error.status, |_| http::StatusCode::OK));
        outcome.map_err(|error| ApiError {
            message: format!(
                "{subject}: {}; no service is changed, and a retry makes the rest",
                error.message
            ),
            ..error
        })?;
    }
    Ok(())
}

/// Returns the stored forms, and the warnings about them. An invalid text stays, so that one check reports all problems.
async fn read(
    api: &Api,
    mut services: BTreeMap<String, String>,
) -> Answer<(BTreeMap<String, String>, Vec<String>)> {
    let editor = api.state.editor.clone();
    let read = spawn_blocking(move || {
        let mut warnings = Vec::new();
        for (name, text) in &mut services {
            match editor.read(name, text) {
                Ok((stored, own)) => {
                    *text = stored;
                    warnings.extend(own);
                }
                Err(why) if editor.parse(name, text).is_ok() => return Err(ApiError::invalid(why)),
                Err(_) => {}
            }
        }
        Ok((services, warnings))
    });
    read.await?
}

/// Returns the valid edits in their order, and the names that need none.
async fn check(
    api: &Api,
    catalog: &Catalog,
    services: BTreeMap<String, String>,
    prune: bool,
) -> Answer<(Vec<Edit>, Vec<String>)> {
    if let Some(name) = services.keys().find(|name| !is_name(name)) {
        return Err(ApiError::invalid(format!("service {name:?}: {NAME_RULE}")));
    }
    if let Some((name, _)) = services.iter().find(|(_, text)| *text == FROM_FILE) {
        return Err(ApiError::invalid(format!("service {name}: it has no hosts")));
    }
    let (mut edits, mut unchanged) = (Vec::new(), Vec::new());
    for change in catalog
        .services()
        .filter(|change| prune && is_name(&change.name) && !services.contains_key(&change.name))
    {
        if change.definition.as_deref().is_some_and(|text| text != FROM_FILE && !defines_dashboard(text)) {
            edits.push((
                change.name.clone(),
                api.state.editor.file_settings(&change.name).map(|_| FROM_FILE.to_owned()),
            ));
        }
    }
    for (name, definition) in services {
        if api.state.definition(catalog, &name) == Some(&*definition)
            && StagedRecord::running(catalog, &name).is_none()
        {
            unchanged.push(name);
        } else {
            demand_enforcement(&api.state, &definition).await?;
            edits.push((name, Some(definition)));
        }
    }
    let editor = api.state.editor.clone();
    let ordered = spawn_blocking(move || editor.order(edits)).await?;
    Ok((ordered.map_err(|problems| ApiError::invalid(problems.join("\n")))?, unchanged))
}

async fn execute(
    api: &Api,
    basis: &Catalog,
    planned: &mut [(AppliedChange, Option<String>)],
    records: Vec<StagedRecord>,
) -> Answer<()> {
    let mut records: HashMap<_, _> =
        records.into_iter().map(|record| (record.name.clone(), record)).collect();
    let (request, count) = (audit::current(), planned.len());
    for (done, (change, definition)) in planned.iter_mut().enumerate() {
        let entry = AuditEntry {
            service: Some(change.name.clone()),
            detail: Some(change.action.clone()),
            ..request.clone()
        };
        let mut pending = api.state.audit.begin(entry, true);
        let outcome = match records.remove(&change.name) {
            Some(record) => staged::begin(api, Writer::Administrator, record).await.map(|()| None),
            None => {
                let cause = Cause::of(request.author.clone(), definition.as_deref());
                // The report's diff must hold, unless another run has made the same change.
                let tags = [api.state.service_tag(basis, &change.name), ETag::of(definition.as_deref())];
                commit(
                    api,
                    Writer::Administrator,
                    change.name.clone(),
                    definition.take(),
                    cause,
                    IfMatch::any_of(tags),
                )
                .await
                .map(|set| set.version)
            }
        };
        if let Ok(Some(version)) = outcome {
            pending.entry.detail = Some(format!("{}, version {version}", change.action));
        }
        pending.end(outcome.as_ref().map_or_else(|error| error.status, |_| http::StatusCode::OK));
        change.version = outcome.map_err(|error| ApiError {
            message: format!(
                "service {}: {}; {done} of {count} changes are made, and a retry makes the rest",
                change.name, error.message
            ),
            ..error
        })?;
    }
    Ok(())
}
