//! Formats the kinds of records and their conflicts.

use starling_api::records::RecordsReport;
use starling_portable::text::size;

use super::table::{Left, Right, table};

pub(crate) fn records(report: RecordsReport) -> String {
    let size = |bytes: usize| size(bytes as u64);
    let kinds = report.kinds.into_iter().map(|kind| {
        let backup = if kind.in_backup { "yes" } else { "no" }.to_owned();
        [
            kind.name,
            kind.names.to_string(),
            size(kind.bytes),
            size(kind.bytes_max),
            kind.unit,
            backup,
            kind.value,
        ]
    });
    let columns = [
        Left("KIND"),
        Right("NAMES"),
        Right("SIZE"),
        Right("LIMIT"),
        Left("UNIT"),
        Left("BACKUP"),
        Left("VALUE"),
    ];
    let mut text = table(columns, kinds);
    text += &format!("all kinds take {} of {}\n\n", size(report.bytes), size(report.bytes_max));
    if !report.conflicts.is_empty() {
        let rows = report.conflicts.into_iter();
        let rows = rows
            .map(|lost| [format!("{}/{}", lost.kind, lost.key), lost.unit.unwrap_or_default(), lost.time]);
        text += &table([Left("CONFLICT"), Left("UNIT"), Left("LOST CHANGE")], rows);
    }
    text
}
