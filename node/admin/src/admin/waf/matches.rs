//! `/v1/waf/matches` and `/v1/waf/suggestions`: what the firewalls of all nodes have recorded.

use std::collections::BTreeSet;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_analytics::Missing;
use starling_base::tasks::spawn_blocking;
use starling_firewall::{Event, Observed, Suggestions};

use crate::admin::{AdminState, Answer, Api, ApiError, Params, Permit, calls::NodeCall};

const LIMIT_MAX: usize = 1_000;
/// The nodes together report at most so many events.
const EVENTS_MAX: usize = 20_000;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafMatches {
    /// The requests that reached the threshold, the latest first.
    pub events: Vec<Event>,
    pub missing: Vec<Missing>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WafSuggestions {
    #[serde(flatten)]
    pub found: Suggestions,
    pub missing: Vec<Missing>,
}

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
    let (added, services) = (api.state.edge()?.firewall().exclusions(), api.state.edge()?.current_services());
    let present = move |name: &str| {
        let settings = services.by_name(name).and_then(|service| service.settings.waf.as_ref());
        let own = settings.into_iter().flat_map(|settings| &settings.exclusions);
        own.chain(added.get(name).into_iter().flatten()).cloned().collect()
    };
    let found = spawn_blocking(move || starling_firewall::suggest(&observed, present, query.clients));
    Ok(Json(WafSuggestions { found: found.await?, missing }))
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
    let limit = limit.min(EVENTS_MAX / (state.view)().members.len().max(1));
    let (answers, missing) = state.ask_all(WafEvents { services, limit }).await;
    let mut all = Observed::default();
    for (_, Observed { events, clients }) in answers {
        all.events.extend(events);
        all.clients.extend(clients);
    }
    Ok((all, missing))
}
