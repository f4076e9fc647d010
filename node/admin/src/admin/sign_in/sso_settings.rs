//! `/v1/sso`: the provider of single sign-on, and the roles of its groups.

use axum::Json;
use http::HeaderMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::tokens::{Scope, people::Format};
use starling_proto::purge::kinds::SSO;

use super::{ceremony, provider::ProviderClient};
use crate::admin::{
    Answer, Api, ApiError, JsonBody, audit, dashboard,
    levels::demand_level,
    people::{
        issued::{self, IssuedKind},
        records::json,
        sso::{GroupRole, KEY, Sso},
    },
    tokens::NewToken,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSso {
    /// The provider's issuer URL.
    issuer: String,
    client_id: String,
    /// If it is absent, the same issuer and client keep their secret. A public client has an empty one.
    client_secret: Option<String>,
    /// The claim that lists a person's groups. The default is `groups`.
    groups_claim: Option<String>,
    groups: Vec<GroupRole>,
}

#[derive(Serialize, JsonSchema)]
pub struct SsoStatus {
    /// It is absent while single sign-on is off.
    provider: Option<SsoProvider>,
    /// The address to register at the provider, if the dashboard is published.
    redirect_uri: Option<String>,
    warnings: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct SsoProvider {
    issuer: String,
    client_id: String,
    has_secret: bool,
    groups_claim: String,
    groups: Vec<GroupRole>,
}

pub async fn show(api: Api) -> Json<SsoStatus> {
    let provider = Sso::of(&api.state.records.catalog()).map(|sso| SsoProvider {
        issuer: sso.issuer,
        client_id: sso.client_id,
        has_secret: sso.client_secret.is_some(),
        groups_claim: sso.groups_claim,
        groups: sso.groups,
    });
    let named =
        provider.iter().flat_map(|provider| &provider.groups).flat_map(|row| row.services.iter().flatten());
    let unknown = named.filter(|name| api.state.service(name).is_none());
    let warnings =
        unknown.map(|name| format!("a group names the service {name:?}, which does not exist")).collect();
    Json(SsoStatus { provider, redirect_uri: dashboard::url(&api).map(|url| url + "/"), warnings })
}

pub async fn set(api: Api, headers: HeaderMap, JsonBody(new): JsonBody<NewSso>) -> Answer<Json<SsoStatus>> {
    new.check()?;
    ceremony::secret(&api)?;
    demand_level(&api.state, 3, "support single sign-on").await?;
    ProviderClient::discover(&new.issuer).await.map_err(|error| ApiError::field("issuer", error.message))?;
    // The caller may have lost the role meanwhile.
    let permit = api.authorizer.check(&headers, Scope::Admin)?;
    audit::note(None, format!("{}: {}", new.issuer, json(&new.groups)));

    let former = Sso::of(&api.state.records.catalog())
        .filter(|former| former.issuer == new.issuer && former.client_id == new.client_id);
    let sso = Sso {
        version: Format::V1,
        issuer: new.issuer,
        client_id: new.client_id,
        client_secret: new
            .client_secret
            .or_else(|| former?.client_secret)
            .filter(|secret| !secret.is_empty()),
        groups_claim: new.groups_claim.unwrap_or_else(|| "groups".to_owned()),
        groups: new.groups,
    };
    let id = api.state.records.set(SSO.name, KEY, Some(json(&sso)), None).await?;
    api.applied(issued::attribute(&api, &permit, IssuedKind::Sso, KEY).await?.unwrap_or(id)).await;
    Ok(show(api).await)
}

pub async fn delete(api: Api) -> Answer<Json<SsoStatus>> {
    api.applied(api.state.records.set(SSO.name, KEY, None, None).await?).await;
    Ok(show(api).await)
}

impl NewSso {
    fn check(&self) -> Answer<()> {
        if self.client_id.is_empty() {
            return Err(ApiError::field("client_id", "give the client id that the provider has assigned"));
        }
        if self.groups_claim.as_deref() == Some("") {
            return Err(ApiError::field("groups_claim", "give the name of a claim, such as groups"));
        }
        if self.groups.is_empty() || self.groups.iter().any(|row| row.group.is_empty()) {
            return Err(ApiError::field("groups", "give one or more groups, each with a name and a role"));
        }
        for GroupRole { group, role, services } in self.groups.iter().cloned() {
            let rights = NewToken { name: group, scopes: role.scope_names(), services, expires_in_ms: None };
            rights
                .check()
                .map_err(|error| ApiError::field("groups", format!("{}: {}", rights.name, error.message)))?;
        }
        Ok(())
    }
}
