//! The roles of people, as sets of scopes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::tokens::Scope;

/// Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "TeamRole")]
pub enum Role {
    View,
    Purge,
    Edit,
    Admin,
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

    /// Its scopes, as records have them.
    pub fn scope_names(self) -> Vec<String> {
        self.scopes().iter().map(|scope| scope.as_str().to_owned()).collect()
    }

    pub fn of(scopes: &[String]) -> Self {
        let mut roles = [Self::Admin, Self::Edit, Self::Purge].into_iter();
        roles.find(|role| role.scope_names() == scopes).unwrap_or(Self::View)
    }
}

#[cfg(test)]
mod tests {
    use starling_base::{
        records::Records,
        tokens::{released::IssuedTokens, sessions::Grant},
    };
    use starling_proto::purge::kinds::TOKEN;

    use super::*;

    #[tokio::test]
    async fn the_released_reader_refuses_an_invitation_and_skips_the_scope_of_editors() {
        let records = Records::in_memory();
        let session = r#""scopes":["purge","read","upload","edit"],"services":["shop"],"expires_ms":9"#;
        for (rest, scopes) in [("", Some(3)), (r#","accept_by_ms":7"#, None)] {
            let value = format!(r#"{{"blake3":"{}",{session}{rest}}}"#, blake3::hash(b""));
            records.set(TOKEN.name, "ann~1", Some(value.clone()), None).await.unwrap();
            let grant = Grant::of(&records.catalog(), "ann~1").unwrap();
            assert!(Role::of(&grant.scopes) == Role::Edit && grant.has_ended());
            assert_eq!(serde_json::to_string(&grant).unwrap(), value);
            let token = IssuedTokens::new(records.clone(), None).get("ann~1");
            assert_eq!(token.map(|token| token.scopes.len()), scopes);
        }
    }
}
