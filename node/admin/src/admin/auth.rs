//! Authentication and authorisation for the API.
//!
//! If the node's file has tokens, a request needs one with the right scope. Otherwise the listener is on loopback and
//! open, and any web page in a local browser can reach it. To stop DNS rebinding, such a request must name the listener
//! by an IP address, `localhost` or a configured name. Cross-origin requests are always refused.
//!
//! A proxy on this machine connects from loopback on behalf of anybody, so the listener is not open to its requests.

use std::{collections::BTreeSet, sync::Arc};

use http::{HeaderMap, StatusCode, header};
use starling_base::{
    handler::PROXY_FIELDS,
    tokens::{PREFIX, Refusal, Scope, Token, Tokens},
};
use starling_proto::Authority;

use super::{ApiError, ServiceView, ServiceViews, Settings, audit};

#[derive(Clone, Debug)]
pub(super) struct Authorizer {
    pub tokens: Tokens,
    hosts: Vec<String>,
}

/// The rights of an authorised request.
#[derive(Clone, Debug)]
pub(super) struct Permit {
    /// The name of the token. An open listener has none.
    pub holder: Option<String>,
    /// The services that it is limited to.
    pub services: Option<Vec<String>>,
}

impl Authorizer {
    pub fn new(settings: &Settings, tokens: Tokens) -> Self {
        Self { tokens, hosts: settings.hosts.clone() }
    }

    pub fn check(&self, headers: &HeaderMap, scope: Scope) -> Result<Permit, ApiError> {
        self.check_any(headers, &[scope])
    }

    /// Any of `scopes` will do.
    pub fn check_any(&self, headers: &HeaderMap, scopes: &[Scope]) -> Result<Permit, ApiError> {
        self.admit(headers, scopes, |scope| self.tokens.authorise(headers, scope))
    }

    /// Checks a token that arrived in another header than `Authorization`.
    pub fn check_presented(
        &self,
        headers: &HeaderMap,
        scopes: &[Scope],
        token: Option<&[u8]>,
    ) -> Result<Permit, ApiError> {
        self.admit(headers, scopes, |scope| self.tokens.authorise_presented(token, scope))
    }

    /// Checks a request that is signed with the token called `name`.
    pub fn check_signed(
        &self,
        headers: &HeaderMap,
        scope: Scope,
        name: &str,
        is_signed_with: impl Fn(&[u8]) -> bool,
    ) -> Result<Permit, ApiError> {
        self.admit(headers, &[scope], |scope| self.tokens.authorise_signed(name, &is_signed_with, scope))
    }

    /// Whether a request needs no token. Issuing a token never closes an open listener, which would lock out its operator. But a
    /// request that uses an issued token is held to it, so that scopes and revocations act alike on all listeners.
    pub fn is_open(&self, headers: &HeaderMap) -> bool {
        let is_issued = |value: &str| {
            // SigV4 and EdgeGrid carry the name of the token.
            let signer = ["Credential=", "client_token="].iter().find_map(|label| value.split_once(label));
            match signer.and_then(|(_, rest)| rest.split(['/', ';']).next()) {
                Some(name) => self.tokens.issued().is_some_and(|issued| issued.was_issued(name)),
                None => value.split(' ').any(|word| word.starts_with(PREFIX)),
            }
        };
        let credentials = ["authorization", "x-auth-key", "fastly-key"].into_iter();
        self.tokens.configured().is_empty()
            && !is_proxied(headers)
            && !credentials.filter_map(|name| headers.get(name)?.to_str().ok()).any(is_issued)
    }

    fn admit(
        &self,
        headers: &HeaderMap,
        scopes: &[Scope],
        authorise: impl Fn(Scope) -> Result<Arc<Token>, Refusal>,
    ) -> Result<Permit, ApiError> {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("");
        if let Some(origin) = headers.get(header::ORIGIN) {
            let same = origin.to_str().ok().and_then(|o| o.split_once("://")).is_some_and(|(_, o)| o == host);
            if !same {
                let message = "the request comes from a web page of another origin";
                return Err(ApiError::new(StatusCode::FORBIDDEN, "foreign-origin", message));
            }
        }
        if self.is_open(headers) {
            if !self.is_own_host(host) {
                let message = format!("the host {host:?} is not one of `admin.hosts`");
                return Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, "foreign-host", message));
            }
            audit::identify(None, headers);
            return Ok(Permit { holder: None, services: None });
        }
        let asked = scopes.iter().map(|scope| (scope, authorise(*scope)));
        let (scope, token) =
            asked.reduce(|one, other| if one.1.is_ok() { one } else { other }).expect("a scope");
        let token = token.map_err(|refusal| {
            let (status, code) = match refusal {
                Refusal::Missing if self.tokens.configured().is_empty() && is_proxied(headers) => {
                    let message = "a request through a proxy, or in HTTP/1.0, needs a token: run `starling tokens create` on the node";
                    return ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", message);
                }
                Refusal::Missing | Refusal::Unknown => (StatusCode::UNAUTHORIZED, "unauthorized"),
                Refusal::Scope => {
                    let names: Vec<_> = scopes.iter().map(|scope| format!("`{}`", scope.as_str())).collect();
                    let message = format!("this token does not hold the scope {}", names.join(" or "));
                    return ApiError::new(StatusCode::FORBIDDEN, "forbidden", message);
                }
                Refusal::Expired(_) => (StatusCode::UNAUTHORIZED, "expired"),
                Refusal::Signer => (StatusCode::UNAUTHORIZED, "signer"),
                Refusal::Signature => (StatusCode::UNAUTHORIZED, "signature"),
            };
            ApiError::new(status, code, refusal.to_string())
        })?;
        tracing::debug!(token = token.name, scope = scope.as_str(), "an admin request was authorised");
        audit::identify(Some(&token.name), headers);
        Ok(Permit { holder: Some(token.name.clone()), services: token.services.clone() })
    }

    fn is_own_host(&self, host: &str) -> bool {
        let name = Authority::split(host).unbracketed_host().to_ascii_lowercase();
        name == "localhost" || name.parse::<std::net::IpAddr>().is_ok() || self.hosts.contains(&name)
    }
}

fn is_proxied(headers: &HeaderMap) -> bool {
    PROXY_FIELDS.iter().any(|name| headers.contains_key(*name))
}

impl Permit {
    pub fn covers(&self, service: &str) -> bool {
        self.services.as_ref().is_none_or(|services| services.iter().any(|name| name == service))
    }

    /// The services that the permit covers, sorted by name.
    pub fn covered<'a>(&self, services: &'a ServiceViews) -> Vec<&'a ServiceView> {
        match &self.services {
            None => services.sorted().collect(),
            Some(names) => {
                BTreeSet::from_iter(names).into_iter().filter_map(|name| services.get(name)).collect()
            }
        }
    }

    pub fn services(&self) -> Option<BTreeSet<String>> {
        self.services.as_ref().map(|names| names.iter().cloned().collect())
    }

    /// Fails unless the permit covers `service`.
    pub fn demand(&self, service: &str) -> Result<(), ApiError> {
        if self.covers(service) {
            return Ok(());
        }
        let message = format!("this token is not for the service {service:?}");
        Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", message))
    }

    /// Fails for tokens that are limited to some services.
    pub fn demand_all(&self) -> Result<(), ApiError> {
        match self.services {
            None => Ok(()),
            Some(_) => Err(ApiError::new(
                StatusCode::FORBIDDEN,
                "forbidden",
                "this token is limited to some services",
            )),
        }
    }
}
