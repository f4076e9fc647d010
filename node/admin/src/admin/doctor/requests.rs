//! Adds the result of the check by real requests to the findings of the nodes, without repeating a cause.

use std::collections::BTreeMap;

use starling_analytics::Missing;
use url::Url;

use crate::admin::{Answer, CheckReport, CheckResult, CheckState, Finding, ServiceViews, Severity};

pub(super) fn add(findings: &mut Vec<Finding>, report: Answer<CheckReport>, services: &ServiceViews) {
    let skipped =
        |problem| Finding::warning("requests", problem, "check one service at a time, with --service");
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            return findings.push(skipped(format!("the hosts were not requested: {}", error.message)));
        }
    };
    // Certificates that are awaited have findings of their own.
    for mut result in report.results.into_iter().filter(|result| result.state != CheckState::Waiting) {
        if result.is_origin_failure() {
            move_to_origins(&mut result, findings, services);
        }
        if !result.urls.is_empty()
            && let Some(remedy) = &result.remedy
        {
            let finding = Finding::warning("requests", result.summary(), remedy)
                .failing_if(result.state == CheckState::Failed);
            findings.push(Finding { detail: result.detail, nodes: result.nodes, ..finding });
        }
    }
    for Missing { node, reason } in report.missing {
        let remedy = "upgrade the node, or mend the other findings about it";
        let finding =
            Finding::warning("requests", "no host was requested at the node", remedy).because(reason);
        findings.push(Finding { nodes: vec![node], ..finding });
    }
    if report.skipped_hosts > 0 {
        findings.push(skipped(format!("{} more hosts were not requested", report.skipped_hosts)));
    }
}

/// Makes the URLs of each service the detail of the finding about its origin, if there is one, since that has the exact error.
fn move_to_origins(result: &mut CheckResult, findings: &mut Vec<Finding>, services: &ServiceViews) {
    let service_of = |url: &str| Some(services.for_host(Url::parse(url).ok()?.host_str()?)?.name.as_str());
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    for url in std::mem::take(&mut result.urls) {
        by_service.entry(service_of(&url)).or_default().push(url);
    }
    for (service, urls) in by_service {
        let is_related = |finding: &Finding| service.is_some_and(|name| finding.is_about_origin_of(name));
        // A warning only recalls an earlier failure of the same kind.
        findings.retain(|finding| !is_related(finding) || finding.severity == Severity::Failure);
        if !findings.iter().any(is_related) {
            result.urls.extend(urls);
            continue;
        }
        for finding in findings.iter_mut().filter(|finding| is_related(finding)) {
            finding.detail = Some(result.summary_for(&urls));
        }
    }
}
