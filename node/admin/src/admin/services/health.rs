//! `/v1/service-health`: whether and why each service is broken, from what the nodes know already.
//!
//! The texts are for people without a shell, so they name no command and no key.

use std::collections::BTreeSet;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_analytics::Missing;
use starling_api::certificates::PendingState;
use starling_base::{access_log::timestamp, tasks::spawn_blocking};
use starling_service::rules::effect::Flaw;

use self::{
    HealthCause::{Certificate, Definition, Dns, Maintenance, Origin, Rule},
    HealthState::{Broken, Waiting, Warning},
};
use super::{
    domains::{DnsState, Domain, DomainFacts},
    origins,
};
use crate::admin::{
    Answer, Api, Params, Permit, ServiceView, dashboard_service::is_dashboard, hosts::Hosts,
    origin_faults::OriginFault,
};

const PROBLEMS_MAX: usize = 10;

#[derive(Serialize, JsonSchema)]
pub(crate) struct HealthReport {
    services: Vec<ServiceHealth>,
    /// The nodes that did not report on origins.
    missing: Vec<Missing>,
}

#[derive(Serialize, JsonSchema)]
struct ServiceHealth {
    name: String,
    /// The state of the first problem.
    state: HealthState,
    /// The ten gravest, with at most one for a host and one for an origin.
    problems: Vec<HealthProblem>,
}

#[derive(Serialize, JsonSchema)]
struct HealthProblem {
    state: HealthState,
    cause: HealthCause,
    /// The host, the URL of the origin, or the name of the rule.
    subject: Option<String>,
    text: String,
    remedy: &'static str,
    /// The error as it was reported.
    detail: Option<String>,
    /// The nodes for which an origin fails.
    nodes: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum HealthState {
    /// Visitors get no page, or only cached ones.
    Broken,
    /// Something may be wrong, or will be.
    Warning,
    /// A host is on its way to the nodes.
    Waiting,
    Ok,
}

#[derive(Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum HealthCause {
    Definition,
    Dns,
    Certificate,
    Origin,
    Maintenance,
    Rule,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HealthQuery {
    service: Option<String>,
}

/// What a service expects of its hosts.
struct Expectation {
    /// The state of a host without a certificate. It has none if the node serves no HTTPS and the service needs none.
    without_certificate: Option<HealthState>,
    /// Its DNS also leads to other CDNs.
    is_steered: bool,
}

pub(crate) async fn list(
    api: Api,
    permit: Permit,
    Params(query): Params<HealthQuery>,
) -> Answer<Json<HealthReport>> {
    let state = &api.state;
    if let Some(name) = &query.service {
        permit.demand(name)?;
        state.known_service(name)?;
    }
    let views = state.service_views();
    let mut chosen = permit.covered(&views);
    chosen
        .retain(|view| query.service.as_ref().map_or_else(|| !is_dashboard(view), |name| *name == view.name));
    let hosts = Vec::from_iter(chosen.iter().flat_map(|view| view.hosts.clone()));
    let (resolved, faults) = tokio::join!(Hosts::recall(hosts), origins::faults(state));

    let faults = faults?;
    let served = state.edge()?.current_services();
    let checked = Vec::from_iter(chosen.iter().filter_map(|view| served.by_name(&view.name).cloned()));
    spawn_blocking(move || checked.iter().for_each(|service| _ = service.flaws())).await?;
    let facts = DomainFacts::gather(state, resolved);
    let has_https = !(state.public)().https.is_empty();
    let now = timestamp(state.clock.wall_ms());
    let health = |view: &ServiceView| {
        let expectation = Expectation {
            without_certificate: if view.https_only { Some(Broken) } else { has_https.then_some(Warning) },
            is_steered: served.by_name(&view.name).is_some_and(|service| service.settings.steering.is_some()),
        };
        let mut problems = of_definition(view);
        problems
            .extend(view.hosts.iter().filter_map(|host| of_host(&facts.domain(host), &expectation, &now)));
        problems.extend(faults.by_service.get(&view.name).into_iter().flat_map(|own| of_origins(view, own)));
        let flaws = served.by_name(&view.name).map_or(&[][..], |service| &service.flaws().found);
        problems
            .extend(flaws.iter().take(PROBLEMS_MAX).map(|flaw| of_rule(flaw, permit.may_edit(&view.name))));
        problems.sort_by_key(|problem| problem.state);
        problems.truncate(PROBLEMS_MAX);
        let state = problems.first().map_or(HealthState::Ok, |problem| problem.state);
        ServiceHealth { name: view.name.clone(), state, problems }
    };
    let missing =
        faults.missing.iter().map(|one| Missing { node: one.node.clone(), reason: one.reason.clone() });
    Ok(Json(HealthReport { services: chosen.into_iter().map(health).collect(), missing: missing.collect() }))
}

fn of_definition(service: &ServiceView) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if service.problem.is_some() {
        let state = if service.hosts.is_empty() { Broken } else { Warning };
        let problem = HealthProblem::new(
            state,
            Definition,
            "the latest version is not in effect",
            "correct it, or roll back",
        );
        problems.push(HealthProblem { detail: service.problem.clone(), ..problem });
    }
    if service.maintenance {
        problems.push(HealthProblem::new(
            Warning,
            Maintenance,
            "the site is in maintenance",
            "end it when the work is done",
        ));
    }
    problems
}

