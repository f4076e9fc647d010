//! Adds a passkey to a person, and signs in with one.

use axum::Json;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_api::tokens::TokenChange;
use starling_base::{
    clock::unix_ms,
    tokens::{
        Scope,
        people::{Format, Person},
        person_of,
    },
};
use starling_proto::purge::{
    Catalog,
    kinds::{PASSKEY, PASSKEY_USE},
};
use starling_signin::passkey::{Authentication, PasskeyError, Registration, RelyingParty};

use super::{
    ceremony::{self, Ceremony, refusal},
    session,
};
use crate::admin::{
    Answer, Api, ApiError, Empty, JsonBody, Permit, audit,
    auth::attempts::SignInMethod,
    levels::demand_level,
    people::{
        passkeys::{self, Passkey, PasskeyUse},
        records::{self, json},
    },
    team::{Caller, SESSION_MS, no_session},
    tokens,
};

const PASSKEYS_MAX: usize = 10;
const LABEL_CHARACTERS_MAX: usize = 64;
/// The ceremonies that a passkey remembers.
const RECENT_USES_MAX: usize = 32;
const SIGN_IN: &str = "sign in with a passkey";
/// A passkey would let a person in whom the provider has locked out.
const ONLY_SSO: &str = "you sign in by single sign-on, and so cannot use a passkey";

#[derive(Serialize, JsonSchema)]
pub struct PasskeyChallenge {
    /// WebAuthn's options for the browser, in their JSON form.
    options: Value,
    /// The next request sends it back, to any node, within ten minutes.
    ceremony: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPasskey {
    /// A name for it, such as that of the device.
    label: String,
    ceremony: String,
    /// The browser's `PublicKeyCredential`, in its JSON form.
    credential: Value,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasskeyProof {
    ceremony: String,
    /// The browser's `PublicKeyCredential`, in its JSON form.
    credential: Value,
}

pub async fn begin_adding(
    api: Api,
    permit: Permit,
    headers: HeaderMap,
    _: JsonBody<Empty>,
) -> Answer<Json<PasskeyChallenge>> {
    let catalog = api.state.records.catalog();
    let name = registrant(&catalog, &permit)?;
    // An earlier release would remove a person, and leave the passkey.
    demand_level(&api.state, 3, "support passkeys").await?;

    let known = Vec::from_iter(passkeys::of(&catalog, name).into_iter().map(|passkey| passkey.credential));
    // A device keeps one passkey for each host and id, so two meshes at `localhost` need different ids.
    let user_id = ceremony::secret(&api)?.subkey(&format!("the passkeys of {name}"));
    let (options, state) = party(&headers)?.begin_registration(&user_id, name, &known)?;
    Ok(Json(PasskeyChallenge { options, ceremony: ceremony::seal(&api, &adding(name), state)? }))
}

pub async fn add(
    api: Api,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewPasskey>,
) -> Answer<(StatusCode, Json<TokenChange>)> {
    // The session may have ended while the body arrived.
    let permit = api.authorizer.check(&headers, Scope::Read)?;
    let name = registrant(&api.state.records.catalog(), &permit)?;
    if !(1..=LABEL_CHARACTERS_MAX).contains(&new.label.chars().count())
        || new.label.contains(char::is_control)
    {
        return Err(ApiError::field("label", format!("a name has 1 to {LABEL_CHARACTERS_MAX} characters")));
    }
    let begun: Ceremony<Registration> = ceremony::open(&api, &adding(name), &new.ceremony)?;
    let credential = party(&headers)?.register(&begun.state, new.credential)?;
    records::ensure_recorded(&api, name).await?;

    let id = passkeys::id_of(&credential.id);
    audit::note(None, format!("passkey {id}: {}", new.label));
    let passkey =
        Passkey { version: Format::V1, label: new.label, revocations: permit.issuer.revocations, credential };
    let store = |catalog: &Catalog| match passkeys::find(catalog, &passkey.credential.id) {
        Some(_) => Err(ApiError::conflict("exists", "this passkey is already registered")),
        None => Ok(Some(json(&passkey))),
    };
    let entry = api.state.records.edit(PASSKEY.name, &passkeys::key(name, &id), store).await?;
    Ok((StatusCode::CREATED, Json(tokens::applied(&api, id, entry).await)))
}

/// The name of the caller, who must be a person that may add a passkey.
fn registrant<'a>(catalog: &Catalog, permit: &'a Permit) -> Answer<&'a str> {
    let name = permit.person().ok_or_else(no_session)?;
    let person = records::find(catalog, name).ok_or_else(no_session)?;
    if records::uses_sso(catalog, &person) {
        return Err(ApiError::conflict("unsupported", ONLY_SSO));
    }
    // A passkey gives all of the person's rights, and earlier releases let one name have sessions with different ones.
    let scopes = Vec::from_iter(person.scopes.iter().filter_map(|scope| Scope::parse(scope)));
    if !permit.includes(&scopes, person.services.as_deref()) {
        let message =
            "another of your sessions has more rights than this one: ask an administrator to set your role";
        return Err(ApiError::conflict("conflict", message));
    }
    if passkeys::of(catalog, name).len() >= PASSKEYS_MAX {
        return Err(ApiError::conflict(
            "exists",
            format!("you have {PASSKEYS_MAX} passkeys: delete one first"),
        ));
    }
    records::demand_room(catalog, permit, &[PASSKEY.name, PASSKEY_USE.name])?;
    Ok(name)
}

