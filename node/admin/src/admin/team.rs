//! `/v1/team` and `/v1/session`: invites people, and begins and ends their sessions.

use axum::{Json, extract::Path};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{
    access_log::timestamp,
    clock::unix_ms,
    records::Retries,
    tokens::{PREFIX, SESSION_SEPARATOR, Scope::Read, person_of},
};
use starling_proto::purge::{Catalog, kinds::TOKEN};
use starling_state::audit::Author;

use super::{
    Answer, Api, ApiError, Empty, JsonBody, Params, Permit, TokenChange, audit,
    auth::{
        demand_same_origin,
        grant::{Grant, Role},
    },
    dashboard,
    tokens::{self, NewToken},
};

const DAY_MS: u64 = 86_400_000;
const SESSION_MS: u64 = 30 * DAY_MS;
const INVITATION_MS: u64 = 3 * DAY_MS;
const DEVICE_LINK_MS: u64 = 600_000;
/// The sessions and open invitations of one person.
const SESSIONS_MAX: u32 = 16;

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
            role: grant.role(),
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
    let grant = Grant::new(role, services.clone(), Some(expires_ms));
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
    let (records, mut retries) = (&api.state.records, Retries::start());
    let (code, id) = loop {
        let basis = records.catalog();
        let is_free = |key: &String| Grant::of(&basis, key).is_none_or(|grant| grant.has_ended());
        let key = keys(person, None).find(is_free).ok_or_else(|| {
            let message = format!("{person} has {SESSIONS_MAX} sessions and invitations: revoke one first");
            ApiError::conflict("exists", message)
        })?;
        let (code, value) = grant.mint(&key);
        match records.compare_and_set(&basis, TOKEN.name, &key, Some(value)).await {
            Ok(id) => break (code, id),
            Err(error) => retries.after(error).await?,
        }
    };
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
    let key = code.strip_prefix(PREFIX).and_then(|rest| rest.rsplit_once('_')).unwrap_or_default().0;
    let refusal = || {
        let message = "this link is used, expired, revoked or incomplete: ask for a new one";
        let limited = api.authorizer.attempts.count(&headers, Some(code.as_bytes())).err();
        limited.unwrap_or_else(|| ApiError::new(StatusCode::UNAUTHORIZED, "invitation", message))
    };
    let mut token = String::new();
    let exchange = |catalog: &Catalog| {
        let grant = Grant::with_hash(catalog, key, blake3::hash(code.as_bytes()));
        let mut grant = grant.filter(|grant| !grant.has_ended()).ok_or_else(refusal)?;
        grant.accept_by_ms.take().ok_or_else(refusal)?;
        let value;
        (token, value) = grant.mint(key);
        Answer::Ok(Some(value))
    };
    let id = api.state.records.edit(TOKEN.name, key, exchange).await?;
    api.applied(id).await;
    // Another log may have taken the same invitation, and won.
    let permit = api.authorizer.check_session(&headers, &token).ok_or_else(refusal)?;
    audit::note(None, format!("session {}", key.rsplit(SESSION_SEPARATOR).next().unwrap_or_default()));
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
    let issued = tokens::issued(&api)?;
    let mut due: Vec<_> = keys(&name, session).filter(|key| issued.was_issued(key)).collect();
    if due.is_empty() {
        return Err(ApiError::not_found(format!("{name:?} has no such session: `starling team` lists them")));
    }
    audit::note(None, session.map_or_else(|| name.clone(), |number| format!("{name}, session {number}")));
    // A session may create another while it is revoked.
    for _ in 0..SESSIONS_MAX {
        let ids = futures_util::future::try_join_all(due.iter().map(|key| issued.revoke(key))).await?;
        let catalog = api.state.records.catalog();
        due = keys(&name, session).filter(|key| catalog.value(TOKEN.name, key).is_some()).collect();
        if let Some(last) = ids.into_iter().max_by_key(|id| id.version).filter(|_| due.is_empty()) {
            return Ok(Json(tokens::applied(&api, name, last).await));
        }
    }
    Err(ApiError::unavailable(format!("{name} keeps getting new sessions: try again")))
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

fn keys(person: &str, only: Option<u32>) -> impl Iterator<Item = String> {
    only.map_or(1..=SESSIONS_MAX, |one| one..=one)
        .map(move |number| format!("{person}{SESSION_SEPARATOR}{number}"))
}

fn no_session() -> ApiError {
    ApiError::not_found("the caller has not signed in by an invitation, and so has no session")
}
