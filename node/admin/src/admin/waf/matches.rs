//! `/v1/waf/matches` and `/v1/waf/suggestions`: what the firewalls of all nodes have recorded.

use std::{collections::BTreeSet, sync::Arc};

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_analytics::Missing;
use starling_api::waf::{WafMatches, WafSuggestions};
use starling_base::tasks::spawn_blocking;
use starling_firewall::{Criteria, Exclusion, Observed, Settings};

use crate::admin::{
    AdminState, Answer, Api, ApiError, Params, Permit, calls::NodeCall, levels::all_have_level,
};

const LIMIT_MAX: usize = 1_000;
/// The nodes together report at most so many events.
const EVENTS_MAX: usize = 20_000;
/// The warnings about a change to blocking list so many groups of requests.
const REFUSED_SHOWN: usize = 10;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MatchesQuery {
    service: Option<String>,
    /// The most requests to return. The default is 50.
    #[schemars(range(min = 1, max = LIMIT_MAX))]
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SuggestionsQuery {
    service: Option<String>,
    /// A suggestion needs this many ordinary clients. Without it, that is 3, or three writes of a site's only author.
    #[schemars(range(min = 1))]
    clients: Option<usize>,
}

pub(crate) async fn list(
    api: Api,
    permit: Permit,
    Params(query): Params<MatchesQuery>,
) -> Answer<Json<WafMatches>> {
    let limit = query.limit.unwrap_or(50);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::field("limit", format!("the limit is 1 to {LIMIT_MAX}")));
    }
    let (Observed { mut events, .. }, missing) = gather(&api.state, &permit, query.service, limit).await?;
    events.sort_by(|one, other| other.time.cmp(&one.time));
    events.truncate(limit);
    Ok(Json(WafMatches { events, missing }))
}

pub(crate) async fn suggest(
    api: Api,
    permit: Permit,
    Params(query): Params<SuggestionsQuery>,
) -> Answer<Json<WafSuggestions>> {
    if query.clients == Some(0) {
        return Err(ApiError::field("clients", "a suggestion needs at least one client"));
    }
    let (observed, missing) = gather(&api.state, &permit, query.service, EVENTS_MAX).await?;
    let firewall = api.state.edge()?.firewall().clone();
    let services = api.state.edge()?.current_services();
    let present = move |name: &str| {
        let settings = services.by_name(name).and_then(|service| service.settings.waf.clone());
        firewall.exemptions(name, settings.unwrap_or_default())
    };
    let has_earlier_nodes = !all_have_level(&api.state, Exclusion::CONDITIONS_LEVEL);
    let criteria = Criteria { clients_min: query.clients, has_earlier_nodes };
    let found = spawn_blocking(move || starling_firewall::suggest(&observed, present, criteria));
    Ok(Json(WafSuggestions { found: found.await?, missing }))
}

/// The warnings for a detecting service that begins to block with these settings: the recorded requests that it will refuse,
/// although the origin has accepted them.
pub(crate) async fn warn_of_blocking(
    state: &AdminState,
    service: &str,
    settings: Arc<Settings>,
) -> Answer<Vec<String>> {
    let (observed, missing) = ask_nodes(state, Some(BTreeSet::from([service.to_owned()])), EVENTS_MAX).await;
    let exemptions = state.edge()?.firewall().exemptions(service, settings);
    let refused = spawn_blocking(move || starling_firewall::refused(&observed, &exemptions)).await?;

    let mut warnings = Vec::new();
    if !refused.is_empty() {
        let requests: usize = refused.iter().map(|group| group.requests).sum();
        warnings.push(format!(
            "blocking refuses {requests} of the recorded requests that the origin has accepted; `starling waf suggest` lists them, and proposes exclusions"
        ));
        warnings.extend(refused.iter().take(REFUSED_SHOWN).map(|group| format!("blocking refuses {group}")));
    }
    if let Some(Missing { node, reason }) = missing.first() {
        let count = missing.len();
        warnings.push(format!("the firewall's records lack {count} of the nodes, such as {node}: {reason}"));
    }
    Ok(warnings.iter().map(|warning| format!("service {service}: {warning}")).collect())
}

/// Gets a node's events of the services that still have a firewall.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WafEvents {
    services: Option<BTreeSet<String>>,
    limit: usize,
}

impl NodeCall for WafEvents {
    const PATH: &[&str] = &["waf_events"];
    type Reply = Observed;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let services = state.edge()?.current_services();
        let is_wanted = |name: &str| {
            self.services.as_ref().is_none_or(|wanted| wanted.contains(name))
                && services.by_name(name).is_some_and(|service| service.settings.waf.is_some())
        };
        Ok(state.edge()?.firewall().observed(is_wanted, self.limit))
    }
}

async fn gather(
    state: &AdminState,
    permit: &Permit,
    service: Option<String>,
    limit: usize,
) -> Answer<(Observed, Vec<Missing>)> {
    if let Some(name) = &service {
        permit.demand(name)?;
        if !state.edge()?.current_services().firewalls().any(|(known, _)| known == name) {
            return Err(ApiError::not_found(format!("no service {name:?} has a firewall")));
        }
    }
    let services = service.map(|name| BTreeSet::from([name])).or_else(|| permit.services());
    Ok(ask_nodes(state, services, limit).await)
}

async fn ask_nodes(
    state: &AdminState,
    services: Option<BTreeSet<String>>,
    limit: usize,
) -> (Observed, Vec<Missing>) {
    let limit = limit.min(EVENTS_MAX / (state.view)().members.len().max(1));
    let (answers, missing) = state.ask_all(WafEvents { services, limit }).await;
    let mut all = Observed::default();
    for (_, Observed { events, clients }) in answers {
        all.events.extend(events);
        all.clients.extend(clients);
    }
    (all, missing)
}
