//! Stages a change on one PoP, shows how it fares, and ends it by command.

use std::{cmp::Reverse, collections::BTreeSet};

use axum::{Json, extract::Path};
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_analytics::Group;
use starling_api::services::StagedStatus;
use starling_base::{access_log::timestamp, clock::unix_ms, records::EditError};
use starling_edge::ALL;
use starling_proto::purge::Catalog;
use starling_state::services::{
    history::change_id,
    outcomes::Outcomes,
    staging::{STAGED, StagedRecord, StagedState},
};

use super::{change::check, trial::BASELINE_MS, watch::PopReport};
use crate::admin::{
    Answer, Api, ApiError, Empty, IfMatch, JsonBody, Permit, Reviewed, audit,
    grants::upkeep::{self, Writer},
    operations::SET_TIMEOUT,
    without_rules,
};

const DURATION_MS: u64 = 300_000;
const DURATION_MS_MAX: u64 = 7 * 86_400_000;

#[derive(Serialize, JsonSchema)]
pub(crate) struct StagedList {
    /// The newest first.
    staged: Vec<StagedStatus>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewStagedChange {
    /// One `[[services]]` table, as TOML.
    definition: String,
    /// `pop` or `region/pop`.
    pop: String,
    /// The change is promoted after this time. The default is five minutes.
    duration_ms: Option<u64>,
    /// Only a command promotes the change.
    #[serde(default)]
    manual: bool,
}

/// Where changes are staged, and for how long.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Staging {
    /// `pop` or `region/pop`.
    pop: String,
    /// A change is promoted after this time. The default is five minutes.
    duration_ms: Option<u64>,
    /// Only a command promotes a change.
    #[serde(default)]
    manual: bool,
}

pub(crate) async fn list(api: Api, permit: Permit) -> Json<StagedList> {
    let mut all: Vec<_> = StagedRecord::all(&api.state.records.catalog())
        .filter(|record| permit.covers(&record.name))
        .collect();
    all.sort_by_key(|record| Reverse(record.id.clone()));
    Json(StagedList { staged: statuses(&api, all).await })
}

