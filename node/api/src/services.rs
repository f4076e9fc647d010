//! Services, their versions and their staged changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{audit::Author, outcomes::Outcomes, rules::RuleExample};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Service")]
pub struct ServiceStatus {
    pub name: String,
    /// The list is empty if this node does not serve the service.
    pub hosts: Vec<String>,
    pub origins: Vec<String>,
    #[serde(default)]
    pub source: ServiceSource,
    /// The TOML of a service that was set at run time. Only a token that may edit the service sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// The TOML of a service of this node's file, without its secrets, for the same tokens. A list leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_definition: Option<String>,
    /// A service that was never changed at run time has none. A list leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The reason why this node does not serve the latest definition.
    pub problem: Option<String>,
    /// The value for `If-Match` in a change that begins from `definition`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// Whether it serves pushed content.
    // An earlier release does not say.
    #[schemars(with = "bool")]
    pub has_bucket: Option<bool>,
    /// It publishes the dashboard and the API, and is no site.
    #[serde(default)]
    pub is_dashboard: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ServiceList {
    pub services: Vec<ServiceStatus>,
}

/// The source of a service's current definition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ServiceSource {
    /// The node's own configuration.
    #[default]
    File,
    /// The mesh, at run time.
    Mesh,
}

/// The result of a change of a service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSet {
    pub name: String,
    /// The log entry, as `region/epoch/index`.
    pub id: String,
    /// It is absent if a concurrent change has won, or if the history could not be written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The reason why this node does not serve the new definition.
    pub problem: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApplyReport {
    pub dry_run: bool,
    /// In the order in which they are made.
    pub changes: Vec<AppliedChange>,
    pub unchanged: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AppliedChange {
    /// A service, or a list as rules name it: `$NAME`.
    pub name: String,
    /// `unstage` ends a staged change of a service whose current definition is the wanted one.
    #[schemars(extend("enum" = ["create", "change", "delete", "reset", "stage", "unstage"]))]
    pub action: String,
    /// The hunks of a unified diff. For a list, these are the first lines that it loses and gains.
    pub diff: String,
    /// The new version. A dry run and a staged change have none.
    pub version: Option<u64>,
    /// What becomes of one request for each of the first new or changed rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<RuleExample>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ServiceHistory {
    pub name: String,
    /// The newest first.
    pub versions: Vec<ServiceVersion>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ServiceVersion {
    /// Version 0 is the definition in this node's file.
    pub version: u64,
    /// RFC 3339. Version 0 has none.
    pub time: Option<String>,
    pub author: Author,
    pub action: VersionAction,
    /// The version that a rollback returned to.
    pub restores: Option<u64>,
    pub current: bool,
    /// The difference from the version before, in words. It is empty if either has no definition.
    #[serde(default)]
    pub summary: String,
    /// Only a token that may edit the service sees it. A definition from the file lacks its secrets, and a deletion has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ServiceDiff {
    pub name: String,
    pub from: String,
    pub to: String,
    /// The hunks of a unified diff. It is empty if the definitions are the same.
    pub diff: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VersionAction {
    /// The service was deleted.
    Delete,
    /// The service returned to each node's file.
    Reset,
    /// The service returned to an earlier version.
    Rollback,
    /// A staged change reached all nodes.
    Promote,
    /// This is version 0, the definition in the node's file.
    File,
    /// The service got a definition.
    #[default]
    #[serde(other)]
    Set,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StagedChange")]
pub struct StagedStatus {
    /// The name of the service.
    pub name: String,
    pub id: String,
    pub region: String,
    pub pop: String,
    pub author: Author,
    /// RFC 3339.
    pub started_at: String,
    /// The earliest time of its promotion. Without one, only a command promotes it.
    pub promote_at: Option<String>,
    pub state: StagedState,
    /// Why it waits, or why it ended.
    pub reason: Option<String>,
    /// The service's requests at this PoP in the ten minutes before.
    pub baseline: Outcomes,
    /// Its requests under the staged definition.
    pub observed: Outcomes,
    /// The live nodes of the PoP that do not answer or do not serve it.
    pub missing: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StagedState {
    /// The PoP serves the change.
    #[default]
    Running,
    /// The PoP serves the change and its time is up, but too little speaks for it.
    Waiting,
    /// All nodes serve the change.
    Promoted,
    /// The PoP's errors rose, and it returned to the service's current version.
    Undone,
    /// A command returned the PoP to the current version.
    Aborted,
    /// The service was changed or deleted meanwhile.
    Superseded,
}

impl StagedState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Promoted => "promoted",
            Self::Undone => "undone",
            Self::Aborted => "aborted",
            Self::Superseded => "superseded",
        }
    }
}