pub async fn begin(api: Api, headers: HeaderMap, _: JsonBody<Empty>) -> Answer<Json<PasskeyChallenge>> {
    let (options, state) = party(&headers)?.begin_authentication()?;
    Ok(Json(PasskeyChallenge { options, ceremony: ceremony::seal(&api, SIGN_IN, state)? }))
}

pub async fn finish(
    api: Api,
    headers: HeaderMap,
    JsonBody(proof): JsonBody<PasskeyProof>,
) -> Answer<(StatusCode, Json<Caller>)> {
    let outcome = sign_in(&api, &headers, proof).await;
    let caller = api.authorizer.attempts.count_sign_in(&headers, SignInMethod::Passkey, None, outcome)?;
    Ok((StatusCode::CREATED, Json(caller)))
}

async fn sign_in(api: &Api, headers: &HeaderMap, proof: PasskeyProof) -> Answer<Caller> {
    let party = party(headers)?;
    let begun: Ceremony<Authentication> = ceremony::open(api, SIGN_IN, &proof.ceremony)?;
    let unknown =
        || refusal("this passkey is deleted or not known here: ask an administrator for a new link");
    let credential_id = proof.credential["rawId"].as_str().unwrap_or_default();
    let key = passkeys::find(&api.state.records.catalog(), credential_id).ok_or_else(unknown)?;

    // The log that orders changes lets only one of two simultaneous uses win.
    let record_use = |catalog: &Catalog| {
        let credential = Passkey::at(catalog, &key).ok_or_else(unknown)?.credential;
        let stored = catalog.value(PASSKEY_USE.name, &key).and_then(|value| serde_json::from_str(value).ok());
        let mut used: PasskeyUse = stored.unwrap_or_default();
        used.counter = party
            .authenticate(&begun.state, proof.credential.clone(), &credential, used.counter)
            .map_err(refusal)?;
        // Another node's clock may be behind, so a ceremony is remembered beyond its end.
        used.ceremonies.retain(|(_, expires_ms)| expires_ms + ceremony::LIFETIME_MS > unix_ms());
        if used.ceremonies.iter().any(|(id, _)| *id == begun.id) {
            return Err(refusal("this signature has been used: try again"));
        }
        if used.ceremonies.len() >= RECENT_USES_MAX {
            return Err(refusal("this passkey has signed in too often: try again in twenty minutes"));
        }
        used.ceremonies.push((begun.id.clone(), begun.expires_ms));
        Ok(Some(json(&used)))
    };
    api.state.records.edit(PASSKEY_USE.name, &key, record_use).await?;

    // The commit has brought this node up to date with a log, which may hold a removal.
    let catalog = api.state.records.catalog();
    let name = Passkey::at(&catalog, &key).and(person_of(&key)).ok_or_else(unknown)?;
    let person = Person::of(&catalog, name).ok_or_else(unknown)?;
    if records::uses_sso(&catalog, &person) {
        return Err(refusal(ONLY_SSO));
    }
    if person.has_expired() {
        return Err(refusal("your access has ended: ask an administrator to extend it"));
    }
    session::begin(api, headers, name, &person, SESSION_MS).await
}

/// The purpose of the ceremony in which this person adds a passkey.
fn adding(name: &str) -> String {
    format!("add a passkey to {name}")
}

fn party(headers: &HeaderMap) -> Answer<RelyingParty> {
    Ok(RelyingParty::at(ceremony::origin(headers)?)?)
}

impl From<PasskeyError> for ApiError {
    fn from(error: PasskeyError) -> Self {
        Self::invalid(error.to_string())
    }
}
