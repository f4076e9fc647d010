//! The records of passkeys.

use serde::{Deserialize, Serialize};
use starling_base::tokens::{
    SESSION_SEPARATOR,
    people::{Format, revocations},
    person_of,
};
use starling_proto::{
    UnixMs,
    purge::{
        Catalog, EntryId,
        kinds::{PASSKEY, PASSKEY_USE},
    },
};
use starling_signin::passkey::Credential;

use crate::admin::{Answer, Api, ApiError};

#[derive(Serialize, Deserialize)]
pub struct Passkey {
    pub version: Format,
    pub label: String,
    /// The person's count at the registration. A later removal makes the passkey void.
    pub revocations: usize,
    pub credential: Credential,
}

#[derive(Default, Serialize, Deserialize)]
pub struct PasskeyUse {
    pub version: Format,
    pub counter: u32,
    /// The ceremonies that it has completed lately, each with its end. Synced passkeys have no counter that would show a replay.
    pub ceremonies: Vec<(String, UnixMs)>,
}

impl Passkey {
    pub fn at(catalog: &Catalog, key: &str) -> Option<Self> {
        let passkey: Self = serde_json::from_str(catalog.value(PASSKEY.name, key)?).ok()?;
        (passkey.revocations >= revocations(catalog, person_of(key)?)).then_some(passkey)
    }
}

/// The short name of the credential with this id.
pub fn id_of(credential_id: &str) -> String {
    blake3::hash(credential_id.as_bytes()).to_hex()[..16].to_owned()
}

pub fn key(person: &str, id: &str) -> String {
    format!("{person}{SESSION_SEPARATOR}{id}")
}

/// The keys of a person's records, with the void ones.
pub fn keys_of(catalog: &Catalog, person: &str) -> Vec<String> {
    let stored = catalog.records(PASSKEY.name).filter(|record| record.value.is_some());
    stored.filter(|record| person_of(&record.key) == Some(person)).map(|record| record.key.clone()).collect()
}

pub fn of(catalog: &Catalog, person: &str) -> Vec<Passkey> {
    keys_of(catalog, person).iter().filter_map(|key| Passkey::at(catalog, key)).collect()
}

/// The key of the valid record with this credential.
pub fn find(catalog: &Catalog, credential_id: &str) -> Option<String> {
    let id = id_of(credential_id);
    let mut keys = catalog.records(PASSKEY.name).map(|record| &record.key).filter(|key| key.ends_with(&id));
    keys.find(|key| Passkey::at(catalog, key).is_some_and(|one| one.credential.id == credential_id)).cloned()
}

pub async fn delete(api: &Api, key: &str) -> Answer<EntryId> {
    let records = &api.state.records;
    if records.catalog().record(PASSKEY.name, key).is_none() {
        return Err(ApiError::not_found("the person has no such passkey"));
    }
    let id = records.set(PASSKEY.name, key, None, None).await?;
    if records.catalog().value(PASSKEY_USE.name, key).is_some() {
        records.set(PASSKEY_USE.name, key, None, None).await?;
    }
    Ok(id)
}
