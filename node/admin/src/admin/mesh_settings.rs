//! `/v1/settings`: the sections of the configuration that are set once for all nodes.

use axum::{
    Json,
    extract::{Path, Request},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::{
    report,
    services::ServiceHistory,
    settings::{SettingChange, SettingStatus, SettingsChange, SettingsReport},
};
use starling_base::{access_log::timestamp, records::Retries, tasks::spawn_blocking};
use starling_proto::purge::{Catalog, kinds::SETTING};
use starling_state::{
    audit::AuthorKind,
    services::{
        diff,
        history::{Cause, VersionAction},
    },
    settings::{self, Applier, Checked, Departure},
};

use super::{
    AdminState, Answer, Api, ApiError, ETag, IfMatch, JsonBody, Params, Permit, audit,
    calls::{ChangeCall, NodeCall},
    levels::demand_level,
    operations::SET_TIMEOUT,
    services::{change::definition_of, summary::Reader, versions},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SettingsTrial {
    /// Check and compare, but change nothing.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct DeparturesCall {
    after_change: bool,
}

impl NodeCall for DeparturesCall {
    const PATH: &[&str] = &["settings"];
    type Reply = Vec<Departure>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let applier = state.applier()?;
        if self.after_change {
            applier.settle().await;
        }
        Ok(applier.departures())
    }
}

impl ChangeCall for DeparturesCall {}

/// Commits the text that `edit` makes of a section's current one, if that is valid.
pub(super) async fn edit_section(
    done: &mut SettingsChange,
    api: &Api,
    section: &'static str,
    restores: Option<u64>,
    edit: &(dyn Fn(Option<&str>) -> Answer<Option<String>> + Sync),
) -> Answer<()> {
    let mut retries = Retries::start();
    let (id, version) = loop {
        let (state, basis) = (api.state.clone(), api.state.records.catalog());
        let text = edit(basis.value(SETTING.name, section))?;
        done.warnings.extend(match &text {
            Some(text) => check(api, text.clone()).await?.warnings,
            None => state.applier()?.check_deletion(section).map_err(ApiError::invalid)?,
        });
        if section == "access" {
            refuse_lockout(api, text.as_deref()).await?;
        }
        let mut cause = Cause::of(audit::current().author, text.as_deref());
        if restores.is_some() {
            (cause.action, cause.restores) = (VersionAction::Rollback, restores);
        }
        let change = async move {
            let (_turn, me) = (state.editor.turn(section).await, (state.view)().me);
            Ok(settings::replace(&state.records, me, &basis, section, text, cause).await)
        };
        match api.state.operations.commit(SET_TIMEOUT, change).await? {
            Ok(done) => break done,
            Err(error) => retries.after(error).await?,
        }
    };
    done.sections.push(report!(SettingChange { name: section.to_owned(), version, diff: None }));
    let describe = |one: &SettingChange| {
        one.version.map_or_else(|| one.name.clone(), |number| format!("{} version {number}", one.name))
    };
    audit::note(None, Vec::from_iter(done.sections.iter().map(describe)).join(", "));
    api.applied(id).await;
    Ok(())
}

/// Adds what the nodes have made of the change.
pub(super) async fn settled(mut done: SettingsChange, api: &Api) -> SettingsChange {
    let (nodes, missing) = api.state.ask_present(DeparturesCall { after_change: true }).await;
    for (claim, mut departures) in nodes {
        departures.retain(|one| done.sections.iter().any(|section| section.name == one.section));
        done.departures.extend(departures);
        done.nodes.push(claim.name);
    }
    done.warnings.sort();
    done.warnings.dedup();
    done.missing = missing;
    done
}

/// Whoever requires tokens must have one, and all nodes must obey.
async fn refuse_lockout(api: &Api, text: Option<&str>) -> Answer<()> {
    let table: toml::Table = text.and_then(|text| text.parse().ok()).unwrap_or_default();
    let required = table.get("access").and_then(|access| access.get("require_token"));
    if required.is_none_or(|value| value.as_bool() == Some(false)) {
        return Ok(());
    }
    if audit::current().author.kind != AuthorKind::Token {
        let message = "`require_token` would lock you out: set it after `starling login`, or with --token";
        return Err(ApiError::invalid(message.to_owned()));
    }
    demand_level(&api.state, 2, "require a token on loopback").await
}

pub(super) async fn list(api: Api, permit: Permit) -> Answer<Json<SettingsReport>> {
    let (applier, with_secrets) = (api.state.applier()?, permit.is_admin());
    let (nodes, missing) = api.state.ask_all(DeparturesCall { after_change: false }).await;
    let mut departures: Vec<_> = nodes.into_iter().flat_map(|(_, departures)| departures).collect();
    if !with_secrets {
        for departure in &mut departures {
            departure.detail = None;
        }
    }
    let catalog = api.state.records.catalog();
    let sections = applier.sections().into_iter().map(|name| status(&*applier, &catalog, name, with_secrets));
    Ok(Json(report!(SettingsReport { sections: sections.collect(), departures, missing })))
}

pub(super) async fn show(
    api: Api,
    Path(name): Path<String>,
    permit: Permit,
) -> Answer<(ETag, Json<SettingStatus>)> {
    let (applier, catalog) = (api.state.applier()?, api.state.records.catalog());
    let status = status(&*applier, &catalog, section(&api, &name)?, permit.is_admin());
    Ok((ETag(status.etag.clone()), Json(status)))
}

pub(super) async fn set_all(
    api: Api,
    Params(trial): Params<SettingsTrial>,
    condition: IfMatch,
    request: Request,
) -> Answer<Json<SettingsChange>> {
    let checked = check(&api, definition_of(request).await?).await?;
    if condition.is_given() && checked.sections.len() > 1 {
        return Err(ApiError::invalid("an etag belongs to one section, and the text has several"));
    }
    set(&api, checked, trial, condition).await.map(Json)
}

pub(super) async fn set_one(
    api: Api,
    Path(name): Path<String>,
    Params(trial): Params<SettingsTrial>,
    condition: IfMatch,
    request: Request,
) -> Answer<Json<SettingsChange>> {
    let section = section(&api, &name)?;
    let checked = check(&api, definition_of(request).await?).await?;
    if let Some((other, _)) = checked.sections.iter().find(|(other, _)| *other != section) {
        return Err(ApiError::invalid(format!("the text is for {section}, but has the section {other}")));
    }
    set(&api, checked, trial, condition).await.map(Json)
}

async fn set(
    api: &Api,
    checked: Checked,
    trial: SettingsTrial,
    condition: IfMatch,
) -> Answer<SettingsChange> {
    let mut change = SettingsChange::default();
    if trial.dry_run {
        audit::skip();
        let catalog = api.state.records.catalog();
        for (name, text) in checked.sections {
            condition.check(&etag(catalog.value(SETTING.name, name)))?;
            let diff = diff::unified(catalog.value(SETTING.name, name).unwrap_or_default(), &text);
            change.sections.push(report!(SettingChange {
                name: name.to_owned(),
                version: None,
                diff: Some(diff)
            }));
        }
        change.warnings = checked.warnings;
        return Ok(change);
    }
    for (name, text) in checked.sections {
        edit_section(&mut change, api, name, None, &|now| {
            condition.check(&etag(now)).map(|()| Some(text.clone()))
        })
        .await?;
    }
    Ok(settled(change, api).await)
}

pub(super) async fn delete(
    api: Api,
    Path(name): Path<String>,
    condition: IfMatch,
) -> Answer<Json<SettingsChange>> {
    let mut change = SettingsChange::default();
    let edit = |now: Option<&str>| {
        condition.check(&etag(now))?;
        now.map(|_| None).ok_or_else(|| ApiError::not_found(format!("the mesh does not set {name}")))
    };
    edit_section(&mut change, &api, section(&api, &name)?, None, &edit).await?;
    Ok(Json(settled(change, &api).await))
}

pub(super) async fn history(
    api: Api,
    Path(name): Path<String>,
    permit: Permit,
) -> Answer<Json<ServiceHistory>> {
    let versions = versions::listed(settings::versions(&api.state.records.catalog(), section(&api, &name)?));
    let reader = if permit.is_admin() { Reader::Editor } else { Reader::Viewer };
    Ok(Json(ServiceHistory { name, versions: versions::described(versions, reader).await? }))
}

pub(super) async fn roll_back(
    api: Api,
    Path(name): Path<String>,
    condition: IfMatch,
    JsonBody(body): JsonBody<versions::ServiceRollback>,
) -> Answer<Json<SettingsChange>> {
    let (section, catalog) = (section(&api, &name)?, api.state.records.catalog());
    let (all, tag) =
        (versions::listed(settings::versions(&catalog, section)), etag(catalog.value(SETTING.name, section)));
    condition.check(&tag)?;
    let wanted = match body.version {
        Some(number) => versions::find(&all, &number.to_string())?,
        None => all.iter().find(|version| etag(version.definition.as_deref()) != tag).ok_or_else(|| {
            ApiError::not_found(format!(
                "{name} has no earlier version; `starling settings delete` removes it"
            ))
        })?,
    };
    let (mut change, condition) = (SettingsChange::default(), IfMatch::any_of([tag]));
    let edit = |now: Option<&str>| condition.check(&etag(now)).map(|()| wanted.definition.clone());
    edit_section(&mut change, &api, section, Some(wanted.version), &edit).await?;
    Ok(Json(settled(change, &api).await))
}

pub(super) async fn check(api: &Api, text: String) -> Answer<Checked> {
    let applier = api.state.applier()?;
    spawn_blocking(move || applier.check(&text)).await?.map_err(ApiError::invalid)
}

fn status(applier: &dyn Applier, catalog: &Catalog, name: &str, with_secrets: bool) -> SettingStatus {
    let text = catalog.value(SETTING.name, name);
    let definition = text.filter(|_| with_secrets);
    report!(SettingStatus {
        name: name.to_owned(),
        version: text.and_then(|_| settings::versions(catalog, name).1),
        time: text.and(catalog.version(SETTING.name, name)).map(|at| timestamp(at.ms)),
        outline: text.map(|text| applier.outline(text)).unwrap_or_default(),
        etag: etag(text).0.filter(|_| with_secrets),
        definition: definition.map(str::to_owned),
    })
}

/// A section that is not set has one too, so that two first versions cannot replace each other unseen.
fn etag(text: Option<&str>) -> ETag {
    ETag::of(text.or(Some("")))
}

fn section(api: &Api, name: &str) -> Answer<&'static str> {
    let all = api.state.applier()?.sections();
    let unknown =
        || ApiError::not_found(format!("there is no section {name:?}; the mesh has {}", all.join(", ")));
    all.iter().copied().find(|known| *known == name).ok_or_else(unknown)
}
