//! The released forms of tokens, whose `Scope` has no `Edit`. They skip that scope, as they skip those of later releases.

use std::sync::Arc;

use http::HeaderMap;
use starling_proto::{UnixMs, purge::EntryId};

use super::{IssueError, Refusal, TokenSecret, bearer};
use crate::{
    records::{CommitError, Records},
    secret::ClusterSecret,
};

/// What a token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Purge and warm.
    Purge,
    /// Status, services and metrics.
    Read,
    /// Upload and delete the files of a service.
    Upload,
    /// Everything, drain among it.
    Admin,
}

impl Scope {
    pub const ALL: [Self; 4] = [Self::Purge, Self::Read, Self::Upload, Self::Admin];

    /// The scope called `text`.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.as_str() == text)
    }

    /// Its name in the configuration.
    pub fn as_str(self) -> &'static str {
        super::Scope::from(self).as_str()
    }
}

impl From<Scope> for super::Scope {
    fn from(scope: Scope) -> Self {
        match scope {
            Scope::Purge => Self::Purge,
            Scope::Read => Self::Read,
            Scope::Upload => Self::Upload,
            Scope::Admin => Self::Admin,
        }
    }
}

/// One token, as its operator set it.
#[derive(Clone, Debug)]
pub struct Token {
    /// Logs show this instead of the token.
    pub name: String,
    /// BLAKE3 of the token; comparing hashes takes constant time.
    pub hash: blake3::Hash,
    pub scopes: Vec<Scope>,
    /// The services it is limited to; all when absent.
    pub services: Option<Vec<String>>,
    /// The token itself; absent when its operator gave the hash alone.
    pub secret: Option<TokenSecret>,
    /// From this time on, by the clock of the machine, it is refused.
    pub expires_ms: Option<UnixMs>,
}

impl Token {
    pub fn is_expired(&self) -> bool {
        super::Token::from(self.clone()).is_expired()
    }

    /// Whether it may be used for `service`.
    pub fn covers(&self, service: &str) -> bool {
        super::Token::from(self.clone()).covers(service)
    }

    fn shared(token: Arc<super::Token>) -> Arc<Self> {
        Arc::new(Arc::unwrap_or_clone(token).into())
    }
}

impl From<Token> for super::Token {
    fn from(Token { name, hash, scopes, services, secret, expires_ms }: Token) -> Self {
        let scopes = scopes.into_iter().map(Into::into).collect();
        Self { name, hash, scopes, services, secret, expires_ms }
    }
}

impl From<super::Token> for Token {
    fn from(super::Token { name, hash, scopes, services, secret, expires_ms }: super::Token) -> Self {
        let scopes = scopes.iter().filter_map(|scope| Scope::parse(scope.as_str())).collect();
        Self { name, hash, scopes, services, secret, expires_ms }
    }
}

/// All tokens of a node.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    current: super::Tokens,
    /// The parts of `current`, for the methods that lend them.
    configured: Vec<Arc<Token>>,
    issued: Option<IssuedTokens>,
}

impl Tokens {
    /// These tokens; none means that nobody is authorised by token.
    pub fn new(tokens: Vec<Token>) -> Self {
        super::Tokens::new(tokens.into_iter().map(Into::into).collect()).into()
    }

    /// Adds the tokens that are issued at run time.
    pub fn and(self, issued: IssuedTokens) -> Self {
        self.current.and(issued.0).into()
    }

    /// The tokens of the node's file.
    pub fn configured(&self) -> &[Arc<Token>] {
        &self.configured
    }

    /// The tokens that are issued at run time.
    pub fn issued(&self) -> Option<&IssuedTokens> {
        self.issued.as_ref()
    }

    /// The token that a request presents, if it allows `scope`. Ask [`Token::covers`] for the service.
    pub fn authorise(&self, headers: &HeaderMap, scope: Scope) -> Result<Arc<Token>, Refusal> {
        self.authorise_presented(bearer(headers), scope)
    }

