//! The sessions and invitations of people, as records of issued tokens.
//!
//! A session is the token `PERSON~NUMBER`. Its invitation is the same record with one more member, for which every release refuses
//! it as a token. Accepting it replaces the record, so the log that orders changes lets only one attempt win. Numbers are reused,
//! so a person cannot fill the catalog.
//!
//! A revocation is a fact about the person, with a record of its own. An invitation counts the revocations that its author knew
//! of, and passes that count on to all that is made from it. Whatever was made without knowing one of them is void.

use serde::{Deserialize, Serialize};
use starling_proto::{
    UnixMs,
    purge::{
        Catalog, EntryId,
        kinds::{PERSON, REVOCATION, TOKEN},
    },
};

use super::{
    PREFIX, SESSION_SEPARATOR, Scope,
    people::{Issuer, Person, revocations},
    person_of,
};
use crate::{
    clock::unix_ms,
    records::{CommitError, EditError, Records, Retries},
    simulation::{InjectedBug, has_bug},
};

/// The sessions and open invitations of one person.
pub const SESSIONS_MAX: u32 = 16;

/// A token that cannot sign.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    blake3: String,
    /// They stay texts, since a later release may have written others.
    pub scopes: Vec<String>,
    pub services: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<UnixMs>,
    /// An invitation must be accepted before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_by_ms: Option<UnixMs>,
    /// How often the person was known to be revoked at the invitation, if ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    revocations: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error("{0} has {SESSIONS_MAX} sessions and invitations: revoke one first")]
    TooMany(String),
    #[error("this link is used, expired, revoked or incomplete: ask for a new one")]
    BadLink,
    #[error("{0:?} has no such session: `starling team` lists them")]
    Unknown(String),
    #[error(transparent)]
    Edit(#[from] EditError),
}

impl From<CommitError> for SessionError {
    fn from(error: CommitError) -> Self {
        Self::Edit(error.into())
    }
}

impl Grant {
    pub fn new(scopes: &[Scope], services: Option<Vec<String>>, expires_ms: Option<UnixMs>) -> Self {
        let scopes = scopes.iter().map(|scope| scope.as_str().to_owned()).collect();
        Self { scopes, services, expires_ms, ..Self::default() }
    }

    /// The grant for an administrator's invitation, which holds despite the revocations so far.
    pub fn inviting(self, person: &str, catalog: &Catalog) -> Self {
        Self { revocations: Some(revocations(catalog, person)).filter(|count| *count > 0), ..self }
    }

    /// The grant for a session of this person. A revocation that the person's record does not know of makes it void.
    pub fn for_person(person: &Person, expires_ms: UnixMs) -> Self {
        Self {
            scopes: person.scopes.clone(),
            services: person.services.clone(),
            expires_ms: Some(expires_ms.min(person.expires_ms.unwrap_or(UnixMs::MAX))),
            revocations: Some(person.revocations).filter(|count| *count > 0),
            ..Self::default()
        }
    }

    pub fn known_revocations(&self) -> usize {
        self.revocations.unwrap_or(0)
    }

    /// The grant of this name, unless it is revoked.
    pub fn of(catalog: &Catalog, name: &str) -> Option<Self> {
        let grant: Self = serde_json::from_str(catalog.value(TOKEN.name, name)?).ok()?;
        let is_withdrawn = grant.accept_by_ms.is_some()
            && !Issuer::may_invite(catalog, &Issuer::key_of_token(name, &grant.blake3));
        (!is_withdrawn && !is_void(catalog, name, grant.revocations)).then_some(grant)
    }

    /// The grant of this name, unless another secret has taken the name.
    pub fn with_hash(catalog: &Catalog, name: &str, hash: blake3::Hash) -> Option<Self> {
        Self::of(catalog, name)
            .filter(|grant| blake3::Hash::from_hex(&grant.blake3).is_ok_and(|own| own == hash))
    }

    pub fn end_ms(&self) -> Option<UnixMs> {
        self.accept_by_ms.into_iter().chain(self.expires_ms).min()
    }

    pub fn has_ended(&self) -> bool {
        self.end_ms().is_some_and(|end_ms| end_ms <= unix_ms())
    }

