//! Leaves one finding for each cause, by the rows of [`crate::admin::faults`].
//!
//! A cause becomes as grave as its gravest effect, and the requests that it explains become its detail.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::{
    check::{CheckResult, CheckState},
    doctor::{Finding, Severity},
};
use url::Url;

use crate::admin::{
    ServiceViews,
    check::report::is_origin_failure,
    faults::{Causes, Fault, ORIGIN_ERROR, ORIGIN_SILENT, REQUEST_FAILED},
    reports::doctor::named_fault,
};

/// The faults of the findings that come from a status, by their `problem`.
pub(super) type Faults = BTreeMap<String, Fault>;

/// Removes the findings, and the URLs of results, that something else explains.
pub(super) fn fold(
    findings: &mut Vec<Finding>,
    results: &mut [CheckResult],
    known: &Faults,
    services: &ServiceViews,
) {
    let of_findings = Vec::from_iter(findings.iter().map(|finding| fault_of_finding(finding, known)));
    let of_requests = results
        .iter()
        .flat_map(|result| result.urls.iter().map(move |url| fault_of_request(result, url, services)));
    let failed_requests = Causes::among(of_requests.collect());
    let causes = Causes::among(of_findings.clone());

    for result in results {
        move_to_causes(result, findings, &causes, services);
    }
    for (position, fault) in of_findings.iter().enumerate() {
        if findings[position].severity == Severity::Failure {
            for root in causes.roots_of(fault) {
                findings[root].severity = Severity::Failure;
            }
        }
    }
    for (finding, fault) in std::mem::take(findings).into_iter().zip(&of_findings) {
        if !causes.explain(fault) && !failed_requests.explain(fault) {
            findings.push(finding);
        }
    }
}

fn move_to_causes(
    result: &mut CheckResult,
    findings: &mut [Finding],
    causes: &Causes,
    services: &ServiceViews,
) {
    let mut by_root = BTreeMap::<_, Vec<_>>::new();
    for url in std::mem::take(&mut result.urls) {
        let mut roots = causes.roots_of(&fault_of_request(result, &url, services));
        if roots.is_empty() && result.state == CheckState::Failed {
            roots = roots_at_each(&result.nodes, causes);
        }
        for root in &roots {
            by_root.entry(*root).or_default().push(url.clone());
        }
        if roots.is_empty() {
            result.urls.push(url);
        }
    }
    for (root, urls) in by_root {
        let finding = &mut findings[root];
        let requests = result.summary_for(&urls);
        finding.detail = Some(match &finding.detail {
            Some(detail) => format!("{detail}; {requests}"),
            None => requests,
        });
        if result.state == CheckState::Failed {
            finding.severity = Severity::Failure;
        }
    }
}

/// What explains a failed request at these nodes. It is nothing unless each node has such a cause.
fn roots_at_each(nodes: &[String], causes: &Causes) -> BTreeSet<usize> {
    let roots_at = |node: &String| causes.roots_of(&Fault::new(REQUEST_FAILED).with("node", node));
    let by_node = Vec::from_iter(nodes.iter().map(roots_at));
    if by_node.iter().any(BTreeSet::is_empty) {
        BTreeSet::new()
    } else {
        by_node.into_iter().flatten().collect()
    }
}

fn fault_of_finding(finding: &Finding, known: &Faults) -> Fault {
    let fault = known.get(&finding.problem).cloned().or_else(|| named_fault(finding)).unwrap_or_default();
    match finding.nodes.as_slice() {
        [node] => fault.with("node", node),
        _ => fault,
    }
}

fn fault_of_request(result: &CheckResult, url: &str, services: &ServiceViews) -> Fault {
    let Ok(url) = Url::parse(url) else { return Fault::default() };
    let host = url.host_str().unwrap_or_default();
    let Some(service) = services.for_host(host) else { return Fault::default() };
    let code = if is_origin_failure(result) {
        ORIGIN_SILENT
    } else if result.code == "origin" && result.status >= Some(500) {
        ORIGIN_ERROR
    } else {
        &result.code
    };
    let fault = Fault::new(code).with("service", &service.name).with("host", host);
    // A result does not say which of several origins has answered.
    match service.origins.as_slice() {
        [origin] => fault.with_origin(origin),
        _ => fault,
    }
}
