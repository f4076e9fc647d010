//! Gives the text of a service the form in which the mesh stores it, which every release reads.

use starling_proto::settings::{Content, Value};
use starling_state::services::definition::Definition;

use super::{ConfigError, HIDDEN, document::Document, services, shown, spelling};

/// Keeps comments and layout where it can. A text that has that form already is not checked.
pub fn definition(name: &str, text: &str) -> Result<Definition, ConfigError> {
    let source = services::source(name);
    let mut document = Document::of_service(&source, text, name)?;
    if has_placeholder(&document.root) {
        let message =
            format!("{HIDDEN:?} stands for a secret that `services show` left out: write the value");
        return Err(ConfigError::about(&source, &message));
    }
    let mut definition = Definition::new(edited(text, &document));
    definition.doubts = spelling::doubts(&document.root, "services", "");
    definition.left_out = std::mem::take(&mut document.left_out);
    if !document.is_rearranged && document.edits.is_empty() {
        return Ok(definition);
    }
    if document.is_rearranged {
        definition.text = without_prefixes(&definition.text);
    }
    let (meant, written) = (shown::to_toml(&document.root, false), shown::to_toml(&document.root, true));
    services::read(document, name, u64::MAX)?;
    if definition.text.parse::<toml::Table>().ok().as_ref() != meant.as_table() {
        let plain = written.as_table().map(ToString::to_string).unwrap_or_default();
        definition.text = edited(&plain, &Document::of_service(&source, &plain, name)?);
    }
    Ok(definition)
}

fn edited(text: &str, document: &Document<'_>) -> String {
    starling_state::services::definition::replaced(text, document.edits.clone())
}

/// This may change the meaning, as within a text of several lines, so the caller compares it.
fn without_prefixes(text: &str) -> String {
    let line = |line: &str| match line.trim_start() {
        start if start.starts_with("[[services]]") => String::new(),
        table if table.starts_with("[[services.") || table.starts_with("[services.") => {
            table.replacen("services.", "", 1)
        }
        _ => line.to_owned(),
    };
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

fn has_placeholder(value: &Value) -> bool {
    match &value.content {
        Content::Text(text) => text == HIDDEN,
        Content::List(items) => items.iter().any(has_placeholder),
        Content::Table(entries) => entries.iter().any(|entry| has_placeholder(&entry.value)),
        Content::Bare(_) | Content::Date => false,
    }
}
