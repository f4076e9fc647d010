//! Formats rules, their explanations, and lists.

use starling_api::{
    lists::{ListChange, ListEntries, ListsReport},
    rules::{Explanation, RuleReport, RulesReport},
};
use starling_proto::settings::units::show_millis;

use super::table::{Left, Right, table};

/// With more rules, an explanation leaves out those that do not match.
const EXPLAINED_MAX: usize = 30;
const CONDITION_CHARACTERS_MAX: usize = 100;

pub(crate) fn rules(report: RulesReport) -> String {
    let missing = report.missing.iter().map(|node| format!("{node} did not answer, and is not counted\n"));
    rule_table(report.rules) + &missing.collect::<String>()
}

pub fn explanation(found: Explanation, shows_all: bool) -> String {
    let mut lines = vec![format!("service {}", found.service)];
    let is_shown = |result: &str| {
        shows_all || found.rules.len() <= EXPLAINED_MAX || !matches!(result, "no-match" | "skipped")
    };
    for rule in found.rules.iter().filter(|rule| is_shown(&rule.result)) {
        let result = match &*rule.result {
            "matches" => format!("matches: {}", rule.actions.join(", ").replace("_ms", "")),
            "matches-another-reading" => {
                "matches another reading of the path, which is enough for protective actions".to_owned()
            }
            "matches-another-name" => {
                "matches another name of the request, which is enough for guards and bypasses".to_owned()
            }
            "no-match" => "does not match".to_owned(),
            "awaits-response" => "depends on the response".to_owned(),
            other => other.to_owned(),
        };
        lines.push(format!("\n{} {result}\n  when {}", rule.name, one_line(&rule.when)));
        lines.extend(
            rule.comparisons
                .iter()
                .map(|one| format!("  {:<5} {} (found {})", one.holds, one_line(&one.text), one.found)),
        );
    }
    let hidden = found.rules.iter().filter(|rule| !is_shown(&rule.result)).count();
    lines.extend((hidden > 0).then(|| format!("\n{hidden} more rules do not match; --all shows them")));
    lines.push(String::new());
    lines.extend(found.checks.iter().map(|check| format!("the request must pass the {check}")));
    let source = if found.origins.is_empty() { "the bucket".to_owned() } else { found.origins.join(", ") };
    lines.push(match (found.status, found.location) {
        (Some(status), Some(location)) => {
            format!("result: {status} to {location}, by {}", found.rule.unwrap_or_default())
        }
        (Some(status), None) => {
            format!("result: {status}, by {}", found.rule.as_deref().unwrap_or("the image's options"))
        }
        (None, _) if source.starts_with("function ") => format!("result: the {source} takes the request"),
        (None, _) if found.bypass => {
            format!("result: {} from {source}, bypassing the cache", found.target)
        }
        (None, _) => {
            let lifetime = found.ttl_ms.map(|ms| format!(", fresh for {}", show_millis(ms)));
            format!(
                "result: {} from the cache, or else from {source}{}",
                found.target,
                lifetime.unwrap_or_default()
            )
        }
    });
    lines.join("\n")
}

pub(crate) fn lists(report: ListsReport) -> String {
    let rows = report.lists.into_iter().map(|list| {
        [list.name, list.entries.to_string(), list.fetched_at.unwrap_or_default(), list.urls.join(" ")]
    });
    table([Left("LIST"), Right("ENTRIES"), Left("FETCHED"), Left("URLS")], rows)
}

pub(crate) fn list_entries(list: ListEntries) -> String {
    let rows =
        list.entries.into_iter().map(|one| [one.entry, one.source, one.expires_at.unwrap_or_default()]);
    table(["ENTRY", "SOURCE", "EXPIRES"].map(Left), rows)
}

pub(crate) fn list_change(ListChange { name, entries, id, .. }: ListChange) -> String {
    let noun = if entries == 1 { "entry" } else { "entries" };
    format!("{name} has {entries} {noun} ({})", id.as_deref().unwrap_or("nothing changed"))
}

pub fn rule_table(rules: Vec<RuleReport>) -> String {
    let row = |rule: RuleReport| {
        let mut when = one_line(&rule.when);
        if let Some((end, _)) = when.char_indices().nth(CONDITION_CHARACTERS_MAX) {
            when.replace_range(end.., "...");
        }
        [rule.service, rule.name, rule.matches.to_string(), rule.actions.join(",").replace("_ms", ""), when]
    };
    table(
        [Left("SERVICE"), Left("RULE"), Right("MATCHES"), Left("ACTIONS"), Left("WHEN")],
        rules.into_iter().map(row),
    )
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join(" ")
}
