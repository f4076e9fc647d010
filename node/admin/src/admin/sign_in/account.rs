//! `/v1/account`: the caller's own record, passkeys and sessions.

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::tokens::TokenChange;
use starling_base::tokens::{SESSION_SEPARATOR, sessions};

use crate::admin::{
    Answer, Api, Params, Permit, audit,
    people::{issued, passkeys, records},
    team::{listing::PersonStatus, no_session},
    tokens,
};

#[derive(Serialize, JsonSchema)]
pub struct OwnAccount {
    #[serde(flatten)]
    person: PersonStatus,
    /// The number of the session that has sent this request.
    session: Option<u32>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OwnPasskey {
    /// The passkey's id.
    id: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OwnSession {
    /// The session's number.
    session: u32,
}

pub async fn show(api: Api, permit: Permit) -> Answer<Json<OwnAccount>> {
    let holder = permit.holder.as_deref().unwrap_or_default();
    let (name, number) = holder.split_once(SESSION_SEPARATOR).ok_or_else(no_session)?;
    let catalog = api.state.records.catalog();
    let person = records::find(&catalog, name).ok_or_else(no_session)?;
    let person = PersonStatus::new(&catalog, name, person, &issued::all(&api));
    Ok(Json(OwnAccount { person, session: number.parse().ok() }))
}

pub async fn delete_passkey(
    api: Api,
    permit: Permit,
    Params(OwnPasskey { id }): Params<OwnPasskey>,
) -> Answer<Json<TokenChange>> {
    let name = permit.person().ok_or_else(no_session)?;
    let entry = passkeys::delete(&api, &passkeys::key(name, &id)).await?;
    audit::note(None, format!("passkey {id}"));
    Ok(Json(tokens::applied(&api, id, entry).await))
}

pub async fn end_session(
    api: Api,
    permit: Permit,
    Params(OwnSession { session }): Params<OwnSession>,
) -> Answer<Json<TokenChange>> {
    let name = permit.person().ok_or_else(no_session)?;
    audit::note(None, format!("session {session}"));
    records::ensure_recorded(&api, name).await?;
    let entry = sessions::revoke(&api.state.records, name, Some(session)).await?;
    Ok(Json(tokens::applied(&api, name.to_owned(), entry).await))
}
