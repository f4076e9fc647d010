//! Changes a person's role, removes a person, and keeps what a person has issued.

use axum::{Json, extract::Path};
use http::HeaderMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::tokens::TokenChange;
use starling_base::{
    clock::unix_ms,
    tokens::{Scope, people::Person, sessions},
};
use starling_proto::purge::{
    Catalog,
    kinds::{INVITE, PERSON, TOKEN},
};
use starling_state::invites::Invites;

use crate::admin::{
    Answer, Api, ApiError, JsonBody, Params, Permit, audit,
    auth::role::Role,
    people::{
        issued::{self, Issued, IssuedKind},
        passkeys, records,
    },
    tokens::{self, NewToken},
};

/// What is absent stays as it is.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleChange {
    role: Option<Role>,
    services: Option<Vec<String>>,
    /// Lifts the limit to some services, as the role `admin` does.
    #[serde(default)]
    all_services: bool,
    /// The person's access ends after this time.
    expires_in_ms: Option<u64>,
    /// Lifts the end of the person's access.
    #[serde(default)]
    never_expires: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Revoked {
    /// Only the session or invitation with this number.
    session: Option<u32>,
    /// Only the passkey with this id.
    passkey: Option<String>,
}

#[derive(Default, Serialize, JsonSchema)]
pub struct PersonRemoval {
    #[serde(flatten)]
    change: TokenChange,
    /// What the person has issued, and has ended now.
    ended: Vec<Issued>,
    /// What the person has issued, and still works.
    left_behind: Vec<Issued>,
    /// What still works and names no person, so that this administrator may have issued it.
    unattributed: Vec<Issued>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeptItem {
    kind: IssuedKind,
    name: String,
}

pub async fn set_role(
    api: Api,
    headers: HeaderMap,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<RoleChange>,
) -> Answer<Json<TokenChange>> {
    // The caller may have lost the role while the body arrived.
    let permit = api.authorizer.check(&headers, Scope::Admin)?;
    let as_token = |person: &Person| NewToken {
        name: name.clone(),
        scopes: person.scopes.clone(),
        services: person.services.clone(),
        expires_in_ms: change.expires_in_ms,
    };
    let edit = |catalog: &Catalog| {
        let person = change.applied_to(records::find(catalog, &name).ok_or_else(|| records::unknown(&name))?);
        if !person.allows(Scope::Admin) || change.expires_in_ms.is_some() {
            records::demand_other_admin(catalog, &permit, &name)?;
        }
        as_token(&person).check().map(|_| person)
    };
    let (person, id) = records::save(&api, &name, &edit).await?;
    let id = issued::attribute(&api, &permit, IssuedKind::Person, &name).await?.unwrap_or(id);

    let mut notes = as_token(&person).describe(&api, person.expires_ms);
    if records::uses_sso(&api.state.records.catalog(), &person) {
        notes.push(format!("the next sign-in of {name} undoes this: change the groups at the provider too"));
    }
    Ok(Json(TokenChange { notes, ..tokens::applied(&api, name, id).await }))
}

impl RoleChange {
    fn applied_to(&self, mut person: Person) -> Person {
        if let Some(role) = self.role {
            person.scopes = role.scope_names();
        }
        if self.services.is_some() || self.all_services || self.role == Some(Role::Admin) {
            person.services.clone_from(&self.services);
        }
        if self.expires_in_ms.is_some() || self.never_expires {
            person.expires_ms = self.expires_in_ms.map(|ms| unix_ms().saturating_add(ms));
        }
        person
    }
}

pub async fn revoke(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    Params(only): Params<Revoked>,
) -> Answer<Json<PersonRemoval>> {
    let id = match (only.session, only.passkey) {
        (None, None) => {
            records::demand_other_admin(&api.state.records.catalog(), &permit, &name)?;
            return remove(&api, name).await.map(Json);
        }
        (Some(number), None) => {
            audit::note(None, format!("{name}, session {number}"));
            sessions::revoke(&api.state.records, &name, Some(number)).await?
        }
        (None, Some(id)) => {
            audit::note(None, format!("{name}, passkey {id}"));
            passkeys::delete(&api, &passkeys::key(&name, &id)).await?
        }
        (Some(_), Some(_)) => return Err(ApiError::field("passkey", "give either a session or a passkey")),
    };
    Ok(Json(PersonRemoval { change: tokens::applied(&api, name, id).await, ..PersonRemoval::default() }))
}

/// The revocation alone ends all access. The deletions after it are for earlier releases, and free the room.
async fn remove(api: &Api, name: String) -> Answer<PersonRemoval> {
    audit::note(None, name.clone());
    let records = &api.state.records;
    let was_admin =
        records::find(&records.catalog(), &name).is_some_and(|person| person.allows(Scope::Admin));
    let own =
        || Vec::from_iter(issued::all(api).into_iter().filter(|one| one.issued_by.as_ref() == Some(&name)));
    let mut ended = own();
    let mut id = sessions::revoke(records, &name, None).await?;

    // This includes what works here no longer, such as the tokens of a person whose access has expired.
    let catalog = records.catalog();
    for one in issued::attributions(&catalog) {
        if one.issuer.person.as_ref() != Some(&name) {
            continue;
        }
        if one.kind == TOKEN.name {
            id = records.set(TOKEN.name, one.name, None, None).await?;
        } else if one.kind == INVITE.name {
            id = Invites(records.clone()).revoke(one.name, unix_ms()).await?.unwrap_or(id);
        }
    }
    for key in passkeys::keys_of(&records.catalog(), &name) {
        id = passkeys::delete(api, &key).await?;
    }
    // The record of an account stays, so that the provider cannot bring the person back under another name.
    if Person::stored(&records.catalog(), &name).is_some_and(|person| person.account.is_none()) {
        id = records.set(PERSON.name, &name, None, None).await?;
    }

    let left_behind = own();
    ended.retain(|one| matches!(one.kind, IssuedKind::Token | IssuedKind::Invitation | IssuedKind::Invite));
    for one in &ended {
        tracing::info!(person = name, kind = ?one.kind, name = one.name, "ended with the removal of its issuer");
    }
    audit::note(None, format!("{name}: {} ended, {} left behind", ended.len(), left_behind.len()));
    let unattributed = if was_admin { issued::unattributed(api) } else { Vec::new() };
    Ok(PersonRemoval { change: tokens::applied(api, name, id).await, ended, left_behind, unattributed })
}

pub async fn keep(
    api: Api,
    headers: HeaderMap,
    Path(person): Path<String>,
    JsonBody(KeptItem { kind, name }): JsonBody<KeptItem>,
) -> Answer<Json<TokenChange>> {
    let permit = api.authorizer.check(&headers, Scope::Admin)?;
    let is_meant =
        |one: &Issued| one.kind == kind && one.name == name && one.issued_by.as_ref() == Some(&person);
    let Some(item) = issued::all(&api).into_iter().find(is_meant) else {
        return Err(ApiError::not_found(format!("{person:?} has issued no working {name:?} of this kind")));
    };
    audit::note(None, format!("{name}, from {person}"));

    // A new issuer must not give back what the former one's role or removal has taken.
    if kind == IssuedKind::Machines {
        Invites(api.state.records.clone()).revoke(&name, unix_ms()).await?;
    }
    if kind == IssuedKind::Token && tokens::is_reduced(&api, &name) {
        let message =
            format!("the token {name:?} would regain rights that {person} has lost: create a new one");
        return Err(ApiError::conflict("conflict", message));
    }
    let id = issued::write(&api, &item.record, None).await?;
    let id = issued::attribute(&api, &permit, kind, &name).await?.unwrap_or(id);
    Ok(Json(tokens::applied(&api, name, id).await))
}
