//! `/v1/waf`: the firewall's rule sets and exclusions.

pub(super) mod matches;

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, Request},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_analytics::Missing;
use starling_api::waf::{ListedExclusion, WafChange, WafReport, WafService, WafSet};
use starling_base::{records::CommitError, tasks::spawn_blocking};
use starling_firewall::{EXCLUSIONS, Exclusion, Files, SETS, Set};
use starling_proto::settings::formats::{NAME_RULE, is_name};
use starling_state::references;

use super::{
    AdminState, Answer, Api, ApiError, JsonBody, Permit, audit,
    calls::{ChangeCall, NodeCall},
    extract::{body_within, demand_type},
    levels::demand_level,
};

pub(super) const ARCHIVE: &str = "application/gzip";
const ARCHIVE_BYTES_MAX: usize = 16 << 20;
/// The time to read an archive, or to commit a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const EXCLUSIONS_MAX: usize = 500;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewExclusions {
    exclusions: Vec<Exclusion>,
}

/// Waits until requests see the node's catalog. The reply has the sets that it cannot use, with the reasons.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SettleWaf {}

impl NodeCall for SettleWaf {
    const PATH: &[&str] = &["waf_settle"];
    type Reply = Vec<(String, String)>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let firewall = state.edge()?.firewall();
        firewall.catch_up(&state.records).await;
        Ok(firewall.failures().into_iter().collect())
    }
}

impl ChangeCall for SettleWaf {}

pub(super) async fn show(api: Api, permit: Permit) -> Answer<Json<WafReport>> {
    let (firewall, all) = (api.state.edge()?.firewall(), api.state.edge()?.current_services());
    let (mut sets, failures) = (Vec::new(), firewall.failures());
    let describe = |name: &str, set: Option<Arc<Set>>| WafSet {
        name: name.to_owned(),
        rules: set.as_ref().map(|set| set.rules()),
        version: set.as_ref().and_then(|set| set.version()).map(str::to_owned),
        problem: failures.get(name).cloned(),
    };
    if permit.demand_all().is_ok() || permit.is_editor() {
        let (catalog, mut compiled) = (api.state.records.catalog(), firewall.sets());
        let stored = catalog.records(SETS).filter(|record| record.value.is_some());
        sets.extend(stored.map(|record| describe(&record.key, compiled.remove(&record.key))));
        // The rest is deleted, and stays for the services that name it.
        sets.extend(compiled.into_iter().map(|(name, set)| describe(&name, Some(set))));
    }
    let (mut services, mut exclusions) = (Vec::new(), Vec::new());
    for (name, settings) in all.firewalls().filter(|(name, _)| permit.covers(name)) {
        services.push(WafService {
            name: name.to_owned(),
            mode: settings.mode.as_str().to_owned(),
            paranoia: settings.paranoia,
            threshold: settings.threshold,
            set: describe(&settings.rules, firewall.set_of(settings)),
        });
        let listed = |exclusion| ListedExclusion { service: name.to_owned(), id: None, exclusion };
        exclusions.extend(settings.exclusions.iter().cloned().map(listed));
    }
    for (service, added) in firewall.exclusions().into_iter().filter(|(name, _)| permit.covers(name)) {
        let listed =
            |one: Exclusion| ListedExclusion { service: service.clone(), id: Some(one.id()), exclusion: one };
        exclusions.extend(added.into_iter().map(listed));
    }
    sets.sort_by(|one, other| one.name.cmp(&other.name));
    services.sort_by(|one, other| one.name.cmp(&other.name));
    exclusions.sort_by(|one, other| {
        (&one.service, &one.exclusion.path).cmp(&(&other.service, &other.exclusion.path))
    });
    Ok(Json(WafReport { services, sets, exclusions }))
}

pub(super) async fn put_set(api: Api, Path(name): Path<String>, request: Request) -> Answer<Json<WafChange>> {
    if !is_name(&name) {
        return Err(ApiError::field("name", NAME_RULE));
    }
    demand_type(request.headers(), ARCHIVE)?;
    let archive = body_within(request, ARCHIVE_BYTES_MAX, CHANGE_TIMEOUT).await?;
    let check = move || {
        let files = Files::of_archive(&archive)?;
        Ok((files.to_record()?, Set::compile(&files)?))
    };
    let checked = spawn_blocking(check).await;
    // While `set` lives, this node need not compile the record again.
    let (value, set) =
        checked?.map_err(|why: String| ApiError::invalid(format!("nothing has changed: {why}")))?;
    let version = set.version().map(|version| format!(" of {version}")).unwrap_or_default();
    let summary = format!("set {name}, with {} rules{version}", set.rules());
    commit(&api, None, summary, SETS, vec![(name, Some(value))]).await
}