    /// Checks a token that arrived in another header than `Authorization`.
    pub fn authorise_presented(&self, presented: Option<&[u8]>, scope: Scope) -> Result<Arc<Token>, Refusal> {
        self.current.authorise_presented(presented, scope.into()).map(Token::shared)
    }

    /// The token called `name`, if it made the signature and allows `scope`.
    pub fn authorise_signed(
        &self,
        name: &str,
        is_signed_with: impl Fn(&[u8]) -> bool,
        scope: Scope,
    ) -> Result<Arc<Token>, Refusal> {
        self.current.authorise_signed(name, is_signed_with, scope.into()).map(Token::shared)
    }

    /// The token that allows a `PURGE` of this service on a client listener.
    pub fn authorise_purge(&self, headers: &HeaderMap, service: &str) -> Option<Arc<Token>> {
        self.current.authorise_purge(headers, service).map(Token::shared)
    }
}

impl From<Tokens> for super::Tokens {
    fn from(tokens: Tokens) -> Self {
        tokens.current
    }
}

impl From<super::Tokens> for Tokens {
    fn from(current: super::Tokens) -> Self {
        let configured = current.configured().iter().cloned().map(Token::shared).collect();
        let issued = current.issued().cloned().map(IssuedTokens);
        Self { current, configured, issued }
    }
}

/// A cheap handle to the issued tokens of the mesh.
#[derive(Clone, Debug)]
pub struct IssuedTokens(super::IssuedTokens);

impl IssuedTokens {
    /// Without a secret, tokens are stored as hashes only and cannot sign.
    pub fn new(records: Records, secret: Option<ClusterSecret>) -> Self {
        Self(super::IssuedTokens::new(records, secret))
    }

    /// Issues a token. Returns its text, and the entry that brings it to all nodes.
    pub async fn issue(
        &self,
        name: &str,
        scopes: &[Scope],
        services: Option<Vec<String>>,
    ) -> Result<(String, EntryId), IssueError> {
        self.issue_until(name, scopes, services, None).await
    }

    /// Issues a token that may expire. It replaces an expired token of this name.
    pub async fn issue_until(
        &self,
        name: &str,
        scopes: &[Scope],
        services: Option<Vec<String>>,
        expires_ms: Option<UnixMs>,
    ) -> Result<(String, EntryId), IssueError> {
        let scopes: Vec<super::Scope> = scopes.iter().copied().map(Into::into).collect();
        self.0.issue_until(name, &scopes, services, expires_ms).await
    }

    /// Seals the tokens anew that were sealed with `former`.
    pub async fn reseal(&self, former: &ClusterSecret) -> Result<(), CommitError> {
        self.0.reseal(former).await
    }

    pub async fn revoke(&self, name: &str) -> Result<EntryId, CommitError> {
        self.0.revoke(name).await
    }

    /// The token of this name, unless it is revoked. It may have expired.
    pub fn get(&self, name: &str) -> Option<Arc<Token>> {
        self.0.get(name).map(Token::shared)
    }

    /// Whether a token of this name was issued, even if it is revoked.
    pub fn was_issued(&self, name: &str) -> bool {
        self.0.was_issued(name)
    }

    /// All tokens that are not revoked, with the times at which they were issued, in no order.
    pub fn list(&self) -> Vec<(Token, UnixMs)> {
        self.0.list().into_iter().map(|(token, at_ms)| (token.into(), at_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_editor_keeps_all_scopes_but_edit() {
        let issued = IssuedTokens::new(Records::in_memory(), None);
        let scopes = [crate::tokens::Scope::Read, crate::tokens::Scope::Edit];
        let (text, _) = issued.0.issue_until("ann", &scopes, None, None).await.unwrap();
        let tokens = Tokens::default().and(issued);
        let token = tokens.authorise_presented(Some(text.as_bytes()), Scope::Read).unwrap();
        assert_eq!(token.scopes, [Scope::Read]);
        let refusal = tokens.authorise_presented(Some(text.as_bytes()), Scope::Admin).err();
        assert_eq!(refusal, Some(Refusal::Scope));
    }
}
