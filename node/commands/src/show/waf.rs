//! Formats the firewall's services, sets, exclusions, matches and suggestions.

use starling_api::{
    mesh::Missing,
    waf::{Suggestion, WafMatches, WafReport, WafSuggestions, exclusion::Exclusion},
};
use starling_portable::text::printable;

use super::table::{Left, Right, table};

pub(crate) fn services(report: WafReport) -> String {
    let rows = Vec::from_iter(report.services.into_iter().map(|service| {
        let version = service.set.version.or(service.set.rules.is_none().then(|| "missing".to_owned()));
        let paranoia = service.paranoia.to_string();
        let threshold = service.threshold.to_string();
        [service.name, service.mode, paranoia, threshold, service.set.name, version.unwrap_or_default()]
    }));
    let columns = [
        Left("SERVICE"),
        Left("MODE"),
        Right("PARANOIA"),
        Right("THRESHOLD"),
        Left("RULES"),
        Left("VERSION"),
    ];
    if rows.is_empty() { "no service has a firewall".to_owned() } else { table(columns, rows) }
}

pub(crate) fn sets(report: WafReport) -> String {
    let rows = Vec::from_iter(report.sets.into_iter().map(|set| {
        let rules = set.rules.map_or_else(|| "-".to_owned(), |rules| rules.to_string());
        [set.name, rules, set.version.unwrap_or_default(), printable(&set.problem.unwrap_or_default())]
    }));
    let columns = [Left("SET"), Right("RULES"), Left("VERSION"), Left("PROBLEM")];
    if rows.is_empty() { "the mesh has no set".to_owned() } else { table(columns, rows) }
}

pub(crate) fn exclusions(report: WafReport) -> String {
    let rows = Vec::from_iter(report.exclusions.into_iter().map(|listed| {
        let id = listed.id.unwrap_or_else(|| "(definition)".to_owned());
        [listed.service, id, printable(&keys(&listed.exclusion).join(", "))]
    }));
    let columns = [Left("SERVICE"), Left("ID"), Left("EXCLUSION")];
    if rows.is_empty() { "there is no exclusion".to_owned() } else { table(columns, rows) }
}

pub(crate) fn matches(report: WafMatches) -> String {
    let mut lines = Vec::new();
    for event in &report.events {
        let result = if event.blocked { "blocked" } else { "detected" };
        let status = event.status.map_or_else(|| "-".to_owned(), |status| status.to_string());
        lines.push(format!(
            "{}  {}  {}  {} {}  {status} {result}, score {}, request {}",
            event.time, event.service, event.client, event.method, event.path, event.score, event.request_id
        ));
        lines.extend(event.matches.iter().map(|found| {
            let value =
                found.value.as_ref().map_or_else(|| "(not kept)".to_owned(), |value| format!("{value:?}"));
            format!("  {} {}: {} = {value}", found.rule, found.message, found.variable)
        }));
    }
    lines.extend(report.events.is_empty().then(|| "no request has reached the threshold".to_owned()));
    text(lines.into_iter().chain(absent(&report.missing)))
}

/// All of it is TOML.
pub(crate) fn suggestions(WafSuggestions { found, missing }: WafSuggestions) -> String {
    let mut lines = vec![format!(
        "# Of {} recorded requests that reach the threshold, these exclusions free {}.",
        found.requests, found.freed
    )];
    lines.extend(found.left.iter().map(|(reason, count)| format!("# {count} left: {reason}")));
    lines.extend(absent(&missing).map(|line| format!("# {line}")));
    if !found.refused.is_empty() {
        lines.push(
            "# The origin has accepted these requests, and blocking would still refuse them:".to_owned(),
        );
        lines.extend(found.refused.iter().map(|group| format!("#   service {}: {group}", group.service)));
    }
    lines.extend(found.all().flat_map(suggestion));
    text(lines.into_iter())
}

fn suggestion(suggestion: &Suggestion) -> Vec<String> {
    let Suggestion { service, exclusion, clients, author, requests, frees, messages, example, content_types } =
        suggestion;
    let mut lines = vec![
        String::new(),
        format!(
            "# service {service}: {requests} requests, {clients} ordinary clients; this exclusion alone frees {frees}"
        ),
    ];
    if let Some(address) = author {
        lines.push(format!("#   only {address} has these matches: make sure that this is your author"));
    }
    lines.extend(exclusion.rules.iter().zip(messages).map(|(rule, message)| format!("#   {rule} {message}")));
    if !content_types.is_empty() {
        lines.push("#   most rules cannot see an attack in such a body, unless it is JSON or XML".to_owned());
        lines
            .push(format!("#   `waf.allow_content_types = {content_types:?}` would allow that on all paths"));
    } else if let Some(example) = example {
        lines.push(format!("#   for example {example:?}"));
    }
    if !exclusion.tags.is_empty() {
        lines
            .push("#   this is free text, so no rule inspects it: the application must escape it".to_owned());
    }
    lines.push("[[services.waf.exclusions]]".to_owned());
    lines.extend(keys(exclusion));
    lines
}

fn keys(exclusion: &Exclusion) -> Vec<String> {
    let table = toml::Table::try_from(exclusion).unwrap_or_default();
    let line = |key: &str| Some(format!("{key} = {}", table.get(key)?));
    ["rules", "tags", "path", "method", "content_type", "parameter", "cookie", "header"]
        .into_iter()
        .filter_map(line)
        .collect()
}

fn absent(missing: &[Missing]) -> impl Iterator<Item = String> {
    missing.iter().map(|Missing { node, reason }| format!("{node} is not included: {reason}"))
}

fn text(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| printable(&line) + "\n").collect()
}
