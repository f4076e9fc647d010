//! `/v1/analytics`: the traffic of the whole mesh over time. A token that is limited to some services sees only those.

use std::ops::Range;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use starling_analytics::{Analytics, Filter, TimingsReport, TopLists, TrafficReport, Window};
use starling_steering::SteeringReport;

use super::{AdminState, Answer, Api, ApiError, Params, Permit};

const ROWS_DEFAULT: usize = 10;
const ROWS_MAX: usize = 100;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    /// The length of the range before `to`, such as 15m or 7d. The default is 1h.
    last: Option<String>,
    /// The start, instead of `last`: Unix seconds, a date or RFC 3339.
    from: Option<String>,
    /// The end. The default is now.
    to: Option<String>,
    /// The length of a point, such as 1m. Top lists refuse it.
    step: Option<String>,
    /// Only this service counts.
    service: Option<String>,
    /// Only this PoP counts: `pop` or `region/pop`.
    pop: Option<String>,
    /// Only this node counts.
    node: Option<String>,
    /// The rows of each list. Top lists have 1 to 100, and 10 by default. Other lists are complete by default.
    limit: Option<usize>,
}

pub(super) async fn traffic(
    api: Api,
    permit: Permit,
    Params(query): Params<Parameters>,
) -> Answer<Json<TrafficReport>> {
    let now = api.state.clock.now_ms() / 1_000;
    let step = query.step.as_deref().map(|step| seconds("step", step)).transpose()?;
    let window =
        Window::of_traffic(query.time(now)?, step, now).map_err(|why| ApiError::field("step", why))?;
    let mut report = of_sites(&api.state)?.traffic(window, query.filter(&permit)?).await;
    for groups in [&mut report.services, &mut report.pops, &mut report.nodes] {
        groups.truncate(query.limit.unwrap_or(usize::MAX));
    }
    Ok(Json(report))
}

pub(super) async fn top(
    api: Api,
    permit: Permit,
    Params(query): Params<Parameters>,
) -> Answer<Json<TopLists>> {
    let (window, limit) = query.of_lists(api.state.clock.now_ms() / 1_000)?;
    Ok(Json(of_sites(&api.state)?.top_lists(window, query.filter(&permit)?, limit).await))
}

pub(super) async fn timings(
    api: Api,
    permit: Permit,
    Params(query): Params<Parameters>,
) -> Answer<Json<TimingsReport>> {
    let (window, limit) = query.of_lists(api.state.clock.now_ms() / 1_000)?;
    Ok(Json(of_sites(&api.state)?.timings(window, query.filter(&permit)?, limit).await))
}

pub(super) async fn steering(api: Api, permit: Permit) -> Answer<Json<SteeringReport>> {
    let mut report = api.state.edge()?.steering().report();
    report.services.retain(|steered| permit.covers(&steered.service));
    Ok(Json(report))
}

impl Parameters {
    /// The window and the length of top lists.
    fn of_lists(&self, now: u64) -> Result<(Window, usize), ApiError> {
        let limit = self.limit.unwrap_or(ROWS_DEFAULT);
        if !(1..=ROWS_MAX).contains(&limit) {
            return Err(ApiError::field("limit", format!("a list has 1 to {ROWS_MAX} rows")));
        }
        if self.step.is_some() {
            return Err(ApiError::field("step", "top lists have no step"));
        }
        Ok((Window::of_top(self.time(now)?, now), limit))
    }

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
        let services = selected(permit, self.service.as_deref())?;
        Ok(Filter { services, pop: self.pop.clone(), node: self.node.clone() })
    }
}

/// The analytics without the dashboard's own requests, which a query gets only if it names that service.
pub(super) fn of_sites(state: &AdminState) -> Answer<Analytics> {
    Ok(state.analytics()?.hiding(state.dashboard_service()))
}

/// The service that a query names, or else those that its token is limited to.
pub(super) fn selected(permit: &Permit, service: Option<&str>) -> Answer<Option<Vec<String>>> {
    match service {
        Some(service) => permit.demand(service).map(|()| Some(vec![service.to_owned()])),
        None => Ok(permit.services.clone()),
    }
}

/// A duration in seconds; a bare number means seconds.
pub(super) fn seconds(field: &str, text: &str) -> Result<u64, ApiError> {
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
