//! Records who has issued what, and lists it.
//!
//! | kind | when its issuer is removed | because |
//! | --- | --- | --- |
//! | token, invitation, invite | it ends | the issuer has seen its secret |
//! | person, machines, connector, single sign-on | it is listed until it is removed or kept | colleagues or sites depend on it |

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_base::{
    clock::unix_ms,
    records::CommitError,
    tokens::{
        people::{Issuer, Person},
        person_of,
        sessions::Grant,
    },
};
use starling_proto::purge::{
    Catalog, EntryId, Record,
    kinds::{CONNECTOR, INVITE, INVITE_USE, ISSUER, PERSON, SSO, TOKEN},
};
use starling_state::invites::{Invite, Invites};

use super::records::{self, json};
use crate::admin::{Answer, Api, ApiError, Permit};

/// An issuer's record may arrive before the issued one, by another log. So it stays this long without it.
const ORPHAN_MS: u64 = 86_400_000;
/// Each new record deletes this many outdated ones at most.
const PRUNED_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum IssuedKind {
    Token,
    /// The open invitation of a person.
    Invitation,
    /// An open invite for machines.
    Invite,
    /// The machines that have joined by the invite of this name.
    Machines,
    /// A person whom the issuer has invited, or given a role.
    Person,
    Connector,
    /// The settings of single sign-on.
    Sso,
}

/// A way in that works.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct Issued {
    pub kind: IssuedKind,
    pub name: String,
    /// The person.
    pub issued_by: Option<String>,
    /// The token with which it was made.
    pub issued_with: Option<String>,
    /// The names of the machines, for that kind.
    pub machines: Vec<String>,
    #[serde(skip)]
    pub is_left_behind: bool,
    /// The key of its issuer's record.
    #[serde(skip)]
    pub record: String,
}

/// The record of an issuer, with the kind and the name of the record that it is about.
pub struct Attribution<'a> {
    key: &'a str,
    pub kind: &'a str,
    pub name: &'a str,
    pub issuer: Issuer,
}

impl IssuedKind {
    /// The kind of the issued record.
    fn record(self) -> &'static str {
        match self {
            Self::Token | Self::Invitation => TOKEN.name,
            Self::Invite | Self::Machines => INVITE.name,
            Self::Person => PERSON.name,
            Self::Connector => CONNECTOR.name,
            Self::Sso => SSO.name,
        }
    }
}

/// Names the caller as the issuer of a committed record. Disclose its secret only afterwards, so that none is without its issuer.
///
/// An administrator who is no person has no record, and gets no entry.
#[starling_base::boxed]
pub async fn attribute(api: &Api, permit: &Permit, kind: IssuedKind, name: &str) -> Answer<Option<EntryId>> {
    let catalog = api.state.records.catalog();
    match &permit.issuer.person {
        Some(person) => drop(records::ensure_recorded(api, person).await?),
        None if permit.is_admin() => return Ok(None),
        None => {}
    }
    let gone = || ApiError::conflict("conflict", format!("another request has revoked {name:?} meanwhile"));
    let mut key =
        Issuer::key(kind.record(), name, &fingerprint(&catalog, kind.record(), name).ok_or_else(gone)?);
    // These have several issuers, and a later one must not hide an earlier one.
    if matches!(kind, IssuedKind::Person | IssuedKind::Sso) {
        key = format!("{key}/{}", permit.issuer.person.as_deref().unwrap_or_default());
    }

    let outdated = Vec::from_iter(
        catalog.records(ISSUER.name).filter(|record| is_outdated(&catalog, record)).take(PRUNED_MAX),
    );
    for record in outdated {
        write(api, &record.key, None).await?;
    }
    write(api, &key, Some(json(&permit.issuer))).await.map(Some)
}

/// Sets or deletes an issuer's record. As an edit, it goes into the same log as the issued record.
pub async fn write(api: &Api, key: &str, value: Option<String>) -> Answer<EntryId> {
    Ok(api.state.records.edit(ISSUER.name, key, |_| Ok::<_, CommitError>(value.clone())).await?)
}

/// The issuers of all records that exist, whether those work or not.
pub fn attributions(catalog: &Catalog) -> Vec<Attribution<'_>> {
    let mut all = Vec::new();
    for Record { key, .. } in catalog.records(ISSUER.name).filter(|record| record.value.is_some()) {
        if let Some([kind, name, print]) = parts(key)
            && fingerprint(catalog, kind, name).as_deref() == Some(print)
            && let Some(issuer) = Issuer::at(catalog, key)
        {
            all.push(Attribution { key, kind, name, issuer });
        }
    }
    all
}

