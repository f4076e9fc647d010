//! Formats the audit log.

use starling_api::audit::{AuditEntry, AuditReport, Author, AuthorKind};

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
            author_name(&entry.author),
            in_words(&entry.action),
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

/// Names a person or a token without a kind, as the dashboard does, because an entry does not say which it was.
pub(super) fn author_name(author: &Author) -> String {
    let (AuthorKind::Token, Some(name)) = (author.kind, &author.name) else { return author.to_string() };
    // Quotes keep a name from posing as another kind of author.
    let name = if ["local", "unknown"].contains(&name.as_str()) { format!("{name:?}") } else { name.clone() };
    match &author.user {
        Some(user) => format!("{name} (reported as {user})"),
        None => name,
    }
}

/// Turns the id of an operation, such as `setService`, into `set service`.
fn in_words(action: &str) -> String {
    let mut words = String::new();
    for letter in action.chars() {
        if letter.is_ascii_uppercase() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
