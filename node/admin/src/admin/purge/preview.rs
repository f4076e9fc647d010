//! `/v1/purge-preview`: what a purge would remove. It has its own route, so that no earlier release takes it for a purge.

use std::collections::{BTreeSet, HashMap};

use axum::Json;
use serde::{Deserialize, Serialize};
use starling_analytics::{Filter, Window};
use starling_api::{
    preview::{NodePreview, OriginLoad, PurgePreview},
    purge::PurgeBody,
};
use starling_proto::purge::Selector;
use starling_store::Survey;

use super::selectors::checked;
use crate::admin::{AdminState, Answer, Api, ApiError, JsonBody, Permit, calls::NodeCall};

/// The present load is that of this many seconds.
const LOAD_SECONDS: u64 = 60;

pub(crate) async fn preview(
    api: Api,
    permit: Permit,
    JsonBody(body): JsonBody<PurgeBody>,
) -> Answer<Json<PurgePreview>> {
    let (soft, views) = (body.soft, api.state.service_views());
    let mut request = checked(body, &views, &permit, api.timeouts())?;
    let service = api.state.edge()?.current_services().by_name(&request.service).cloned();
    service.iter().for_each(|service| service.complete_purge(&mut request.selectors));
    let survey = SurveyCall { service: request.service.clone(), selectors: request.selectors };
    let ((surveys, missing), load) =
        tokio::join!(api.state.ask_all(survey), present_load(&api.state, &request.service));

    let settings = service.as_ref().map(|service| &service.settings);
    let has_one_shield = settings.is_some_and(|settings| settings.shield_region.is_some());
    let by_region =
        surveys.iter().map(|(claim, survey)| (if has_one_shield { "" } else { &*claim.region }, survey));
    let totals = Totals::of(&by_region.collect::<Vec<_>>());
    let mut origin = load?;
    if !settings.is_some_and(|settings| settings.bucket.is_some() && settings.pool.origins.is_empty()) {
        (origin.requests, origin.bytes) = (totals.fetches, totals.fetched_bytes);
    }
    let mut nodes: Vec<_> = surveys
        .into_iter()
        .map(|(claim, survey)| NodePreview {
            node: claim.name,
            copies: survey.objects.round() as u64,
            bytes: survey.bytes.round() as u64,
            share_read: survey.share,
        })
        .collect();
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    Ok(Json(PurgePreview {
        service: request.service,
        soft,
        objects: totals.objects,
        copies: nodes.iter().map(|node| node.copies).sum(),
        bytes: nodes.iter().map(|node| node.bytes).sum(),
        estimated: totals.is_estimate,
        origin,
        nodes,
        missing,
    }))
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SurveyCall {
    service: String,
    selectors: Vec<Selector>,
}

impl NodeCall for SurveyCall {
    const PATH: &[&str] = &["survey"];
    type Reply = Survey;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let survey = state.edge()?.survey(&self.service, &self.selectors).await;
        survey.map_err(|error| ApiError::unavailable(error.to_string()))
    }
}

async fn present_load(state: &AdminState, service: &str) -> Answer<OriginLoad> {
    let now = state.clock.now_ms() / 1_000;
    let window = Window::of_traffic(now.saturating_sub(LOAD_SECONDS)..now + 1, None, now);
    let filter = Filter { services: Some(vec![service.to_owned()]), ..Filter::default() };
    let traffic = state.analytics()?.traffic(window.map_err(ApiError::unavailable)?, filter).await;
    let seconds = (now + 1 - traffic.from) as f64;
    Ok(OriginLoad {
        requests_per_second_now: traffic.total.origin.requests as f64 / seconds,
        hits_per_second_now: traffic.total.hits as f64 / seconds,
        ..OriginLoad::default()
    })
}

/// The figures that count an object once, although several nodes have it.
#[derive(Debug, PartialEq)]
struct Totals {
    objects: u64,
    fetches: u64,
    fetched_bytes: u64,
    is_estimate: bool,
}

impl Totals {
    /// The part of the key space that all samples cover shows how many copies an object has, and in how many regions.
    fn of(surveys: &[(&str, &Survey)]) -> Self {
        let until = surveys.iter().map(|(_, survey)| survey.sample_until).min().unwrap_or(u64::MAX);
        let (mut objects, mut sampled) = (HashMap::<_, (u64, BTreeSet<_>)>::new(), 0);
        for (region, survey) in surveys {
            for one in survey.sample.iter().filter(|one| one.position <= until) {
                objects.entry(one.id).or_insert((one.bytes, BTreeSet::new())).1.insert(region);
                sampled += 1;
            }
        }
        let is_estimate = surveys.iter().any(|(_, survey)| survey.share < 1.0) || until < u64::MAX;
        if sampled == 0 {
            // Only URLs that were looked up match. Each region has at least as many as its fullest node.
            let mut regions = HashMap::<_, (u64, u64)>::new();
            for (region, survey) in surveys {
                let most = regions.entry(region).or_default();
                *most = (*most).max((survey.objects as u64, survey.bytes as u64));
            }
            return Self {
                objects: regions.values().map(|most| most.0).max().unwrap_or(0),
                fetches: regions.values().map(|most| most.0).sum(),
                fetched_bytes: regions.values().map(|most| most.1).sum(),
                is_estimate,
            };
        }
        let scale = surveys.iter().map(|(_, survey)| survey.objects).sum::<f64>() / f64::from(sampled);
        let scaled = |of: fn(u64, u64) -> u64| {
            let sum: u64 = objects.values().map(|(bytes, regions)| of(*bytes, regions.len() as u64)).sum();
            (sum as f64 * scale).round() as u64
        };
        Self {
            objects: scaled(|_, _| 1),
            fetches: scaled(|_, regions| regions),
            fetched_bytes: scaled(|bytes, regions| bytes * regions),
            is_estimate,
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_store::Surveyed;

    use super::*;

    #[test]
    fn copies_count_as_one_object_and_as_one_fetch_for_each_region() {
        let survey = |objects, ids: &[u64], sample_until| {
            let sample = ids.iter().map(|&id| Surveyed { position: id, id, bytes: 10 }).collect();
            Survey { objects, bytes: objects * 10.0, share: 1.0, sample, sample_until }
        };
        let [a, b] = [survey(200.0, &[1, 2], 2), survey(100.0, &[2, 3], 3)];
        let totals = Totals::of(&[("eu", &a), ("eu", &b), ("us", &b)]);
        assert_eq!(totals, Totals { objects: 200, fetches: 300, fetched_bytes: 3_000, is_estimate: true });
    }
}
