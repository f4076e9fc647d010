//! `/v1/team` and `/v1/session`: invites people, and begins and ends their sessions.

pub(super) mod changes;
pub(super) mod listing;

use axum::Json;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::tokens::TokenChange;
use starling_base::{
    access_log::timestamp,
    clock::unix_ms,
    tokens::{
        SESSION_SEPARATOR,
        Scope::{Admin, Read},
        people::{Person, revocations},
        person_of,
        sessions::{self, Grant, SessionError},
    },
};
use starling_proto::purge::Catalog;

use super::{
    Answer, Api, ApiError, Empty, JsonBody, Permit, audit,
    auth::{attempts::SignInMethod, role::Role},
    dashboard,
    people::{
        issued::{IssuedKind, attribute},
        passkeys, records,
    },
    tokens::{self, NewToken},
};

const DAY_MS: u64 = 86_400_000;
pub(super) const SESSION_MS: u64 = 30 * DAY_MS;
const INVITATION_MS: u64 = 3 * DAY_MS;
const DEVICE_LINK_MS: u64 = 600_000;

#[derive(Serialize, JsonSchema)]
pub(super) struct InvitationPreview {
    name: String,
    role: Role,
    /// All if absent.
    services: Option<Vec<String>>,
    /// The end of the person's access (RFC 3339).
    expires_at: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewInvitation {
    /// The person's name or email address, as the audit log shows it.
    name: String,
    role: Role,
    /// The default is all.
    services: Option<Vec<String>>,
    /// The session ends this long after the invitation, and so does a new person's access. By default only the session ends, after
    /// 30 days.
    expires_in_ms: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Invitation {
    /// No other response contains it.
    code: String,
    /// The link, if the dashboard is published. Otherwise append `/#/join?code=CODE` to the address of the API.
    url: Option<String>,
    /// The link works until this time (RFC 3339).
    expires_at: Option<String>,
    warnings: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Acceptance {
    /// The code of an invitation.
    code: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Caller {
    /// The person or token. A request without a token has none.
    name: Option<String>,
    is_person: bool,
    /// Whether the person has a passkey or single sign-on, and so needs no new link after this session.
    can_sign_in_again: bool,
    scopes: Vec<String>,
    /// All if absent.
    services: Option<Vec<String>>,
    /// RFC 3339.
    expires_at: Option<String>,
    /// The bearer token of a new session. No other response contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

pub(super) async fn invite(
    api: Api,
    headers: HeaderMap,
    JsonBody(NewInvitation { name, role, services, expires_in_ms }): JsonBody<NewInvitation>,
) -> Answer<(StatusCode, Json<Invitation>)> {
    // The caller may have lost the role while the body arrived.
    let permit = api.authorizer.check(&headers, Admin)?;
    if !records::is_name(&name) {
        let message = "a name begins with a letter or digit, and has up to 64 of these and of `-_.@+`";
        return Err(ApiError::field("name", message));
    }
    let expires_ms = unix_ms().saturating_add(expires_in_ms.unwrap_or(SESSION_MS));
    let new = NewToken { name, scopes: role.scope_names(), services, expires_in_ms };
    new.check()?;
    let name = &new.name;
    let former = records::find(&api.state.records.catalog(), name);

    let admit = |catalog: &Catalog| {
        if role != Role::Admin {
            records::demand_other_admin(catalog, &permit, name)?;
        }
        Ok(Person {
            scopes: new.scopes.clone(),
            services: new.services.clone(),
            // A further link neither shortens a person's access, nor makes it endless.
            expires_ms: match records::find(catalog, name) {
                Some(known) => known.expires_ms.map(|end_ms| end_ms.max(expires_ms)),
                None => expires_in_ms.and(Some(expires_ms)),
            },
            revocations: revocations(catalog, name),
            ..Person::stored(catalog, name).unwrap_or_default()
        })
    };
    let (person, _) = records::save(&api, name, &admit).await?;
    let mut warnings = new.describe(&api, person.expires_ms);
    if former.is_some_and(|former| former.scopes != person.scopes || former.services != person.services) {
        warnings.push(format!("{name} was in the team already, and now has these rights in all sessions"));
    }
    attribute(&api, &permit, IssuedKind::Person, name).await?;

    let grant = Grant::for_person(&person, expires_ms);
    let invitation = create_link(&api, &headers, name, grant, INVITATION_MS).await?;
    if let Some(id) =
        attribute(&api, &permit, IssuedKind::Invitation, sessions::key_in(&invitation.code)).await?
    {
        api.applied(id).await;
    }
    Ok((StatusCode::CREATED, Json(Invitation { warnings, ..invitation })))
}

pub(super) async fn link_device(
    api: Api,
    permit: Permit,
    headers: HeaderMap,
    _: JsonBody<Empty>,
) -> Answer<(StatusCode, Json<Invitation>)> {
    let (person, grant) = permit.person().zip(permit.grant.clone()).ok_or_else(no_session)?;
    Ok((StatusCode::CREATED, Json(create_link(&api, &headers, person, grant, DEVICE_LINK_MS).await?)))
}

async fn create_link(
    api: &Api,
    headers: &HeaderMap,
    person: &str,
    mut grant: Grant,
    lifetime_ms: u64,
) -> Answer<Invitation> {
    grant.accept_by_ms = Some(unix_ms() + lifetime_ms);
    let (code, id) = sessions::create_link(&api.state.records, person, &grant).await?;
    api.applied(id).await;
    // A caller who was revoked meanwhile must not get a successor.
    api.authorizer.check(headers, Read)?;
    let url = dashboard::url(api).map(|base| format!("{base}/#/join?code={code}"));
    Ok(Invitation { code, url, expires_at: grant.end_ms().map(timestamp), warnings: Vec::new() })
}

pub(super) async fn accept(
    api: Api,
    headers: HeaderMap,
    JsonBody(Acceptance { code }): JsonBody<Acceptance>,
) -> Answer<(StatusCode, Json<Caller>)> {
    let sign_in = async {
        let (token, id) = sessions::accept(&api.state.records, &code).await?;
        api.applied(id).await;
        // Another log may have taken the same invitation, and won.
        Caller::signed_in(&api, &headers, token).ok_or(SessionError::BadLink)
    };
    let outcome = sign_in.await.map_err(ApiError::from);
    let caller = api.authorizer.attempts.count_sign_in(
        &headers,
        SignInMethod::Link,
        Some(code.as_bytes()),
        outcome,
    )?;
    Ok((StatusCode::CREATED, Json(caller)))
}

pub(super) async fn preview(
    api: Api,
    headers: HeaderMap,
    JsonBody(Acceptance { code }): JsonBody<Acceptance>,
) -> Answer<Json<InvitationPreview>> {
    let catalog = api.state.records.catalog();
    let key = sessions::key_in(&code);
    let grant = Grant::with_hash(&catalog, key, blake3::hash(code.as_bytes()))
        .filter(|grant| grant.accept_by_ms.is_some() && !grant.has_ended());
    let Some((name, grant)) = person_of(key).zip(grant) else {
        api.authorizer.attempts.count(&headers, Some(code.as_bytes()))?;
        return Err(SessionError::BadLink.into());
    };
    Ok(Json(InvitationPreview {
        name: name.to_owned(),
        role: Role::of(&grant.scopes),
        services: grant.services,
        expires_at: records::find(&catalog, name).and_then(|person| person.expires_ms).map(timestamp),
    }))
}

pub(super) async fn show(api: Api, permit: Permit) -> Json<Caller> {
    Json(Caller::of(&api, permit))
}

pub(super) async fn sign_out(api: Api, permit: Permit) -> Answer<Json<TokenChange>> {
    let (person, key) = permit.person().zip(permit.holder.clone()).ok_or_else(no_session)?;
    records::ensure_recorded(&api, person).await?;
    let id = tokens::issued(&api)?.revoke(&key).await?;
    Ok(Json(tokens::applied(&api, key, id).await))
}

impl Caller {
    /// The holder of a session that has just begun, unless it has been replaced or revoked.
    pub fn signed_in(api: &Api, headers: &HeaderMap, token: String) -> Option<Self> {
        let permit = api.authorizer.check_session(headers, &token)?;
        let number = sessions::key_in(&token).rsplit(SESSION_SEPARATOR).next().unwrap_or_default();
        audit::note(None, format!("session {number}"));
        Some(Self { token: Some(token), ..Self::of(api, permit) })
    }

    fn of(api: &Api, permit: Permit) -> Self {
        let catalog = api.state.records.catalog();
        let can_return = |name: &str| {
            Person::of(&catalog, name).is_some_and(|person| records::uses_sso(&catalog, &person))
                || !passkeys::of(&catalog, name).is_empty()
        };
        Self {
            name: permit.person().or(permit.holder.as_deref()).map(str::to_owned),
            can_sign_in_again: permit.person().is_some_and(can_return),
            is_person: permit.person().is_some(),
            expires_at: permit.expires_ms.map(timestamp),
            scopes: permit.scopes.iter().map(|scope| scope.as_str().to_owned()).collect(),
            services: permit.services,
            token: None,
        }
    }
}

impl From<SessionError> for ApiError {
    fn from(error: SessionError) -> Self {
        let message = error.to_string();
        match error {
            SessionError::TooMany(_) => Self::conflict("exists", message),
            SessionError::BadLink => Self::new(StatusCode::UNAUTHORIZED, "invitation", message),
            SessionError::Unknown(_) => Self::not_found(message),
            SessionError::Edit(error) => error.into(),
        }
    }
}

pub(super) fn no_session() -> ApiError {
    ApiError::not_found("the caller has not signed in as a person, and so has no session")
}
