//! A function as the catalog has it: a record of the kind `function`, with the key `SERVICE/NAME` and a value in JSON.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_bucket::{BucketSettings, FUNCTIONS_SUFFIX};
use starling_proto::purge::{Catalog, kinds};

pub const KIND: &str = kinds::FUNCTION.name;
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

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FunctionVersion")]
pub struct Version {
    pub number: u64,
    /// RFC 3339.
    pub created_at: String,
    #[serde(flatten)]
    pub options: Options,
}

/// The code of a version, and how it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FunctionOptions")]
pub struct Options {
    pub language: Language,
    /// The name of its code in stack traces.
    pub file: String,
    /// The BLAKE3 hash of its code.
    pub hash: String,
    pub bytes: u64,
    /// The condition for its requests. Without one it gets all that no other function takes.
    pub when: Option<String>,
    pub variables: BTreeMap<String, String>,
    /// The key-value namespace behind each binding.
    pub kv: BTreeMap<String, String>,
    pub cpu_ms: u64,
    pub memory_bytes: u64,
    pub subrequests: u32,
    pub timeout_ms: u64,
    pub on_failure: OnFailure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "FunctionLanguage")]
pub enum Language {
    JavaScript,
    Wasm,
}

/// What a request gets when its function fails: 503, or the response that it would get without a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    Error,
    Pass,
}

/// What a name in `env` is, if not a text or a namespace.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Binding {
    Json,
    Assets,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            language: Language::JavaScript,
            file: String::new(),
            hash: String::new(),
            bytes: 0,
            when: None,
            variables: BTreeMap::new(),
            kv: BTreeMap::new(),
            // An interpreter takes about five times as long as V8, and a framework sets itself up in its first call.
            cpu_ms: 5_000,
            memory_bytes: 128 << 20,
            subrequests: 50,
            timeout_ms: 60_000,
            on_failure: OnFailure::Error,
        }
    }
}

impl Options {
    /// This variable is `false` in a version to whose requests guards apply. As a variable it survives when an earlier release edits the
    /// record.
    #[doc(hidden)]
    pub const SKIP_GUARDS: &str = "STARLING_SKIP_GUARDS";
    /// This variable is `true` in a version that has the cache in front of it. An earlier release just runs the function.
    #[doc(hidden)]
    pub const CACHE: &str = "STARLING_CACHE";
    /// This variable is `true` in a version that may fetch itself. In an earlier release those fetches reach the origin.
    #[doc(hidden)]
    pub const PUBLIC_FETCH: &str = "STARLING_PUBLIC_FETCH";
    /// Only a project sets this variable and the next.
    #[doc(hidden)]
    pub const ASSETS: &str = "STARLING_ASSETS";
    pub(crate) const BINDINGS: &str = "STARLING_BINDINGS";

    pub(crate) fn skips_guards(&self) -> bool {
        self.variables.get(Self::SKIP_GUARDS).is_none_or(|value| value == "true")
    }

    /// The id of the package with its assets.
    pub fn assets(&self) -> Option<&str> {
        self.variables.get(Self::ASSETS).map(String::as_str)
    }

    pub(crate) fn is_static(&self) -> bool {
        self.file == STATIC_FILE
    }

    pub(crate) fn bindings(&self) -> BTreeMap<String, Binding> {
        self.variables
            .get(Self::BINDINGS)
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default()
    }

    pub(crate) fn set_bindings(&mut self, bindings: &BTreeMap<String, Binding>) {
        match bindings.is_empty() {
            true => self.variables.remove(Self::BINDINGS),
            false => {
                self.variables.insert(Self::BINDINGS.to_owned(), serde_json::json!(bindings).to_string())
            }
        };
    }

    /// The keys of its code and its assets in the bucket.
    pub(crate) fn keys(&self, name: &str) -> Vec<String> {
        self.assets().into_iter().chain([&*self.hash]).map(|id| code_key(name, id)).collect()
    }

    /// Leaves the variables that its user has set.
    pub(crate) fn hide_default(&mut self) {
        self.variables.retain(|name, value| name != Self::SKIP_GUARDS || value == "true");
        self.variables.remove(Self::BINDINGS);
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
