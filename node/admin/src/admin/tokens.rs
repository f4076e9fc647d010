//! `/v1/tokens`: lists tokens, and issues and revokes them for the whole mesh.

use axum::{Json, extract::Path};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{
    access_log::timestamp,
    clock::unix_ms,
    tokens::{IssueError, IssuedTokens, Scope, Token, person_of, sessions::Grant},
};
use starling_proto::{
    UnixMs,
    purge::{Catalog, EntryId, kinds::TOKEN},
    ticket::is_name,
};

use super::{Answer, Api, ApiError, JsonBody, Permit, ServiceSource, audit, auth::role::Role};

const SERVICES_MAX: usize = 1_000;
const LIFETIME_MS_MAX: u64 = 100 * 365 * 86_400_000;

/// A token, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Token")]
pub struct TokenStatus {
    /// Its name, which is also its access key id.
    pub name: String,
    #[schemars(extend("items" = { "type": "string", "enum": Scope::ALL.map(Scope::as_str) }))]
    pub scopes: Vec<String>,
    /// The services that it is limited to; all if absent.
    pub services: Option<Vec<String>>,
    pub source: ServiceSource,
    /// The time of issue (RFC 3339). A token of the file has none.
    pub created_at: Option<String>,
    /// Whether the token works with SigV4 and EdgeGrid at this node.
    pub can_sign: bool,
    /// The time from which it is refused (RFC 3339).
    pub expires_at: Option<String>,
    #[serde(default)]
    pub expired: bool,
}

/// The result of issuing or revoking a token.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TokenChange {
    /// The name is also the access key id.
    pub name: String,
    /// A new token. No other answer contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Whether a new token can sign. An editor's never can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub can_sign: Option<bool>,
    /// The time from which a new token is refused (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Warnings about a request that is valid but probably unintended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The log entry, as `region/epoch/index`. `/v1/purge/{id}` has its receipt.
    pub id: String,
    /// Whether every node that is neither dead nor lagging has applied it.
    pub complete: bool,
    /// The nodes that have not applied it.
    pub missing: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewToken {
    /// The name is also the access key id.
    pub name: String,
    #[schemars(extend("items" = { "type": "string", "enum": Scope::ALL.map(Scope::as_str) }))]
    pub scopes: Vec<String>,
    /// The services that the token is limited to. The default is all.
    pub services: Option<Vec<String>>,
    /// The token's lifetime. By default it does not expire.
    #[schemars(range(min = 1, max = LIFETIME_MS_MAX))]
    pub expires_in_ms: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct TokenList {
    tokens: Vec<TokenStatus>,
}

pub(super) async fn list(api: Api) -> Answer<Json<TokenList>> {
    let issued = issued(&api)?;
    let mut all: Vec<_> =
        api.authorizer.tokens.configured().iter().map(|token| status(token, None)).collect();
    all.extend(issued.list().iter().map(|(token, at_ms)| status(token, Some(*at_ms))));
    all.retain(|token| person_of(&token.name).is_none());
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(TokenList { tokens: all }))
}

pub(super) async fn create(
    api: Api,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewToken>,
) -> Answer<(StatusCode, Json<TokenChange>)> {
    // The token is checked again: a caller who was revoked while the body arrived must not get a successor.
    let permit = api.authorizer.check(&headers, Scope::Admin)?;
    permit.demand_all()?;
    let issued = issued(&api)?;
    if !is_name(&new.name) {
        return Err(ApiError::field("name", "a name has 1 to 64 letters, digits, `-`, `_` and `.`"));
    }
    let mut scopes = new.check()?;
    refuse_configured(&api, &new.name)?;
    let expires_ms = new.expires_in_ms.map(|lifetime_ms| unix_ms() + lifetime_ms);
    let notes = new.describe(&api, expires_ms);
    if scopes.contains(&Scope::Admin) {
        // An administrator may edit anyway, and unlike an editor can sign.
        scopes.retain(|scope| *scope != Scope::Edit);
    }
    let is_editor = scopes.contains(&Scope::Edit);
    let outcome = if is_editor {
        let (token, value) = Grant::new(Role::Edit.scopes(), new.services, expires_ms).mint(&new.name);
        let take = |catalog: &Catalog| {
            let is_free = catalog.value(TOKEN.name, &new.name).is_none()
                || issued.get(&new.name).is_some_and(|former| former.is_expired());
            is_free.then(|| Some(value.clone())).ok_or(IssueError::Exists)
        };
        api.state.records.edit(TOKEN.name, &new.name, take).await.map(|id| (token, id))
    } else {
        issued.issue_until(&new.name, &scopes, new.services, expires_ms).await
    };
    let (token, id) = outcome.map_err(|error| match error {
        IssueError::Exists => ApiError::conflict("exists", error.to_string()),
        IssueError::Record(error) => error.into(),
    })?;
    tracing::info!(token = new.name, by = permit.holder, scopes = ?new.scopes, "a token was issued");
    let change = applied(&api, new.name, id).await;
    let hash = blake3::hash(token.as_bytes());
    let Some(valid) = issued.get(&change.name).filter(|valid| valid.hash == hash) else {
        let message = "another request created or revoked a token of this name at the same time";
        return Err(ApiError::conflict("exists", message));
    };
    let (can_sign, expires_at) = ((!is_editor).then_some(valid.secret.is_some()), expires_ms.map(timestamp));
    let change = TokenChange { token: Some(token), can_sign, expires_at, notes, ..change };
    Ok((StatusCode::CREATED, Json(change)))
}

