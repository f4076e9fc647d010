//! The settings that all nodes share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::mesh::Missing;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingsReport {
    pub sections: Vec<SettingStatus>,
    pub departures: Vec<Departure>,
    /// The nodes that did not answer. Those of earlier releases follow only their files.
    pub missing: Vec<Missing>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingStatus {
    pub name: String,
    /// A section that the mesh does not set has none.
    pub version: Option<u64>,
    /// The time of that version (RFC 3339).
    pub time: Option<String>,
    /// One `key = value` for each key, without the values that may be secret.
    pub outline: Vec<String>,
    /// The TOML. Only an unrestricted `admin` token sees it.
    pub definition: Option<String>,
    /// The value for `If-Match` in a change that begins from `definition`.
    pub etag: Option<String>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingsChange {
    pub sections: Vec<SettingChange>,
    /// What is valid, but does not work in this mesh yet.
    pub warnings: Vec<String>,
    /// The nodes that have applied the change or depart from it.
    pub nodes: Vec<String>,
    pub departures: Vec<Departure>,
    pub missing: Vec<Missing>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingChange {
    pub name: String,
    /// It is absent after a dry run, and if a concurrent change has won.
    pub version: Option<u64>,
    /// After a dry run, the hunks of a unified diff.
    pub diff: Option<String>,
}

/// One way in which a node does not simply follow a section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Departure {
    pub node: String,
    pub section: String,
    pub state: DepartureState,
    /// It holds no secret.
    pub text: String,
    /// It may quote a value, so only an unrestricted `admin` token sees it.
    pub detail: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DepartureState {
    /// The node's file sets keys that the mesh does not.
    Added,
    /// The node's file gives keys other values than the mesh.
    Overridden,
    /// The node has not finished applying the section.
    Pending,
    /// The node cannot apply the section, and keeps trying.
    #[serde(other)]
    Failed,
}

impl Departure {
    pub fn new(node: &str, section: &str, state: DepartureState, text: String) -> Self {
        Self { node: node.to_owned(), section: section.to_owned(), state, text, detail: None }
    }
}
