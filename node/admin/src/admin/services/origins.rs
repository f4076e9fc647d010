//! Asks all nodes which origins fail for them. No origin gets a request.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use starling_base::clock::unix_ms;
use starling_telemetry::alerts::{OriginId, OriginState};
use tokio::time::Instant;

use crate::admin::{AdminState, Answer, calls::NodeCall, origin_faults::OriginFaults};

/// All callers share one result for this time, so more open dashboards cause no more calls between nodes.
const RESULT_LIFETIME: Duration = Duration::from_secs(3);
const ORIGINS_MAX: usize = 1_000;

/// Gets the origins that fail at a node, and the `watched` ones.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct OriginsCall {
    watched: BTreeSet<OriginId>,
}

impl NodeCall for OriginsCall {
    const PATH: &[&str] = &["origins"];
    type Reply = Vec<OriginState>;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let services = state.edge()?.current_services();
        let age = |ms: u64| (ms > 0).then(|| unix_ms().saturating_sub(ms));
        let mut states = Vec::new();
        for service in services.iter() {
            let origins = service
                .with_routes()
                .flat_map(|route| route.pool.health().into_iter().zip(route.pool.counters()));
            for (health, counters) in origins {
                let origin = OriginState {
                    id: (service.name.to_string(), health.url.to_string()),
                    is_unhealthy: !health.healthy,
                    failed_ms_ago: if health.problem.is_some() {
                        age(counters.failed_ms.get())
                    } else {
                        None
                    },
                    answered_ms_ago: age(counters.answered_ms.get()),
                    problem: health.problem.as_deref().unwrap_or("its health check fails").to_owned(),
                };
                if origin.is_failing() || self.watched.contains(&origin.id) {
                    states.push(origin);
                }
            }
        }
        states.truncate(ORIGINS_MAX);
        Ok(states)
    }
}

pub(super) async fn faults(state: &AdminState) -> Answer<Arc<OriginFaults>> {
    let mut last = state.checker()?.origin_faults.lock().await;
    if let Some((since, faults)) = &*last
        && since.elapsed() < RESULT_LIFETIME
    {
        return Ok(Arc::clone(faults));
    }

    let (mut replies, mut missing) = state.ask_all(OriginsCall::default()).await;
    let failing =
        BTreeSet::from_iter(replies.iter().flat_map(|(_, states)| states).map(|one| one.id.clone()));
    // Another node may have got a response since.
    if !failing.is_empty() && replies.len() > 1 {
        let watched = failing.into_iter().take(ORIGINS_MAX).collect();
        (replies, missing) = state.ask_all(OriginsCall { watched }).await;
    }

    let reports = Vec::from_iter(replies.into_iter().map(|(claim, states)| (claim.name, states)));
    let faults = Arc::new(OriginFaults::of(&reports, missing));
    *last = Some((Instant::now(), Arc::clone(&faults)));
    Ok(faults)
}
