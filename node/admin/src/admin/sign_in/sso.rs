//! Signs a person in by OpenID Connect. Each sign-in sets the person's role from the provider's groups.

use axum::Json;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{
    clock::unix_ms,
    tokens::people::{Person, SsoAccount, revocations},
};
use starling_proto::purge::{Catalog, kinds::PERSON};
use starling_signin::oidc::{Claims, Flow};

use super::{
    ceremony::{self, Ceremony, refusal},
    provider::ProviderClient,
    session,
};
use crate::admin::{
    Answer, Api, ApiError, JsonBody,
    auth::attempts::SignInMethod,
    people::{records, sso::Sso},
    team::Caller,
};

/// The mesh learns only at a sign-in that the provider has changed or locked an account, so these sessions are short.
const SESSION_MS: u64 = 12 * 3_600_000;
const REDIRECT_BYTES_MAX: usize = 1_024;

#[derive(Serialize, JsonSchema)]
pub struct SignInMethods {
    passkey: bool,
    sso: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SsoStart {
    /// The address of the dashboard, to which the provider returns the browser.
    redirect_uri: String,
}

#[derive(Serialize, JsonSchema)]
pub struct SsoRedirect {
    /// The provider's page.
    url: String,
    /// The browser keeps it, and sends it with the code, to any node, within ten minutes.
    ceremony: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SsoProof {
    ceremony: String,
    /// The parameter `code` of the provider's redirect.
    code: String,
    /// The parameter `state` of the provider's redirect.
    state: String,
}

pub async fn methods(api: Api) -> Json<SignInMethods> {
    let sso = Sso::of(&api.state.records.catalog()).is_some();
    Json(SignInMethods { passkey: ceremony::secret(&api).is_ok(), sso })
}

pub async fn begin(
    api: Api,
    headers: HeaderMap,
    JsonBody(SsoStart { redirect_uri }): JsonBody<SsoStart>,
) -> Answer<Json<SsoRedirect>> {
    let base = format!("{}/", ceremony::origin(&headers)?);
    if !redirect_uri.starts_with(&base) || redirect_uri.len() > REDIRECT_BYTES_MAX {
        return Err(ApiError::field("redirect_uri", format!("give the address of the dashboard, at {base}")));
    }
    let sso = settings(&api)?;
    let (url, flow) =
        ProviderClient::cached(&sso.issuer).await?.provider.begin(&sso.client(), &redirect_uri)?;
    Ok(Json(SsoRedirect { url, ceremony: ceremony::seal(&api, &purpose(&sso), flow)? }))
}

pub async fn finish(
    api: Api,
    headers: HeaderMap,
    JsonBody(proof): JsonBody<SsoProof>,
) -> Answer<(StatusCode, Json<Caller>)> {
    // Each wrong code costs the provider a request.
    api.authorizer.attempts.refuse_guesser(&headers)?;
    let outcome = sign_in(&api, &headers, proof).await;
    let caller = api.authorizer.attempts.count_sign_in(&headers, SignInMethod::Sso, None, outcome)?;
    Ok((StatusCode::CREATED, Json(caller)))
}

async fn sign_in(api: &Api, headers: &HeaderMap, proof: SsoProof) -> Answer<Caller> {
    ceremony::origin(headers)?;
    let sso = settings(api)?;
    let Ceremony::<Flow> { state: flow, .. } = ceremony::open(api, &purpose(&sso), &proof.ceremony)?;
    if flow.state != proof.state {
        return Err(refusal("this sign-in began in another tab or browser: try again"));
    }
    let claims = ProviderClient::cached(&sso.issuer).await?.redeem(&sso, &flow, &proof.code).await?;

    let catalog = api.state.records.catalog();
    let name = name_for(&catalog, &sso, &claims)?;
    let admit = |catalog: &Catalog| admitted(catalog, &sso, &claims, &name);
    let mut person = admit(&catalog)?;
    if Person::of(&catalog, &name).as_ref() != Some(&person) {
        let id;
        (person, id) = records::save(api, &name, &admit).await?;
        api.state.audit.record_own(
            "setRole",
            None,
            format!("{name}, by single sign-on: {}", rights(&person)),
        );
        api.applied(id).await;
    }
    if person.has_expired() {
        return Err(no_role(&sso, &claims));
    }
    session::begin(api, headers, &name, &person, SESSION_MS).await
}

/// An account keeps the name of its first sign-in, whatever the provider calls it later.
fn name_for(catalog: &Catalog, sso: &Sso, claims: &Claims) -> Answer<String> {
    let has_account = |name: &&String| {
        let account = Person::stored(catalog, name).and_then(|person| person.account);
        account.is_some_and(|account| is_same(&account, sso, claims))
    };
    if let Some(name) = catalog.records(PERSON.name).map(|record| &record.key).find(has_account) {
        return Ok(name.clone());
    }
    let emails = if claims.is_email_verified() == Some(false) { Vec::new() } else { claims.texts("email") };
    let offered = [emails, claims.texts("preferred_username"), claims.texts("sub")].concat();
    let name = offered.into_iter().find(|name| records::is_name(name)).map(str::to_owned);
    name.ok_or_else(|| {
        refusal("the provider gives you no verified address or name of letters, digits and -_.@+")
    })
}

/// The record of a person after this sign-in. A known person whose groups have no role any more loses all access.
fn admitted(catalog: &Catalog, sso: &Sso, claims: &Claims, name: &str) -> Answer<Person> {
    let revocations = revocations(catalog, name);
    let former = records::find(catalog, name);
    if former.is_none() && revocations > 0 {
        return Err(refusal(format!("{name} was removed: an administrator must invite this name again")));
    }
    if let Some(former) = &former {
        let is_known = former.account.as_ref().is_some_and(|account| is_same(account, sso, claims));
        let owns_address = claims.is_email_verified() == Some(true) && claims.texts("email") == [name];
        if !is_known && (records::uses_sso(catalog, former) || !owns_address) {
            return Err(refusal(format!("another person here has the name {name}: ask an administrator")));
        }
    }

    let groups = claims.texts(&sso.groups_claim);
    let matching = || sso.groups.iter().filter(|row| groups.contains(&row.group.as_str()));
    let Some(role) = matching().map(|row| row.role).max() else {
        let former = former.filter(|former| records::uses_sso(catalog, former) && !former.has_expired());
        return Ok(Person { expires_ms: Some(unix_ms()), ..former.ok_or_else(|| no_role(sso, claims))? });
    };
    Ok(Person {
        scopes: role.scope_names(),
        services: records::union(matching().filter(|row| row.role == role).map(|row| &row.services)),
        revocations,
        account: Some(SsoAccount {
            provider: sso.issuer.clone(),
            subject: claims.subject.clone(),
            revocations,
        }),
        ..Person::default()
    })
}

fn is_same(account: &SsoAccount, sso: &Sso, claims: &Claims) -> bool {
    account.provider == sso.issuer && account.subject == claims.subject
}

fn rights(person: &Person) -> String {
    if person.has_expired() {
        return "no role".to_owned();
    }
    let services = person.services.as_ref().map_or_else(|| "all services".to_owned(), |all| all.join(","));
    format!("{} for {services}", person.scopes.join(","))
}

fn no_role(sso: &Sso, claims: &Claims) -> ApiError {
    let groups = claims.texts(&sso.groups_claim).join(", ");
    if groups.is_empty() {
        return refusal(format!("the provider names no group of yours in the claim {:?}", sso.groups_claim));
    }
    refusal(format!("none of your groups has a role here: {groups:.300}"))
}

fn settings(api: &Api) -> Answer<Sso> {
    Sso::of(&api.state.records.catalog()).ok_or_else(|| ApiError::not_found("single sign-on is not set up"))
}

/// A code must not go to another provider than that with which its ceremony began.
fn purpose(sso: &Sso) -> String {
    format!("sign in at {}", sso.issuer)
}
