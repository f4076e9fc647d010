//! Reads a service from TOML. The node's own reader lies in `app`, which builds on this crate.

use std::sync::{Arc, LazyLock};

use starling_proto::settings::{Content, Declared, Entry, Key, Reader, Section, Shape, Source, Value, join};
use starling_service::{
    rules::{self, ALL_PRESETS, Rule},
    service::Services,
    settings::ServiceSettings,
};

static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let mut keys = Vec::new();
    ServiceSettings::describe("", &mut keys);
    keys.retain(|key| key.shape != Shape::Hidden);
    keys
});

/// One service with this origin and these further keys. Unless they name hosts, it has all.
pub fn services(name: &str, origin: &str, keys: &str) -> Services {
    let mut table: toml::Table =
        format!("name = {name:?}\norigins = [{origin:?}]\n{keys}").parse().expect("the keys are TOML");
    table.entry("hosts").or_insert("*".into());
    let mut service = read(table, ServiceSettings::read);

    if let Some(preset) = ALL_PRESETS.iter().find(|preset| Some(preset.name) == service.preset) {
        let table = preset.rules.parse().expect("a preset is TOML");
        let rules = read(table, |root| Rule::list().named("rules", "").read(root));
        let of_preset =
            |rule: &Arc<Rule>| Arc::new(Rule { source: rules::Source::Preset, ..Rule::clone(rule) });
        service.preset_rules = rules.iter().map(of_preset).collect();
    }
    Services::build(vec![service]).expect("the service is valid")
}

fn read<T>(table: toml::Table, read: fn(&Section<'_>) -> T) -> T {
    let root = value(table.into(), "");
    let reader = Reader::new(&root, false);
    let result = read(&reader.root());
    let problems = reader.finish();
    assert!(problems.is_empty(), "{problems:?}");
    result
}

fn value(toml: toml::Value, path: &str) -> Value {
    let content = match toml {
        toml::Value::String(text) => Content::Text(text),
        toml::Value::Array(items) => Content::List(items.into_iter().map(|item| value(item, path)).collect()),
        toml::Value::Table(table) => {
            let entry = |(written, toml): (String, toml::Value)| {
                let name = declared_name(path, &written);
                let value = value(toml, &join(path, &name));
                Entry { name, alias: None, offset: 0, value }
            };
            Content::Table(table.into_iter().map(entry).collect())
        }
        bare => Content::Bare(bare.to_string()),
    };
    Value { content, source: Source::File(0) }
}

/// A time is declared with its unit, as in `ttl_ms`, and may be written without.
fn declared_name(table: &str, written: &str) -> String {
    let is_declared = |name: &String| {
        let path = join(table, name);
        let is_key_or_table = |rest: &str| rest.is_empty() || rest.starts_with('.');
        KEYS.iter().any(|key| key.path.strip_prefix(&path).is_some_and(is_key_or_table))
    };
    let mut names = ["", "_ms", "_s"].into_iter().map(|unit| format!("{written}{unit}"));
    names.find(is_declared).unwrap_or_else(|| panic!("a service has no key {}", join(table, written)))
}
