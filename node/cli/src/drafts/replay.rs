//! Replays access logs against a draft, and compares its decisions with what the logs recorded.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use starling_admin::admin::request_of;
use starling_api::{
    rules::{Explanation, RuleReport},
    why::TrialRequest,
};
use starling_app::config::Form;
use starling_base::{handler::Request, output::complain, text::printable};
use starling_commands::{
    access_logs::{self, Layout, Tally},
    input::Base,
    show::{
        rule_table,
        table::{Left, Right, table},
    },
};
use starling_logfile::{Field, Record};
use starling_rules::geo;
use starling_service::rules::Simulator;

/// The reasons in a log of the answers that a replay can repeat.
const REPEATED: [&str; 3] = ["rule", "redirect", "rate-limit"];

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub requests: u64,
    /// Lines that are no request, or for which the draft has no service.
    pub skipped: u64,
    pub changed: u64,
    /// The most frequent first.
    pub changes: Vec<Change>,
    pub rules: Vec<RuleReport>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Change {
    pub before: String,
    pub after: String,
    pub requests: u64,
    pub example: String,
}

/// The rules that a draft replaces. The others keep the results that they had.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replaced {
    All,
    OfService,
    Shared,
}

impl Replaced {
    pub fn by(draft: &str) -> Self {
        let keys = draft.parse::<toml::Table>().unwrap_or_default();
        match Form::of(draft) {
            Form::Service | Form::PartOfService => Self::OfService,
            _ if keys.contains_key("services") => Self::All,
            _ => Self::Shared,
        }
    }
}

pub(super) fn run(
    simulator: &Simulator,
    replaced: Replaced,
    logs: &[PathBuf],
    layout: &Layout,
    base: Option<&Base>,
) -> Result<Report> {
    let mut report = Report::default();
    let mut changes = BTreeMap::new();
    let tally = Tally::default();
    let mut without_address = 0;
    let mut without_time = 0;
    access_logs::read(logs, layout, &tally, |record| {
        let url = access_logs::url(&record, base)?;
        let is_miss = !matches!(record.get(Field::Cache), "hit" | "stale");
        let request = request(&record, &url).ok_or(access_logs::NO_URL)?;
        let explanation = simulator.replay(request, record.time_ms.unwrap_or(0), record.status, is_miss);
        let explanation = explanation.ok_or("for a host that no service of the draft has")?;
        report.requests += 1;
        without_address += u64::from(record.client.is_none());
        without_time += u64::from(record.time_ms.is_none());
        if let Some((before, after)) = difference(&record, &explanation, replaced) {
            let example = format!("{} {url}", record.get(Field::Method));
            let change = Change { before: before.clone(), after: after.clone(), requests: 0, example };
            changes.entry((before, after)).or_insert(change).requests += 1;
            report.changed += 1;
        }
        Ok(())
    })?;
    ensure!(report.requests > 0, "the logs are empty");
    tally.print();
    for (count, lack) in [
        (without_address, "client address, so they all count as one client"),
        (without_time, "time, so limits take them as simultaneous"),
    ] {
        if count > 0 {
            complain(format_args!("starling: note: {count} requests have no {lack}"));
        }
    }
    report.skipped = tally.skipped().iter().map(|one| one.lines).sum();
    report.changes = changes.into_values().collect();
    report.changes.sort_by_key(|change| std::cmp::Reverse(change.requests));
    report.rules = simulator.services().rules().collect();
    Ok(report)
}

fn request(record: &Record, url: &str) -> Option<Request> {
    let trial = TrialRequest {
        url: url.to_owned(),
        method: Some(record.get(Field::Method).to_owned()),
        headers: Vec::new(),
        ip: record.client,
    };
    let mut request = request_of(&trial).ok()?;
    for (name, field) in [
        ("user-agent", Field::UserAgent),
        ("referer", Field::Referer),
        (geo::COUNTRY, Field::Country),
        (geo::ASN, Field::Asn),
    ] {
        if !record.get(field).is_empty() {
            request.fields.add(name, record.get(field));
        }
    }
    Some(request)
}

/// What happened and what would happen, if they differ.
fn difference(record: &Record, draft: &Explanation, replaced: Replaced) -> Option<(String, String)> {
    let rule = draft.rule.as_deref().unwrap_or_default();
    let former = record.get(Field::Rule);
    let was_answered = REPEATED.contains(&record.get(Field::Reason)) && !former.is_empty();
    // The rules for all services run first.
    let stays = if former.starts_with("*/") {
        replaced == Replaced::OfService
    } else {
        replaced == Replaced::Shared && draft.status.is_none()
    };
    if was_answered && stays {
        return None;
    }
    let before =
        if was_answered { format!("{} by {former}", record.status) } else { record.status.to_string() };
    let credentials = draft
        .checks
        .iter()
        .find(|check| ["password", "authentication", "signature"].iter().any(|kind| check.starts_with(kind)));
    let after = match draft.status {
        Some(status) if status == record.status => return None,
        Some(status) => format!("{status} by {rule}"),
        None if was_answered => "served".to_owned(),
        None if draft.bypass && !matches!(record.get(Field::Cache), "" | "pass" | "answered") => {
            "bypasses the cache".to_owned()
        }
        // A log has no credentials.
        None if record.status < 400 => format!("needs the {}", credentials?),
        None => return None,
    };
    Some((before, after))
}

pub(super) fn show(report: Report) -> String {
    let Report { requests, skipped, changed, changes, rules } = report;
    let mut text =
        format!("{requests} requests replayed, {skipped} lines skipped; {changed} would change\n\n");
    if changed > 0 {
        let rows = changes.into_iter().map(|one| {
            [one.requests.to_string(), printable(&one.before), one.after, printable(&one.example)]
        });
        text += &table([Right("REQUESTS"), Left("BEFORE"), Left("AFTER"), Left("EXAMPLE")], rows);
        text.push('\n');
    }
    text + &rule_table(rules)
}