/// All that has an issuer and still works, sorted by kind and name.
pub fn all(api: &Api) -> Vec<Issued> {
    let catalog = api.state.records.catalog();
    let invites = Invites(api.state.records.clone());
    let mut all = Vec::new();
    for Attribution { key, kind, name, issuer } in attributions(&catalog) {
        all.extend(working(api, &catalog, kind, name).map(|kind| Issued {
            kind,
            name: name.to_owned(),
            issued_by: issuer.person.clone(),
            issued_with: issuer.token.clone(),
            machines: if kind == IssuedKind::Machines { invites.uses(name).names() } else { Vec::new() },
            is_left_behind: issuer.is_removed(&catalog),
            record: key.to_owned(),
        }));
    }
    all.sort();
    all
}

/// The working tokens and invites that name no person, as all of earlier releases do.
pub fn unattributed(api: &Api) -> Vec<Issued> {
    let catalog = api.state.records.catalog();
    let read = |kind: IssuedKind, name: &str| {
        let record = Issuer::key(kind.record(), name, &fingerprint(&catalog, kind.record(), name)?);
        let issuer = Issuer::at(&catalog, &record).filter(|issuer| issuer.person.is_none())?;
        works(api, &catalog, kind, name).then(|| Issued {
            kind,
            name: name.to_owned(),
            issued_by: None,
            issued_with: issuer.token,
            machines: Vec::new(),
            is_left_behind: false,
            record,
        })
    };
    let mut all = Vec::new();
    for kind in [IssuedKind::Token, IssuedKind::Invitation, IssuedKind::Invite] {
        all.extend(catalog.records(kind.record()).filter_map(|record| read(kind, &record.key)));
    }
    all.sort();
    all
}

/// The ways in that one record gives. An invite can be open, and have admitted machines too.
fn working(api: &Api, catalog: &Catalog, record_kind: &str, name: &str) -> impl Iterator<Item = IssuedKind> {
    use IssuedKind::*;
    [Token, Invitation, Invite, Machines, Person, Connector, Sso]
        .into_iter()
        .filter(move |kind| kind.record() == record_kind && works(api, catalog, *kind, name))
}

fn works(api: &Api, catalog: &Catalog, kind: IssuedKind, name: &str) -> bool {
    match kind {
        IssuedKind::Token => {
            let token = api.authorizer.tokens.issued().and_then(|issued| issued.get(name));
            person_of(name).is_none() && token.is_some_and(|token| !token.is_expired())
        }
        IssuedKind::Invitation => {
            Grant::of(catalog, name).is_some_and(|grant| grant.accept_by_ms.is_some() && !grant.has_ended())
        }
        IssuedKind::Invite => {
            let uses = Invites(api.state.records.clone()).uses(name).nodes.len();
            let is_open = |invite: Invite| {
                let has_room = invite.limit.is_none_or(|limit| uses < limit.uses);
                has_room && !invite.is_revoked && invite.expires_ms > unix_ms()
            };
            Issuer::may_invite(catalog, &Issuer::key(INVITE.name, name, ""))
                && catalog
                    .value(INVITE.name, name)
                    .is_some_and(|value| serde_json::from_str(value).is_ok_and(is_open))
        }
        IssuedKind::Machines => catalog.value(INVITE_USE.name, name).is_some(),
        IssuedKind::Person => Person::of(catalog, name).is_some_and(|person| !person.has_expired()),
        IssuedKind::Connector | IssuedKind::Sso => true,
    }
}

/// Tells a record from the others that have had its name. A deleted record has none.
fn fingerprint(catalog: &Catalog, kind: &str, name: &str) -> Option<String> {
    let value: Value = serde_json::from_str(catalog.value(kind, name)?).ok()?;
    Some(if kind == TOKEN.name {
        Issuer::fingerprint(value["blake3"].as_str()?).to_owned()
    } else if kind == PERSON.name {
        value["revocations"].to_string()
    } else if kind == CONNECTOR.name {
        Issuer::fingerprint(value["key"].as_str()?).to_owned()
    } else {
        String::new()
    })
}

/// Whether the record that this issuer's record is about has been deleted or replaced.
fn is_outdated(catalog: &Catalog, record: &Record) -> bool {
    let Some([kind, name, print]) = parts(&record.key) else { return false };
    let has_changed = match catalog.version(kind, name) {
        Some(version) => version > record.at,
        None => record.at.ms + ORPHAN_MS < unix_ms(),
    };
    record.value.is_some() && has_changed && fingerprint(catalog, kind, name).as_deref() != Some(print)
}

/// The kind, the key and the fingerprint in the key of an issuer's record.
fn parts(key: &str) -> Option<[&str; 3]> {
    let mut parts = key.split('/');
    Some([parts.next()?, parts.next()?, parts.next()?])
}
