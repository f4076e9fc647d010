//! `/v1/rules`: all rules with their matches, what they do with a request, and the rules for all services.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use axum::{
    Extension, Json,
    extract::{Request, State},
};
use http::{HeaderName, HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_edge::{ALL, Explanation, RuleReport, Scheme, types};
use starling_proto::{
    NodeId,
    members::{Status, View},
    purge::Catalog,
    roster::Roster,
};

use super::{
    AdminState, Answer, Api, ApiError,
    auth::Permit,
    conditions::{ETag, IfMatch},
    extract::{JsonBody, Params},
    overview::Relayed,
    services::{self, Changed},
    target_url,
};
use crate::{
    analytics::Peers,
    lists::Lists,
    services::{FROM_FILE, definition::as_written},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// A node reports the matches of at most so many rules.
const MATCHED_MAX: usize = 20_000;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RulesReport {
    /// The matches are those of all nodes that answered. `when` is empty unless the token may edit the service.
    pub rules: Vec<RuleReport>,
    /// The nodes that did not answer.
    pub missing: Vec<String>,
    /// The TOML of the rules for all services, if they were set at run time and the token may change them.
    pub definition: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "RulesReport")]
pub(super) struct TaggedRules {
    #[serde(flatten)]
    report: RulesReport,
    /// The value for `If-Match` in a change of the rules for all services, if the token may change them.
    etag: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// Only the rules of this service and those for all.
    service: Option<String>,
}

/// A request that is not sent.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// `https://host/path?query`.
    pub url: String,
    /// The default is GET.
    pub method: Option<String>,
    /// Each is `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
    /// The client's address. The default is 203.0.113.1.
    pub ip: Option<IpAddr>,
}

impl TrialRequest {
    pub fn build(&self) -> Result<types::Request, ApiError> {
        let url = target_url(&self.url).map_err(|why| ApiError::field("url", why))?;
        let field = |line: &String| {
            let (name, value) = line.split_once(':')?;
            Some((name.trim().parse::<HeaderName>().ok()?, value.trim().parse::<HeaderValue>().ok()?))
        };
        let fields = self.headers.iter().map(field).collect::<Option<_>>();
        let fields = fields.ok_or_else(|| ApiError::field("headers", "a header is `Name: value`"))?;
        let method = self
            .method
            .as_deref()
            .unwrap_or("GET")
            .parse()
            .map_err(|_| ApiError::field("method", "this is no method"))?;
        let scheme = if url.scheme == "https" { Scheme::Https } else { Scheme::Http };
        let peer = (self.ip.unwrap_or(Ipv4Addr::new(203, 0, 113, 1).into()), 0).into();
        Ok(types::Request {
            method,
            ..types::Request::get(scheme, url.authority, url.path_and_query, fields, peer)
        })
    }
}

impl AdminState {
    pub(super) fn lists(&self) -> Answer<&Lists> {
        self.lists.as_ref().ok_or_else(|| ApiError::unavailable("this node has no rules"))
    }

    /// The service, the name and the matches of each rule that has any.
    pub(super) fn matches(&self) -> Answer<Vec<(String, String, u64)>> {
        let services = self.lists()?.edge().services();
        let matched = services.rules().filter(|rule| rule.matches > 0).take(MATCHED_MAX);
        Ok(matched.map(|rule| (rule.service, rule.name, rule.matches)).collect())
    }
}

