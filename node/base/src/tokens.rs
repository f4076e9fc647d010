//! Bearer tokens with scopes, for the admin API and for `PURGE` on client listeners.
//!
//! A presented token is hashed and compared with every hash in constant time, so timing reveals neither content nor
//! position. Plaintext tokens are kept only to verify signatures. A token configured by its hash has no plaintext here.
//!
//! Tokens come from the node's file, or are issued at run time for the whole mesh ([`IssuedTokens`]).

mod author;
mod issued;
pub mod people;
pub mod released;
pub mod sessions;

use std::{fmt, sync::Arc, time::Duration};

use http::{HeaderMap, header::AUTHORIZATION};
use starling_proto::UnixMs;
pub use starling_proto::session::{SESSION_SEPARATOR, person_of};

pub use self::{
    author::{Author, AuthorError},
    issued::{IssueError, IssuedTokens, PREFIX},
};
use crate::{
    access_log::timestamp,
    clock::unix_ms,
    simulation::{InjectedBug, has_bug},
    trust::Trust,
};

/// A request with an issued token waits this long for its node to catch up with the mesh. It outlasts the 10 seconds for which
/// a starting node looks for peers, after which one that has found none goes by what it last knew (guarantee P4).
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(12);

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

/// A plaintext token. Logs never show it.
#[derive(Clone)]
pub struct TokenSecret(String);

impl TokenSecret {
    pub fn new(token: impl Into<String>) -> Self {
        Self(token.into())
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret")
    }
}

/// What a token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Purge and warm.
    Purge,
    /// Status, services and metrics.
    Read,
    /// Upload and delete the files of a service.
    Upload,
    /// Change the definition, the functions and the exclusions of a service.
    Edit,
    /// Everything, drain among it.
    Admin,
}

impl Scope {
    pub const ALL: [Self; 5] = [Self::Purge, Self::Read, Self::Upload, Self::Edit, Self::Admin];
    /// The scopes that a node's file can give a token. Every editor holds some of them too.
    pub const OF_FILE: [Self; 4] = [Self::Purge, Self::Read, Self::Upload, Self::Admin];

    /// The scope called `text`.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.as_str() == text)
    }

    /// Its name in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Purge => "purge",
            Self::Read => "read",
            Self::Upload => "upload",
            Self::Edit => "edit",
            Self::Admin => "admin",
        }
    }
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// 401: no token.
    #[error("a token is needed: Authorization: Bearer TOKEN")]
    Missing,
    /// 401: the token is unknown.
    #[error("this token is not known here")]
    Unknown,
    /// 403: the token lacks the permission.
    #[error("this token does not hold the scope for it")]
    Scope,
    /// 401: the signer is unknown.
    #[error(
        "no token of this name can sign: the id is the name of a token, and `starling tokens` shows which ones can"
    )]
    Signer,
    /// 401: the signature does not match.
    #[error("the signature does not match: another token made it, or something was changed on the way")]
    Signature,
    /// 401: the token has expired.
    #[error("this token expired at {}", timestamp(*.0))]
    Expired(UnixMs),
}

/// All tokens of a node.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    configured: Vec<Arc<Token>>,
    issued: Option<IssuedTokens>,
    /// Without it, the issued tokens always count as current.
    trust: Option<Trust>,
}

impl Tokens {
    /// These tokens; none means that nobody is authorised by token.
    pub fn new(tokens: Vec<Token>) -> Self {
        Self { configured: tokens.into_iter().map(Arc::new).collect(), ..Self::default() }
    }

    /// Adds the tokens that are issued at run time.
    pub fn and(self, issued: IssuedTokens) -> Self {
        Self { issued: Some(issued), ..self }
    }

    /// Accepts issued tokens only while the node has caught up, since it may otherwise lack a revocation (guarantee P19).
    pub fn trusting(self, trust: Trust) -> Self {
        Self { trust: (!has_bug(InjectedBug::TokensAreAlwaysTrusted)).then_some(trust), ..self }
    }

    /// Whether the node knows which tokens are issued and revoked. If not, it refuses them all as unknown.
    pub fn is_current(&self) -> bool {
        self.trust.as_ref().is_none_or(Trust::is_caught_up)
    }

    /// Waits for [`Self::is_current`], for `limit` at most.
    pub async fn wait_until_current(&self, limit: Duration) -> bool {
        match &self.trust {
            Some(trust) if !trust.is_caught_up() => trust.wait_until_caught_up(limit).await,
            _ => true,
        }
    }

