//! `/v1/tokens`: lists tokens, and issues and revokes them for the whole mesh.

use axum::{Json, extract::Path};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use starling_api::tokens::{TokenChange, TokenStatus};
use starling_base::{
    access_log::timestamp,
    clock::unix_ms,
    tokens::{IssueError, IssuedTokens, Scope, Token, bearer, people::Issuer, person_of, sessions::Grant},
};
use starling_proto::{
    UnixMs,
    purge::{
        Catalog, EntryId,
        kinds::{ISSUER, TOKEN},
    },
    ticket::is_name,
};

use super::{
    Answer, Api, ApiError, JsonBody, Permit, ServiceSource, audit,
    auth::role::Role,
    people::{
        issued::{IssuedKind, attribute},
        records,
    },
};

/// Editors cannot give a service more tokens, since all services share the room for them.
const SERVICE_TOKENS_MAX: usize = 100;
const SERVICES_MAX: usize = 1_000;
const LIFETIME_MS_MAX: u64 = 100 * 365 * 86_400_000;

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
    tokens: Vec<ListedToken>,
}

/// A token, without its secret.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Token")]
struct ListedToken {
    #[serde(flatten)]
    status: TokenStatus,
    /// The person with whose removal it ends.
    issued_by: Option<String>,
    /// The token with which it was made.
    issued_with: Option<String>,
}

pub(super) async fn list(api: Api, permit: Permit) -> Answer<Json<TokenList>> {
    demand_manager(&permit)?;
    let catalog = api.state.records.catalog();
    let listed = |token: &Token, issued_ms| {
        let issuer = issuer_of(&catalog, token);
        ListedToken { status: status(token, issued_ms), issued_by: issuer.person, issued_with: issuer.token }
    };
    let mut all = Vec::new();
    if permit.is_admin() {
        all.extend(api.authorizer.tokens.configured().iter().map(|token| listed(token, None)));
    }
    let managed = issued(&api)?.list().into_iter().filter(|(token, _)| manages(&permit, token));
    all.extend(managed.map(|(token, at_ms)| listed(&token, Some(at_ms))));
    all.sort_by(|one, other| one.status.name.cmp(&other.status.name));
    Ok(Json(TokenList { tokens: all }))
}

/// Whether the caller may see and revoke a token. One that has lost all its rights belongs to no editor's services.
fn manages(permit: &Permit, token: &Token) -> bool {
    let is_within = !token.scopes.is_empty() && permit.includes(&token.scopes, token.services.as_deref());
    person_of(&token.name).is_none() && (permit.is_admin() || is_within)
}

fn issuer_of(catalog: &Catalog, token: &Token) -> Issuer {
    Issuer::at(catalog, &Issuer::key_of_token(&token.name, &token.hash.to_hex())).unwrap_or_default()
}

/// Whether a token has fewer scopes or services than its record, because its issuer has.
pub(super) fn is_reduced(api: &Api, name: &str) -> bool {
    let Some(token) = api.authorizer.tokens.issued().and_then(|issued| issued.get(name)) else {
        return false;
    };
    let catalog = api.state.records.catalog();
    let stored: Value =
        serde_json::from_str(catalog.value(TOKEN.name, name).unwrap_or_default()).unwrap_or_default();
    let effective = status(&token, None);
    stored["scopes"] != json!(effective.scopes) || stored["services"] != json!(effective.services)
}

/// Refuses an editor a token that reaches further than the editor does.
fn check_for_editor(api: &Api, permit: &Permit, new: &NewToken, scopes: &[Scope]) -> Answer<()> {
    if !permit.includes(scopes, new.services.as_deref()) {
        let own =
            permit.services.as_ref().map(|all| format!(", and must name services among {}", all.join(", ")));
        return Err(ApiError::forbidden(format!(
            "your tokens cannot have the scope admin{}",
            own.unwrap_or_default()
        )));
    }
    if let Some(name) = new.services.iter().flatten().find(|name| api.state.service(name).is_none()) {
        return Err(ApiError::field("services", format!("there is no service {name:?}")));
    }
    // The audit log shows people and tokens alike by their names.
    if records::find(&api.state.records.catalog(), &new.name).is_some() {
        return Err(ApiError::conflict("exists", "a person has this name: choose another"));
    }
    records::demand_room(&api.state.records.catalog(), permit, &[TOKEN.name, ISSUER.name])?;
    let shares_service = |token: &Token| match (&token.services, &new.services) {
        (Some(its), Some(wanted)) => its.iter().any(|name| wanted.contains(name)),
        (its, wanted) => its == wanted,
    };
    let others = issued(api)?.list().into_iter().filter(|(token, _)| person_of(&token.name).is_none());
    if others.filter(|(token, _)| shares_service(token)).count() >= SERVICE_TOKENS_MAX {
        return Err(ApiError::invalid(format!(
            "these services have {SERVICE_TOKENS_MAX} tokens: revoke one first"
        )));
    }
    Ok(())
}

