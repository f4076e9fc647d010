//! Turns TOML into values under their declared names, whichever way they were written.
//!
//! A time is declared with the unit of a bare number, as in `ttl_ms`, and written without: `ttl = "1h"`.

use std::ops::Range;

use starling_proto::settings::{Content, Entry, Key, Shape, Source, Value, fields::OFF, join};
use starling_state::services::definition::stored_key;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    aliases,
    schema::{SCHEMA, split},
};

/// The replacements that give a text the spelling which every release reads.
pub(super) type Edits = Vec<(Range<usize>, String)>;

/// The path of a key as the manual has it.
pub(super) fn path(key: &Key) -> &str {
    let short = || key.path.strip_suffix("_ms").or(key.path.strip_suffix("_s"));
    is_time(key).then(short).flatten().unwrap_or(&key.path)
}

pub(super) fn name(key: &Key) -> &str {
    split(path(key)).1
}

/// The same for a declared path.
pub(crate) fn spelled(declared: &str) -> &str {
    let (table, name) = split(declared);
    SCHEMA.key(table, name).map_or(declared, |key| path(key))
}

/// All names of a key, beginning with that of the manual.
pub(super) fn names(key: &'static Key) -> impl Iterator<Item = &'static str> {
    let (table, declared) = split(&key.path);
    let released = aliases::of(table).filter(move |(_, today)| *today == declared);
    [name(key), declared].into_iter().chain(released.map(|(released, _)| released))
}

/// The key that has this among its names, and that name.
pub(super) fn find(table: &str, written: &str) -> Option<(&'static Key, &'static str)> {
    let declared = SCHEMA.key(table, written).map(|key| (key, split(&key.path).1));
    declared.or_else(|| {
        SCHEMA.keys(table).iter().find_map(|key| Some((key, names(key).find(|name| *name == written)?)))
    })
}

/// A second name of one key stays as it is, and so counts as unknown.
pub(super) fn entries(toml: DeTable<'_>, table: &str, edits: &mut Edits) -> Content {
    let mut taken: Vec<_> =
        toml.keys().filter_map(|name| Some(&SCHEMA.key(table, name.get_ref())?.path)).collect();
    let entries = toml.into_iter().filter_map(|(written, toml)| {
        let (offset, source) = (written.span().start, Source::File(toml.span().start));
        let is_first =
            |(key, name): &(&Key, &str)| split(&key.path).1 == *name || !taken.contains(&&key.path);
        let Some((key, name)) = find(table, written.get_ref()).filter(is_first) else {
            let value = Value { content: Content::Table(Vec::new()), source };
            return Some(Entry { name: written.into_inner().into_owned(), alias: None, offset, value });
        };
        let declared = split(&key.path).1;
        let alias = (name != declared).then_some(name);
        if alias.is_some() {
            taken.push(&key.path);
            edits.push((written.span(), stored_key(declared)));
        }
        let value = match toml.get_ref().as_bool().filter(|_| key.shape == Shape::Table) {
            Some(is_on) if SCHEMA.key(&key.path, "enabled").is_some() => {
                edits.push((toml.span(), format!("{{ enabled = {is_on} }}")));
                let value = value(toml, key, edits);
                let enabled = Entry { name: "enabled".to_owned(), alias: None, offset, value };
                Value { content: Content::Table(vec![enabled]), source }
            }
            Some(true) if key.default == OFF => {
                edits.push((toml.span(), "{}".to_owned()));
                Value { content: Content::Table(Vec::new()), source }
            }
            // A section that is absent from the file may still come from the mesh.
            Some(false) if key.default == OFF && !table.is_empty() => {
                edits.push((offset..offset, "# ".to_owned()));
                return None;
            }
            _ => value(toml, key, edits),
        };
        Some(Entry { name: declared.to_owned(), alias, offset, value })
    });
    Content::Table(entries.collect())
}

fn value(toml: Spanned<DeValue<'_>>, key: &Key, edits: &mut Edits) -> Value {
    let source = Source::File(toml.span().start);
    let content = match toml.into_inner() {
        DeValue::String(text) => Content::Text(text.into_owned()),
        DeValue::Integer(number) => {
            let decimal = i128::from_str_radix(&number.as_str().replace('_', ""), number.radix());
            Content::Bare(decimal.map_or_else(|_| number.to_string(), |decimal| decimal.to_string()))
        }
        DeValue::Float(number) => Content::Bare(number.as_str().to_owned()),
        DeValue::Boolean(boolean) => Content::Bare(boolean.to_string()),
        DeValue::Datetime(_) => Content::Date,
        DeValue::Array(items) => {
            Content::List(items.into_iter().map(|item| value(item, key, edits)).collect())
        }
        DeValue::Table(toml) => entries(toml, &key.path, edits),
    };
    Value { content, source }
}

/// The problem of a time that has a unit neither in its key nor in its value.
pub(super) fn missing_unit(key: &Key, entry: &Entry) -> Option<String> {
    let number = (entry.alias? == name(key)).then(|| bare_number(&entry.value))??;
    Some(format!("found {number}, but a time needs a unit: write \"{number}s\" or \"{number}ms\""))
}

/// Warns of numbers such as 300 or 3600, which are seconds in HTTP and in other servers, and milliseconds here.
pub(super) fn doubts(value: &Value, table: &str, path: &str) -> Vec<String> {
    let Content::Table(entries) = &value.content else { return Vec::new() };
    let mut all = Vec::new();
    for (entry, key) in entries.iter().filter_map(|entry| Some((entry, SCHEMA.key(table, &entry.name)?))) {
        let path = join(path, &entry.name);
        if let Some(ms) =
            bare_number(&entry.value).filter(|ms| is_time(key) && may_be_seconds(&entry.name, *ms as u64))
        {
            let name = name(key);
            all.push(format!(
                "`{path}` is {ms} milliseconds: write {name} = \"{ms}s\" for seconds, or \"{ms}ms\""
            ));
        }
        for (index, item) in entry.value.items().iter().enumerate().filter(|(_, item)| item.is_table()) {
            let index = if entry.value.is_table() { String::new() } else { format!("[{index}]") };
            all.extend(doubts(item, &key.path, &format!("{path}{index}")));
        }
    }
    all
}

fn may_be_seconds(name: &str, ms: u64) -> bool {
    if name.ends_with("ttl_ms")
        || name.starts_with("stale_")
        || ["grace_ms", "penalty_ms", "per"].contains(&name)
    {
        return !ms.is_multiple_of(1_000) || (ms.is_multiple_of(86_400) && !ms.is_multiple_of(60_000));
    }
    name.ends_with("timeout_ms") && ms < 100
}

/// Zero is the same in every unit.
fn bare_number(value: &Value) -> Option<f64> {
    let (Content::Text(text) | Content::Bare(text)) = &value.content else { return None };
    text.trim().replace('_', "").parse().ok().filter(|number| *number > 0.0)
}

fn is_time(key: &Key) -> bool {
    key.values.starts_with("a time")
}