    /// Returns a new secret, and the value of its record.
    pub fn mint(&self, name: &str) -> (String, String) {
        let secret = format!("{PREFIX}{name}_{}", hex::encode(rand::random::<[u8; 24]>()));
        let grant = Self { blake3: blake3::hash(secret.as_bytes()).to_string(), ..self.clone() };
        (secret, serde_json::to_string(&grant).expect("strings and lists are JSON"))
    }
}

/// Stores an invitation, which must have `accept_by_ms`. Returns its code.
#[crate::boxed]
pub async fn create_link(
    records: &Records,
    person: &str,
    grant: &Grant,
) -> Result<(String, EntryId), SessionError> {
    let mut retries = Retries::start();
    loop {
        let basis = records.catalog();
        let is_free = |key: &String| Grant::of(&basis, key).is_none_or(|grant| grant.has_ended());
        let key = keys(person, None).find(is_free).ok_or_else(|| SessionError::TooMany(person.to_owned()))?;
        let (code, value) = grant.mint(&key);
        match records.compare_and_set(&basis, TOKEN.name, &key, Some(value)).await {
            Ok(id) => return Ok((code, id)),
            Err(error) => retries.after(error).await?,
        }
    }
}

/// Exchanges the code of an invitation for the token of a session.
#[crate::boxed]
pub async fn accept(records: &Records, code: &str) -> Result<(String, EntryId), SessionError> {
    let (key, mut token) = (key_in(code), String::new());
    let exchange = |catalog: &Catalog| {
        let grant = Grant::with_hash(catalog, key, blake3::hash(code.as_bytes()));
        let mut grant = grant.filter(|grant| !grant.has_ended()).ok_or(SessionError::BadLink)?;
        grant.accept_by_ms.take().ok_or(SessionError::BadLink)?;
        let value;
        (token, value) = grant.mint(key);
        Ok::<_, SessionError>(Some(value))
    };
    let id = records.edit(TOKEN.name, key, exchange).await?;
    Ok((token, id))
}

/// Revokes a person, or `only` one session. Returns an entry with which a node refuses them.
#[crate::boxed]
pub async fn revoke(records: &Records, person: &str, only: Option<u32>) -> Result<EntryId, SessionError> {
    let issued = |catalog: &Catalog| {
        Vec::from_iter(keys(person, only).filter(|key| catalog.record(TOKEN.name, key).is_some()))
    };
    let catalog = records.catalog();
    let is_known = !issued(&catalog).is_empty() || catalog.record(PERSON.name, person).is_some();
    let mut revocation = None;
    if only.is_none() && is_known && !has_bug(InjectedBug::RevocationsOnlyDelete) {
        let key = format!("{person}{SESSION_SEPARATOR}{:016x}", rand::random::<u64>());
        // As an edit, it goes into the same log as the deletions.
        match records.edit(REVOCATION.name, &key, |_| Ok(Some(String::new()))).await {
            // A full catalog still takes the deletions.
            Err(CommitError::Refused(why)) => {
                tracing::error!(person, why, "only the sessions that this node knows are revoked")
            }
            written => revocation = Some(written?),
        }
    }
    // Earlier releases know only these deletions.
    let due = issued(&records.catalog());
    let deleted =
        futures_util::future::try_join_all(due.iter().map(|key| records.set(TOKEN.name, key, None, None)));
    deleted
        .await?
        .into_iter()
        .max_by_key(|id| id.version)
        .or(revocation)
        .ok_or_else(|| SessionError::Unknown(person.to_owned()))
}

/// The name of the record that a code or token claims to belong to.
pub fn key_in(secret: &str) -> &str {
    secret.strip_prefix(PREFIX).and_then(|rest| rest.rsplit_once('_')).unwrap_or_default().0
}

/// Whether the token of this name is a session that was made without knowing a revocation of its person.
pub(super) fn is_void(catalog: &Catalog, name: &str, known: Option<usize>) -> bool {
    person_of(name).is_some_and(|person| known.unwrap_or(0) < revocations(catalog, person))
}

/// The names that the sessions of a person can have, or `only` that of one.
pub fn keys(person: &str, only: Option<u32>) -> impl Iterator<Item = String> {
    only.map_or(1..=SESSIONS_MAX, |one| one..=one)
        .map(move |number| format!("{person}{SESSION_SEPARATOR}{number}"))
}
