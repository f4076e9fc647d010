//! The audit log: who purged or changed what.

use std::fmt;

use http::{HeaderMap, HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_proto::session::person_of;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AuditReport {
    /// The newest first. The last id is the `before` of the next page.
    pub entries: Vec<AuditEntry>,
    /// The nodes that did not answer. Other nodes may have copies of their entries.
    pub missing: Vec<String>,
}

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
    #[doc(hidden)]
    pub fn matches(&self, entry: &AuditEntry) -> bool {
        self.before.as_ref().is_none_or(|before| entry.id < *before)
            && self.since.as_ref().is_none_or(|since| entry.time >= *since)
            && (self.service.is_none() || self.service == entry.service)
            && (self.author.is_none() || [&entry.author.name, &entry.author.user].contains(&&self.author))
    }
}

fn default_limit() -> usize {
    100
}

/// A client names the person or account behind it in this field.
pub const USER_FIELD: HeaderName = HeaderName::from_static("starling-user");

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Author {
    pub kind: AuthorKind,
    /// The name of the person, token or node, or the address.
    pub name: Option<String>,
    /// The user that the client reported in `Starling-User`. Nothing verifies it.
    pub user: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthorKind {
    /// The holder of a token, or a person with a session.
    Token,
    /// A process on the machine of a node whose API needs no token.
    Local,
    /// A client in a service's `purge_from`.
    Address,
    /// A node, by itself.
    Node,
    /// The change came through an earlier release or from a backup.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Author {
    pub fn of_request(kind: AuthorKind, name: Option<String>, headers: &HeaderMap) -> Self {
        if let Some(person) = name.as_deref().and_then(person_of) {
            return Self { kind, name: Some(person.to_owned()), user: None };
        }
        let user = headers.get(USER_FIELD).and_then(|user| user.to_str().ok());
        Self { kind, name, user: user.filter(|user| Self::is_user(user)).map(str::to_owned) }
    }

    pub fn node(name: &str) -> Self {
        Self { kind: AuthorKind::Node, name: Some(name.to_owned()), user: None }
    }

    /// A user has no spaces or brackets, so it cannot pose as another kind of author in a listing.
    pub fn is_user(text: &str) -> bool {
        (1..=64).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@+".contains(&byte))
    }
}

impl fmt::Display for Author {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.as_deref().unwrap_or_default();
        match self.kind {
            AuthorKind::Token => write!(out, "token {name}"),
            AuthorKind::Local => write!(out, "local"),
            AuthorKind::Address => write!(out, "address {name}"),
            AuthorKind::Node => write!(out, "node {name}"),
            AuthorKind::Unknown => write!(out, "unknown"),
        }?;
        let Some(user) = &self.user else { return Ok(()) };
        write!(out, " (reported as {user})")
    }
}
