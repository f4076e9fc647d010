//! `/v1/analytics`: the traffic of the whole mesh over time. A token that is limited to some services sees only those.

use std::ops::Range;

use axum::{
    Json, Router,
    extract::{Query, State, rejection::QueryRejection},
    response::IntoResponse,
    routing::get,
};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

use super::{
    AdminState, ApiError,
    guard::Permit,
    routes::{Answer, Room, understood},
};
use crate::{
    analytics::{Analytics, Filter, Window},
    tokens::Scope,
};

/// Method and path of each route; the test of `openapi.json` reads this list.
#[cfg(test)]
pub(super) const ROUTES: [(&str, &str); 2] = [("get", "/v1/analytics"), ("get", "/v1/analytics/top")];

const ROWS_DEFAULT: usize = 10;
const ROWS_MAX: usize = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    last: Option<String>,
    from: Option<String>,
    to: Option<String>,
    step: Option<String>,
    service: Option<String>,
    pop: Option<String>,
    node: Option<String>,
    limit: Option<usize>,
}

type Asked = Result<Query<Parameters>, QueryRejection>;

pub(super) fn routes() -> Router<Room> {
    Router::new().route("/v1/analytics", get(traffic)).route("/v1/analytics/top", get(top))
}

async fn traffic(State(room): State<Room>, headers: HeaderMap, query: Asked) -> Answer {
    let permit = room.guard.check(&headers, Scope::Read)?;
    let (query, now) = (understood(query)?, room.state.clock.now_ms() / 1_000);
    let step = query.step.as_deref().map(|step| seconds("step", step)).transpose()?;
    let window =
        Window::of_traffic(query.time(now)?, step, now).map_err(|why| ApiError::field("step", why))?;
    let mut report = room.state.analytics()?.traffic(window, query.filter(&permit)?).await;
    for groups in [&mut report.services, &mut report.pops, &mut report.nodes] {
        groups.truncate(query.limit.unwrap_or(usize::MAX));
    }
    Ok(Json(report).into_response())
}

async fn top(State(room): State<Room>, headers: HeaderMap, query: Asked) -> Answer {
    let permit = room.guard.check(&headers, Scope::Read)?;
    let (query, now) = (understood(query)?, room.state.clock.now_ms() / 1_000);
    let limit = query.limit.unwrap_or(ROWS_DEFAULT);
    if !(1..=ROWS_MAX).contains(&limit) {
        return Err(ApiError::field("limit", format!("a list has 1 to {ROWS_MAX} rows")));
    }
    if query.step.is_some() {
        return Err(ApiError::field("step", "top lists have no step"));
    }
    let window = Window::of_top(query.time(now)?, now);
    Ok(Json(room.state.analytics()?.top(window, query.filter(&permit)?, limit).await).into_response())
}

impl AdminState {
    pub(super) fn analytics(&self) -> Result<&Analytics, ApiError> {
        let none =
            || ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "this node has no analytics");
        self.analytics.as_ref().ok_or_else(none)
    }
}

impl Parameters {
    fn time(&self, now: u64) -> Result<Range<u64>, ApiError> {
        let to = self.to.as_deref().map_or(Ok(now + 1), |to| instant("to", to))?;
        let from = match (&self.from, &self.last) {
            (Some(_), Some(_)) => return Err(ApiError::field("last", "give `last` or `from`, not both")),
            (Some(from), None) => instant("from", from)?,
            (None, last) => to.saturating_sub(seconds("last", last.as_deref().unwrap_or("1h"))?),
        };
        if from >= to || from > now {
            return Err(ApiError::field("from", "the range must begin in the past, and before it ends"));
        }
        Ok(from..to)
    }

    fn filter(&self, permit: &Permit) -> Result<Filter, ApiError> {
        let services = match &self.service {
            Some(service) => permit.demand(service).map(|()| Some(vec![service.clone()]))?,
            None => permit.services.clone(),
        };
        Ok(Filter { services, pop: self.pop.clone(), node: self.node.clone() })
    }
}

/// A duration in seconds; a bare number means seconds.
fn seconds(field: &str, text: &str) -> Result<u64, ApiError> {
    const DAY: u64 = 86_400;
    let units = [
        ("s", 1),
        ("m", 60),
        ("min", 60),
        ("h", 3_600),
        ("d", DAY),
        ("w", 7 * DAY),
        ("y", 365 * DAY),
        ("", 1),
    ];
    let parse = |(unit, factor)| text.strip_suffix(unit)?.trim().parse::<u64>().ok()?.checked_mul(factor);
    let wrong = || ApiError::field(field, format!("{text:?} is not a duration such as 30s, 15m, 6h or 7d"));
    units.into_iter().find_map(parse).filter(|seconds| *seconds > 0).ok_or_else(wrong)
}

/// Unix seconds, RFC 3339, or a date, which means its start in UTC.
fn instant(field: &str, text: &str) -> Result<u64, ApiError> {
    let parse = |text: &str| u64::try_from(chrono::DateTime::parse_from_rfc3339(text).ok()?.timestamp()).ok();
    // The plus of an offset arrives as a space unless the client escapes it.
    let spellings = [text.to_owned(), text.replace(' ', "+"), format!("{text}T00:00:00Z")];
    text.parse().ok().or_else(|| spellings.iter().find_map(|text| parse(text))).ok_or_else(|| {
        ApiError::field(
            field,
            format!("{text:?} is not Unix seconds, a date, or a time such as 2026-01-31T12:00:00Z"),
        )
    })
}