pub(super) async fn delete_set(api: Api, Path(name): Path<String>) -> Answer<Json<WafChange>> {
    if !has(&api.state, SETS, &name) {
        return Err(ApiError::not_found(format!("there is no set {name:?}")));
    }
    let services = api.state.edge()?.current_services();
    if let Some((service, _)) = services.firewalls().find(|(_, settings)| settings.rules == name) {
        return Err(ApiError::conflict("in-use", format!("the service {service} uses this set")));
    }
    references::keep(&api.state.records, SETS, &name).await?;
    commit(&api, None, format!("deleted {name}"), SETS, vec![(name, None)]).await
}

pub(super) async fn exclude(
    api: Api,
    Path(service): Path<String>,
    JsonBody(NewExclusions { exclusions }): JsonBody<NewExclusions>,
) -> Answer<Json<WafChange>> {
    let (firewall, services) = (api.state.edge()?.firewall(), api.state.edge()?.current_services());
    let settings = services.by_name(&service).and_then(|service| service.settings.waf.clone());
    let settings =
        settings.ok_or_else(|| ApiError::not_found(format!("no service {service:?} has a firewall")))?;
    let (set, mut all) =
        (firewall.set_of(&settings), firewall.exclusions().remove(&service).unwrap_or_default());
    all.retain(|known| !exclusions.contains(known));
    if exclusions.is_empty() || all.len() + exclusions.len() > EXCLUSIONS_MAX {
        return Err(ApiError::field(
            "exclusions",
            format!("a service can get 1 to {EXCLUSIONS_MAX} exclusions"),
        ));
    }
    for exclusion in &exclusions {
        exclusion.check().map_err(|(key, why)| ApiError::field(key, why))?;
        set.iter().try_for_each(|set| set.check(exclusion)).map_err(|why| ApiError::field("rules", why))?;
    }
    if exclusions.iter().any(Exclusion::is_conditional) {
        let ability = "understand an exclusion with `method` or `content_type`";
        demand_level(&api.state, Exclusion::CONDITIONS_LEVEL, ability).await?;
    }
    let added: Vec<_> =
        exclusions.iter().map(|one| format!("added {} {}", one.id(), one.to_json())).collect();
    let record = |one: &Exclusion| (format!("{service}/{}", one.id()), Some(one.to_json()));
    commit(&api, Some(&service), added.join("\n"), EXCLUSIONS, exclusions.iter().map(record).collect()).await
}

pub(super) async fn remove_exclusion(
    api: Api,
    Path((service, id)): Path<(String, String)>,
) -> Answer<Json<WafChange>> {
    let key = format!("{service}/{id}");
    if !has(&api.state, EXCLUSIONS, &key) {
        return Err(ApiError::not_found(format!("the service {service:?} has no exclusion {id:?}")));
    }
    commit(&api, Some(&service), format!("removed {id}"), EXCLUSIONS, vec![(key, None)]).await
}

fn has(state: &AdminState, kind: &str, key: &str) -> bool {
    state.records.catalog().value(kind, key).is_some()
}

/// Writes records, and waits until all nodes use them.
async fn commit(
    api: &Api,
    service: Option<&str>,
    summary: String,
    kind: &'static str,
    writes: Vec<(String, Option<String>)>,
) -> Answer<Json<WafChange>> {
    audit::note(service, summary.clone());
    let (records, keys) =
        (api.state.records.clone(), Vec::from_iter(writes.iter().map(|(key, _)| key.clone())));
    let write = async move {
        let mut last = None;
        for (key, value) in writes {
            last = Some(records.set(kind, &key, value, None).await?);
        }
        last.ok_or_else(|| CommitError::Refused("there is nothing to change".to_owned()))
    };
    let (_, behind) = api.applied(api.state.operations.run(CHANGE_TIMEOUT, write).await?).await;
    let (answers, mut missing) = api.state.ask_present(SettleWaf {}).await;
    for (node, failures) in answers {
        let failure = failures.into_iter().find(|(name, _)| keys.contains(name)).map(|(_, why)| why);
        let reason =
            failure.or_else(|| behind.contains(&node.name).then(|| "it has not applied it yet".to_owned()));
        missing.extend(reason.map(|reason| Missing { node: node.name, reason }));
    }
    Ok(Json(WafChange { summary, missing }))
}
