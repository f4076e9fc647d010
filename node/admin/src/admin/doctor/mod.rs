//! `/v1/doctor`: every node examines itself, and the node that was asked compares and merges the results.

mod causes;
mod clocks;
mod requests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::{
    doctor::{DIAGNOSIS_TIMEOUT, Diagnosis, ExaminedNode, Finding, Severity},
    status::StatusReport,
};
use starling_base::clock::unix_ms;
use starling_link::rpc::{CallError, ask_each};
use starling_proto::members::{Member, Status};
use tokio::time::{Instant, timeout_at};

use self::{causes::Faults, clocks::Offset};
use super::{
    AdminState, Answer, Api, ApiError, Examination, ExaminationRequest, Params,
    calls::NodeCall,
    faults::Fault,
    hosts::Hosts,
    overview::{AnyReport, ReportCall},
};

/// The time that one node has, with the way there and back.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    /// The hosts, certificates and origins of other services are not checked.
    service: Option<String>,
    /// Each node adds what a support bundle needs.
    #[serde(default)]
    details: bool,
}

/// A node's reply. That of an earlier release has no faults.
#[derive(Serialize, Deserialize)]
pub(super) struct ExaminationReply {
    #[serde(flatten)]
    examination: Examination,
    #[serde(default)]
    faults: Faults,
}

/// The result of asking one node.
enum Outcome {
    Examined(ExaminationReply, Offset),
    /// The node has no such checks, but may have sent its status.
    Older(Option<Box<StatusReport>>),
    Failed(String),
    Absent,
}

pub(super) async fn diagnose(
    api: Api,
    Params(Parameters { service, details }): Params<Parameters>,
) -> Answer<Json<Diagnosis>> {
    let state = &api.state;
    if let Some(name) = service.as_ref().filter(|name| state.services.borrow().get(name).is_none()) {
        return Err(ApiError::field("service", format!("there is no service {name:?}")));
    }
    let ((mut diagnosis, faults), mut of_requests) = tokio::join!(
        examine_all(state, service.clone(), details),
        state.check_front_pages(service.as_deref())
    );
    let results = of_requests.as_mut().map(|report| report.results.as_mut_slice()).unwrap_or_default();
    causes::fold(&mut diagnosis.findings, results, &faults, &state.service_views());
    requests::add(&mut diagnosis.findings, of_requests);
    diagnosis.findings = merge(diagnosis.findings);
    Ok(Json(diagnosis))
}

async fn examine_all(state: &AdminState, service: Option<String>, details: bool) -> (Diagnosis, Faults) {
    let deadline = Instant::now() + DIAGNOSIS_TIMEOUT;
    let (view, services) = ((state.view)(), state.service_views());
    let chosen = services.sorted().filter(|one| service.as_ref().is_none_or(|name| *name == one.name));
    let mut hosts = Hosts::resolve(chosen.flat_map(|service| service.hosts.clone()).collect()).await;
    let request = ExaminationRequest { service, addresses: hosts.addresses(), details };
    let (view, request) = (&*view, &request);
    let (sent_ms, mut replies) = (unix_ms(), BTreeMap::new());
    let live = view.expected().filter(|(_, member)| member.status.is_in_ring()).map(|(id, _)| *id);
    let keep = |id, reply| drop(replies.insert(id, (reply, (sent_ms, unix_ms()))));
    // A node without a reply is reported as late.
    let _ =
        timeout_at(deadline, state.for_each_reply(live.collect(), request.clone(), NODE_TIMEOUT, keep)).await;
    let mut outcomes = ask_each(view.expected().map(|(id, _)| *id).collect(), |id| {
        let (member, reply) = (&view.members[&id], replies.remove(&id));
        async move { (member, outcome_of(state, member, reply, deadline).await) }
    })
    .await;
    outcomes.sort_by_key(|&(member, _)| {
        let claim = &member.profile.ticket.claim;
        (&claim.region, &claim.pop, &claim.name)
    });

    let mut faults = Faults::new();
    for (_, outcome) in &mut outcomes {
        if let Outcome::Examined(reply, _) = outcome {
            faults.append(&mut reply.faults);
        }
    }

    // A host that waits for DNS has a finding already, with the steps to take. It is a failure if nobody can reach the host.
    let looked_up = hosts.count();
    let mut unresolved = BTreeSet::new();
    for problem in (state.diagnosis)().iter().filter(|problem| problem.code == "WaitingForDns") {
        let Some((_, host)) = &problem.subject else { continue };
        if hosts.lacks(host) {
            unresolved.insert(Finding::from(problem).problem);
        }
        hosts.forget(host);
    }
    let mut diagnosis = Diagnosis { hosts: looked_up, ..combine(outcomes, &hosts) };
    for finding in diagnosis.findings.iter_mut().filter(|finding| unresolved.contains(&finding.problem)) {
        finding.severity = Severity::Failure;
    }
    (diagnosis, faults)
}

