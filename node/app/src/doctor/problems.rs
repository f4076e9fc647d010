//! Turns the problems of the status into findings.

use starling_acme::CERTIFY;
use starling_api::{
    doctor::{Finding, Severity},
    status::StatusReport,
};
use starling_base::problem::Problem;

use crate::status::Reporter;

/// Dead nodes, closed ports and clocks have checks of their own, which are more exact.
const CHECKED: [&str; 3] = ["NodeDown", "NodeUnreachable", "ClocksDiffer"];

pub(super) fn findings(
    node: &Reporter,
    status: &StatusReport,
    service: Option<&str>,
    has_https: bool,
) -> Vec<Finding> {
    let is_chosen = |name: &str| service.is_none_or(|chosen| chosen == name);
    let is_wanted = |problem: &&Problem| match &problem.subject {
        Some(("service", name)) => is_chosen(name),
        _ => !CHECKED.contains(&problem.code),
    };
    let mut findings: Vec<_> = node.diagnosis().iter().filter(is_wanted).map(Finding::from).collect();
    let services = node.services.borrow().clone();
    for service in services.sorted().filter(|one| has_https && !one.https_only && is_chosen(&one.name)) {
        let lacking = service.hosts.iter().filter(|host| *host != "*" && node.certificates[0].lacks(host));
        findings.extend(
            lacking.map(|host| Finding::warning("certificates", Finding::without_certificate(host), CERTIFY)),
        );
    }
    // The roster reports the same, but only after some seconds.
    if !status.caught_up
        && !findings.iter().any(|finding| finding.check == "nodes" && finding.severity == Severity::Failure)
    {
        let group = status.group.as_ref().and_then(|group| group.problem.as_deref());
        let problem = group.unwrap_or("this node has not caught up with the mesh");
        let remedy = "wait a few seconds after a start; then check `node.peers`, and that those nodes run";
        findings.push(Finding::failure("nodes", problem, remedy));
    }
    if status.draining {
        let finding = Finding::warning(
            "nodes",
            "the node is draining",
            "run `starling undrain` when it may have clients",
        );
        findings.push(finding);
    }
    findings
}
