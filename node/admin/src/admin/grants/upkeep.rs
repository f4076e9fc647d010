//! Keeps the record of a grant in step with the definitions of its service.
//!
//! | who writes a definition | before it is served | afterwards |
//! | --- | --- | --- |
//! | an editor | the parts from which it departs are stored, and its new servers are claimed | |
//! | an administrator | stored parts gain what it adds | they lose what it drops; a deletion deletes the record |

use std::{collections::BTreeSet, sync::Arc};

use starling_edge::ServiceSettings;
use starling_origin::reach::Claims;
use starling_proto::{
    AddressClass,
    purge::{Catalog, EntryId, kinds::GRANT},
};
use starling_state::{
    grants::{GrantRecord, Right, named_by},
    services::FROM_FILE,
};

use super::{
    current::{Definitions, grant_of},
    definition::{claim_servers, server_of},
};
use crate::admin::{AdminState, Answer, ApiError, Permit, levels::demand_level};

/// Nodes enforce grants from this level on.
const LEVEL: u8 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Administrator,
    Editor,
}

/// What remains to be done once a definition is committed.
pub(crate) enum Remainder {
    Nothing,
    Delete,
    Follow { old: Arc<ServiceSettings>, new: String },
}

impl Writer {
    pub fn of(permit: &Permit) -> Self {
        if permit.is_admin() { Self::Administrator } else { Self::Editor }
    }
}

/// Looks up the servers that an editor's definition adds.
pub(crate) async fn claims(
    state: &AdminState,
    writer: Writer,
    service: &str,
    definition: Option<&str>,
) -> Answer<Claims> {
    let (Writer::Editor, Some(definition)) = (writer, definition) else { return Ok(Claims::new()) };
    let old = state.editor.current(service).unwrap_or_default();
    let new = parse(state, service, definition)?;
    claim_servers(state, &grant_of(state, service), &old, &new).await
}

/// Must succeed before a checked definition is committed or staged. `None` is a deletion.
pub(crate) async fn prepare(
    state: &AdminState,
    writer: Writer,
    service: &str,
    definition: Option<&str>,
    claims: Claims,
) -> Answer<Remainder> {
    let Some(definition) = definition else { return Ok(Remainder::Delete) };
    let definitions = Definitions::of(state, service);
    let remainder = match writer {
        Writer::Administrator => {
            Remainder::Follow { old: Arc::clone(&definitions.current), new: definition.to_owned() }
        }
        Writer::Editor => Remainder::Nothing,
    };
    if writer == Writer::Administrator && !has_record(state, service) {
        return Ok(remainder);
    }

    let new = parse(state, service, definition)?;
    let used = claim_keys(&(&definitions.named(Right::Servers) | &new.named_servers()));
    let written = edit(state, service, |record| {
        for right in Right::ALL {
            let departs =
                writer == Writer::Editor && named_by(right, &new) != named_by(right, &definitions.current);
            let stored = record.stored(right);
            if departs || stored.is_some() {
                *stored = Some(definitions.granted(right, stored.take()));
            }
        }
        if writer == Writer::Administrator {
            grant_added(record, &definitions.current, &new);
        }
        record.claims.extend(claims.clone());
        record.claims.retain(|server, _| used.contains(server));
    });
    written.await?;
    Ok(remainder)
}

impl Remainder {
    pub async fn finish(self, state: &AdminState, service: &str) -> Answer<()> {
        let written = match self {
            Self::Delete => edit(state, service, |record| *record = GrantRecord::default()).await,
            Self::Follow { old, new } if has_record(state, service) => {
                let new = parse(state, service, &new)?;
                let follow = |record: &mut GrantRecord| {
                    // An editor at another node may have stored a part since `prepare`.
                    grant_added(record, &old, &new);
                    withdraw_dropped(record, &old, &new);
                };
                edit(state, service, follow).await
            }
            Self::Follow { .. } | Self::Nothing => return Ok(()),
        };
        written.map(drop).map_err(|error| ApiError {
            message: format!(
                "the service is changed, but its grant keeps what the change dropped: {}",
                error.message
            ),
            ..error
        })
    }
}

/// Changes a record, and returns the entry unless it stays as it is.
pub(super) async fn edit(
    state: &AdminState,
    service: &str,
    change: impl Fn(&mut GrantRecord) + Send + Sync,
) -> Answer<Option<EntryId>> {
    let changed = |catalog: &Catalog| {
        let mut record = GrantRecord::of(catalog, service);
        change(&mut record);
        record
    };
    let catalog = state.records.catalog();
    if changed(&catalog) == GrantRecord::of(&catalog, service) {
        return Ok(None);
    }
    if !has_record(state, service) {
        demand_level(state, LEVEL, "enforce grants").await?;
    }
    state.records.edit(GRANT.name, service, |catalog| Ok(changed(catalog).encode())).await.map(Some)
}

/// A claimed public server stays an editor's choice, also if a rollback or a restore brings it back.
fn grant_added(record: &mut GrantRecord, old: &ServiceSettings, new: &ServiceSettings) {
    for right in Right::ALL {
        let mut added = &named_by(right, new) - &named_by(right, old);
        if right == Right::Servers {
            added.retain(|entry| !is_claimed_in_public(&record.claims, entry));
        }
        if let Some(stored) = record.stored(right) {
            stored.extend(added);
        }
    }
}

/// Such a server works without an entry in the grant.
fn is_claimed_in_public(claims: &Claims, entry: &str) -> bool {
    let addresses = server_of(entry).and_then(|server| claims.get(&server.to_string()));
    addresses.is_some_and(|all| all.iter().all(|address| AddressClass::of(*address) == AddressClass::Public))
}

fn claim_keys(entries: &BTreeSet<String>) -> BTreeSet<String> {
    entries.iter().filter_map(|entry| server_of(entry)).map(|server| server.to_string()).collect()
}

fn withdraw_dropped(record: &mut GrantRecord, old: &ServiceSettings, new: &ServiceSettings) {
    let used = claim_keys(&new.named_servers());
    record.claims.retain(|server, _| used.contains(server));
    for right in Right::ALL {
        let dropped = &named_by(right, old) - &named_by(right, new);
        if let Some(stored) = record.stored(right) {
            stored.retain(|entry| !dropped.contains(entry));
        }
    }
}

fn has_record(state: &AdminState, service: &str) -> bool {
    state.records.catalog().value(GRANT.name, service).is_some()
}

fn parse(state: &AdminState, service: &str, definition: &str) -> Answer<Arc<ServiceSettings>> {
    if definition == FROM_FILE {
        return Ok(state.editor.file_settings(service).unwrap_or_default());
    }
    state.editor.parse(service, definition).map(Arc::new).map_err(ApiError::invalid)
}
