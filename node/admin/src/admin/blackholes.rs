//! `/v1/blackholes`: addresses whose traffic the neighbours are asked to drop.

use std::{net::IpAddr, time::Duration};

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_anycast::blackhole::{BLACKHOLES_MAX, Blackhole, KIND};
use starling_api::routes::{BlackholeStatus, Blackholes, RoutesReport};
use starling_base::access_log::timestamp;
use starling_proto::{ticket::Claim, traffic::PopName};
use tokio::time::{Instant, sleep};

use super::{Answer, Api, ApiError, JsonBody, audit, overview::ReportCall};

const DURATION_MS: u64 = 3_600_000;
const DURATION_MS_MAX: u64 = 30 * 86_400_000;
/// The time for the nodes to send a new route to their routers.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewBlackhole {
    /// It ends after this time: one hour by default, and 30 days at most.
    duration_ms: Option<u64>,
    /// Only this PoP announces it: `pop` or `region/pop`.
    pop: Option<String>,
}

pub(super) async fn list(api: Api) -> Json<Blackholes> {
    let nodes = routes_of_all(&api).await;
    let blackholes =
        current(&api).iter().map(|(address, blackhole)| status(*address, blackhole, &nodes)).collect();
    Json(Blackholes { blackholes })
}

pub(super) async fn set(
    api: Api,
    Path(address): Path<String>,
    JsonBody(NewBlackhole { duration_ms, pop }): JsonBody<NewBlackhole>,
) -> Answer<Json<BlackholeStatus>> {
    let (address, duration_ms, now_ms) =
        (parse(&address)?, duration_ms.unwrap_or(DURATION_MS), api.state.clock.wall_ms());
    if !(1..=DURATION_MS_MAX).contains(&duration_ms) {
        return Err(ApiError::field(
            "duration_ms",
            "a blackhole lasts more than no time, and 30 days at most",
        ));
    }
    if current(&api).iter().filter(|(other, _)| *other != address).count() >= BLACKHOLES_MAX {
        return Err(ApiError::field(
            "address",
            format!("there are {BLACKHOLES_MAX} blackholes: end one first"),
        ));
    }
    let blackhole = Blackhole { until_ms: now_ms + duration_ms, pop };
    let place = blackhole.pop.as_ref().map_or_else(String::new, |pop| format!(" in {pop}"));
    let has_it = |(claim, routes): &(Claim, RoutesReport)| {
        blackhole.applies_to(&PopName::of(claim))
            && routes.adverts.iter().any(|advert| advert.prefix.contains(&address))
    };
    if !routes_of_all(&api).await.iter().any(has_it) {
        return Err(ApiError::field(
            "address",
            format!("{address} is in no `anycast.prefixes` of a live node{place}"),
        ));
    }
    audit::note(None, format!("until {}{place}", timestamp(blackhole.until_ms)));
    let records = &api.state.records;
    let id =
        records.set(KIND, &address.to_string(), Some(serde_json::json!(blackhole).to_string()), None).await?;
    // Each new blackhole removes an ended one, so they do not pile up.
    let catalog = records.catalog();
    if let Some((ended, _)) = Blackhole::all(&catalog).iter().find(|(_, one)| one.until_ms <= now_ms) {
        let _ = records.compare_and_set(&catalog, KIND, &ended.to_string(), None).await;
    }
    api.applied(id).await;
    let deadline = Instant::now() + ANNOUNCE_TIMEOUT;
    loop {
        let status = status(address, &blackhole, &routes_of_all(&api).await);
        if status.lacking.is_empty() || Instant::now() >= deadline {
            return Ok(Json(status));
        }
        sleep(ANNOUNCE_TIMEOUT / 8).await;
    }
}

pub(super) async fn delete(api: Api, Path(address): Path<String>) -> Answer<Json<Blackholes>> {
    let address = parse(&address)?;
    if Blackhole::all(&api.state.records.catalog()).iter().all(|(other, _)| *other != address) {
        return Err(ApiError::not_found(format!("{address} has no blackhole")));
    }
    api.applied(api.state.records.set(KIND, &address.to_string(), None, None).await?).await;
    Ok(list(api).await)
}

fn parse(text: &str) -> Answer<IpAddr> {
    text.parse().map_err(|_| ApiError::field("address", format!("{text:?} is not one IP address")))
}

fn current(api: &Api) -> Vec<(IpAddr, Blackhole)> {
    let mut all = Blackhole::all(&api.state.records.catalog());
    all.retain(|(_, blackhole)| blackhole.until_ms > api.state.clock.wall_ms());
    all
}

async fn routes_of_all(api: &Api) -> Vec<(Claim, RoutesReport)> {
    let (nodes, _) = api.state.ask_all(ReportCall {}).await;
    nodes.into_iter().filter_map(|(claim, report)| Some((claim, report.routes()?))).collect()
}

fn status(address: IpAddr, blackhole: &Blackhole, nodes: &[(Claim, RoutesReport)]) -> BlackholeStatus {
    let (mut announced, mut lacking, route) = (Vec::new(), Vec::new(), address.into());
    for (claim, routes) in nodes.iter().filter(|(claim, _)| blackhole.applies_to(&PopName::of(claim))) {
        let covering =
            || routes.adverts.iter().filter(|one| one.attributes.is_some() && one.prefix.contains(&address));
        let mut routers = routes.routers.iter().flatten();
        let is_sent = routers.all(|router| {
            // A session may not have decided on the route yet.
            let is_concerned = covering().any(|advert| router.advertised.contains(&advert.prefix));
            !router.withheld.contains(&route) && (router.advertised.contains(&route) || !is_concerned)
        });
        if is_sent && covering().any(|advert| advert.reason.starts_with(KIND) && advert.prefix == route) {
            announced.push(claim.name.clone());
        } else if covering().next().is_some() {
            lacking.push(claim.name.clone());
        }
    }
    BlackholeStatus {
        address,
        pop: blackhole.pop.clone(),
        until: timestamp(blackhole.until_ms),
        announced,
        lacking,
    }
}