pub(super) async fn list(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    Params(selection): Params<Selection>,
) -> Answer<(ETag, Json<TaggedRules>)> {
    let (view, state) = ((api.state.view)(), &api.state);
    let others = view.members.iter().filter(|(id, member)| member.status == Status::Alive || **id == view.me);
    let view = &view;
    let ask = |id| async move { (id, state.relay(view, id, Relayed::Matches, CALL_TIMEOUT).await) };
    let (mut matches, mut missing) = (HashMap::<_, u64>::new(), Vec::new());
    for (id, answer) in Peers::each(others.map(|(id, _)| *id).collect(), ask).await {
        match answer.ok().and_then(|answer| serde_json::from_value::<Vec<(String, String, u64)>>(answer).ok())
        {
            Some(counts) => counts
                .into_iter()
                .for_each(|(service, rule, count)| *matches.entry((service, rule)).or_default() += count),
            None => missing.push(view.name_of(&id)),
        }
    }
    let may_set = permit.is_admin();
    let is_wanted = |rule: &RuleReport| match &*rule.service {
        ALL => permit.demand_all().is_ok(),
        service => {
            permit.demand(service).is_ok()
                && selection.service.as_ref().is_none_or(|wanted| wanted == service)
        }
    };
    let mut rules: Vec<_> = state.lists()?.edge().services().rules().filter(is_wanted).collect();
    rules.sort_by(|one, other| one.service.cmp(&other.service));
    for rule in &mut rules {
        rule.matches = matches.remove(&(rule.service.clone(), rule.name.clone())).unwrap_or(0);
        // A condition may hold a secret.
        if !permit.may_edit(&rule.service) {
            rule.when.clear();
        }
    }
    let definition = state.services.borrow().shared.as_ref().and_then(|shared| shared.definition.clone());
    let etag = services::shown_tag(definition.as_deref()).0.filter(|_| may_set);
    let report =
        RulesReport { rules, missing, definition: definition.as_deref().filter(|_| may_set).map(as_written) };
    Ok((ETag(etag.clone()), Json(TaggedRules { report, etag })))
}

pub(super) async fn explain(
    State(api): State<Api>,
    JsonBody(trial): JsonBody<TrialRequest>,
) -> Answer<Json<Explanation>> {
    let explanation = api.state.lists()?.edge().try_request(trial.build()?).await;
    explanation.map(Json).ok_or_else(|| ApiError::field("url", "no service has its host"))
}

pub(super) async fn put(State(api): State<Api>, condition: IfMatch, request: Request) -> Answer<Changed> {
    services::set(&api, ALL.to_owned(), services::definition(request).await?, condition, StatusCode::OK).await
}

pub(super) async fn reset(State(api): State<Api>, condition: IfMatch) -> Answer<Changed> {
    services::change(&api, ALL.to_owned(), Some(FROM_FILE.to_owned()), condition, StatusCode::OK).await
}

/// Refuses a definition with rules while the mesh has a node that would serve without them.
pub(super) async fn demand_enforcement(state: &AdminState, definition: &str) -> Answer<()> {
    let table: toml::Table = definition.parse().unwrap_or_default();
    let has = |key: &str| table.contains_key(key);
    let only_answers = has("hosts") && (has("rules") || has("routes")) && !has("origins") && !has("bucket");
    match starling_service::level::needed_by(&table) {
        (..=2, _) if only_answers => demand_level(state, 2, "understand a service without `origins`").await,
        (0, _) => Ok(()),
        (1, _) => demand_current_release(state, "enforce rules").await,
        (level, what) => demand_level(state, level, &format!("understand `{what}`")).await,
    }
}

/// Rules and functions came with one release.
pub(super) async fn demand_current_release(state: &AdminState, ability: &str) -> Answer<()> {
    demand_level(state, 1, ability).await
}

pub(super) async fn demand_level(state: &AdminState, level: u8, ability: &str) -> Answer<()> {
    let Some(lists) = &state.lists else { return Ok(()) };
    let view = (state.view)();
    // A node that has just joined is not in the roster yet.
    let ask = |id| async move { (lists.edge().rules_level(id).await < level).then_some(id) };
    let lacking = Peers::each(below_level(level, &view, &state.records.catalog()), ask).await;
    let names: Vec<_> = lacking.iter().flatten().map(|id| view.name_of(id)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "these nodes are not known to {ability}: {}; upgrade them, or remove them with `starling peers remove`",
        names.join(", ")
    );
    Err(ApiError::new(StatusCode::CONFLICT, "earlier-release", message))
}

/// The other members of which the roster does not say that they enforce rules.
pub fn without_rules(view: &View, catalog: &Catalog) -> Vec<NodeId> {
    below_level(1, view, catalog)
}

fn below_level(level: u8, view: &View, catalog: &Catalog) -> Vec<NodeId> {
    let roster = Roster::of(catalog);
    let lacks =
        |id: &&NodeId| **id != view.me && roster.nodes.get(*id).is_none_or(|node| node.rules_level < level);
    let is_member = |id: &&NodeId| view.members[*id].status.is_in_ring() || !roster.removed.contains(*id);
    view.expected().map(|(id, _)| id).filter(lacks).filter(is_member).copied().collect()
}