/// The first thing that a host lacks. Without DNS it can get no certificate, so that is no second problem.
fn of_host(domain: &Domain, expectation: &Expectation, now: &str) -> Option<HealthProblem> {
    const ADD_RECORDS: &str = "add its records at your DNS provider";
    const RENEW: &str = "upload a new one, or ask an administrator why it is not renewed";
    let order = domain.pending.as_ref().map(|pending| pending.state);
    let certificate = domain.certificate.as_ref();
    let (state, cause, what, remedy) = if domain.certificate_first {
        (
            Waiting,
            Certificate,
            "still leads to another server",
            "get its certificate first, and then change DNS",
        )
    } else if domain.dns == DnsState::Missing {
        (Broken, Dns, "is not found in DNS", ADD_RECORDS)
    } else if order == Some(PendingState::WaitingForDns) {
        (Broken, Dns, "is waiting for DNS", ADD_RECORDS)
    } else if order == Some(PendingState::Ordering) {
        (Waiting, Certificate, "has its certificate on order", "wait a minute")
    } else if order.is_some() {
        (Broken, Certificate, "has no certificate, because its order failed", "mend the cause, or upload one")
    } else if certificate.is_some_and(|one| one.ends_at.as_str() <= now) {
        (Broken, Certificate, "has an expired certificate", RENEW)
    } else if certificate.is_none()
        && domain.host != "*"
        && let Some(state) = expectation.without_certificate
    {
        (state, Certificate, "has no certificate", "upload one, or have automatic certificates turned on")
    } else if certificate.is_some_and(|one| one.problem.is_some()) {
        (Warning, Certificate, "needs a new certificate", RENEW)
    } else if domain.dns == DnsState::Elsewhere && !expectation.is_steered {
        (
            Warning,
            Dns,
            "leads to an address that no node has",
            "change its records, unless a load balancer is there",
        )
    } else {
        return None;
    };
    let of_order = domain.pending.as_ref().and_then(|pending| pending.cause.clone());
    Some(HealthProblem {
        subject: Some(domain.host.clone()),
        detail: of_order.or_else(|| certificate?.problem.clone()),
        ..HealthProblem::new(state, cause, &format!("{} {what}", domain.host), remedy)
    })
}

/// The cause quotes the definition, which not everybody may read.
fn of_rule(flaw: &Flaw, may_read: bool) -> HealthProblem {
    let name = flaw.rule.name();
    let text = format!(
        "the rule {name} does not {}",
        if flaw.is_of_guard { "protect what it names" } else { "act as it is written" }
    );
    HealthProblem {
        subject: Some(name.to_owned()),
        detail: may_read.then(|| flaw.to_string()),
        ..HealthProblem::new(Warning, Rule, &text, "correct, move or remove it")
    }
}

fn of_origins(service: &ServiceView, faults: &[OriginFault]) -> Vec<HealthProblem> {
    let is_down = |url: &String| faults.iter().any(|fault| fault.is_down && fault.url == *url);
    let has_none_left = !service.origins.is_empty() && service.origins.iter().all(is_down);
    let state = if has_none_left { Broken } else { Warning };
    let remedy = "check that it runs, and that the nodes can reach it";
    let problem = |fault: &OriginFault| HealthProblem {
        subject: Some(fault.url.clone()),
        detail: Some(fault.error.clone()),
        nodes: fault.nodes.clone(),
        ..HealthProblem::new(state, Origin, &format!("the origin {} fails", fault.url), remedy)
    };
    faults.iter().map(problem).collect()
}

impl HealthProblem {
    fn new(state: HealthState, cause: HealthCause, text: &str, remedy: &'static str) -> Self {
        Self {
            state,
            cause,
            subject: None,
            text: text.to_owned(),
            remedy,
            detail: None,
            nodes: BTreeSet::new(),
        }
    }
}
