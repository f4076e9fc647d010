//! Lays flags and environment variables over the values of the file.

use starling_proto::settings::{Content, Entry, Key, Shape, Source, Value, join, steps};

use super::{
    Place, Problem, Sources,
    problem::did_you_mean,
    schema::{settable_keys, split, variable},
    spelling,
};

/// These variables belong to flags that stand for no key.
const OTHER_VARIABLES: [&str; 4] =
    ["STARLING_CA_FILE", "STARLING_CONFIG", "STARLING_ORIGIN", "STARLING_TOKEN"];

/// Each of these tables turns a feature on. A variable does not create them, because nodes with and without the feature may
/// share one environment.
const OPT_IN_TABLES: [&str; 5] = ["anycast", "anycast.bgp", "anycast.bird", "anycast.exabgp", "dns"];

/// Returns a warning for each variable whose table is absent.
pub(super) fn apply(root: &mut Value, sources: &Sources) -> Vec<String> {
    let absent: Vec<&str> =
        OPT_IN_TABLES.into_iter().filter(|table| !has_table(root, sources, table)).collect();
    let mut notes = Vec::new();
    for key in settable_keys() {
        let flag = spellings(key).find_map(|path| Some((sources.flags.get(&path)?, path)));
        let given = flag.map(|(given, path)| (&given.flag, &given.values[..], path)).or_else(|| {
            let ((name, value), path) = spellings(key)
                .find_map(|path| Some((sources.environment.get_key_value(&variable(&path))?, path)))?;
            // Kubernetes sets STARLING_DNS_PORT=udp://ADDRESS if a service has the name starling-dns.
            let is_generated = name.ends_with("_PORT") && value.contains("://");
            (!is_generated).then_some((name, std::slice::from_ref(value), path))
        });
        let Some((name, texts, path)) = given else { continue };
        if let Some(table) = absent.iter().find(|table| is_below(&key.path, table)) {
            notes.push(format!("the variable {name} sets nothing, because there is no [{table}]"));
            continue;
        }
        let value = |content| Value { content, source: Source::Named(name.clone()) };
        let content = if key.shape == Shape::List {
            Content::List(
                texts.iter().flat_map(|text| items(text)).map(|text| value(Content::Text(text))).collect(),
            )
        } else {
            // Quotes may be a part of other values.
            let is_quantity = ["a time", "a size"].iter().any(|kind| key.values.starts_with(kind));
            let text = texts.last().map_or("", String::as_str);
            Content::Text(if is_quantity { text.trim_matches('"') } else { text }.to_owned())
        };
        if let Some(entry) = entry(root, &key.path) {
            entry.alias = spelling::names(key).find(|name| path != key.path && *name == split(&path).1);
            entry.value = value(content);
        }
    }
    notes
}

/// A list is `a,b`, or as in a file.
fn items(text: &str) -> Vec<String> {
    match text.parse() {
        Ok(toml::Value::Array(items)) => {
            items.iter().map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect()
        }
        _ => text.split(',').map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned).collect(),
    }
}

pub(super) fn unknown_flags(sources: &Sources) -> Vec<Problem> {
    let keys = settable_keys();
    let known: Vec<String> = keys.iter().copied().flat_map(spellings).collect();
    let unknown = sources.flags.iter().filter(|(path, _)| !known.contains(path));
    let problems = unknown.map(|(path, given)| {
        let message = match did_you_mean(path, keys.iter().map(|key| spelling::path(key))) {
            Some(meant) => format!("there is no such key; did you mean `{meant}`?"),
            None => "there is no such key, or it can be set in a file only".to_owned(),
        };
        Problem::new(Place::Named(given.flag.clone()), path, &message)
    });
    problems.collect()
}

/// Warns of variables that look like ours and set nothing, except those that Kubernetes generates for each service.
pub(super) fn unknown_variables(sources: &Sources) -> Vec<String> {
    let keys = settable_keys();
    let short = || keys.iter().filter_map(|key| key.flag?.variable).chain(OTHER_VARIABLES).map(str::to_owned);
    let documented: Vec<String> =
        keys.iter().map(|key| variable(spelling::path(key))).chain(short()).collect();
    let mut known: Vec<String> =
        keys.iter().copied().flat_map(spellings).map(|path| variable(&path)).collect();
    known.extend(short());
    let is_generated =
        |name: &str| name.contains("_SERVICE_HOST") || name.contains("_PORT_") || name.ends_with("_PORT");
    let unknown = sources.environment.keys().filter(|name| !known.contains(name) && !is_generated(name));
    // The common prefix would make all short names look alike.
    let endings = || documented.iter().map(|name| name.trim_start_matches("STARLING_"));
    let notes = unknown.map(|name| match did_you_mean(name.trim_start_matches("STARLING_"), endings()) {
        Some(meant) => format!("the variable {name} sets nothing; did you mean STARLING_{meant}?"),
        None => format!("the variable {name} sets nothing"),
    });
    notes.collect()
}

pub(super) fn find<'a>(root: &'a Value, path: &str) -> Option<&'a Value> {
    steps(path).try_fold(root, |value, (name, _)| value.entry(name).map(|entry| &entry.value))
}

pub(super) fn set(root: &mut Value, path: &str, value: Value) {
    if let Some(entry) = entry(root, path) {
        entry.value = value;
    }
}

fn entry<'a>(root: &'a mut Value, path: &str) -> Option<&'a mut Entry> {
    let (table, name) = split(path);
    slot(steps(table).try_fold(root, |table, (name, _)| Some(&mut slot(table, name)?.value))?, name)
}

fn has_table(root: &Value, sources: &Sources, table: &str) -> bool {
    find(root, table).is_some() || sources.flags.keys().any(|path| is_below(path, table))
}

fn is_below(path: &str, table: &str) -> bool {
    path.strip_prefix(table).is_some_and(|rest| rest.starts_with('.'))
}

/// The path of a key, and then its aliases.
fn spellings(key: &'static Key) -> impl Iterator<Item = String> {
    spelling::names(key).map(|name| join(split(&key.path).0, name))
}

/// The entry of a key, which begins as an empty table. There is none if `table` is something else.
fn slot<'a>(table: &'a mut Value, name: &str) -> Option<&'a mut Entry> {
    let Content::Table(entries) = &mut table.content else { return None };
    let index = entries.iter().position(|entry| entry.name == name).unwrap_or(entries.len());
    if index == entries.len() {
        let value = Value { content: Content::Table(Vec::new()), source: table.source.clone() };
        entries.push(Entry { name: name.to_owned(), alias: None, offset: 0, value });
    }
    Some(&mut entries[index])
}
