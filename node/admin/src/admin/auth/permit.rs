//! The rights of a request whose token was accepted.

use std::collections::BTreeSet;

use axum::extract::FromRequestParts;
use http::request::Parts;
use starling_base::tokens::{Scope, people::Issuer, person_of, sessions::Grant};
use starling_proto::{UnixMs, ticket::is_name};

use crate::admin::{ApiError, ServiceView, ServiceViews, dashboard_service::DASHBOARD, describe::Describe};

#[derive(Clone, Default)]
pub(crate) struct Permit {
    /// The name of the token. An open listener has none.
    pub holder: Option<String>,
    pub scopes: Vec<Scope>,
    /// The services that it is limited to.
    pub services: Option<Vec<String>>,
    pub expires_ms: Option<UnixMs>,
    /// The record of a session or of an editor's token.
    pub grant: Option<Grant>,
    /// The issuer of whatever this request issues.
    pub issuer: Issuer,
}

impl Permit {
    pub fn person(&self) -> Option<&str> {
        person_of(self.holder.as_deref()?)
    }

    pub fn is_admin(&self) -> bool {
        self.services.is_none() && self.scopes.contains(&Scope::Admin)
    }

    pub fn is_editor(&self) -> bool {
        self.scopes.contains(&Scope::Edit)
    }

    /// The dashboard's service and the rules for all services see everybody's tokens, so no editor has them.
    pub fn may_edit(&self, service: &str) -> bool {
        self.is_admin()
            || (self.is_editor() && self.covers(service) && is_name(service) && service != DASHBOARD)
    }

    /// Whether it has all of these scopes, for all of these services. An absent list stands for all services.
    pub fn includes(&self, scopes: &[Scope], services: Option<&[String]>) -> bool {
        let has_services =
            services.map_or(self.services.is_none(), |all| all.iter().all(|name| self.covers(name)));
        self.is_admin() || (has_services && scopes.iter().all(|scope| self.scopes.contains(scope)))
    }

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
        Err(ApiError::forbidden(message))
    }

    /// Fails for tokens that are limited to some services.
    pub fn demand_all(&self) -> Result<(), ApiError> {
        match self.services {
            None => Ok(()),
            Some(_) => Err(ApiError::forbidden("this token is limited to some services")),
        }
    }
}

/// The router has checked the token, unless the route is public or a vendor's.
impl<S: Sync> FromRequestParts<S> for Permit {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(|| ApiError::forbidden("this route checks no token"))
    }
}

impl Describe for Permit {}
