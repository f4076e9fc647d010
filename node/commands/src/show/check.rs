//! Formats the check of a service.

use std::fmt::Write;

use starling_api::{
    certificates::PendingState,
    check::{CheckReport, CheckState},
};
use starling_portable::text::printable;

use super::{
    certificates::moving_steps,
    doctor::{counted, nodes},
};

pub(crate) fn check(report: CheckReport) -> String {
    let mut text = String::new();
    let mut line = |label: &str, line: &str| {
        let _ = writeln!(text, "{label:>7}  {}", printable(line));
    };
    for result in &report.results {
        // The lines of the pending certificates say the same, with the cause.
        if result.state == CheckState::Waiting && !report.pending.is_empty() {
            continue;
        }
        line(words(result.state).0, &result.summary());
        if let Some(detail) = &result.detail {
            line("", detail);
        }
        if result.nodes.len() < report.nodes
            && let Some(nodes) = nodes(&result.nodes)
        {
            line("seen at", &nodes);
        }
        if let Some(remedy) = &result.remedy {
            line("remedy", remedy);
        }
    }
    for pending in &report.pending {
        let state = match pending.state {
            PendingState::WaitingForDns => "is waiting for DNS",
            PendingState::Failed => "has no certificate",
            _ => "has its certificate on order",
        };
        line("waiting", &format!("{} {state}", pending.host));
        if let Some(cause) = &pending.cause {
            line("", cause);
        }
        if pending.certificate_first {
            for (label, step) in moving_steps(pending) {
                line(label, step);
            }
        } else {
            pending.records.iter().for_each(|record| line("add", record));
        }
    }
    for missing in &report.missing {
        line("skipped", &format!("{}: {}", missing.node, missing.reason));
    }
    if report.skipped_hosts > 0 {
        line("skipped", &counted(report.skipped_hosts, "more host"));
    }
    let hosts = counted(report.hosts, "host");
    let nodes = counted(report.nodes, "node");
    format!("{text}the check of {hosts} at {nodes} {}", words(report.verdict).1)
}

/// The label of a result, and the end of the verdict.
fn words(state: CheckState) -> (&'static str, &'static str) {
    match state {
        CheckState::Failed => ("FAILURE", "failed; the change is in effect"),
        CheckState::Waiting => ("waiting", "is waiting"),
        CheckState::Warning => ("warning", "passed with warnings"),
        CheckState::Passed => ("ok", "passed"),
        _ => ("skipped", "has no result"),
    }
}
