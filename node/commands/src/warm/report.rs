//! Prints plans, progress and results.

use std::time::Duration;

use serde_json::json;
use starling_portable::{
    output::{complain, print_line},
    text::size,
};

use super::{WarmOptions, fetch::Totals, plan::Plan};

/// Below this expected byte hit ratio a plan is said to be of little use.
const USEFUL_RATIO: f64 = 0.05;

/// Prints a plan in the format that `--file` reads, with its summary as comments.
pub(super) fn plan(plan: &Plan, options: &WarmOptions) {
    if options.client.json {
        return print_line(serde_json::to_string_pretty(plan).expect("a plan has only text and numbers"));
    }
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
    for object in &plan.objects {
        print_line(format_args!("{}\t{}\t{}", object.url, number(object.requests), number(object.bytes)));
    }
    let others =
        counts(&[(plan.unknown_sizes, "of unknown size"), (plan.over_budget, "more over the budget")]);
    print_line(format_args!("# would fetch {} URLs, {}{others}", plan.objects.len(), size(plan.bytes)));
    if let Some(ratio) = plan.expected_byte_hit_ratio {
        print_line(format_args!(
            "# expected byte hit ratio from these objects alone: {:.1} %",
            ratio * 100.0
        ));
        if ratio < USEFUL_RATIO {
            print_line("# prefill gains little here: few requests repeat, or the budget is too small");
        }
    }
    if let Some(rate) = options.rate {
        let time = rate.time_for(plan.objects.len(), plan.bytes);
        let is_too_long = options.window.is_some_and(|window| time > window.length());
        let warning = if is_too_long { ", which is longer than the window" } else { "" };
        print_line(format_args!("# at this rate the plan takes at least {}{warning}", duration(time)));
    }
}

pub(super) fn totals(totals: &Totals, is_json: bool) {
    if is_json {
        return print_line(format_args!("{:#}", json!(totals)));
    }
    for result in &totals.results {
        let url = &result.url;
        let status = result.status.unwrap_or_default();
        match &result.error {
            Some(error) => print_line(format_args!("failed  {url}: {error}")),
            None => {
                print_line(format_args!("{status} {:7} {:>9} {url}", result.cache, size(result.body_bytes)))
            }
        }
    }
    complain(summary(totals));
}

pub(super) fn summary(totals: &Totals) -> String {
    let others = counts(&[
        (totals.failed, "failed"),
        (totals.not_stored, "not cacheable"),
        (totals.over_budget, "over the budget"),
        (totals.after_window, "left when the window closed"),
    ]);
    let bytes = size(totals.bytes);
    let origin = size(totals.origin_bytes);
    format!("warmed {} of {} URLs, {bytes} ({origin} from the origin){others}", totals.warmed, totals.planned)
}

pub(super) fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..3600 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

fn counts(counts: &[(usize, &str)]) -> String {
    counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("; {count} {what}")).collect()
}
