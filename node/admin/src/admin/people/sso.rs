//! The record of the provider of single sign-on.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::tokens::people::Format;
use starling_proto::purge::{Catalog, kinds::SSO};
use starling_signin::oidc::Client;

use crate::admin::auth::role::Role;

pub const KEY: &str = "provider";

#[derive(Serialize, Deserialize)]
pub struct Sso {
    pub version: Format,
    pub issuer: String,
    pub client_id: String,
    pub client_secret: Option<String>,
    pub groups_claim: String,
    pub groups: Vec<GroupRole>,
}

/// The role that the members of a group get.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRole {
    pub group: String,
    pub role: Role,
    /// All if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<String>>,
}

impl Sso {
    pub fn of(catalog: &Catalog) -> Option<Self> {
        serde_json::from_str(catalog.value(SSO.name, KEY)?).ok()
    }

    pub fn client(&self) -> Client<'_> {
        Client { id: &self.client_id, secret: self.client_secret.as_deref() }
    }
}