    /// Whether a token comes from the node's file.
    pub fn is_configured(&self, token: &Arc<Token>) -> bool {
        self.configured.iter().any(|own| Arc::ptr_eq(own, token))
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
    pub fn authorise_presented(&self, presented: Option<&[u8]>, scope: Scope) -> Result<Arc<Token>, Refusal> {
        let presented = presented.ok_or(Refusal::Missing)?;
        let hash = blake3::hash(presented);
        let token = self
            .configured
            .iter()
            .fold(None, |found, token| if token.hash == hash { Some(token) } else { found });
        let token = token
            .cloned()
            .or_else(|| self.current_issued()?.named_in(presented).filter(|token| token.hash == hash));
        token.ok_or(Refusal::Unknown)?.allowing(scope)
    }

    /// The token called `name`, if it made the signature and allows `scope`. Tokens may share a name during rotation.
    pub fn authorise_signed(
        &self,
        name: &str,
        is_signed_with: impl Fn(&[u8]) -> bool,
        scope: Scope,
    ) -> Result<Arc<Token>, Refusal> {
        let mut refusal = Refusal::Signer;
        let issued = self.current_issued().and_then(|issued| issued.get(name));
        for token in self.configured.iter().filter(|token| token.name == name).cloned().chain(issued) {
            let Some(TokenSecret(secret)) = &token.secret else { continue };
            if is_signed_with(secret.as_bytes()) {
                return token.allowing(scope);
            }
            refusal = Refusal::Signature;
        }
        Err(refusal)
    }

    /// The token that allows a `PURGE` of this service on a client listener. Fastly's clients send it in a field of their own.
    pub fn authorise_purge(&self, headers: &HeaderMap, service: &str) -> Option<Arc<Token>> {
        let presented = headers.get("fastly-key").map(|key| key.as_bytes()).or_else(|| bearer(headers));
        self.authorise_presented(presented, Scope::Purge).ok().filter(|token| token.covers(service))
    }

    fn current_issued(&self) -> Option<&IssuedTokens> {
        self.issued().filter(|_| self.is_current())
    }
}

impl Token {
    fn allowing(self: Arc<Self>, scope: Scope) -> Result<Arc<Self>, Refusal> {
        if let Some(expires_ms) = self.expires_ms.filter(|_| self.is_expired()) {
            return Err(Refusal::Expired(expires_ms));
        }
        if self.holds(scope) { Ok(self) } else { Err(Refusal::Scope) }
    }

    fn holds(&self, scope: Scope) -> bool {
        self.scopes.contains(&scope) || self.scopes.contains(&Scope::Admin)
    }

    pub fn is_expired(&self) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= unix_ms())
    }

    /// Whether it may be used for `service`.
    pub fn covers(&self, service: &str) -> bool {
        self.services.as_ref().is_none_or(|services| services.iter().any(|name| name == service))
    }
}

/// RFC 6750 section 2.1; the scheme's name is not case-sensitive (RFC 9110 section 11.1).
pub fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (value, None) = (values.next()?.as_bytes(), values.next()) else { return None };
    let (scheme, token) = value.split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii()).filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens() -> Tokens {
        let token = |name: &str, scopes: &[Scope], services: Option<&str>| Token {
            name: name.to_owned(),
            hash: blake3::hash(format!("secret-of-{name}").as_bytes()),
            scopes: scopes.to_vec(),
            services: services.map(|s| vec![s.to_owned()]),
            secret: (name != "ci").then(|| TokenSecret::new(format!("secret-of-{name}"))),
            expires_ms: None,
        };
        Tokens::new(vec![token("ci", &[Scope::Purge], Some("shop")), token("root", &[Scope::Admin], None)])
    }

    fn headers(value: &str) -> HeaderMap {
        HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())])
    }

    #[test]
    fn a_token_allows_its_scopes_and_admin_allows_all() {
        let tokens = tokens();
        let ci = headers("Bearer secret-of-ci");
        assert_eq!(tokens.authorise_presented(bearer(&ci), Scope::Purge).unwrap().name, "ci");
        assert_eq!(tokens.authorise_presented(bearer(&ci), Scope::Read).err(), Some(Refusal::Scope));
        assert!(tokens.authorise_presented(bearer(&headers("bearer secret-of-root")), Scope::Read).is_ok());
        assert!(tokens.authorise_presented(bearer(&ci), Scope::Purge).unwrap().covers("shop"));
        assert!(!tokens.authorise_presented(bearer(&ci), Scope::Purge).unwrap().covers("blog"));
    }

    #[test]
    fn a_signer_is_identified_by_name_and_secret() {
        let tokens = tokens();
        let signed = |name: &str, with: &str| {
            let holder = tokens.authorise_signed(name, |secret| secret == with.as_bytes(), Scope::Purge);
            holder.map(|token| token.name.clone())
        };
        assert_eq!(signed("root", "secret-of-root"), Ok("root".to_owned()));
        assert_eq!(signed("root", "secret-of-ci"), Err(Refusal::Signature));
        assert_eq!(signed("ci", "secret-of-ci"), Err(Refusal::Signer), "of this one the hash alone is known");
        assert_eq!(signed("nobody", "secret-of-root"), Err(Refusal::Signer));
        assert!(!format!("{tokens:?}").contains("secret-of"));
    }

    #[test]
    fn no_token_a_wrong_one_and_two_are_refused() {
        let tokens = tokens();
        assert_eq!(
            tokens.authorise_presented(bearer(&HeaderMap::new()), Scope::Read).err(),
            Some(Refusal::Missing)
        );
        assert_eq!(
            tokens.authorise_presented(bearer(&headers("Basic abc")), Scope::Read).err(),
            Some(Refusal::Missing)
        );
        assert_eq!(
            tokens.authorise_presented(bearer(&headers("Bearer secret-of-roo")), Scope::Read).err(),
            Some(Refusal::Unknown)
        );
        let mut two = headers("Bearer secret-of-root");
        two.append(AUTHORIZATION, "Bearer secret-of-ci".parse().unwrap());
        assert_eq!(tokens.authorise_presented(bearer(&two), Scope::Read).err(), Some(Refusal::Missing));
    }
}
