//! Formats the answer of `starling why`.

use starling_api::why::{CachedCopy, WhyReportWithRule};
use starling_portable::text::{printable, size};
use starling_proto::text::span;

use super::table::{Left, Right, table};

pub(crate) fn why(WhyReportWithRule { report, rule }: WhyReportWithRule) -> String {
    let service = report.service.map(|name| format!(" (service {name})")).unwrap_or_default();
    let result = match &*report.finding.reason {
        "cached" => "is a hit",
        "bypass" => "bypasses the cache",
        "vary-miss" => "is cached, but not for this request",
        _ => "is not a hit",
    };
    let mut text = format!("{}{service} {result}.\n{}\n", report.url, printable(&report.finding.summary));
    text.extend(report.finding.remedy.map(|remedy| format!("Remedy: {}\n", printable(&remedy))));
    if let Some(rule) = rule {
        let lines: Vec<_> = rule.toml.lines().map(printable).collect();
        text += &format!(
            "Or add this rule to the service:\n\n{}\n\nRisk: {}\n",
            lines.join("\n"),
            printable(&rule.risk)
        );
    }
    text.extend(report.missing.iter().map(|one| format!("{} was not asked: {}\n", one.node, one.reason)));
    if !report.copies.is_empty() {
        let columns = [
            Left("NODE"),
            Left("TIER"),
            Left("STATE"),
            Right("STATUS"),
            Right("SIZE"),
            Right("AGE"),
            Right("LEFT"),
            Left("VARIANT"),
        ];
        text = text + "\n" + &table(columns, report.copies.into_iter().map(row));
    }
    text
}

fn row(copy: CachedCopy) -> [String; 8] {
    let tier = match (copy.in_memory, copy.on_disk) {
        (true, true) => "memory, disk",
        (true, false) => "memory",
        (false, _) => "disk",
    };
    let of_total =
        copy.total_bytes.filter(|total| *total != copy.bytes).map(|total| format!(" of {}", size(total)));
    let mut variant = copy.variant;
    variant.extend((!copy.codings.is_empty()).then(|| format!("also as {}", copy.codings.join(", "))));
    variant.extend((!copy.selected).then(|| "not for this request".to_owned()));
    let is_left = copy.ttl_ms > 0 && !copy.state.ends_with("purged");
    [
        copy.node,
        tier.to_owned(),
        copy.state,
        copy.status.to_string(),
        size(copy.bytes) + &of_total.unwrap_or_default(),
        span(copy.age_ms),
        if is_left { span(copy.ttl_ms.unsigned_abs()) } else { "-".to_owned() },
        if variant.is_empty() { "-".to_owned() } else { printable(&variant.join("; ")) },
    ]
}
