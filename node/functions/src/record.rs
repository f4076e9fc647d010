//! A function as the catalog has it: a record of the kind `function`, with the key `SERVICE/NAME` and a value in JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use starling_api::functions::{Options, Version};
use starling_bucket::{BucketSettings, FUNCTIONS_SUFFIX};
use starling_proto::purge::{Catalog, kinds};

pub const KIND: &str = kinds::FUNCTION.name;
/// The variable that says which names of `env` are a [`Binding`]. Only a project sets it.
pub(crate) const BINDINGS: &str = "STARLING_BINDINGS";
/// The `file` of a version that has assets and no script.
pub const STATIC_FILE: &str = "(static site)";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Definition {
    pub current: u64,
    /// The oldest first.
    pub versions: Vec<Version>,
    /// They belong to no version, so a rollback does not bring back a replaced one.
    pub secrets: BTreeMap<String, String>,
}

/// What a name in `env` is, if not a text or a namespace.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Binding {
    Json,
    Assets,
}

/// What the options of a stored version mean to a node.
pub(crate) trait StoredOptions {
    fn skips_guards(&self) -> bool;

    fn is_static(&self) -> bool;

    fn bindings(&self) -> BTreeMap<String, Binding>;

    fn set_bindings(&mut self, bindings: &BTreeMap<String, Binding>);

    /// The keys of its code and its assets in the bucket.
    fn keys(&self, name: &str) -> Vec<String>;

    /// Leaves the variables that its user has set.
    fn hide_default(&mut self);
}

impl StoredOptions for Options {
    fn skips_guards(&self) -> bool {
        self.variables.get(Self::SKIP_GUARDS).is_none_or(|value| value == "true")
    }

    fn is_static(&self) -> bool {
        self.file == STATIC_FILE
    }

    fn bindings(&self) -> BTreeMap<String, Binding> {
        self.variables.get(BINDINGS).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    fn set_bindings(&mut self, bindings: &BTreeMap<String, Binding>) {
        match bindings.is_empty() {
            true => self.variables.remove(BINDINGS),
            false => self.variables.insert(BINDINGS.to_owned(), serde_json::json!(bindings).to_string()),
        };
    }

    fn keys(&self, name: &str) -> Vec<String> {
        self.assets().into_iter().chain([&*self.hash]).map(|id| code_key(name, id)).collect()
    }

    fn hide_default(&mut self) {
        self.variables.retain(|name, value| name != Self::SKIP_GUARDS || value == "true");
        self.variables.remove(BINDINGS);
    }
}

impl Definition {
    /// There is nothing for a function that does not exist, and an error for one that this release cannot read.
    pub fn of(catalog: &Catalog, key: &str) -> Option<Result<Self, String>> {
        let parsed = serde_json::from_str::<Self>(catalog.record(KIND, key)?.value.as_deref()?);
        let definition = parsed.ok().filter(|definition| definition.version(definition.current).is_some());
        Some(definition.ok_or_else(|| "its record is of a later release".to_owned()))
    }

    pub fn version(&self, number: u64) -> Option<&Version> {
        self.versions.iter().find(|version| version.number == number)
    }

    pub fn options(&self) -> Option<&Options> {
        self.version(self.current).map(|version| &version.options)
    }
}

pub fn bucket_name(service: &str) -> String {
    format!("{service}{FUNCTIONS_SUFFIX}")
}

/// The settings of a bucket that holds functions, or nothing for another name.
pub fn bucket_settings(name: &str) -> Option<BucketSettings> {
    name.ends_with(FUNCTIONS_SUFFIX).then(|| BucketSettings { copies: 3, ..BucketSettings::default() })
}

pub fn code_key(name: &str, hash: &str) -> String {
    format!("code/{name}/{hash}")
}

#[cfg(test)]
mod tests {
    use starling_api::functions::OnFailure;
    use starling_base::records::Records;

    use super::*;

    #[tokio::test]
    async fn a_record_of_the_first_format_is_read_and_one_in_another_language_is_an_error() {
        let first = r#"{"current":2,"secrets":{"KEY":"s"},"later":1,"versions":[{"number":2,
            "created_at":"2026-12-27T12:00:00.000Z","language":"javascript","file":"a.js","hash":"00","bytes":1,
            "when":"ssl","variables":{"A":"b"},"kv":{"KV":"data"},"cpu_ms":5,"memory_bytes":9000000,"subrequests":3,
            "timeout_ms":100,"on_failure":"pass"}]}"#;
        let records = Records::in_memory();
        records.set(KIND, "site/a", Some(first.to_owned()), None).await.unwrap();
        records.set(KIND, "site/b", Some(first.replace("javascript", "lua")), None).await.unwrap();
        let definition = Definition::of(&records.catalog(), "site/a").unwrap().unwrap();
        let options = definition.options().unwrap();
        assert_eq!(
            (options.on_failure, &*options.kv["KV"], &*definition.secrets["KEY"]),
            (OnFailure::Pass, "data", "s")
        );
        assert!(Definition::of(&records.catalog(), "site/b").unwrap().is_err());
        assert!(Definition::of(&records.catalog(), "site/c").is_none());
    }
}
