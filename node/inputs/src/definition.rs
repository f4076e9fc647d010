//! The text of a service as the mesh stores it, and as its author wrote it.
//!
//! Earlier releases know a time only under a key with a unit. So `ttl = "1h"` is stored as `'ttl_ms' = "1h"`, which they read,
//! and the quotes mark the key as one that is shown without its unit.

use std::ops::Range;

use serde_json::Value;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// This definition stands for that of each node's file. Earlier releases cannot parse it, and use the file after a restart.
pub const FROM_FILE: &str = "from_file = true\n";

/// Converts a definition from JSON. TOML has no `null`, so the error names the key that has one.
pub fn from_json(object: &serde_json::Map<String, Value>) -> Result<String, String> {
    match object.iter().find_map(|(key, value)| Some(format!("{key}{}", path_to_null(value)?))) {
        Some(path) => Err(format!("`{path}` is null: give it a value, or leave it out")),
        None => toml::to_string(object).map_err(|error| error.to_string()),
    }
}

fn path_to_null(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::Array(items) => {
            items.iter().zip(0..).find_map(|(item, index)| Some(format!("[{index}]{}", path_to_null(item)?)))
        }
        Value::Object(members) => {
            members.iter().find_map(|(key, value)| Some(format!(".{key}{}", path_to_null(value)?)))
        }
        _ => None,
    }
}

#[derive(Clone, Debug, Default)]
pub struct Definition {
    /// The stored form.
    pub text: String,
    /// Warnings of values that are probably not meant.
    pub doubts: Vec<String>,
    /// Warnings of what the written text had beside the service.
    pub left_out: Vec<String>,
}

impl Definition {
    pub fn new(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

pub fn stored_key(declared: &str) -> String {
    format!("'{declared}'")
}

/// The ranges must not overlap.
pub fn replaced(text: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    edits.sort_by_key(|(range, _)| range.start);
    let mut result = String::new();
    let mut done = 0;
    for (range, with) in edits {
        result.extend([&text[done..range.start], with.as_str()]);
        done = range.end;
    }
    result + &text[done..]
}

/// The text of a stored definition as its author wrote it.
pub fn as_written(stored: &str) -> String {
    let mut edits = Vec::new();
    if stored.contains("_ms'") || stored.contains("_s'") {
        find_marks(stored, &DeValue::Table(DeTable::parse_recoverable(stored).0.into_inner()), &mut edits);
    }
    replaced(stored, edits)
}

fn find_marks(text: &str, value: &DeValue<'_>, edits: &mut Vec<(Range<usize>, String)>) {
    for item in value.as_array().into_iter().flatten() {
        find_marks(text, item.get_ref(), edits);
    }
    for (key, value) in value.as_table().into_iter().flatten() {
        let quoted = text[key.span()].strip_prefix('\'');
        let name = quoted.and_then(|name| name.strip_suffix("_ms'").or(name.strip_suffix("_s'")));
        let has_unit = value.get_ref().as_str().is_some_and(|time| time.ends_with(char::is_alphabetic));
        if let Some(name) = name
            && (has_unit || &text[value.span()] == "0")
        {
            edits.push((key.span(), name.to_owned()));
        }
        find_marks(text, value.get_ref(), edits);
    }
}

/// The names in `[[services]]`. There are none unless each has one.
pub fn service_names(text: &str) -> Vec<String> {
    let root = DeTable::parse_recoverable(text).0.into_inner();
    let all = root.get("services").and_then(|all| all.get_ref().as_array());
    all.into_iter()
        .flatten()
        .map(|one| name_of(one).map(str::to_owned))
        .collect::<Option<_>>()
        .unwrap_or_default()
}

pub fn name_of<'a>(service: &'a Spanned<DeValue<'_>>) -> Option<&'a str> {
    service.get_ref().as_table()?.get("name")?.get_ref().as_str()
}
