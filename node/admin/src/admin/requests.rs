//! `/v1/requests`: searches in the recent requests of all nodes.

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_analytics::Missing;
use starling_telemetry::{
    Filter,
    recent::{Found, LIMIT_MAX, Ranking, Search, UrlFigures},
};

use super::{AdminState, Answer, Api, ApiError, Params, Permit, analytics::seconds, calls::NodeCall};

const LIMIT: usize = 50;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    /// Words that must all match: a request id, an address or network, a status such as `502` or `5xx`, a URL or a path.
    #[serde(default)]
    search: String,
    /// A filter such as `duration_ms>250 and pop=lon`.
    #[serde(default, rename = "where")]
    filter: String,
    service: Option<String>,
    /// Only requests that ended within this time count, such as 15m.
    last: Option<String>,
    #[schemars(range(min = 1, max = LIMIT_MAX), extend("default" = LIMIT))]
    limit: Option<usize>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RecentRequests {
    /// The newest comes first. Each has the fields of a log line.
    requests: Vec<Value>,
    /// The number of matches, including those beyond the limit.
    matched: u64,
    /// The nodes that were not searched.
    missing: Vec<Missing>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RankedUrls {
    urls: Vec<UrlFigures>,
    /// The nodes that were not searched.
    missing: Vec<Missing>,
}

pub(super) async fn list(
    api: Api,
    permit: Permit,
    Params(parameters): Params<Parameters>,
) -> Answer<Json<RecentRequests>> {
    let (found, missing) = search_mesh(&api.state, parameters.search(&permit)?).await;
    Ok(Json(RecentRequests { requests: found.requests(), matched: found.matched, missing }))
}

pub(super) async fn urls<const BY_FAILURES: bool>(
    api: Api,
    permit: Permit,
    Params(parameters): Params<Parameters>,
) -> Answer<Json<RankedUrls>> {
    let mut search = parameters.search(&permit)?;
    search.ranking = Some(if BY_FAILURES { Ranking::Failing } else { Ranking::Slowest });
    let (found, missing) = search_mesh(&api.state, search).await;
    Ok(Json(RankedUrls { urls: found.urls, missing }))
}

impl Parameters {
    fn search(self, permit: &Permit) -> Answer<Search> {
        let mut search = Search::default();
        search.services = match self.service {
            Some(service) => permit.demand(&service).map(|()| Some([service].into()))?,
            None => permit.services(),
        };
        (search.words, search.filter, search.limit) = (self.search, self.filter, self.limit.unwrap_or(LIMIT));
        search.last_s = self.last.map(|last| seconds("last", &last)).transpose()?;
        search.check_words().map_err(|why| ApiError::field("search", why))?;
        search.filter.parse::<Filter>().map_err(|why| ApiError::field("where", why))?;
        if !(1..=LIMIT_MAX).contains(&search.limit) {
            return Err(ApiError::field("limit", format!("the limit is between 1 and {LIMIT_MAX}")));
        }
        Ok(search)
    }
}

async fn search_mesh(state: &AdminState, mut search: Search) -> (Found, Vec<Missing>) {
    if search.services.is_none() {
        search.filter = state.without_dashboard(search.filter);
    }
    let (answers, missing) = state.ask_all(search.clone()).await;
    (Found::merge(answers.into_iter().map(|(_, found)| found).collect(), &search), missing)
}

impl NodeCall for Search {
    const PATH: &[&str] = &["requests"];
    type Reply = Found;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        (state.search_requests)(self).await.map_err(ApiError::unavailable)
    }
}
