//! What sessions, invitations and editors add to the record of an issued token.
//!
//! A session is the token `PERSON~NUMBER`. Its invitation is the same record with one more member, for which every release refuses
//! it as a token. Accepting it replaces the record, so the log that orders changes lets only one attempt win. Numbers are reused,
//! so a person cannot fill the catalog.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{
    clock::unix_ms,
    tokens::{PREFIX, Scope},
};
use starling_proto::{
    UnixMs,
    purge::{Catalog, kinds::TOKEN},
};

/// Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "TeamRole")]
pub enum Role {
    View,
    Purge,
    Edit,
    Admin,
}

/// A token that cannot sign.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    blake3: String,
    /// They stay texts, since a later release may have written others.
    pub scopes: Vec<String>,
    pub services: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<UnixMs>,
    /// An invitation must be accepted before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_by_ms: Option<UnixMs>,
}

impl Role {
    pub fn scopes(self) -> &'static [Scope] {
        match self {
            Self::View => &[Scope::Read],
            Self::Purge => &[Scope::Purge, Scope::Read],
            Self::Edit => &[Scope::Purge, Scope::Read, Scope::Upload, Scope::Edit],
            Self::Admin => &[Scope::Admin],
        }
    }
}

impl Grant {
    pub fn new(role: Role, services: Option<Vec<String>>, expires_ms: Option<UnixMs>) -> Self {
        let scopes = role.scopes().iter().map(|scope| scope.as_str().to_owned()).collect();
        Self { scopes, services, expires_ms, ..Self::default() }
    }

    pub fn of(catalog: &Catalog, name: &str) -> Option<Self> {
        serde_json::from_str(catalog.value(TOKEN.name, name)?).ok()
    }

    /// The grant of this name, unless another secret has taken the name.
    pub fn with_hash(catalog: &Catalog, name: &str, hash: blake3::Hash) -> Option<Self> {
        Self::of(catalog, name)
            .filter(|grant| blake3::Hash::from_hex(&grant.blake3).is_ok_and(|own| own == hash))
    }

    pub fn role(&self) -> Role {
        let mut roles = [Role::Admin, Role::Edit, Role::Purge].into_iter();
        roles
            .find(|role| self.scopes.iter().eq(role.scopes().iter().map(|scope| scope.as_str())))
            .unwrap_or(Role::View)
    }

    pub fn end_ms(&self) -> Option<UnixMs> {
        self.accept_by_ms.into_iter().chain(self.expires_ms).min()
    }

    pub fn has_ended(&self) -> bool {
        self.end_ms().is_some_and(|end_ms| end_ms <= unix_ms())
    }

    /// Returns a new secret, and the value of its record.
    pub fn mint(&self, name: &str) -> (String, String) {
        let secret = format!("{PREFIX}{name}_{}", hex::encode(rand::random::<[u8; 24]>()));
        let grant = Self { blake3: blake3::hash(secret.as_bytes()).to_string(), ..self.clone() };
        (secret, serde_json::to_string(&grant).expect("strings and lists are JSON"))
    }
}

#[cfg(test)]
mod tests {
    use starling_base::{records::Records, tokens::released::IssuedTokens};

    use super::*;

    #[tokio::test]
    async fn the_released_reader_refuses_an_invitation_and_skips_the_scope_of_editors() {
        let records = Records::in_memory();
        let session = r#""scopes":["purge","read","upload","edit"],"services":["shop"],"expires_ms":9"#;
        for (rest, scopes) in [("", Some(3)), (r#","accept_by_ms":7"#, None)] {
            let value = format!(r#"{{"blake3":"{}",{session}{rest}}}"#, blake3::hash(b""));
            records.set(TOKEN.name, "ann~1", Some(value.clone()), None).await.unwrap();
            let grant = Grant::of(&records.catalog(), "ann~1").unwrap();
            assert!(grant.role() == Role::Edit && grant.has_ended());
            assert_eq!(serde_json::to_string(&grant).unwrap(), value);
            let token = IssuedTokens::new(records.clone(), None).get("ann~1");
            assert_eq!(token.map(|token| token.scopes.len()), scopes);
        }
    }
}
