//! Formats traffic, monthly use and top lists.

use starling_api::{
    analytics::{Coverage, Figures, Group, SET_COOKIE_DAYS, TopCookie, TopLists, TopUrl, TrafficReport},
    usage::{ServiceUsage, UsageReport, UsageState},
};
use starling_portable::text::{printable, size};
use starling_proto::text::timestamp;

use super::table::{Left, Right, table};

const BARS: [char; 9] = ['·', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const SPARKLINE_WIDTH: usize = 64;

pub(crate) fn stats(report: TrafficReport) -> String {
    let heading = heading(report.from, report.to, &report.coverage);
    if report.nodes.is_empty() {
        return format!("{heading}no requests were counted");
    }
    let lines = [
        sparkline("requests", &report, |figures| figures.requests),
        sparkline("origin", &report, |figures| figures.origin.requests),
        sparkline("5xx", &report, |figures| class(figures, "5xx")),
    ];
    let mut services = report.services;
    services.push(Group { name: "(total)".to_owned(), figures: report.total });
    let parts = [heading, lines.concat(), groups("SERVICE", &services), groups("POP", &report.pops)];
    parts.into_iter().chain(savings(&services)).collect::<Vec<_>>().join("\n")
}

pub(crate) fn usage(report: UsageReport) -> String {
    // The limits are those of today.
    let is_current = report.months.first() == Some(&report.month);
    let cell = |used: u64, limit: Option<u64>, show: fn(u64) -> String| match limit {
        Some(limit) if is_current => format!("{} of {}", show(used), show(limit)),
        _ => show(used),
    };
    let row = |row: ServiceUsage| {
        let state = match row.state {
            UsageState::Ok => "ok",
            UsageState::Warning => "warning",
            UsageState::Refusing => "refusing",
        };
        [
            row.service,
            cell(row.requests, row.shares.monthly_requests_max, |count| count.to_string()),
            cell(row.bytes, row.shares.monthly_bytes_max, size),
            size(row.storage_peak_bytes),
            cell(row.storage_bytes, row.shares.storage_bytes_max, size),
            state.to_owned(),
        ]
    };
    let columns = [
        Left("SERVICE"),
        Right("REQUESTS"),
        Right("SENT"),
        Right("PEAK STORED"),
        Right("STORED NOW"),
        Left("STATE"),
    ];
    period_heading(&report.month, &report.coverage) + &table(columns, report.services.into_iter().map(row))
}

pub(crate) fn top(TopLists { report, cookies }: TopLists) -> String {
    let list = |head, urls: Vec<TopUrl>| {
        let rows = urls.into_iter().map(|row| [row.requests.to_string(), row.service, printable(&row.url)]);
        table([Right(head), Left("SERVICE"), Left("URL")], rows)
    };
    let errors = report.errors.into_iter().map(|error| {
        [error.at, error.status.to_string(), error.reason, error.node, error.service, printable(&error.url)]
    });
    let columns = ["LAST ERRORS", "STATUS", "REASON", "NODE", "SERVICE", "URL"].map(Left);
    let errors = table(columns, errors);
    let heading = heading(report.from, report.to, &report.coverage);
    let places = [("COUNTRY", report.countries), ("ASN", report.networks)]
        .into_iter()
        .filter(|(_, places)| !places.is_empty());
    let places = places.map(|(head, places)| {
        let rows = places.into_iter().map(|row| [row.requests.to_string(), row.service, row.place]);
        table([Right("REQUESTS"), Left("SERVICE"), Left(head)], rows)
    });
    let reasons = report.miss_reasons.into_iter().map(|row| {
        [row.requests.to_string(), row.service, printable(&row.reason), row.meaning.unwrap_or_default()]
    });
    let columns = [Right("MISSES"), Left("SERVICE"), Left("REASON"), Left("MEANING")];
    let reasons = table(columns, reasons);
    let lists = [heading, list("REQUESTS", report.urls), list("MISSES", report.misses), reasons];
    let lists = lists.into_iter().chain(cookie_table(&cookies));
    lists.chain(places).chain([errors]).collect::<Vec<_>>().join("\n")
}

/// The cookies that cost hits, and each of their remedies once. A node of an earlier release sends none.
fn cookie_table(rows: &[TopCookie]) -> Option<String> {
    if rows.is_empty() {
        return None;
    }
    let mut remedies = Vec::<&str>::new();
    let mut cells = Vec::new();
    for row in rows {
        let known = remedies.iter().position(|remedy| *remedy == row.remedy);
        let index = known.unwrap_or(remedies.len());
        if known.is_none() {
            remedies.push(&row.remedy);
        }
        let set_by_origin = match row.set_by_origin {
            Some(true) => "yes".to_owned(),
            Some(false) => format!("not in {SET_COOKIE_DAYS} days"),
            None => "unknown".to_owned(),
        };
        let remedy = format!("({})", index + 1);
        cells.push([
            row.requests.to_string(),
            row.service.clone(),
            printable(&row.name),
            set_by_origin,
            remedy,
        ]);
    }
    let columns = [Right("MISSES"), Left("SERVICE"), Left("COOKIE"), Left("SET BY ORIGIN"), Left("REMEDY")];
    let mut text = table(columns, cells);
    text.extend(
        remedies.iter().zip(1..).map(|(remedy, number)| format!("({number}) {}\n", printable(remedy))),
    );
    Some(text)
}

pub(super) fn heading(from: u64, to: u64, coverage: &Coverage) -> String {
    let [from, to] = [from, to].map(|time| timestamp(time * 1_000).replace(".000", ""));
    period_heading(&format!("{from} to {to}"), coverage)
}

fn period_heading(period: &str, coverage: &Coverage) -> String {
    let nodes = if coverage.answered == 1 { "node" } else { "nodes" };
    let mut text = format!("{period}, {} {nodes} answered\n", coverage.answered);
    text.extend(coverage.from_replicas.iter().map(|node| format!("{node} is counted from a replica\n")));
    text.extend(coverage.missing.iter().map(|one| format!("{} is not counted: {}\n", one.node, one.reason)));
    text
}

/// The course of a count, and its rate in the last complete step.
fn sparkline(name: &str, report: &TrafficReport, count: fn(&Figures) -> u64) -> String {
    let chunks = report.series.chunks(report.series.len().div_ceil(SPARKLINE_WIDTH).max(1));
    let peaks: Vec<u64> =
        chunks.filter_map(|chunk| chunk.iter().map(|point| count(&point.figures)).max()).collect();
    let highest = peaks.iter().copied().fold(1, u64::max);
    let bars: String = peaks.iter().map(|peak| BARS[(8 * peak).div_ceil(highest) as usize]).collect();
    let last = report.series.iter().rfind(|point| (point.time + report.step_s) * 1_000 <= report.now_ms);
    let rate = last.map(|point| format!("  {:.1}/s", count(&point.figures) as f64 / report.step_s as f64));
    format!("{name:9}{bars}{}\n", rate.unwrap_or_default())
}

fn groups(head: &'static str, groups: &[Group]) -> String {
    let millis = |value: Option<f64>| value.map_or("-".to_owned(), |ms| format!("{ms:.2} ms"));
    let row = |Group { name, figures }: &Group| {
        [
            name.clone(),
            figures.requests.to_string(),
            size(figures.bytes),
            figures.hit_ratio.map_or("-".to_owned(), |ratio| format!("{:.1} %", 100.0 * ratio)),
            class(figures, "4xx").to_string(),
            class(figures, "5xx").to_string(),
            millis(figures.latency_ms.p50),
            millis(figures.latency_ms.p99),
            figures.origin.requests.to_string(),
        ]
    };
    let mut columns = [head, "REQUESTS", "SENT", "HITS", "4XX", "5XX", "P50", "P99", "ORIGIN"].map(Right);
    columns[0] = Left(head);
    table(columns, groups.iter().map(row))
}

/// What images, includes, rewriting and dictionaries saved, if any is used.
fn savings(services: &[Group]) -> Option<String> {
    let rows = services.iter().flat_map(|Group { name, figures }| {
        figures.content.iter().map(|(feature, made)| {
            [name.clone(), feature.clone(), made.responses.to_string(), size(made.saved_bytes)]
        })
    });
    let columns = [Left("SERVICE"), Left("CONTENT"), Right("RESPONSES"), Right("SAVED")];
    let rows = Vec::from_iter(rows);
    (!rows.is_empty()).then(|| table(columns, rows))
}

fn class(figures: &Figures, class: &str) -> u64 {
    figures.status.get(class).copied().unwrap_or_default()
}
