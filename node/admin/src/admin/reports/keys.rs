//! The description of a key that the definition of a service can have.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::settings::{Key, Shape};

#[derive(Debug, Serialize, JsonSchema)]
pub struct ServiceKey {
    /// Such as `policy.default_ttl`.
    path: &'static str,
    /// Other spellings of the last part of the path.
    aliases: BTreeSet<&'static str>,
    /// `value`, `list`, `table` or `tables`.
    shape: &'static str,
    /// This and the default are Markdown.
    description: String,
    default: &'static str,
    /// The unit and range of the values.
    values: &'static str,
    required: bool,
}

impl ServiceKey {
    /// A hidden key has none.
    pub fn new(key: &'static Key, path: &'static str, aliases: BTreeSet<&'static str>) -> Option<Self> {
        let shape = match key.shape {
            Shape::Hidden => return None,
            Shape::Value => "value",
            Shape::List => "list",
            Shape::Table => "table",
            Shape::Tables => "tables",
        };
        let Key { default, values, is_required, .. } = key;
        Some(Self {
            path,
            aliases,
            shape,
            description: key.description(),
            default,
            values,
            required: *is_required,
        })
    }
}
