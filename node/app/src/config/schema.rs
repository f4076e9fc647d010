//! All keys that the modules declare.

use std::{collections::BTreeMap, sync::LazyLock};

use starling_admin::admin::ServiceKey;
use starling_proto::settings::{Declared, Key, Shape};

use super::{Config, spelling};

pub(super) static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let (mut keys, mut schema) = (Vec::new(), Schema::default());
    Config::describe("", &mut keys);
    keys.into_iter().for_each(|key| schema.insert(key));
    schema
});

/// The keys of each table, in the order of their declaration. Several modules may add keys to one table.
#[derive(Default)]
pub(super) struct Schema(BTreeMap<String, Vec<Key>>);

impl Schema {
    pub fn keys(&self, table: &str) -> &[Key] {
        self.0.get(table).map_or(&[], Vec::as_slice)
    }

    /// The key with this declared name.
    pub fn key(&self, table: &str, name: &str) -> Option<&Key> {
        self.keys(table).iter().find(|key| key.path.ends_with(name) && split(&key.path).1 == name)
    }

    /// The keys below a table that flags and variables can set, which are all outside arrays of tables.
    pub fn settable(&self, table: &str) -> Vec<&Key> {
        let below = self.keys(table).iter().flat_map(|key| match key.shape {
            Shape::Table => self.settable(&key.path),
            Shape::Tables | Shape::Hidden => Vec::new(),
            Shape::Value | Shape::List => vec![key],
        });
        below.collect()
    }

    fn insert(&mut self, key: Key) {
        let table = split(&key.path).0.to_owned();
        if !table.is_empty() {
            self.insert(Key { path: table.clone(), shape: Shape::Table, ..Key::default() });
        }
        let keys = self.0.entry(table).or_default();
        match keys.iter_mut().find(|known| known.path == key.path) {
            Some(implied) if implied.doc.is_empty() => *implied = key,
            Some(_) => debug_assert!(key.shape == Shape::Table, "{} is declared twice", key.path),
            None => keys.push(key),
        }
    }
}

/// The keys that flags and variables can set.
pub fn settable_keys() -> Vec<&'static Key> {
    SCHEMA.settable("")
}

/// The keys at any depth below `services` or one of its tables.
pub(crate) fn service_keys(table: &str) -> Vec<ServiceKey> {
    SCHEMA.keys(table).iter().flat_map(with_children).collect()
}

/// A key and all below it. The paths of a service's keys begin inside its definition.
pub(super) fn with_children(key: &'static Key) -> Vec<ServiceKey> {
    let aliases = spelling::names(key).filter(|name| *name != spelling::name(key)).collect();
    let path = spelling::path(key);
    let Some(own) = ServiceKey::new(key, path.strip_prefix("services.").unwrap_or(path), aliases) else {
        return Vec::new();
    };
    std::iter::once(own).chain(SCHEMA.keys(&key.path).iter().flat_map(with_children)).collect()
}

/// Splits a path into its table and its name.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

/// The environment variable that sets a key. Keys of `[node]` omit the section's name.
pub(super) fn variable(path: &str) -> String {
    let name = path.strip_prefix("node.").unwrap_or(path);
    format!("STARLING_{}", name.replace('.', "_").to_ascii_uppercase())
}
