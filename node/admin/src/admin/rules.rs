//! `/v1/rules`: all rules with their matches, what they do with a request, and the rules for all services.

use std::{collections::HashMap, time::Duration};

use axum::{Json, extract::Request};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::{rules::RulesReport, why::TrialRequest};
use starling_edge::{ALL, Explanation, RuleReport};
use starling_proto::members::Status;
use starling_state::services::{FROM_FILE, definition::as_written};

use super::{
    AdminState, Answer, Api, ApiError, ETag, IfMatch, JsonBody, Params, Permit,
    calls::NodeCall,
    request_of,
    services::{
        self, Changed,
        change::{self, definition_of},
    },
};

const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// A node reports the matches of at most so many rules.
const MATCHED_MAX: usize = 20_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// Only the rules of this service and those for all.
    service: Option<String>,
}

/// Gets the service, the name and the matches of each rule that has any.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MatchesCall {}

impl NodeCall for MatchesCall {
    const PATH: &[&str] = &["matches"];
    type Reply = Vec<(String, String, u64)>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let services = state.edge()?.current_services();
        let matched = services.rules().filter(|rule| rule.matches > 0).take(MATCHED_MAX);
        Ok(matched.map(|rule| (rule.service, rule.name, rule.matches)).collect())
    }
}

pub(super) async fn list(
    api: Api,
    permit: Permit,
    Params(selection): Params<Selection>,
) -> Answer<(ETag, Json<RulesReport>)> {
    let state = &api.state;
    let view = (state.view)();
    let alive = view.members.iter().filter(|(id, member)| member.status == Status::Alive || **id == view.me);
    let mut matches = HashMap::<_, u64>::new();
    let mut missing = Vec::new();
    for (id, reply) in
        state.relay_to_all(alive.map(|(id, _)| *id).collect(), MatchesCall {}, CALL_TIMEOUT).await
    {
        let Ok(counts) = reply else {
            missing.push(view.name_of(&id));
            continue;
        };
        for (service, rule, count) in counts {
            *matches.entry((service, rule)).or_default() += count;
        }
    }

    let dashboard = state.dashboard_service();
    let is_wanted = |rule: &RuleReport| match &*rule.service {
        ALL => permit.demand_all().is_ok(),
        service => {
            permit.demand(service).is_ok()
                && selection.service.as_ref().map_or(dashboard != Some(service), |wanted| wanted == service)
        }
    };
    let mut rules: Vec<_> = state.edge()?.current_services().rules().filter(is_wanted).collect();
    rules.sort_by(|one, other| one.service.cmp(&other.service));
    for rule in &mut rules {
        rule.matches = matches.remove(&(rule.service.clone(), rule.name.clone())).unwrap_or(0);
        // A condition may hold a secret.
        if !permit.may_edit(&rule.service) {
            rule.when.clear();
        }
    }
    let mut report = RulesReport { rules, missing, definition: None, etag: None };
    if permit.is_admin() {
        let stored = state.services.borrow().shared.as_ref().and_then(|shared| shared.definition.clone());
        report.definition = stored.as_deref().map(as_written);
        report.etag = services::shown_tag(stored.as_deref()).0;
    }
    Ok((ETag(report.etag.clone()), Json(report)))
}

pub(super) async fn explain(
    api: Api,
    permit: Permit,
    JsonBody(trial): JsonBody<TrialRequest>,
) -> Answer<Json<Explanation>> {
    let edge = api.state.edge()?;
    let request = request_of(&trial)?;
    let services = edge.current_services();
    let service = services.for_authority(&request.authority);
    if !permit.may_edit(service.map_or("", |service| &service.name)) {
        return Err(ApiError::forbidden(format!(
            "this token edits no service with the host {:?}",
            request.authority
        )));
    }
    let explanation = edge.try_request(request).await;
    let mut explanation = explanation.ok_or_else(|| ApiError::field("url", "no service has its host"))?;
    if !permit.is_admin() {
        // The rules for all services come first, and their conditions may hold secrets.
        let shared = services.settings_of(ALL).map_or(0, |all| all.rules.len());
        for rule in explanation.rules.iter_mut().take(shared) {
            rule.when.clear();
            rule.comparisons.clear();
        }
    }
    Ok(Json(explanation))
}

pub(super) async fn put(api: Api, permit: Permit, condition: IfMatch, request: Request) -> Answer<Changed> {
    change::set(&api, &permit, ALL.to_owned(), definition_of(request).await?, condition).await.map(Json)
}

pub(super) async fn reset(api: Api, condition: IfMatch) -> Answer<Changed> {
    change::unset(&api, ALL.to_owned(), Some(FROM_FILE.to_owned()), condition).await.map(Json)
}
