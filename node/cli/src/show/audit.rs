//! Formats the audit log.

use starling_admin::admin::AuditReport;
use starling_state::audit::AuditEntry;

use super::table::{Left, table};

/// The newest entry comes last, as in a log.
pub(crate) fn audit(report: AuditReport) -> String {
    let row = |entry: AuditEntry| {
        let result = match entry.status {
            Some(..400) => "ok".to_owned(),
            Some(status) => format!("failed ({status})"),
            None => "unknown".to_owned(),
        };
        let service = entry.service.unwrap_or_else(|| "-".to_owned());
        [
            entry.time,
            entry.node,
            entry.author.to_string(),
            entry.action,
            result,
            service,
            entry.detail.unwrap_or(entry.target),
        ]
    };
    let rows: Vec<_> = report.entries.into_iter().rev().map(row).collect();
    if rows.is_empty() {
        return "no entries".to_owned();
    }
    table(["TIME", "NODE", "AUTHOR", "ACTION", "RESULT", "SERVICE", "DETAIL"].map(Left), rows)
}