pub(super) async fn create(
    api: Api,
    headers: HeaderMap,
    JsonBody(mut new): JsonBody<NewToken>,
) -> Answer<(StatusCode, Json<TokenChange>)> {
    // The token's rights may have shrunk while the body arrived.
    let permit = api.authorizer.check_presented(&headers, &[Scope::Admin, Scope::Edit], bearer(&headers))?;
    demand_manager(&permit)?;
    let issued = issued(&api)?;
    if !is_name(&new.name) {
        return Err(ApiError::field("name", "a name has 1 to 64 letters, digits, `-`, `_` and `.`"));
    }
    let mut scopes = new.check()?;
    refuse_configured(&api, &new.name)?;
    let mut expires_ms = new.expires_in_ms.map(|lifetime_ms| unix_ms() + lifetime_ms);
    if !permit.is_admin() {
        // A repeated name would only enlarge the record.
        new.services = records::union([&new.services].into_iter());
        check_for_editor(&api, &permit, &new, &scopes)?;
        if permit.person().is_none() {
            // A token for deployments must not outlive its expiry through a successor.
            expires_ms = expires_ms.into_iter().chain(permit.expires_ms).min();
        }
    }
    let notes = new.describe(&api, expires_ms);
    if scopes.contains(&Scope::Admin) {
        // An administrator may edit anyway, and unlike an editor can sign.
        scopes.retain(|scope| *scope != Scope::Edit);
    }
    let is_editor = scopes.contains(&Scope::Edit);
    let outcome = if is_editor {
        let (token, value) = Grant::new(Role::Edit.scopes(), new.services, expires_ms).mint(&new.name);
        let take = |catalog: &Catalog| {
            issued.is_free(catalog, &new.name).then(|| Some(value.clone())).ok_or(IssueError::Exists)
        };
        api.state.records.edit(TOKEN.name, &new.name, take).await.map(|id| (token, id))
    } else {
        issued.issue_until(&new.name, &scopes, new.services, expires_ms).await
    };
    let (token, id) = outcome.map_err(|error| match error {
        IssueError::Exists => ApiError::conflict("exists", error.to_string()),
        IssueError::Record(error) => error.into(),
    })?;
    let hash = blake3::hash(token.as_bytes());
    let unless_replaced = || {
        let message = "another request created or revoked a token of this name at the same time";
        issued
            .get(&new.name)
            .filter(|valid| valid.hash == hash)
            .ok_or_else(|| ApiError::conflict("exists", message))
    };
    unless_replaced()?;
    let id = attribute(&api, &permit, IssuedKind::Token, &new.name).await?.unwrap_or(id);
    tracing::info!(token = new.name, by = permit.holder, scopes = ?new.scopes, "a token was issued");
    let change = applied(&api, new.name.clone(), id).await;
    let valid = unless_replaced()?;
    let can_sign = (!is_editor).then_some(valid.secret.is_some());
    let expires_at = valid.expires_ms.map(timestamp);
    let change = TokenChange { token: Some(token), can_sign, expires_at, notes, ..change };
    Ok((StatusCode::CREATED, Json(change)))
}

pub(super) async fn revoke(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<TokenChange>> {
    let issued = issued(&api)?;
    demand_manager(&permit)?;
    let token = issued.get(&name);
    if permit.is_admin() && token.is_none() {
        refuse_configured(&api, &name)?;
    }
    let is_visible = permit.is_admin() || token.as_ref().is_some_and(|token| manages(&permit, token));
    if !is_visible || !issued.was_issued(&name) {
        return Err(ApiError::not_found(format!("there is no token {name:?}")));
    }
    if let Some(service) = token.as_ref().and_then(|token| only(token.services.as_deref()?)) {
        audit::note(Some(service), name.clone());
    }
    let id = issued.revoke(&name).await?;
    tracing::info!(token = name, by = permit.holder, "a token was revoked");

    let catalog = api.state.records.catalog();
    let is_successor =
        |token: &Token| manages(&permit, token) && issuer_of(&catalog, token).token.as_ref() == Some(&name);
    let successors =
        issued.list().into_iter().filter(|(token, _)| is_successor(token) && !token.is_expired());
    let notes = successors
        .map(|(token, _)| format!("it has made the token {}, which still works", token.name))
        .collect();
    Ok(Json(TokenChange { notes, ..applied(&api, name, id).await }))
}

/// A token of the file can have the scope `admin` for only some services, and is then neither editor nor administrator.
fn demand_manager(permit: &Permit) -> Answer<()> {
    if permit.is_editor() { Ok(()) } else { permit.demand_all() }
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
