//! `/v1/team` and `/v1/session`: invites people, and begins and ends their sessions.

use axum::{Json, extract::Path};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{
    access_log::timestamp,
    clock::unix_ms,
    tokens::{
        SESSION_SEPARATOR,
        Scope::Read,
        person_of,
        sessions::{self, Grant, SessionError},
    },
};
use starling_proto::purge::kinds::TOKEN;
use starling_state::audit::Author;

use super::{
    Answer, Api, ApiError, Empty, JsonBody, Params, Permit, TokenChange, audit,
    auth::{demand_same_origin, role::Role},
    dashboard,
    tokens::{self, NewToken},
};

const DAY_MS: u64 = 86_400_000;
const SESSION_MS: u64 = 30 * DAY_MS;
const INVITATION_MS: u64 = 3 * DAY_MS;
const DEVICE_LINK_MS: u64 = 600_000;

#[derive(Serialize, JsonSchema)]
pub(super) struct Team {
    sessions: Vec<TeamSession>,
}

#[derive(Serialize, JsonSchema)]
struct TeamSession {
    name: String,
    session: u32,
    role: Role,
    /// All if absent.
    services: Option<Vec<String>>,
    #[schemars(extend("enum" = ["invited", "active", "expired"]))]
    state: &'static str,
    /// The end of the invitation or session (RFC 3339).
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
    /// The session ends this long after the invitation. The default is 30 days.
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
    scopes: Vec<String>,
    /// All if absent.
    services: Option<Vec<String>>,
    /// RFC 3339.
    expires_at: Option<String>,
    /// The bearer token of a new session. No other response contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Revoked {
    /// Only the session or invitation with this number.
    session: Option<u32>,
}

pub(super) async fn list(api: Api) -> Json<Team> {
    let catalog = api.state.records.catalog();
    let read = |key: &str| {
        let ((name, number), grant) = (key.split_once(SESSION_SEPARATOR)?, Grant::of(&catalog, key)?);
        Some(TeamSession {
            name: name.to_owned(),
            session: number.parse().ok()?,
            role: Role::of(&grant),
            state: if grant.has_ended() {
                "expired"
            } else {
                grant.accept_by_ms.map_or("active", |_| "invited")
            },
            expires_at: grant.end_ms().map(timestamp),
            services: grant.services,
        })
    };
    let mut sessions: Vec<_> = catalog.records(TOKEN.name).filter_map(|record| read(&record.key)).collect();
    sessions.sort_by(|one, other| (&one.name, one.session).cmp(&(&other.name, other.session)));
    Json(Team { sessions })
}

pub(super) async fn invite(
    api: Api,
    headers: HeaderMap,
    JsonBody(NewInvitation { name, role, services, expires_in_ms }): JsonBody<NewInvitation>,
) -> Answer<(StatusCode, Json<Invitation>)> {
    if !Author::is_user(&name) || !name.starts_with(char::is_alphanumeric) {
        let message = "a name begins with a letter or digit, and has up to 64 of these and of `-_.@+`";
        return Err(ApiError::field("name", message));
    }
    let expires_ms = unix_ms().saturating_add(expires_in_ms.unwrap_or(SESSION_MS));
    let grant = Grant::new(role.scopes(), services.clone(), Some(expires_ms));
    let grant = grant.inviting(&name, &api.state.records.catalog());
    let new = NewToken { name, scopes: grant.scopes.clone(), services, expires_in_ms };
    new.check()?;
    let warnings = new.describe(&api, grant.expires_ms);
    let invitation = create_link(&api, &headers, &new.name, grant, INVITATION_MS).await?;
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
    demand_same_origin(&headers)?;
    let refusal = || {
        let limited = api.authorizer.attempts.count(&headers, Some(code.as_bytes())).err();
        limited.unwrap_or_else(|| SessionError::BadLink.into())
    };
    let (token, id) = match sessions::accept(&api.state.records, &code).await {
        Err(SessionError::BadLink) => return Err(refusal()),
        accepted => accepted?,
    };
    api.applied(id).await;
    // Another log may have taken the same invitation, and won.
    let permit = api.authorizer.check_session(&headers, &token).ok_or_else(refusal)?;
    let number = sessions::key_in(&code).rsplit(SESSION_SEPARATOR).next().unwrap_or_default();
    audit::note(None, format!("session {number}"));
    Ok((StatusCode::CREATED, Json(Caller { token: Some(token), ..Caller::of(permit) })))
}

pub(super) async fn show(permit: Permit) -> Json<Caller> {
    Json(Caller::of(permit))
}

pub(super) async fn sign_out(api: Api, permit: Permit) -> Answer<Json<TokenChange>> {
    let key = permit.holder.filter(|key| person_of(key).is_some()).ok_or_else(no_session)?;
    let id = tokens::issued(&api)?.revoke(&key).await?;
    Ok(Json(tokens::applied(&api, key, id).await))
}

pub(super) async fn revoke(
    api: Api,
    Path(name): Path<String>,
    Params(Revoked { session }): Params<Revoked>,
) -> Answer<Json<TokenChange>> {
    audit::note(None, session.map_or_else(|| name.clone(), |number| format!("{name}, session {number}")));
    let id = sessions::revoke(&api.state.records, &name, session).await?;
    Ok(Json(tokens::applied(&api, name, id).await))
}

impl Caller {
    fn of(permit: Permit) -> Self {
        Self {
            name: permit.person().or(permit.holder.as_deref()).map(str::to_owned),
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

fn no_session() -> ApiError {
    ApiError::not_found("the caller has not signed in by an invitation, and so has no session")
}
