//! An entry of the audit log, and the filter of a query.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::author::Author;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// Ids sort by time.
    pub id: String,
    /// The end of the request (RFC 3339).
    pub time: String,
    /// The node that took the request.
    pub node: String,
    pub kind: AuditKind,
    pub author: Author,
    /// For a route of this API, its `operationId`.
    pub action: String,
    /// The path of the request, without its query.
    pub target: String,
    pub service: Option<String>,
    /// The selectors of a purge, the version of a service, or a reason.
    pub detail: Option<String>,
    /// The status of the response. Without one the client left, and the outcome is unknown.
    pub status: Option<u16>,
}

/// Each kind has its own room, so purges and uploads never displace changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuditKind {
    #[default]
    Change,
    Purge,
    Upload,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AuditFilter {
    /// The most entries to return.
    #[serde(default = "default_limit")]
    #[schemars(range(min = 1, max = AuditFilter::LIMIT_MAX))]
    pub limit: usize,
    /// Only entries before the one with this id.
    pub before: Option<String>,
    /// Only entries from this date or time (RFC 3339) on.
    pub since: Option<String>,
    /// Only entries about this service.
    pub service: Option<String>,
    /// Only entries of this token, user, node or address.
    pub author: Option<String>,
    /// Only entries of this kind.
    pub kind: Option<AuditKind>,
}

impl AuditKind {
    pub const ALL: [Self; 3] = [Self::Change, Self::Purge, Self::Upload];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Purge => "purge",
            Self::Upload => "upload",
        }
    }
}

impl AuditFilter {
    pub const LIMIT_MAX: usize = 1_000;

    /// `since` must be written as the entries' times are.
    pub(super) fn matches(&self, entry: &AuditEntry) -> bool {
        self.before.as_ref().is_none_or(|before| entry.id < *before)
            && self.since.as_ref().is_none_or(|since| entry.time >= *since)
            && (self.service.is_none() || self.service == entry.service)
            && (self.author.is_none() || [&entry.author.name, &entry.author.user].contains(&&self.author))
    }
}

fn default_limit() -> usize {
    100
}