pub(super) async fn revoke(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<TokenChange>> {
    let issued = issued(&api)?;
    if issued.get(&name).is_none() {
        refuse_configured(&api, &name)?;
    }
    if !issued.was_issued(&name) {
        return Err(ApiError::not_found(format!("there is no token {name:?}")));
    }
    let id = issued.revoke(&name).await?;
    tracing::info!(token = name, by = permit.holder, "a token was revoked");
    Ok(Json(applied(&api, name, id).await))
}

impl NewToken {
    /// Returns its scopes if they and its limits are valid.
    pub fn check(&self) -> Result<Vec<Scope>, ApiError> {
        let named: Vec<_> = self.scopes.iter().filter_map(|scope| Scope::parse(scope)).collect();
        if named.is_empty() || named.len() < self.scopes.len() {
            let all = Scope::ALL.map(Scope::as_str).join(", ");
            return Err(ApiError::field("scopes", format!("give one or more of {all}")));
        }
        if let Some(services) = &self.services {
            if !(1..=SERVICES_MAX).contains(&services.len()) || !services.iter().all(|name| is_name(name)) {
                let message = format!("give 1 to {SERVICES_MAX} names of services, or leave it out for all");
                return Err(ApiError::field("services", message));
            }
            if named.contains(&Scope::Admin) {
                return Err(ApiError::field(
                    "services",
                    "the scope admin cannot be limited to services: use edit",
                ));
            }
        }
        if self.expires_in_ms.is_some_and(|ms| !(1..=LIFETIME_MS_MAX).contains(&ms)) {
            return Err(ApiError::field("expires_in_ms", "a token lasts between 1 ms and 100 years"));
        }
        Ok(Scope::ALL.into_iter().filter(|scope| named.contains(scope)).collect())
    }

    /// Describes it in the audit log, and returns the warnings about it.
    pub fn describe(&self, api: &Api, expires_ms: Option<UnixMs>) -> Vec<String> {
        audit::note(self.services.as_deref().and_then(only), self.summary(expires_ms));
        let services = api.state.services.borrow();
        let unknown = self.services.iter().flatten().filter(|name| services.get(name).is_none());
        unknown
            .map(|name| format!("there is no service {name:?}; the token covers it once it exists"))
            .collect()
    }

    fn summary(&self, expires_ms: Option<UnixMs>) -> String {
        let services = self.services.as_ref().map_or_else(|| "all services".to_owned(), |all| all.join(","));
        let until = expires_ms.map(|ms| format!(" until {}", timestamp(ms))).unwrap_or_default();
        format!("{}: {}{until} for {services}", self.name, self.scopes.join(","))
    }
}

fn only(services: &[String]) -> Option<&str> {
    if let [service] = services { Some(service) } else { None }
}

pub(super) fn issued(api: &Api) -> Answer<&IssuedTokens> {
    api.authorizer.tokens.issued().ok_or_else(|| ApiError::unavailable("this node issues no tokens"))
}

fn refuse_configured(api: &Api, name: &str) -> Result<(), ApiError> {
    if api.authorizer.tokens.configured().iter().all(|token| token.name != name) {
        return Ok(());
    }
    let message =
        format!("the token {name:?} is in this node's [[admin.tokens]], and can only be changed there");
    Err(ApiError::conflict("exists", message))
}

pub(super) async fn applied(api: &Api, name: String, id: EntryId) -> TokenChange {
    let (complete, missing) = api.applied(id.clone()).await;
    TokenChange { name, id: id.to_string(), complete, missing, ..TokenChange::default() }
}

fn status(token: &Token, issued_ms: Option<UnixMs>) -> TokenStatus {
    TokenStatus {
        name: token.name.clone(),
        scopes: token.scopes.iter().map(|scope| scope.as_str().to_owned()).collect(),
        services: token.services.clone(),
        source: if issued_ms.is_some() { ServiceSource::Mesh } else { ServiceSource::File },
        created_at: issued_ms.map(timestamp),
        can_sign: token.secret.is_some(),
        expires_at: token.expires_ms.map(timestamp),
        expired: token.is_expired(),
    }
}
