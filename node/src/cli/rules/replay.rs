//! Replays access logs against a draft, and compares its decisions with what the logs recorded.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use starling_rules::geo;

use crate::{
    admin::TrialRequest,
    cli::warm::{
        access_log::Record,
        input::{self, Base},
    },
    config::Form,
    edge::{Explanation, RuleReport, Simulator, types::Request},
    output::complain,
};

const PROGRESS_EVERY_LINES: u64 = 1_000_000;
/// The reasons in a log of the answers that a replay can repeat.
const REPEATED: [&str; 3] = ["rule", "redirect", "rate-limit"];

#[derive(Default, Serialize, Deserialize)]
pub(in crate::cli) struct Report {
    pub requests: u64,
    /// Lines that are no request, or for which the draft has no service.
    pub skipped: u64,
    pub changed: u64,
    /// The most frequent first.
    pub changes: Vec<Change>,
    pub rules: Vec<RuleReport>,
}

#[derive(Serialize, Deserialize)]
pub(in crate::cli) struct Change {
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
    base: Option<&Base>,
) -> Result<Report> {
    let (mut report, mut changes) = (Report::default(), BTreeMap::new());
    for log in logs {
        input::for_each_line(log, |line| {
            if (report.requests + report.skipped + 1).is_multiple_of(PROGRESS_EVERY_LINES) {
                complain(format_args!("{}: {} requests replayed", log.display(), report.requests));
            }
            let Some(record) = Record::parse(line).filter(|record| record.hop.is_none()) else {
                report.skipped += 1;
                return Ok(());
            };
            let (url, is_miss) =
                (record.url(base)?, !matches!(record.cache.as_deref(), Some("hit" | "stale")));
            let replay =
                |request| simulator.replay(request, record.time_ms().unwrap_or(0), record.status, is_miss);
            let Some(explanation) = request(&record, &url).and_then(replay) else {
                report.skipped += 1;
                return Ok(());
            };
            report.requests += 1;
            if let Some((before, after)) = difference(&record, &explanation, replaced) {
                let example = format!("{} {url}", record.method);
                let change = Change { before: before.clone(), after: after.clone(), requests: 0, example };
                changes.entry((before, after)).or_insert(change).requests += 1;
                report.changed += 1;
            }
            Ok(())
        })?;
    }
    ensure!(
        report.requests > 0,
        "none of the {} lines is a request for a service of the draft",
        report.skipped
    );
    report.changes = changes.into_values().collect();
    report.changes.sort_by_key(|change| std::cmp::Reverse(change.requests));
    report.rules = simulator.services().rules().collect();
    Ok(report)
}

fn request(record: &Record, url: &str) -> Option<Request> {
    let trial = TrialRequest {
        url: url.to_owned(),
        method: Some(record.method.clone()),
        headers: Vec::new(),
        ip: record.address(),
    };
    let mut request = trial.build().ok()?;
    let asn = record.asn.map(|asn| asn.to_string());
    for (name, value) in [
        ("user-agent", &record.user_agent),
        ("referer", &record.referer),
        (geo::COUNTRY, &record.country),
        (geo::ASN, &asn),
    ] {
        value.iter().for_each(|value| request.fields.add(name, value));
    }
    Some(request)
}

/// What happened and what would happen, if they differ.
fn difference(record: &Record, draft: &Explanation, replaced: Replaced) -> Option<(String, String)> {
    let (reason, rule) =
        (record.reason.as_deref().unwrap_or_default(), draft.rule.as_deref().unwrap_or_default());
    let was_answered = REPEATED.contains(&reason) && record.rule.is_some();
    // The rules for all services run first.
    let stays = match record.rule.as_deref().filter(|_| was_answered) {
        Some(rule) if rule.starts_with("*/") => replaced == Replaced::OfService,
        Some(_) => replaced == Replaced::Shared && draft.status.is_none(),
        None => false,
    };
    if stays {
        return None;
    }
    let before = match &record.rule {
        Some(rule) if was_answered => format!("{} by {rule}", record.status),
        _ => record.status.to_string(),
    };
    let credentials = draft
        .checks
        .iter()
        .find(|check| ["password", "authentication", "signature"].iter().any(|kind| check.starts_with(kind)));
    let after = match draft.status {
        Some(status) if status == record.status => return None,
        Some(status) => format!("{status} by {rule}"),
        None if was_answered => "served".to_owned(),
        None if draft.bypass && !matches!(record.cache.as_deref(), None | Some("pass" | "answered")) => {
            "bypasses the cache".to_owned()
        }
        // A log has no credentials.
        None => format!("needs the {}", credentials.filter(|_| record.status < 400)?),
    };
    Some((before, after))
}
