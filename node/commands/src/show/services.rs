//! Formats services.

use std::fmt::Write;

use serde_json::Value;
use starling_api::{
    outcomes::Outcomes,
    services::{
        ApplyReport, ServiceDiff, ServiceHistory, ServiceList, ServiceSet, ServiceSource, ServiceStatus,
        StagedState, StagedStatus, VersionAction,
    },
};
use starling_portable::text::printable;

use super::{
    audit::author_name,
    read,
    table::{Left, table},
};

pub(crate) fn services(ServiceList { services }: ServiceList) -> String {
    Vec::from_iter(services.iter().map(line)).join("\n")
}

pub(crate) fn service(service: ServiceStatus) -> String {
    let mut text = line(&service);
    if let Some(version) = service.version {
        let _ = write!(text, "\n  version {version}");
    }
    if let Some(etag) = &service.etag {
        let _ = write!(text, "\n  etag {etag}");
    }
    if let Some(definition) = service.definition.or(service.file_definition) {
        let _ = write!(text, "\n\n{definition}");
    }
    text
}

/// The result of a change.
pub(crate) fn service_set(set: ServiceSet) -> String {
    let mut text = format!("{}: committed as {}", set.name, set.id);
    if let Some(version) = set.version {
        let _ = write!(text, ", version {version}");
    }
    if let Some(problem) = &set.problem {
        let _ = write!(text, "\n  problem: {problem}");
    }
    text
}

pub(crate) fn history(history: ServiceHistory) -> String {
    let rows = history.versions.into_iter().map(|version| {
        let action = match version.action {
            VersionAction::Set => "set".to_owned(),
            VersionAction::Delete => "deleted".to_owned(),
            VersionAction::Reset => "reset to the file".to_owned(),
            VersionAction::Rollback => format!("rolled back to {}", version.restores.unwrap_or_default()),
            VersionAction::Promote => "staged and promoted".to_owned(),
            VersionAction::File => "this node's file".to_owned(),
        };
        let action = match version.action {
            _ if version.summary.is_empty() => action,
            VersionAction::Set => printable(&version.summary),
            VersionAction::Promote => format!("{action}: {}", printable(&version.summary)),
            _ => action,
        };
        let (time, author) = version
            .time
            .map_or(("-".to_owned(), "-".to_owned()), |time| (time, author_name(&version.author)));
        [
            version.version.to_string(),
            time,
            author,
            action,
            if version.current { "current" } else { "" }.to_owned(),
        ]
    });
    table(["VERSION", "TIME", "AUTHOR", "CHANGE", ""].map(Left), rows)
}

pub(crate) fn diff(ServiceDiff { name, from, to, diff }: ServiceDiff) -> String {
    if diff.is_empty() {
        format!("{name}: {from} and {to} are the same")
    } else {
        format!("--- {name} ({from})\n+++ {name} ({to})\n{diff}")
    }
}

pub(crate) fn applied(report: ApplyReport) -> String {
    let mut text = String::new();
    for change in &report.changes {
        let version = change.version.map(|version| format!(", version {version}")).unwrap_or_default();
        // A diff may hold secrets, which the log of a deployment should not get unasked.
        let diff = if report.dry_run { &change.diff } else { "" };
        let _ = write!(text, "{}: {}{version}\n{diff}", change.name, change.action);
        for example in change.examples.iter().filter(|_| report.dry_run) {
            let (rule, request) = (&example.rule, &example.request);
            let _ = writeln!(
                text,
                "rule {rule}: {request}\n  before  {}\n  after   {}",
                example.before, example.after
            );
        }
    }

    let verb = if report.dry_run { "would change" } else { "changed" };
    format!("{text}{} {verb}, {} unchanged", report.changes.len(), report.unchanged.len())
}

pub(crate) fn staged_list(answer: Value) -> String {
    let changes = Vec::from_iter(crate::items(&answer["staged"]).map(|change| read(change, staged)));
    if changes.is_empty() { "no change is staged".to_owned() } else { changes.join("\n") }
}

pub(crate) fn staged(change: StagedStatus) -> String {
    let counts = |Outcomes { requests, server_errors, client_errors, unanswered }| {
        let unanswered = if unanswered > 0 { format!(", {unanswered} unanswered") } else { String::new() };
        format!("{requests} requests, {server_errors} with 5xx, {client_errors} with 4xx{unanswered}")
    };
    let StagedStatus { name, region, pop, author, started_at, state, .. } = &change;
    let author = author_name(author);
    let reason = change.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let mut text =
        format!("{name} on {region}/{pop}: {}{reason}\n  staged    {started_at} by {author}", state.as_str());
    let _ =
        write!(text, "\n  before    {}\n  since     {}", counts(change.baseline), counts(change.observed));
    if !change.missing.is_empty() {
        let _ = write!(text, "\n  not on    {}", change.missing.join(", "));
    }
    let _ = match (state, &change.promote_at) {
        (StagedState::Running, Some(time)) => write!(text, "\n  promotion {time}, unless errors rise"),
        (StagedState::Running | StagedState::Waiting, _) => {
            write!(text, "\n  `starling services promote {name}` or `abort {name}` ends it")
        }
        _ => Ok(()),
    };
    text
}

fn line(service: &ServiceStatus) -> String {
    let source = match service.source {
        ServiceSource::File => "file",
        ServiceSource::Mesh => "mesh",
    };
    let hosts = service.hosts.join(", ");
    let origins = if service.is_dashboard {
        "the dashboard and the API".to_owned()
    } else {
        service.origins.join(", ")
    };
    let other = if service.has_bucket == Some(false) { "its rules" } else { "bucket" };
    let origins = if origins.is_empty() { other } else { &origins };
    let mut text = if hosts.is_empty() {
        format!("{} ({source}): not served", service.name)
    } else {
        format!("{} ({source}): {hosts} -> {origins}", service.name)
    };
    if let Some(problem) = &service.problem {
        let _ = write!(text, "\n  problem: {problem}");
    }
    text
}
