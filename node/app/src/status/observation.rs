//! The input of the alert rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use starling_proto::members::View;

use crate::{
    clock::unix_ms,
    edge::{Edge, Services},
    front::Certificates,
    identity::warning_of_ticket,
    purges::Purges,
    roster::{Problem, RosterManager},
    store::Store,
    telemetry::alerts::{Observation, Observe, OriginId, OriginState, Traffic},
};

/// An alert names a certificate by at most this many hosts.
const HOSTS_MAX: usize = 3;

pub fn observer(
    edge: Edge,
    store: Store,
    purges: Purges,
    certificates: Vec<Certificates>,
    roster: Option<RosterManager>,
    view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
) -> Observe {
    Box::new(move |watched| {
        let certificates = certificates.iter().flat_map(Certificates::validity);
        let ending = certificates
            .filter_map(|one| Some((one.names[..one.names.len().min(HOSTS_MAX)].join(", "), one.warning?)));
        Observation {
            certificates: ending.collect(),
            purged: purges.latest(),
            problems: roster
                .iter()
                .flat_map(RosterManager::problems)
                .chain(of_ticket(&view()))
                .map(alert)
                .collect(),
            applied: (*store.stamp()).clone(),
            ..of_services(&edge.services(), watched)
        }
    })
}

fn of_ticket(view: &View) -> Option<Problem> {
    let claim = &view.members.get(&view.me)?.profile.ticket.claim;
    let text = format!("{}: {}", claim.name, warning_of_ticket(claim.expires_ms, unix_ms())?);
    Some(Problem { kind: "TicketExpiring", subject: Some(("node", claim.name.clone())), text })
}

fn alert(Problem { kind, subject, text }: Problem) -> (BTreeMap<String, String>, String) {
    let labels = subject.into_iter().chain([("alertname", kind.to_owned())]);
    (labels.map(|(label, value)| (label.to_owned(), value)).collect(), text)
}

fn of_services(services: &Services, watched: &BTreeSet<OriginId>) -> Observation {
    let mut seen = Observation::default();
    let age = |ms: u64| (ms > 0).then(|| unix_ms().saturating_sub(ms));
    let service_counters: std::collections::HashMap<_, _> = services.service_counters().collect();
    for service in services.iter() {
        let mut traffic = Traffic::default();
        for (health, counters) in
            service.with_routes().flat_map(|route| route.pool.health().into_iter().zip(route.pool.counters()))
        {
            traffic.fetches += counters.latency.count();
            let origin = OriginState {
                id: (service.name.to_string(), health.url.to_string()),
                is_unhealthy: !health.healthy,
                failed_ms_ago: age(counters.failed_ms.get())
                    .filter(|_| health.circuit != "closed" && health.problem.is_some()),
                answered_ms_ago: age(counters.answered_ms.get()),
                problem: health.problem.as_deref().unwrap_or("its health check fails").to_owned(),
            };
            if origin.is_failing() || watched.contains(&origin.id) {
                seen.origins.push(origin);
            }
        }
        let Some(counters) = service_counters.get(&*service.name) else { continue };
        for (outcome, count) in counters.outcomes() {
            traffic.requests += count;
            match outcome {
                "answered" => {}
                "pass" => traffic.passes += count,
                _ => traffic.lookups += count,
            }
        }
        traffic.errors = counters.class(5);
        if traffic.requests + traffic.fetches > 0 {
            seen.traffic.insert(service.name.to_string(), traffic);
        }
    }
    seen
}
