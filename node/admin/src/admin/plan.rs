//! `/v1/plan/{name}`: the calculators of `starling plan`.

use std::collections::BTreeMap;

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Deserialize;
use starling_analytics::{Filter, Window};
use starling_plan::{CALCULATORS, Calculator, Observed, Plan, PlanError};

use super::{AdminState, Answer, Api, ApiError, Params, analytics::seconds};

const TOP_ROWS: usize = 100;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Parameters {
    /// The analytics of this last span, such as 1h or 7d, supply the inputs that are not stated.
    last: Option<String>,
    /// Only this service counts in the analytics.
    service: Option<String>,
    #[serde(flatten)]
    inputs: BTreeMap<String, String>,
}

pub(super) async fn plan(
    api: Api,
    Path(name): Path<String>,
    Params(query): Params<Parameters>,
) -> Answer<Json<Plan>> {
    let names = || CALCULATORS.each_ref().map(|calculator| calculator.question.name).join(", ");
    let calculator =
        Calculator::named(&name).ok_or_else(|| ApiError::not_found(format!("the plans are {}", names())))?;
    let observed = match &query.last {
        Some(last) => observe(&api.state, seconds("last", last)?, query.service).await?,
        None => Observed::default(),
    };
    calculator.run(&query.inputs, &observed).map(Json).map_err(|error| match error {
        PlanError::Input { name, why } => ApiError::field(name, why),
        other => ApiError::unavailable(other.to_string()),
    })
}

async fn observe(state: &AdminState, seconds: u64, service: Option<String>) -> Answer<Observed> {
    let (analytics, now) = (super::analytics::of_sites(state)?, state.clock.now_ms() / 1_000);
    let range = || (now + 1).saturating_sub(seconds)..now + 1;
    let filter = Filter { services: service.map(|name| vec![name]), ..Filter::default() };
    let window = Window::of_traffic(range(), None, now).map_err(|why| ApiError::field("last", why))?;
    let (traffic, top) = tokio::join!(
        analytics.traffic(window, filter.clone()),
        analytics.top(Window::of_top(range(), now), filter, TOP_ROWS)
    );
    let (view, placed) = ((state.view)(), (state.routes)().unwrap_or_default().weights.pops);
    let pops = view.members.values().map(|member| {
        let claim = &member.profile.ticket.claim;
        let name = format!("{}/{}", claim.region, claim.pop);
        let location = placed.iter().find(|pop| pop.name.to_string() == name).and_then(|pop| pop.location);
        (claim.pop.clone(), location)
    });
    let store = (state.status)().store;
    let observed = Observed::of_analytics(&traffic, &top).with_pops(&pops.collect());
    Ok(observed.with_cache(store.memory_bytes_max, store.disk_bytes_max))
}
