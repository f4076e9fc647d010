//! Who made a change.

use std::fmt;

use http::{HeaderMap, HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::tokens::person_of;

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
