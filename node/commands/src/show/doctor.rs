//! Formats a diagnosis.

use std::fmt::Write;

use starling_api::doctor::{Diagnosis, Severity};
use starling_portable::text::printable;

/// A finding names at most this many nodes.
const NODES_MAX: usize = 6;

pub(crate) fn diagnosis(diagnosis: &Diagnosis) -> String {
    let mut text = String::new();
    for finding in &diagnosis.findings {
        let severity = match finding.severity {
            Severity::Failure => "FAILURE",
            Severity::Warning => "warning",
        };
        let lines = [(severity, format!("{}: {}", finding.check, finding.problem))]
            .into_iter()
            .chain(finding.detail.clone().map(|detail| ("", detail)))
            .chain(nodes(&finding.nodes).map(|nodes| ("seen at", nodes)))
            .chain([("remedy", finding.remedy.clone())]);
        for (label, line) in lines {
            let _ = writeln!(text, "{label:>7}  {}", printable(&line));
        }
        text.push('\n');
    }
    let count = |severity| diagnosis.findings.iter().filter(|finding| finding.severity == severity).count();
    let _ = write!(
        text,
        "{}, {}",
        counted(count(Severity::Failure), "failure"),
        counted(count(Severity::Warning), "warning")
    );
    if !diagnosis.nodes.is_empty() {
        let examined = diagnosis.nodes.iter().filter(|node| node.examined).count();
        let nodes = counted(diagnosis.nodes.len(), "node");
        let hosts = counted(diagnosis.hosts, "host");
        let _ = write!(text, "; examined {examined} of {nodes}, and looked up {hosts}");
    }
    text + "\n"
}

pub(super) fn nodes(names: &[String]) -> Option<String> {
    let named = names[..names.len().min(NODES_MAX)].join(", ");
    match names.len() {
        0 => None,
        1..=NODES_MAX => Some(named),
        all => Some(format!("{named} and {} more", all - NODES_MAX)),
    }
}

pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
