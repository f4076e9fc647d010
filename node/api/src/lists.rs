//! The lists that rules read.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ListsReport {
    /// It includes the empty lists that rules name.
    pub lists: Vec<ListStatus>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "List")]
pub struct ListStatus {
    pub name: String,
    pub entries: usize,
    /// So many of the entries are redirects.
    #[serde(default)]
    pub redirects: usize,
    /// The URLs that it follows, without their queries.
    pub urls: Vec<String>,
    /// The time of their last fetch (RFC 3339).
    pub fetched_at: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ListEntries {
    pub entries: Vec<ListEntry>,
    /// The number before `limit` was applied.
    pub total: usize,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ListEntry {
    pub entry: String,
    /// `file`, `command`, `limit` or `url`.
    pub source: String,
    /// RFC 3339.
    pub expires_at: Option<String>,
}

/// The result of a change of a list.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ListChange {
    pub name: String,
    /// The number of its entries now.
    pub entries: usize,
    /// The last log entry, as `region/epoch/index`. There is none if nothing changed.
    pub id: Option<String>,
    /// Whether every node that is neither dead nor lagging has applied it.
    pub complete: bool,
    pub missing: Vec<String>,
}