/// `reply` comes with the times at which the request was sent and the reply arrived.
async fn outcome_of(
    state: &AdminState,
    member: &Member,
    reply: Option<(Result<ExaminationReply, CallError>, (u64, u64))>,
    deadline: Instant,
) -> Outcome {
    if !member.status.is_in_ring() {
        return Outcome::Absent;
    }
    let Some((reply, times_ms)) = reply else {
        return Outcome::Failed("the time for all nodes ran out".to_owned());
    };
    match reply {
        Ok(reply) => {
            let offset = Offset::of(times_ms, reply.examination.times_ms);
            Outcome::Examined(reply, offset)
        }
        Err(CallError::EarlierRelease) => {
            let report =
                timeout_at(deadline, state.relay(member.profile.node(), ReportCall {}, NODE_TIMEOUT)).await;
            Outcome::Older(report.ok().and_then(Result::ok).and_then(AnyReport::status).map(Box::new))
        }
        Err(CallError::Unreadable(why)) => Outcome::Failed(format!("its answer is not understood: {why}")),
        Err(why) => Outcome::Failed(why.to_string()),
    }
}

impl NodeCall for ExaminationRequest {
    const PATH: &[&str] = &["examine"];
    type Reply = ExaminationReply;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        let examination = (state.examine)(self).await.map_err(ApiError::unavailable)?;
        let problems = (state.diagnosis)();
        let mut faults = Faults::from_iter(
            problems.iter().map(|problem| (Finding::from(problem).problem, Fault::of_problem(problem))),
        );
        faults.retain(|problem, _| examination.findings.iter().any(|finding| finding.problem == *problem));
        Ok(ExaminationReply { examination, faults })
    }
}

fn combine(outcomes: Vec<(&Member, Outcome)>, hosts: &Hosts) -> Diagnosis {
    let (mut findings, mut nodes, mut offsets) = (Vec::new(), Vec::new(), Vec::new());
    let (mut served, mut absent) = (BTreeSet::new(), BTreeMap::new());
    for (member, outcome) in outcomes {
        let (claim, address) = (&member.profile.ticket.claim, member.profile.addresses.mesh.ip());
        let (name, region, pop) = (claim.name.clone(), claim.region.clone(), claim.pop.clone());
        let at_node = |finding| Finding { nodes: vec![claim.name.clone()], ..finding };
        let mut node = ExaminedNode {
            node: name,
            region,
            pop,
            examined: false,
            version: None,
            clock_ahead_ms: None,
            details: None,
        };
        match outcome {
            Outcome::Absent => drop(absent.insert(address, claim.name.as_str())),
            _ => drop(served.insert(address)),
        }
        match outcome {
            Outcome::Examined(ExaminationReply { examination, .. }, offset) => {
                findings.extend(examination.findings.into_iter().map(at_node));
                served.extend(examination.addresses);
                offsets.push((claim.name.as_str(), offset));
                (node.examined, node.clock_ahead_ms) = (true, Some(offset.ahead_ms));
                (node.version, node.details) = (Some(examination.version), examination.details);
            }
            Outcome::Older(status) => {
                let problem =
                    "the node runs an earlier release, so only its ports and its status are checked";
                findings.push(at_node(Finding::warning("nodes", problem, "upgrade it")));
                let lines = status.iter().flat_map(|status| &status.problems);
                findings.extend(lines.map(|line| at_node(Finding::of_status(line))));
                node.version = status.map(|status| status.version);
            }
            Outcome::Failed(why) => {
                let problem = format!("{} was not examined", claim.name);
                let remedy = "mend the findings about its ports, if there are any, or run `starling doctor` on its machine";
                findings.push(Finding::failure("nodes", problem, remedy).because(why));
            }
            Outcome::Absent => findings.push(of_absent(member)),
        }
        nodes.push(node);
    }
    findings.extend(of_versions(&nodes));
    findings.extend(clocks::findings(&offsets));
    findings.extend(hosts.findings(&served, &absent));
    Diagnosis { findings, nodes, hosts: hosts.count() }
}

fn of_absent(member: &Member) -> Finding {
    let (claim, is_dead) = (&member.profile.ticket.claim, member.status == Status::Dead);
    let (name, state) = (&claim.name, if is_dead { "is dead" } else { "was stopped" });
    let problem =
        format!("{name} ({}/{}, {}) {state}", claim.region, claim.pop, member.profile.addresses.mesh);
    let remedy = format!(
        "start it; if it runs, run `starling doctor` on its machine; if it is gone for good, run `starling peers remove {name}`"
    );
    Finding::failure("nodes", problem, remedy).failing_if(is_dead)
}

fn of_versions(nodes: &[ExaminedNode]) -> Option<Finding> {
    let examined = nodes.iter().filter(|node| node.examined);
    let versions = Vec::from_iter(BTreeSet::from_iter(examined.filter_map(|node| node.version.as_deref())));
    let problem = format!("the nodes run different builds: {}", versions.join(", "));
    (versions.len() > 1)
        .then(|| Finding::warning("nodes", problem, "finish the upgrade; --json shows each node's build"))
}

/// Sorts findings, and makes one of those that differ only in their nodes.
fn merge(findings: Vec<Finding>) -> Vec<Finding> {
    let mut merged = BTreeMap::<_, BTreeSet<_>>::new();
    for mut finding in findings {
        let nodes = std::mem::take(&mut finding.nodes);
        merged.entry(finding).or_default().extend(nodes);
    }
    merged.into_iter().map(|(finding, nodes)| Finding { nodes: Vec::from_iter(nodes), ..finding }).collect()
}
