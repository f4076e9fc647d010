//! `/v1/usage`: the use of each service in a calendar month. A token that is limited to some services sees only those.

use axum::{Json, response::IntoResponse};
use http::header;
use schemars::JsonSchema;
use serde::Deserialize;
use starling_analytics::usage::{Meter, Month, UsageReport};

use super::{Answer, Api, ApiError, Params, Permit, analytics};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UsageQuery {
    /// One of the last twelve calendar months in UTC, such as 2027-01. The default is the current one.
    month: Option<String>,
    /// Only this service is listed.
    service: Option<String>,
}

pub(super) async fn report(
    api: Api,
    permit: Permit,
    Params(query): Params<UsageQuery>,
) -> Answer<Json<UsageReport>> {
    let meter = Meter::of(&analytics::of_sites(&api.state)?);
    let now = meter.current_month();
    let month: Month =
        query.month.map_or(Ok(now), |text| text.parse()).map_err(|why| ApiError::field("month", why))?;
    if !(now.oldest_kept()..=now).contains(&month) {
        return Err(ApiError::field(
            "month",
            format!("there are figures from {} to {now}", now.oldest_kept()),
        ));
    }

    let report = meter.report(month, analytics::selected(&permit, query.service.as_deref())?).await;
    match query.service {
        Some(service) if report.services.is_empty() => Err(ApiError::no_service(&service)),
        _ => Ok(Json(report)),
    }
}

pub(super) async fn export(api: Api, permit: Permit, query: Params<UsageQuery>) -> Answer {
    let Json(report) = report(api, permit, query).await?;
    let fields = [
        (header::CONTENT_TYPE, "text/csv".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"usage-{}.csv\"", report.month)),
        (
            header::HeaderName::from_static("starling-complete"),
            report.coverage.missing.is_empty().to_string(),
        ),
    ];
    Ok((fields, report.to_csv()).into_response())
}
