//! `/v1/backup`: the services, records and certificates of the mesh, in a form that another mesh can restore.

use std::{collections::BTreeSet, time::Duration};

use axum::{Json, extract::Request};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use starling_api::{
    backup::{Backup, Restored, SavedRecord, is_counted, item_of, rank, upload},
    report,
};
use starling_proto::{
    NodeId,
    purge::{Change, Hlc, Record, ServiceChange, kinds},
};
use starling_state::services::FROM_FILE;

use super::{
    Answer, Api, ApiError, IfMatch, Permit, audit, extract::json_within, levels::demand_enforcement,
    services::change,
};

const BODY_BYTES_MAX: usize = 64 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const COMMITS_MAX: usize = 16;

fn changes_of(backup: &mut Backup) -> Answer<Vec<ServiceChange>> {
    backup.sort();
    let change = |SavedRecord { name, at: (ms, count, node), definition, .. }| match node.parse::<NodeId>() {
        Ok(node) if kinds::is_portable(&name) => {
            Ok(ServiceChange { name, at: Hlc { ms, count, node }, definition })
        }
        _ => Err(ApiError::field("catalog", format!("{name:?} cannot be restored"))),
    };
    backup.catalog.drain(..).map(change).collect()
}

pub(super) async fn backup(api: Api) -> Answer<Json<Backup>> {
    // An empty backup must not replace a good one.
    if api.state.records.catalog().encoded().next().is_none() {
        api.state.demand_caught_up()?;
    }
    api.state.certificates.hand_over().await;
    let saved = |ServiceChange { name, at, definition }| {
        report!(SavedRecord { name, at: (at.ms, at.count, at.node.to_string()), definition })
    };
    let catalog = api
        .state
        .records
        .catalog()
        .encoded()
        .filter(|change| kinds::is_portable(&change.name))
        .map(saved)
        .collect();
    Ok(Json(Backup {
        catalog,
        certificates: api.state.certificates.export(),
        buckets: api.state.buckets.names(),
    }))
}

pub(super) async fn restore(api: Api, request: Request) -> Answer<Json<Restored>> {
    let mut backup: Backup = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    api.state.demand_caught_up()?;
    let changes = changes_of(&mut backup)?;
    for definition in changes
        .iter()
        .filter(|change| !change.name.contains('/'))
        .filter_map(|change| change.definition.as_ref())
    {
        demand_enforcement(&api.state, definition).await?;
    }
    let certificates = api.state.certificates.import(backup.certificates).await?;
    let restore = |change: ServiceChange| {
        let is_counted = is_counted(&change.name);
        api.state.records.restore(change).map_ok(move |is_new| is_new && is_counted)
    };
    let by_kind: Vec<_> =
        changes.chunk_by(|one, next| rank(&one.name) == rank(&next.name)).map(<[_]>::to_vec).collect();
    let mut records = 0;
    for changes in by_kind {
        let commits = stream::iter(changes).map(restore).buffer_unordered(COMMITS_MAX);
        records += commits.boxed().try_fold(0, async |count, is_new| Ok(count + usize::from(is_new))).await?;
    }
    Ok(Json(Restored { records, certificates }))
}

pub(super) async fn overwrite(api: Api, permit: Permit, request: Request) -> Answer<Json<Restored>> {
    let mut backup: Backup = json_within(request, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    api.state.demand_caught_up()?;
    let names = backup.names();
    backup = backup.only(&names);
    let mut changes = changes_of(&mut backup)?;
    changes.iter().try_for_each(|change| demand_service(&api, &change.name, &names))?;
    let (records, saved) =
        (changes.len(), BTreeSet::from_iter(changes.iter().map(|change| change.name.clone())));
    // A list may have gained records. They go last, so that an entry is never in none.
    let is_added = |now: &ServiceChange| {
        now.definition.is_some() && !saved.contains(&now.name) && names.contains(&item_of(&now.name))
    };
    let catalog = api.state.records.catalog();
    changes.extend(catalog.encoded().filter(is_added).map(|now| ServiceChange { definition: None, ..now }));
    let mut last = None;
    for change in changes {
        match Change::from(change) {
            Change::Record(Record { kind, key, value, .. }, _) => {
                last = Some(api.state.records.set(&kind, &key, value, None).await?);
            }
            Change::Service(ServiceChange { name, definition: Some(definition), .. }) => {
                if definition == FROM_FILE {
                    change::unset(&api, name, Some(definition), IfMatch::default()).await?;
                } else {
                    change::set(&api, &permit, name, definition, IfMatch::default()).await?;
                }
            }
            _ => {}
        }
    }
    for (name, text) in &backup.certificates {
        if let Some((name, pem)) = upload(name, text) {
            api.state.certificates.set(name.to_owned(), Some(pem.to_owned())).await?;
        }
    }
    audit::note(None, Vec::from_iter(names).join("\n"));
    if let Some(id) = last {
        api.applied(id).await;
    }
    Ok(Json(Restored { records, certificates: backup.certificates.len() }))
}

/// Refuses a record of a service that neither exists nor is restored with it.
fn demand_service(api: &Api, encoded: &str, names: &BTreeSet<String>) -> Answer<()> {
    let (kind, key) = kinds::split(encoded);
    let service = key.split('/').next().unwrap_or(key);
    let needs_it = kinds::of(kind).refers.iter().any(|named| named.kind == kinds::SERVICE.name);
    if needs_it && !names.contains(&item_of(service)) && api.state.services.borrow().get(service).is_none() {
        return Err(ApiError::field(
            "catalog",
            format!("{encoded} needs service/{service}: restore that too"),
        ));
    }
    Ok(())
}
