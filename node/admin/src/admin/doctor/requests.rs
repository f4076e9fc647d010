//! Adds the result of the check by real requests to the findings of the nodes.

use starling_analytics::Missing;
use starling_api::{
    check::{CheckReport, CheckState},
    doctor::Finding,
};

use crate::admin::Answer;

pub(super) fn add(findings: &mut Vec<Finding>, report: Answer<CheckReport>) {
    let skipped =
        |problem| Finding::warning("requests", problem, "check one service at a time, with --service");
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            return findings.push(skipped(format!("the hosts were not requested: {}", error.message)));
        }
    };
    // Certificates that are awaited have findings of their own.
    for result in report.results.into_iter().filter(|result| result.state != CheckState::Waiting) {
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