pub(crate) async fn show(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<StagedStatus>> {
    permit.demand(&name)?;
    status(&api, &name).await.map(Json)
}

pub(crate) async fn create(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    condition: IfMatch,
    JsonBody(NewStagedChange { definition, pop, duration_ms, manual }): JsonBody<NewStagedChange>,
) -> Answer<(StatusCode, Json<Reviewed<StagedStatus>>)> {
    let (definition, found) = check(&api, &permit, &name, &definition).await?;
    let warnings = found.warnings;
    let template = Staging { pop, duration_ms, manual }.template(&api).await?;
    let record = prepare(&api, &template, name.clone(), definition)?;
    condition.check(&api.state.service_tag(&api.state.records.catalog(), &name))?;
    if let Some(mut record) = record {
        add_baselines(&api, std::slice::from_mut(&mut record)).await?;
        begin(&api, Writer::of(&permit), record).await?;
    }
    Ok((StatusCode::CREATED, Json(Reviewed { result: status(&api, &name).await?, warnings })))
}

/// Promotes or aborts.
pub(crate) async fn end<const PROMOTES: bool>(
    api: Api,
    Path(name): Path<String>,
    _: JsonBody<Empty>,
) -> Answer<Json<StagedStatus>> {
    let mut record =
        StagedRecord::running(&api.state.records.catalog(), &name).ok_or_else(|| not_running(&name))?;
    let wanted = if PROMOTES { StagedState::Promoted } else { StagedState::Aborted };
    record.observed = api.state.ask_pop(&record.region, &record.pop).await.observed(&record);
    let reason = format!("by {} after {} requests", audit::current().author, record.observed.requests);
    audit::note(None, format!("on {}, after {} requests", record.pop, record.observed.requests));
    let state = api.state.clone();
    let ending = async move { state.end_staged(record, wanted, reason).await };
    if let Some(id) = api.state.operations.run(SET_TIMEOUT, ending).await? {
        api.applied(id).await;
    }
    let status = status(&api, &name).await?;
    if status.state != wanted {
        let message = format!("the staged change of {name} was {} at the same moment", status.state.as_str());
        return Err(ApiError::conflict("not-staged", message));
    }
    Ok(Json(status))
}

pub(super) fn not_running(name: &str) -> ApiError {
    ApiError::conflict("not-staged", format!("no change of {name:?} is staged"))
}

impl Staging {
    /// Returns a record without a service, if all live nodes of the PoP can serve staged changes.
    pub(super) async fn template(&self, api: &Api) -> Answer<StagedRecord> {
        let duration_ms = self.duration_ms.unwrap_or(DURATION_MS);
        if !(1_000..=DURATION_MS_MAX).contains(&duration_ms) {
            return Err(ApiError::field("duration_ms", "a change is staged for 1 second to 7 days"));
        }
        let view = (api.state.view)();
        let live = view.members.values().filter(|member| member.status.is_in_ring());
        let places: BTreeSet<_> = live
            .map(|member| &member.profile.ticket.claim)
            .map(|claim| (&claim.region, &claim.pop))
            .collect();
        let written = |(region, pop): &(&String, &String)| format!("{region}/{pop}");
        let named: Vec<_> =
            places.iter().filter(|place| *place.1 == self.pop || written(place) == self.pop).collect();
        let [(region, pop)] = named[..] else {
            let all = Vec::from_iter(places.iter().map(written)).join(", ");
            return Err(ApiError::field(
                "pop",
                format!("{:?} does not name one PoP with live nodes; these are {all}", self.pop),
            ));
        };
        // A node that is only away serves the change when it returns. Staging and rules came with one release.
        let doubtful = without_rules(&view, &api.state.records.catalog());
        let mut silent = api.state.ask_pop(region, pop).await.silent();
        silent.retain(|name| doubtful.iter().any(|id| view.name_of(id) == *name));
        if !silent.is_empty() {
            let message = format!(
                "these nodes of {pop} do not answer, or run a release without staged changes: {}",
                silent.join(", ")
            );
            return Err(ApiError::conflict("earlier-release", message));
        }
        Ok(StagedRecord {
            region: (*region).clone(),
            pop: (*pop).clone(),
            author: audit::current().author,
            duration_ms: (!self.manual).then_some(duration_ms),
            ..StagedRecord::default()
        })
    }
}

/// Returns the record for a valid definition, or none if it is staged already.
pub(super) fn prepare(
    api: &Api,
    template: &StagedRecord,
    name: String,
    definition: String,
) -> Answer<Option<StagedRecord>> {
    if name == ALL {
        return Err(ApiError::invalid("the rules for all services cannot be staged"));
    }
    let (catalog, definition) = (api.state.records.catalog(), Some(definition));
    if let Some(running) = StagedRecord::running(&catalog, &name) {
        if running.definition == definition && running.is_at(&template.region, &template.pop) {
            return Ok(None);
        }
        let message =
            format!("another change of {name} is staged on {}: promote or abort it first", running.pop);
        return Err(ApiError::conflict("exists", message));
    }
    api.state
        .editor
        .check_staged(&name, definition.as_deref().unwrap_or_default())
        .map_err(ApiError::invalid)?;
    let base = catalog.service(&name).map(|change| change_id(change.at));
    Ok(Some(StagedRecord { name, base, definition, ..template.clone() }))
}

/// Fills in the recent outcomes of these services at their one PoP.
pub(super) async fn add_baselines(api: &Api, records: &mut [StagedRecord]) -> Answer<()> {
    let now_ms = api.state.clock.now_ms();
    let traffic = api.state.traffic_at_pop(records, now_ms - BASELINE_MS..now_ms).await?;
    let outcomes = |Group { figures, .. }: &Group| {
        let class = |name| figures.status.get(name).copied().unwrap_or(0);
        Outcomes {
            requests: figures.requests,
            server_errors: class("5xx"),
            client_errors: class("4xx"),
            unanswered: 0,
        }
    };
    let catalog = api.state.records.catalog();
    for record in records {
        // The errors of a change that has just failed would excuse those of the next one.
        let recent = StagedRecord::of(&catalog, &record.name)
            .filter(|last| last.is_at(&record.region, &record.pop) && last.at.ms + BASELINE_MS > unix_ms())
            .map(|last| if last.state == StagedState::Promoted { last.observed } else { last.baseline });
        let measured = traffic.iter().find(|group| group.name == record.name).map(outcomes);
        record.baseline = recent.or(measured).unwrap_or_default();
    }
    Ok(())
}

pub(super) async fn begin(api: &Api, writer: Writer, record: StagedRecord) -> Answer<()> {
    let claims = upkeep::claims(&api.state, writer, &record.name, record.definition.as_deref()).await?;
    // The other PoPs still need what the change drops, so the grant only grows.
    upkeep::prepare(&api.state, writer, &record.name, record.definition.as_deref(), claims).await?;

    audit::note(Some(&record.name), format!("staged on {}", record.pop));
    let (state, record) = (api.state.clone(), StagedRecord { started_ms: unix_ms(), ..record });
    let commit = async move {
        let stage = |catalog: &Catalog| {
            let base = catalog.service(&record.name).map(|change| change_id(change.at));
            match base == record.base && StagedRecord::running(catalog, &record.name).is_none() {
                true => Ok(Some(record.encode())),
                false => Err(EditError::Stale(Catalog::stale("service", &record.name))),
            }
        };
        let id = state.records.edit(STAGED, &record.name, stage).await;
        state.editor.settle(&record.name).await;
        id
    };
    api.state.operations.run(SET_TIMEOUT, commit).await.map(drop)
}

async fn status(api: &Api, name: &str) -> Answer<StagedStatus> {
    let record = StagedRecord::of(&api.state.records.catalog(), name);
    let status = statuses(api, Vec::from_iter(record)).await.pop();
    status.ok_or_else(|| ApiError { status: StatusCode::NOT_FOUND, ..not_running(name) })
}

async fn statuses(api: &Api, records: Vec<StagedRecord>) -> Vec<StagedStatus> {
    let mut reports = std::collections::HashMap::<(String, String), PopReport>::new();
    let mut all = Vec::new();
    for mut record in records {
        let mut missing = Vec::new();
        if record.is_running() {
            let place = (record.region.clone(), record.pop.clone());
            if !reports.contains_key(&place) {
                reports.insert(place.clone(), api.state.ask_pop(&record.region, &record.pop).await);
            }
            let report = &reports[&place];
            (record.observed, missing) = (report.observed(&record), report.missing(&record));
            if record.due_ms().is_some_and(|due_ms| due_ms <= unix_ms()) {
                record.reason = api.state.obstacle(report, &record).await;
                record.state = if record.reason.is_some() { StagedState::Waiting } else { record.state };
            }
        }
        let (started_at, promote_at) = (timestamp(record.started_ms), record.due_ms().map(timestamp));
        let StagedRecord { name, id, region, pop, author, state, reason, baseline, observed, .. } = record;
        all.push(StagedStatus {
            name,
            id,
            region,
            pop,
            author,
            started_at,
            promote_at,
            state,
            reason,
            baseline,
            observed,
            missing,
        });
    }
    all
}
