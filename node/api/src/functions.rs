//! Functions, their versions and their limits.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::mesh::Missing;

pub const SCRIPT_BYTES_MAX: usize = 10 << 20;

pub const WASM_BYTES_MAX: usize = 32 << 20;

pub const VALUE_BYTES_MAX: usize = 25 << 20;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FunctionsReport {
    pub functions: Vec<Status>,
    pub missing: Vec<Missing>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FunctionChange {
    pub service: String,
    pub name: String,
    /// The current version. A deleted function has none.
    pub version: Option<u64>,
    /// The nodes that have made the change.
    pub nodes: Vec<String>,
    pub missing: Vec<Missing>,
}

/// A function in the mesh.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Function")]
pub struct Status {
    pub service: String,
    pub name: String,
    /// The number of the current version.
    pub version: u64,
    /// The last ten, the oldest first.
    pub versions: Vec<Version>,
    /// The names of its secrets.
    pub secrets: Vec<String>,
    /// The sum over `nodes`.
    pub usage: Usage,
    /// By the names of the nodes that answered.
    pub nodes: BTreeMap<String, NodeStatus>,
}

/// A function on one node.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FunctionOnNode")]
pub struct NodeStatus {
    /// The version that takes requests.
    pub version: u64,
    /// Why the current version does not run.
    pub problem: Option<String>,
    /// The process of its first worker.
    pub pid: Option<u32>,
    pub worker_bytes: u64,
    pub usage: Usage,
}

impl NodeStatus {
    /// The problem of a version that has neither loaded nor failed. Nodes compare these words, so they are a part of the protocol.
    pub const LOADING: &str = "it is still loading";

    pub fn is_loading(&self) -> bool {
        self.problem.as_deref() == Some(Self::LOADING)
    }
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

    /// Only a project sets this variable.
    #[doc(hidden)]
    pub const ASSETS: &str = "STARLING_ASSETS";

    /// The id of the package with its assets.
    pub fn assets(&self) -> Option<&str> {
        self.variables.get(Self::ASSETS).map(String::as_str)
    }
}

/// What a function has done since its nodes started.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FunctionUsage")]
pub struct Usage {
    pub calls: u64,
    /// The failed calls by cause: `exception`, `cpu`, `memory`, `timeout`, `overload` or `unavailable`.
    pub errors: BTreeMap<String, u64>,
    pub cpu_us: u64,
    pub subrequests: u64,
}

impl Usage {
    pub fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.cpu_us += other.cpu_us;
        self.subrequests += other.subrequests;
        other
            .errors
            .iter()
            .for_each(|(cause, count)| *self.errors.entry(cause.clone()).or_default() += count);
    }
}
